//! The systemd units: NATS, Redis, PostgreSQL, and one process that runs all services of Postrider.

use model::ByteSize;

use super::database::Database;
use super::machine::Machine;
use super::plan::{CONFIG, NATS_CONFIG, REDIS_CONFIG};
use crate::local::disk;
use crate::local::postgres::{CREATION, SETTINGS};

/// Every unit, as its file name and its text. Only `postrider.service` is enabled: it starts the others.
pub(super) fn all(machine: &Machine, storage: ByteSize) -> Vec<(&'static str, String)> {
    let mut units = vec![
        ("postrider-nats.service", nats(machine)),
        ("postrider-redis.service", redis(machine)),
    ];
    units.extend(postgres(machine, storage).map(|text| ("postrider-postgres.service", text)));
    let servers: Vec<&str> = units.iter().map(|(name, _)| *name).collect();
    units.push(("postrider.service", postrider(machine, &servers.join(" "))));
    units
}

fn nats(machine: &Machine) -> String {
    format!(
        "[Unit]
Description=NATS for Postrider: the queue
RequiresMountsFor={dir}

[Service]
ExecStart={program} --config {config}
ReadWritePaths={dir}
# SIGINT is the signal for a clean shutdown.
KillSignal=SIGINT
{common}",
        program = machine.nats_server.display(),
        config = machine.config_file(NATS_CONFIG).display(),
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
ExecStart={program} {config}
ReadWritePaths={dir}
{common}",
        program = machine.redis_server.display(),
        config = machine.config_file(REDIS_CONFIG).display(),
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
# The servers start before Postrider, and stop after it. Postrider keeps running while one of them restarts.
Wants=network-online.target {servers}
After=network-online.target {servers}

[Service]
ExecStart={program} all --config {config}
# Allows ports below 1024: 25 for bounces, and 587 for submission.
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
# Longer than delivery.drain_deadline.
TimeoutStopSec=12min
{common}
[Install]
WantedBy=multi-user.target
",
        program = machine.postrider.display(),
        config = machine.config_file(CONFIG).display(),
        common = common(machine),
    )
}

/// The settings that all services share.
fn common(machine: &Machine) -> String {
    format!(
        "Type=exec
User={user}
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
