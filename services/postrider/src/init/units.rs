//! The systemd units: NATS, Redis, and one process that runs all services of Postrider.

use super::machine::Machine;
use super::plan::{CONFIG, NATS_CONFIG, REDIS_CONFIG};

/// Every unit, as its file name and its text. Only `postrider.service` is enabled: it starts the other two.
pub(super) fn all(machine: &Machine) -> [(&'static str, String); 3] {
    [
        ("postrider-nats.service", nats(machine)),
        ("postrider-redis.service", redis(machine)),
        ("postrider.service", postrider(machine)),
    ]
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

fn postrider(machine: &Machine) -> String {
    format!(
        "[Unit]
Description=Postrider: ingest, delivery, feedback and events
# The servers start before Postrider, and stop after it. Postrider keeps running while one of them restarts.
Wants=network-online.target postrider-nats.service postrider-redis.service
After=network-online.target postrider-nats.service postrider-redis.service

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

/// The settings that all three services share.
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
