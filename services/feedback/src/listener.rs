//! Accepts connections, up to a limit, and up to a lower limit for each client.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use model::client_network;
use runtime::Tasks;
use smtp::server::{Settings, serve};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::inbox::Inbox;
use crate::session::Session;

/// The part of all connections that one client may have.
const SHARE: usize = 10;
/// The pause after the system had no file or memory for a connection.
const EXHAUSTED: Duration = Duration::from_millis(100);

/// Takes connections until shutdown.
pub(crate) async fn listen(
    listener: TcpListener,
    settings: Arc<Settings>,
    inbox: Arc<Inbox>,
    max_connections: usize,
    tasks: Tasks,
) -> anyhow::Result<()> {
    let places = Arc::new(Semaphore::new(max_connections));
    let visitors = Visitors::default();
    let shutdown = tasks.shutdown().clone();
    loop {
        let accepted = async {
            let place = Arc::clone(&places).acquire_owned().await?;
            anyhow::Ok((place, listener.accept().await))
        };
        let (place, accepted) = tokio::select! {
            accepted = accepted => accepted?,
            () = shutdown.requested() => return Ok(()),
        };
        let (stream, client) = match accepted {
            Ok((stream, client)) => (stream, address_of(client)),
            Err(error) => {
                tracing::warn!(%error, "connection not accepted");
                tokio::time::sleep(EXHAUSTED).await;
                continue;
            }
        };
        let session = Session {
            inbox: Arc::clone(&inbox),
            client,
            visit: visitors.enter(client_network(client), max_connections / SHARE),
        };
        let served = converse(stream, session, Arc::clone(&settings), tasks.clone());
        tasks.spawn("smtp session", async move {
            served.await;
            drop(place);
        });
    }
}

/// The address of a client. A listener on `[::]` sees 192.0.2.1 as `::ffff:192.0.2.1`.
fn address_of(client: SocketAddr) -> IpAddr {
    client.ip().to_canonical()
}

/// One session, from the first octet to the last.
async fn converse(stream: TcpStream, mut session: Session, settings: Arc<Settings>, tasks: Tasks) {
    let client = session.client;
    let drain = tasks.shutdown().requested();
    match serve(stream, &settings, &mut session, drain).await {
        Ok(ended) => tracing::debug!(%client, ?ended, "session ended"),
        Err(error) => tracing::debug!(%client, ?error, "session aborted"),
    }
}

/// How many connections each client has.
#[derive(Debug, Clone, Default)]
struct Visitors(Arc<Mutex<HashMap<IpAddr, usize>>>);

impl Visitors {
    fn enter(&self, client: IpAddr, most: usize) -> Option<Visit> {
        let mut visitors = self.lock();
        let open = visitors.entry(client).or_default();
        if *open >= most {
            return None;
        }
        *open += 1;
        let visitors = self.clone();
        Some(Visit { visitors, client })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open connection, counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Visit {
    visitors: Visitors,
    client: IpAddr,
}

impl Drop for Visit {
    fn drop(&mut self) {
        let mut visitors = self.visitors.lock();
        if let Some(open) = visitors.get_mut(&self.client) {
            *open -= 1;
            if *open == 0 {
                visitors.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv4_mapped_address_becomes_ipv4() {
        let client = "[::ffff:192.0.2.1]:2525".parse().unwrap();
        assert_eq!(address_of(client).to_string(), "192.0.2.1");
    }

    #[test]
    fn a_client_has_its_share_of_connections() {
        let visitors = Visitors::default();
        let [ann, bob] = ["192.0.2.1", "192.0.2.2"].map(|client| client.parse().unwrap());
        let first = visitors.enter(ann, 1);
        assert!(first.is_some() && visitors.enter(ann, 1).is_none());
        assert!(visitors.enter(bob, 1).is_some());
        drop(first);
        assert!(visitors.enter(ann, 1).is_some());
        assert!(visitors.lock().is_empty());
    }
}
