//! A real redis-server in simulated time, so that workers share their limits by the real scripts.
//!
//! The whole simulation blocks during each command. So Redis takes no time, and cannot change a world's course.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use anyhow::Context as _;
use model::{Clock as _, SystemClock};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::redis::{read_command, string};

/// The environment variable with the path of the compiled `redis_clock.c`.
pub(crate) const CLOCK_LIBRARY: &str = "SIMULATION_REDIS_CLOCK";

/// Starts a redis-server, and forwards the connections of `listener` to it. It ends with the runtime.
pub(crate) fn start(listener: TcpListener) -> anyhow::Result<()> {
    let server = Arc::new(Server::launch()?);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&server).forward(socket));
        }
    });
    Ok(())
}

struct Server {
    process: Child,
    directory: TempDir,
    clock: File,
}

impl Server {
    fn launch() -> anyhow::Result<Self> {
        // Random names are the same in every run of a seed.
        let directory = TempDir::with_prefix(std::process::id().to_string())?;
        let clock = File::create_new(directory.path().join("clock"))?;
        set_time(&clock)?;
        let mut process = Command::new("redis-server")
            .args(["--port", "0", "--save", "", "--unixsocket", "socket"])
            .current_dir(&directory)
            .env("LC_ALL", "C")
            .env("LD_PRELOAD", std::env::var(CLOCK_LIBRARY)?)
            .stdin(clock.try_clone()?)
            .stdout(Stdio::piped())
            .spawn()
            .context("redis-server is not in PATH: run `make tools`")?;
        let mut log = BufReader::new(process.stdout.take().unwrap()).lines().map_while(Result::ok);
        anyhow::ensure!(log.any(|line| line.contains("eady to accept")), "redis-server has ended");
        Ok(Self { process, directory, clock })
    }

    async fn forward(self: Arc<Self>, client: TcpStream) -> anyhow::Result<()> {
        let mut client = tokio::io::BufReader::new(client);
        let socket = UnixStream::connect(self.directory.path().join("socket"));
        let mut redis = BufReader::new(socket.expect("redis-server is not reachable"));
        loop {
            let command = read_command(&mut client).await?;
            let mut request = format!("*{}\r\n", command.len()).into_bytes();
            request.extend(command.iter().flat_map(|word| string(Some(word))));
            set_time(&self.clock)?;
            redis.get_mut().write_all(&request)?;
            client.write_all(&read_reply(&mut redis)?).await?;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn set_time(clock: &File) -> std::io::Result<()> {
    clock.write_all_at(&SystemClock.now().as_microsecond().to_ne_bytes(), 0)
}

/// Reads the bytes of one RESP2 reply.
fn read_reply(redis: &mut BufReader<UnixStream>) -> anyhow::Result<Vec<u8>> {
    let mut line = String::new();
    redis.read_line(&mut line)?;
    let (kind, rest) =
        line.split_at_checked(1).context("redis-server has closed the connection")?;
    let mut reply = line.as_bytes().to_vec();
    match (kind, rest.trim_end().parse::<u64>()) {
        ("$", Ok(length)) => {
            redis.take(length + 2).read_to_end(&mut reply)?;
        }
        ("*", Ok(count)) => {
            for _ in 0..count {
                reply.extend(read_reply(redis)?);
            }
        }
        _ => {}
    }
    Ok(reply)
}
