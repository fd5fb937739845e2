//! A relay in front of a server, which a test can cut, stall and restore.

use std::net::SocketAddr;
use std::pin::pin;

use anyhow::Context as _;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Forwards bytes in both directions until it is dropped.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    state: watch::Sender<State>,
    _passing: JoinSet<()>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Stalled,
    Cut,
}

impl Relay {
    /// Starts a relay to `server`, an address and port.
    pub async fn before(server: &str) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("listen")?;
        let address = listener.local_addr().context("listen")?;
        let (state, states) = watch::channel(State::Open);
        let server = server.to_owned();
        let mut relaying = JoinSet::new();
        relaying.spawn(async move {
            let mut passing = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                passing.spawn(pass(client, server.clone(), states.clone()));
            }
        });
        Ok(Self { address, state, _passing: relaying })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Breaks every connection, and each that is made from now on.
    pub fn cut(&self) {
        self.state.send_replace(State::Cut);
    }

    /// Forwards nothing, and closes nothing. Over TCP, this is how dropped packets look to both sides.
    pub fn stall(&self) {
        self.state.send_replace(State::Stalled);
    }

    /// Forwards again, also what a stall has held back.
    pub fn restore(&self) {
        self.state.send_replace(State::Open);
    }
}

/// Forwards one connection until either side closes it or it is cut.
async fn pass(mut client: TcpStream, server: String, mut states: watch::Receiver<State>) {
    let mut passing = pin!(async {
        let mut upstream = TcpStream::connect(server).await?;
        upstream.set_nodelay(true)?;
        client.set_nodelay(true)?;
        copy_bidirectional(&mut client, &mut upstream).await
    });
    loop {
        let state = *states.borrow_and_update();
        if state == State::Cut {
            return;
        }
        tokio::select! {
            biased;
            Ok(()) = states.changed() => {}
            _ = &mut passing, if state == State::Open => return,
            else => return,
        }
    }
}
