//! A Redis for send locks and completion records. Its keys do not expire.
//!
//! It also stands for the worker's CPU: each connection gets its send locks one after the other, and each takes as long
//! as signing a message would.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

type Word = Vec<u8>;

/// The server. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Server(Arc<Mutex<BTreeMap<String, Word>>>);

impl Server {
    /// Serves the workers. Each sends at most one message in `message_cost`.
    pub(crate) fn start(listener: TcpListener, message_cost: Duration) -> Self {
        let server = Self::default();
        let serving = server.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(BufReader::new(socket), message_cost));
            }
        });
        server
    }

    /// The final events of all jobs that have ended.
    pub(crate) fn completion_records(&self) -> Vec<Word> {
        let keys = self.0.lock();
        keys.iter().filter(|(key, _)| key.contains(":done:")).map(|(_, it)| it.clone()).collect()
    }

    async fn serve(self, mut socket: BufReader<TcpStream>, cost: Duration) -> anyhow::Result<()> {
        let mut transaction: Option<Vec<Word>> = None;
        loop {
            let command = read_command(&mut socket).await?;
            let words: Vec<_> = command.iter().map(|word| String::from_utf8_lossy(word)).collect();
            let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
            if matches!(words[..], ["SET", key, ..] if key.contains(":reserved:")) {
                tokio::time::sleep(cost).await;
            }
            let answer = match (words[0], &mut transaction) {
                ("MULTI", _) => {
                    transaction = Some(Vec::new());
                    b"+OK\r\n".to_vec()
                }
                ("EXEC", _) => {
                    let answers = transaction.take().unwrap_or_default();
                    [format!("*{}\r\n", answers.len()).into(), answers.concat()].concat()
                }
                (_, Some(answers)) => {
                    answers.push(self.run(&words, &command));
                    b"+QUEUED\r\n".to_vec()
                }
                (_, None) => self.run(&words, &command),
            };
            socket.write_all(&answer).await?;
        }
    }

    fn run(&self, words: &[&str], command: &[Word]) -> Word {
        let mut keys = self.0.lock();
        let number = |is_one: bool| format!(":{}\r\n", u8::from(is_one)).into();
        match words {
            ["GET", key] => string(keys.get(*key)),
            ["EXISTS", key] => number(keys.contains_key(*key)),
            ["DEL", key] | ["EVAL", _, "1", key, _] => number(keys.remove(*key).is_some()),
            ["SET", key, _, options @ ..] => {
                let old = keys.get(*key).cloned();
                let is_set = old.is_none() || !options.contains(&"NX");
                if is_set {
                    keys.insert((*key).to_owned(), command[2].clone());
                }
                if options.contains(&"GET") || !is_set {
                    string(old.as_ref().filter(|_| options.contains(&"GET")))
                } else {
                    b"+OK\r\n".to_vec()
                }
            }
            // Acquires or renews a send lock. A deferred job's lock would have expired before its retry.
            ["EVAL", _, "2", _, done, ..] => number(!keys.contains_key(*done)),
            ["SCARD", _] => number(true),
            _ => b"+OK\r\n".to_vec(),
        }
    }
}

pub(super) fn string(value: Option<&Word>) -> Word {
    let encode =
        |value: &Word| [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat();
    value.map_or_else(|| b"$-1\r\n".to_vec(), encode)
}

pub(super) async fn read_command(socket: &mut BufReader<TcpStream>) -> anyhow::Result<Vec<Word>> {
    let mut command = Vec::new();
    for _ in 0..read_length(socket).await? {
        let length = read_length(socket).await?;
        let mut word = vec![0; length + 2];
        socket.read_exact(&mut word).await?;
        word.truncate(length);
        command.push(word);
    }
    Ok(command)
}

async fn read_length(socket: &mut BufReader<TcpStream>) -> anyhow::Result<usize> {
    let mut line = String::new();
    socket.read_line(&mut line).await?;
    Ok(line.trim_matches(['*', '$', '\r', '\n']).parse()?)
}
