//! The Compose file: NATS, Redis, PostgreSQL, one process that runs all services of Postrider, and the daily backup.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::ensure;

use super::answers::Answers;
use super::files::{Access, File};
use super::plan::{CONFIG, InstallPaths, NATS_CONFIG, NetworkLayout, Passwords};
use super::{Https, InitArgs, Refusal};
use crate::local::secrets::random_key;
use crate::local::{disk, nats};

pub(super) const COMPOSE: &str = "compose.yaml";
/// The user of the image.
pub(super) const UID: u32 = 65532;

/// The wiring for servers that run in their own containers. The ports inside Postrider's container are unprivileged.
pub(super) fn wiring(
    answers: &Answers,
    args: &InitArgs,
    place: &InstallPaths,
    passwords: Passwords<'_>,
) -> anyhow::Result<NetworkLayout> {
    ensure!(
        answers.https != Https::Proxy,
        Refusal("--https proxy does not work with --compose; choose acme or own".to_owned())
    );
    let anywhere = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    let https_listen = anywhere(8443);
    let smtp_listen = anywhere(2587);
    let feedback_listen = anywhere(2526);
    // The volumes are usually on the same disk.
    let storage = place.storage(&place.config_dir)?;
    let nats = nats::Standalone {
        dir: "/data".into(),
        listen: anywhere(4222),
        monitor: anywhere(8222),
        max_file: storage,
        password: passwords.nats.to_owned(),
    };
    let postgres = File::secret(place.file("postgres-password"), Access::Operator, &random_key())?;
    let ports = &args.ports;
    let compose = format!(
        include_str!("compose.yaml.in"),
        version = env!("CARGO_PKG_VERSION"),
        config_dir = place.config_dir.display(),
        config = place.file(CONFIG).display(),
        nats_config = place.file(NATS_CONFIG).display(),
        backup_dir = place.backup_dir.display(),
        https = published(ports.https_listen, https_listen),
        smtp = published(ports.smtp_listen, smtp_listen),
        feedback = published(ports.feedback_listen, feedback_listen),
        redis_password = passwords.redis,
        postgres_password = postgres.text,
        wal = disk::wal_setting(storage),
    );
    Ok(NetworkLayout {
        storage,
        // The root of a container is on the same disk as the volumes.
        disks: vec!["/".into()],
        nats_url: nats.url().replace("@0.0.0.0:", "@nats:"),
        nats_monitor: "nats:8222".to_owned(),
        redis_url: format!("redis://:{}@redis:6379", passwords.redis),
        database_url: format!(
            "postgresql://postrider:{}@postgres:5432/postrider?sslmode=disable",
            postgres.text
        ),
        https_listen,
        smtp_listen,
        feedback_listen,
        source_address: String::new(),
        restart: "docker compose restart postrider",
        files: vec![
            postgres,
            File::new(place.file(NATS_CONFIG), Access::Operator, &nats.configuration())?,
            File::new(place.file(COMPOSE), Access::Operator, &compose)?,
        ],
    })
}

/// An entry of `ports`. Podman would take 0.0.0.0 for an address, and forward nothing.
fn published(outside: SocketAddr, inside: SocketAddr) -> String {
    if outside.ip().is_unspecified() {
        format!("{}:{}", outside.port(), inside.port())
    } else {
        format!("{outside}:{}", inside.port())
    }
}

#[cfg(test)]
mod tests {
    /// Runs the health check of the nats-server with stand-ins for its programs.
    fn is_restarted(health: &str, free_kib: u64) -> bool {
        let (_, rest) = include_str!("compose.yaml.in").split_once("test: |").unwrap();
        let (check, _) = rest.split_once("restart:").unwrap();
        let check = check.replace("$$", "$").replace("{{", "{").replace("}}", "}");
        let script = format!(
            "nc() {{ echo {health}; }}; df() {{ echo; echo disk 0 0 {free_kib}; }}; kill() {{ echo killed; }}; {check}"
        );
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        output.stdout == b"killed\n"
    }

    #[test]
    fn the_nats_server_is_restarted_when_its_full_disk_has_space_again() {
        assert!(is_restarted("write error: no space left on device", 100_000));
        assert!(!is_restarted("write error: no space left on device", 9000));
        assert!(!is_restarted("write error: input/output error", 100_000));
        assert!(!is_restarted("ok", 100_000));
    }
}
