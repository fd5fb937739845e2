//! Restarts this machine's nats-server when its disk has space again.
//!
//! After one failed write, nats-server keeps running, but writes nothing more to that stream until it is restarted. This
//! module only stops the server. Its supervisor, systemd or `all --embedded`, starts it again.
//!
//! Invariant: a server whose disk is broken or still full keeps running, so that the problem `disk_full` names the cause.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::disk::DiskSpace;
use super::nats::STOP_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// With less free space or fewer free inodes, the server would soon fail again.
const MIN_FREE_BYTES: u64 = 64 << 20;
const MIN_FREE_INODES: u64 = 1000;

/// A nats-server that runs as the same user as this process, and that is started again if it exits.
#[derive(Debug)]
pub(crate) struct SupervisedNats {
    /// A directory on its disk.
    pub(crate) dir: PathBuf,
    pub(crate) pid_file: PathBuf,
    /// Its monitoring endpoint: `http://host:port`.
    pub(crate) monitor: String,
}

impl SupervisedNats {
    /// Stops the server whenever a write has failed for lack of space, and there is space again.
    pub(crate) async fn restart_after_full_disk(self) -> Infallible {
        loop {
            if let Some(error) = queue::write_error(&self.monitor).await
                && self.can_resume_after(&error)
                && let Some(pid) = self.pid()
            {
                tracing::warn!(error, "disk has space again, restarting the nats-server");
                self.stop(pid).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn can_resume_after(&self, error: &str) -> bool {
        let has_inodes = |inodes: DiskSpace| inodes.total == 0 || inodes.free >= MIN_FREE_INODES;
        // nats-server reports the cause only as text.
        error.contains("no space left")
            && DiskSpace::of(&self.dir).is_ok_and(|bytes| bytes.free >= MIN_FREE_BYTES)
            && DiskSpace::of_inodes(&self.dir).is_ok_and(has_inodes)
    }

    fn pid(&self) -> Option<Pid> {
        let pid = std::fs::read_to_string(&self.pid_file).ok()?;
        Pid::from_raw(pid.trim().parse().ok()?)
    }

    /// Sends SIGKILL if SIGTERM does not end the server: the failed write can keep a lock.
    async fn stop(&self, pid: Pid) {
        for signal in [Signal::TERM, Signal::KILL] {
            if let Err(error) = kill_process(pid, signal) {
                tracing::warn!(%error, "nats-server not stopped");
            }
            sleep(STOP_TIMEOUT).await;
            if self.pid() != Some(pid) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::process::Command;
    use tokio::time::timeout;

    use super::*;

    const FULL: &str = "JetStream stream '$G > B-h0' write error: no space left on device";

    async fn report_a_full_disk(endpoint: TcpListener) -> Infallible {
        let head = "HTTP/1.1 503 Service Unavailable\r\ncontent-length:";
        let body = format!(r#"{{"error":"{FULL}"}}"#);
        let response = format!("{head} {}\r\n\r\n{body}", body.len());
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = endpoint.accept().await.unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap();
            assert!(request[..length].starts_with(b"GET /healthz"));
            stream.write_all(response.as_bytes()).await.unwrap();
            open.push(stream);
        }
    }

    #[tokio::test]
    async fn a_server_is_stopped_when_its_disk_has_space_again() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap();
        let pid_file = dir.path().join("nats.pid");
        std::fs::write(&pid_file, format!("{}\n", process.id().unwrap())).unwrap();
        let endpoint = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let monitor = format!("http://{}", endpoint.local_addr().unwrap());
        let server = SupervisedNats { dir: dir.path().to_owned(), pid_file, monitor };
        let ended = tokio::select! {
            ended = timeout(STOP_TIMEOUT * 3, process.wait()) => ended.unwrap().unwrap(),
            never = server.restart_after_full_disk() => match never {},
            never = report_a_full_disk(endpoint) => match never {},
        };
        assert_eq!(ended.signal(), Some(Signal::TERM.as_raw()));
    }

    #[test]
    fn a_server_keeps_running_if_its_disk_is_broken_or_still_full() {
        let on =
            |dir: PathBuf| SupervisedNats { dir, pid_file: PathBuf::new(), monitor: String::new() };
        assert!(on(std::env::temp_dir()).can_resume_after(FULL));
        assert!(!on(std::env::temp_dir()).can_resume_after("write error: input/output error"));
        // This file system has no free space.
        assert!(!on("/proc".into()).can_resume_after(FULL));
    }
}
