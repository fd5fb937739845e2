//! The MX hosts of a world, and the ledger of what they have accepted.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::world::{ADDRESS_BLOCKED, BLOCKS_END, Behaviour, Block, OLD_HOST, TOO_FAST, World};

const CONTENT_BLOCKED: &str = "451 4.7.1 message content rejected as spam\r\n";
const DOMAIN_BLOCKED: &str = "550 5.7.26 unauthenticated mail is not accepted\r\n";

/// All MX hosts.
pub(crate) struct MxHosts {
    world: Arc<World>,
    /// The local part of each accepted recipient, with its time.
    pub(crate) ledger: Mutex<Vec<(String, Instant)>>,
    /// For each group, how many attempts it has refused for a block.
    pub(crate) blocked: Mutex<Vec<u32>>,
    /// For each group, the most connections that were open at once.
    pub(crate) most_connections: Mutex<Vec<usize>>,
    began: Instant,
    /// The greylisted recipients, and the hostile domains that have had their message.
    seen: Mutex<BTreeSet<String>>,
    /// For each group, when it has accepted recipients in the last second.
    recent: Mutex<Vec<VecDeque<Instant>>>,
}

impl MxHosts {
    pub(crate) fn start(listener: TcpListener, world: &Arc<World>) -> Arc<Self> {
        let hosts = Arc::new(Self {
            world: Arc::clone(world),
            ledger: Mutex::default(),
            blocked: Mutex::new(vec![0; world.groups.len()]),
            most_connections: Mutex::new(vec![0; world.groups.len()]),
            began: Instant::now(),
            seen: Mutex::default(),
            recent: Mutex::new(vec![VecDeque::new(); world.groups.len()]),
        });
        let serving = Arc::clone(&hosts);
        tokio::spawn(async move {
            let mut sessions = Vec::from_iter(serving.world.groups.iter().map(|_| JoinSet::new()));
            while let Ok((socket, SocketAddr::V4(dialled))) = listener.accept().await {
                let group = usize::from(dialled.ip().octets()[1]);
                let open = &mut sessions[group % OLD_HOST];
                while open.try_join_next().is_some() {}
                open.spawn(Arc::clone(&serving).serve(BufReader::new(socket), group));
                let most = &mut serving.most_connections.lock()[group % OLD_HOST];
                *most = open.len().max(*most);
            }
        });
        hosts
    }

    async fn serve(
        self: Arc<Self>,
        mut socket: BufReader<TcpStream>,
        group: usize,
    ) -> std::io::Result<()> {
        let is_old_host = group >= OLD_HOST;
        let group = group % OLD_HOST;
        let behaviour = self.world.groups[group].behaviour;
        if self.blocks(group, Block::SourceAtGreeting) {
            return socket.write_all(ADDRESS_BLOCKED.as_bytes()).await;
        }
        let mut replies = String::from("220 mx.test\r\n");
        let mut recipient = None;
        let mut is_in_data = false;
        loop {
            // Pipelined commands share a round trip.
            if !replies.is_empty() && socket.buffer().is_empty() {
                sleep(self.world.groups[group].round_trip).await;
                socket.write_all(std::mem::take(&mut replies).as_bytes()).await?;
            }
            let mut line = String::new();
            if socket.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            replies += match line.get(..4).unwrap_or(&line) {
                ".\r\n" if self.blocks(group, Block::Campaign) => {
                    is_in_data = false;
                    CONTENT_BLOCKED
                }
                ".\r\n" if is_old_host || self.blocks(group, Block::SendingDomain) => {
                    is_in_data = false;
                    DOMAIN_BLOCKED
                }
                ".\r\n" if behaviour != Behaviour::Stalls => {
                    is_in_data = false;
                    self.ledger.lock().extend(recipient.take().map(|to| (to, Instant::now())));
                    "250 2.0.0 accepted\r\n"
                }
                _ if is_in_data => "",
                "EHLO" => "250-mx.test\r\n250 PIPELINING\r\n",
                "RCPT" => {
                    let address = line.split(['<', '>']).nth(1).unwrap_or_default();
                    let (local_part, domain) = address.split_once('@').unwrap_or_default();
                    let refusal = self.refusal(group, local_part, domain);
                    recipient = refusal.is_none().then(|| local_part.to_owned());
                    refusal.unwrap_or("250 2.1.5 ok\r\n")
                }
                "DATA" if recipient.is_none() => "554 5.5.1 no valid recipients\r\n",
                "DATA" => {
                    is_in_data = true;
                    "354 go on\r\n"
                }
                "QUIT" => "221 2.0.0 bye\r\n",
                _ => "250 2.0.0 ok\r\n",
            };
        }
    }

    /// Whether `group` refuses an attempt for `block` now. Counts it.
    fn blocks(&self, group: usize, block: Block) -> bool {
        let blocks = self.world.groups[group].behaviour == Behaviour::Blocks(block)
            && self.began.elapsed() < BLOCKS_END;
        self.blocked.lock()[group] += u32::from(blocks);
        blocks
    }

    fn refusal(&self, group: usize, recipient: &str, domain: &str) -> Option<&'static str> {
        match self.world.groups[group].behaviour {
            _ if self.blocks(group, Block::SourceAtRecipient) => Some(ADDRESS_BLOCKED),
            Behaviour::Greylists if self.seen.lock().insert(recipient.to_owned()) => {
                Some("450 4.2.0 greylisted, try again later\r\n")
            }
            Behaviour::Hostile(reply) if !self.seen.lock().insert(domain.to_owned()) => Some(reply),
            Behaviour::HiddenLimit(per_second) => {
                let recent = &mut self.recent.lock()[group];
                recent.retain(|at| at.elapsed() < Duration::from_secs(1));
                if recent.len() >= per_second as usize {
                    return Some(TOO_FAST);
                }
                recent.push_back(Instant::now());
                None
            }
            _ => None,
        }
    }
}
