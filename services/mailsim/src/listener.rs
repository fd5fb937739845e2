//! Listens for connections: one address for each provider, all on one port. Some are closed at times.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use runtime::{Shutdown, Tasks};
use smtp::server::serve;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};

use crate::config::DownWindow;
use crate::mx_host::MxHost;
use crate::session::Session;
use crate::session::distance;
use crate::session::misbehave::InjectedFault;

/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;
/// The attempts to find a port that is free at every address.
const MAX_BIND_ATTEMPTS: u32 = 16;
/// The pause after `accept` fails, usually for lack of files or memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A port held at one address: answered, or bound without listening, so that connections are refused.
#[derive(Debug)]
enum Socket {
    Open(TcpListener),
    Shut(TcpSocket),
}

/// One provider's address and port.
#[derive(Debug)]
pub(crate) struct Listener {
    address: SocketAddr,
    socket: Socket,
    down: Vec<DownWindow>,
}

/// Binds `port` at all addresses, and returns it. If `port` is 0, selects a free one.
pub(crate) fn bind<'a>(
    places: impl Iterator<Item = (IpAddr, &'a [DownWindow])> + Clone,
    port: u16,
) -> anyhow::Result<(Vec<Listener>, u16)> {
    let mut tries = if port == 0 { MAX_BIND_ATTEMPTS } else { 1 };
    loop {
        tries -= 1;
        match bind_all(places.clone(), port) {
            Ok(bound) => return Ok(bound),
            Err(error) if tries == 0 => return Err(error),
            Err(_) => {}
        }
    }
}

fn bind_all<'a>(
    places: impl Iterator<Item = (IpAddr, &'a [DownWindow])>,
    mut port: u16,
) -> anyhow::Result<(Vec<Listener>, u16)> {
    let mut listeners = Vec::new();
    for (address, down) in places {
        let wanted = SocketAddr::new(address, port);
        let listener =
            Listener::bind(wanted, down).with_context(|| format!("listen on {wanted}"))?;
        port = listener.address.port();
        listeners.push(listener);
    }
    Ok((listeners, port))
}

/// Holds `address` without answering.
fn hold(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

impl Listener {
    fn bind(address: SocketAddr, down: &[DownWindow]) -> io::Result<Self> {
        let held = hold(address)?;
        let address = held.local_addr()?;
        let begins_down = down.first().is_some_and(|first| first.from.is_zero());
        let socket =
            if begins_down { Socket::Shut(held) } else { Socket::Open(held.listen(BACKLOG)?) };
        Ok(Self { address, socket, down: down.to_vec() })
    }

    /// Accepts connections for `mx_host` until shutdown, except in its down windows.
    ///
    /// When a window begins, sessions finish their current message and get 421.
    pub(crate) async fn serve(self, mx_host: Arc<MxHost>, tasks: Tasks) -> anyhow::Result<()> {
        let start = Instant::now();
        let shutdown = tasks.shutdown().clone();
        let mut socket = self.socket;
        for window in self.down {
            if !window.from.is_zero() {
                let open = socket.open().context("open a provider's port")?;
                let phase = shutdown.child();
                tokio::select! {
                    () = take_connections(&open, &mx_host, &tasks, &phase) => {}
                    () = sleep_until(start + window.from) => phase.request(),
                    () = shutdown.requested() => return Ok(()),
                }
                drop(open);
                socket = Socket::Shut(hold(self.address).context("shut a provider's port")?);
            }
            tokio::select! {
                () = sleep_until(start + window.until) => {}
                () = shutdown.requested() => return Ok(()),
            }
        }
        let open = socket.open().context("open a provider's port")?;
        tokio::select! {
            () = take_connections(&open, &mx_host, &tasks, &shutdown) => {}
            () = shutdown.requested() => {}
        }
        Ok(())
    }
}

impl Socket {
    fn open(self) -> io::Result<TcpListener> {
        match self {
            Self::Open(listener) => Ok(listener),
            Self::Shut(held) => held.listen(BACKLOG),
        }
    }
}

async fn take_connections(
    listener: &TcpListener,
    mx_host: &Arc<MxHost>,
    tasks: &Tasks,
    phase: &Shutdown,
) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let session = run_session(
                    stream,
                    client.ip(),
                    Arc::clone(mx_host),
                    tasks.clone(),
                    phase.clone(),
                );
                tasks.spawn("smtp session", session);
            }
            Err(error) => {
                tracing::warn!(%error, "connection not accepted");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// A byte stream of any kind.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// Wraps the client's stream with recording and simulated latency, if they are configured.
async fn wrap_stream(
    stream: TcpStream,
    session: &Session,
    mx_host: &MxHost,
    tasks: &Tasks,
) -> io::Result<Box<dyn Stream>> {
    let rtt = mx_host.provider.conduct.rtt;
    let stream: Box<dyn Stream> = if rtt.is_zero() {
        Box::new(stream)
    } else {
        // Simulate the TCP handshake, which takes one and a half round trips.
        sleep(rtt * 3 / 2).await;
        Box::new(distance::at(stream, rtt, tasks))
    };
    Ok(match session.recorder() {
        Some(recorder) => Box::new(recorder.listen(stream)?),
        None => stream,
    })
}

/// Runs one session.
async fn run_session(
    stream: TcpStream,
    client: IpAddr,
    mx_host: Arc<MxHost>,
    tasks: Tasks,
    phase: Shutdown,
) {
    match mx_host.injector.at_connect() {
        None => {}
        Some(InjectedFault::Hang) => return phase.requested().await,
        // With zero linger, the peer sees a reset.
        Some(_) => return drop(stream.set_zero_linger()),
    }
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "connection lost");
        return;
    }
    let mut session = Session::new(Arc::clone(&mx_host), client);
    let stream = match wrap_stream(stream, &session, &mx_host, &tasks).await {
        Ok(stream) => stream,
        Err(error) => return tracing::error!(%error, "session not recorded"),
    };
    let served = serve(stream, &mx_host.settings, &mut session, phase.requested()).await;
    let provider = mx_host.provider.name.as_str();
    match served {
        Ok(ended) => tracing::debug!(provider, ?ended, "session ended"),
        Err(error) => tracing::debug!(provider, error = ?error, "session aborted"),
    }
}
