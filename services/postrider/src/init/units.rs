//! The systemd units: NATS, Redis, PostgreSQL, one process that runs all services of Postrider, and the daily backup.

use std::net::{Ipv4Addr, SocketAddr};

use model::ByteSize;

use super::InitArgs;
use super::answers::Answers;
use super::database::Database;
use super::files::{Access, File};
use super::machine::{Machine, source_address};
use super::plan::{CONFIG, NATS_CONFIG, NetworkLayout, Passwords, REDIS_CONFIG};
use crate::local::postgres::{CREATION, SETTINGS};
use crate::local::{self, disk};

/// The only unit that is enabled. It starts the others.
pub(super) const MAIN: &str = "postrider.service";
pub(super) const NATS: &str = "postrider-nats.service";
pub(super) const SERVERS: [&str; 3] =
    [NATS, "postrider-redis.service", "postrider-postgres.service"];
/// In the runtime directory of that unit.
pub(super) const NATS_PID_FILE: &str = "/run/postrider-nats/pid";
const BACKUP: &str = "postrider-backup.service";
const BACKUP_TIMER: &str = "postrider-backup.timer";
/// Every unit that an installation can have.
pub(super) const ALL: [&str; 6] = [MAIN, BACKUP_TIMER, BACKUP, SERVERS[0], SERVERS[1], SERVERS[2]];

const TIMER: &str = "[Unit]
Description=Daily backup of Postrider

[Timer]
OnCalendar=daily
# Also soon after the first start, and after a time in which the machine was off.
OnActiveSec=5min
RandomizedDelaySec=10min";

/// The servers on this machine, with their files and all units.
pub(super) fn wiring(
    answers: &Answers,
    args: &InitArgs,
    machine: &Machine,
    passwords: Passwords<'_>,
) -> anyhow::Result<NetworkLayout> {
    let place = &machine.place;
    let ports = &args.ports;
    let storage = place.storage(&machine.nats_dir())?;
    let loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let nats = local::nats::Standalone {
        dir: machine.nats_dir(),
        listen: loopback(ports.nats_port),
        monitor: loopback(ports.nats_monitor_port),
        max_file: storage,
        password: passwords.nats.to_owned(),
    };
    let redis = local::redis::configuration(&machine.redis_dir(), passwords.redis);
    let mut files = vec![
        File::new(place.file(NATS_CONFIG), Access::Service(place.uid), &nats.configuration())?,
        File::new(place.file(REDIS_CONFIG), Access::Service(place.uid), &redis)?,
    ];
    files.extend(all(machine, storage)?);
    let disks = [machine.nats_dir(), machine.redis_dir()].into_iter().chain(machine.postgres_dir());
    Ok(NetworkLayout {
        storage,
        disks: disks.chain([place.backup_dir.clone()]).collect(),
        nats_url: nats.url(),
        nats_monitor: nats.monitor.to_string(),
        redis_url: format!("{}?pass={}", local::redis::url(&machine.redis_dir())?, passwords.redis),
        database_url: machine.database.url()?,
        https_listen: ports.https_listen,
        smtp_listen: ports.smtp_listen,
        feedback_listen: ports.feedback_listen,
        source_address: source_address(answers.ip).map(|ip| ip.to_string()).unwrap_or_default(),
        restart: "sudo postrider all --check-config && sudo systemctl restart postrider",
        files,
    })
}

/// Every unit. `storage` is the limit of NATS.
pub(super) fn all(machine: &Machine, storage: ByteSize) -> anyhow::Result<Vec<File>> {
    let texts = [Some(nats(machine)), Some(redis(machine)), postgres(machine, storage)];
    let servers = SERVERS.into_iter().zip(texts).filter_map(|(name, text)| Some((name, text?)));
    let mut units = Vec::from_iter(servers);
    let servers = Vec::from_iter(units.iter().map(|(name, _)| *name)).join(" ");
    units.extend([
        (BACKUP, backup(machine)),
        (BACKUP_TIMER, TIMER.to_owned()),
        (MAIN, postrider(machine, &servers)),
    ]);
    let file = |(name, text): (&str, String)| {
        File::new(machine.unit_dir.join(name), Access::Everybody, &text)
    };
    units.into_iter().map(file).collect()
}

fn nats(machine: &Machine) -> String {
    format!(
        "[Unit]
Description=NATS for Postrider: the queue
ConditionPathExists={program}
RequiresMountsFor={dir}

[Service]
Type=exec
ExecStart={program} --config {config}
# With this pid, Postrider restarts the server after its disk was full.
RuntimeDirectory=postrider-nats
ExecStartPost=-/bin/sh -c 'echo $MAINPID >{NATS_PID_FILE}'
ReadWritePaths={dir}
# SIGINT is the signal for a clean shutdown.
KillSignal=SIGINT
{common}",
        program = machine.nats_server.display(),
        config = machine.place.file(NATS_CONFIG).display(),
        dir = machine.nats_dir().display(),
        common = common(machine),
    )
}

fn redis(machine: &Machine) -> String {
    format!(
        "[Unit]
Description=Redis for Postrider: limits, history and idempotency keys
RequiresMountsFor={dir}

[Service]
Type=exec
# Redis 7.2 and later exit if the system's locale is not installed.
Environment=LC_ALL=C
ExecStart={program} {config}
ReadWritePaths={dir}
{common}",
        program = machine.redis_server.display(),
        config = machine.place.file(REDIS_CONFIG).display(),
        dir = machine.redis_dir().display(),
        common = common(machine),
    )
}

fn postgres(machine: &Machine, storage: ByteSize) -> Option<String> {
    let Database::Own { programs, data } = &machine.database else {
        return None;
    };
    Some(format!(
        "[Unit]
Description=PostgreSQL for Postrider: the message log
RequiresMountsFor={dir}

[Service]
Type=exec
# Creates the database at the first start. An interrupted start leaves no half of one.
ExecStartPre=/bin/sh -c 'test -d {data} || (rm -rf {data}.new && {programs}/initdb {creation} {data}.new && mv {data}.new {data})'
ExecStart={programs}/postgres -D {data} -k {data} -c {settings} -c {wal}
ReadWritePaths={dir}
# SIGINT is the signal for a clean shutdown. The server ends its other processes itself.
KillSignal=SIGINT
KillMode=mixed
TimeoutStopSec=5min
{common}",
        dir = machine.postgres_dir()?.display(),
        data = data.display(),
        programs = programs.display(),
        creation = CREATION.join(" "),
        settings = SETTINGS.join(" -c "),
        wal = disk::wal_setting(storage),
        common = common(machine),
    ))
}

fn postrider(machine: &Machine, servers: &str) -> String {
    format!(
        "[Unit]
Description=Postrider: ingest, delivery, feedback and events
# Removing the package leaves this unit.
ConditionPathExists={program}
# The servers start before Postrider, and stop after it. Postrider keeps running while one of them restarts.
Wants=network-online.target {servers} {BACKUP_TIMER}
After=network-online.target {servers}

[Service]
Type=notify
ExecStart={program} all --config {config}
# Exit code 2 is a fault of the configuration, which no restart fixes.
RestartPreventExitStatus=2
# A long queue or suppression list takes time to load.
TimeoutStartSec=15min
# Allows ports below 1024: 25 for bounces, 443 for HTTPS, and 587 for submission.
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
# Longer than delivery.drain_deadline.
TimeoutStopSec=12min
{common}
[Install]
WantedBy=multi-user.target
",
        program = machine.postrider.display(),
        config = machine.place.file(CONFIG).display(),
        common = common(machine),
    )
}

fn backup(machine: &Machine) -> String {
    format!(
        "[Unit]
Description=Backup of Postrider
After={MAIN}
RequiresMountsFor={dir}

[Service]
Type=oneshot
# As root, because only root can read some of the secrets.
ExecStart={program} backup --config {config}
ReadWritePaths={dir}
TimeoutStartSec=12h
Nice=10
IOSchedulingPriority=7
NoNewPrivileges=true
PrivateDevices=true
PrivateTmp=true
ProtectHome=true
ProtectSystem=strict",
        program = machine.postrider.display(),
        config = machine.place.file(CONFIG).display(),
        dir = machine.place.backup_dir.display(),
    )
}

/// The settings that Postrider and its servers share.
fn common(machine: &Machine) -> String {
    format!(
        "User={user}
Restart=always
RestartSec=5s
LimitNOFILE=65536
UMask=0077
NoNewPrivileges=true
PrivateDevices=true
PrivateTmp=true
ProtectHome=true
ProtectSystem=strict
",
        user = machine.user
    )
}
