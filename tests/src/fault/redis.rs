//! Sends commands directly to redis-server, bypassing Postrider.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

const OK: &str = "+OK";
const NOTHING: &str = "$-1";

/// Wipes the redis-server at `url`.
pub async fn flush_all(url: &str) -> anyhow::Result<()> {
    order(url, "FLUSHALL").await
}

/// Limits the memory of the redis-server at `url` to `max` bytes.
pub async fn limit_memory(url: &str, max: u64) -> anyhow::Result<()> {
    order(url, &format!("CONFIG SET maxmemory {max}")).await
}

/// Makes the redis-server at `url` drop keys once it holds more than `most`.
pub async fn evict_above(url: &str, most: &str) -> anyhow::Result<()> {
    order(url, &format!("CONFIG SET maxmemory {most}")).await?;
    order(url, "CONFIG SET maxmemory-policy allkeys-lru").await
}

/// Changes a setting of the redis-server at `url`: "maxmemory 1mb".
pub async fn configure(url: &str, setting: &str) -> anyhow::Result<()> {
    order(url, &format!("CONFIG SET {setting}")).await
}

/// How many jobs have a completion record in the redis-server at `url`.
pub async fn completions(url: &str) -> anyhow::Result<usize> {
    evaluate(url, "return #redis.call('KEYS', '*:done:*')").await
}

/// The number that the Lua `script` returns in the redis-server at `url`. It must be one line without double quotes.
pub async fn evaluate(url: &str, script: &str) -> anyhow::Result<usize> {
    let answer = ask(url, &format!("EVAL \"{script}\" 0")).await?;
    let count = answer.strip_prefix(':').and_then(|count| count.parse().ok());
    count.with_context(|| format!("Redis answered {answer:?}"))
}

/// Sets `key` for `ttl` only if it exists, and returns whether it did.
pub async fn replace(url: &str, key: &str, value: &str, ttl: Duration) -> anyhow::Result<bool> {
    let set = format!("SET {key} {value} XX PX {}", ttl.as_millis());
    let answer = ask(url, &set).await?;
    ensure!(answer == OK || answer == NOTHING, "Redis answered {answer:?}");
    Ok(answer == OK)
}

/// Sets `key` for `ttl`.
pub async fn set(url: &str, key: &str, value: &str, ttl: Duration) -> anyhow::Result<()> {
    order(url, &format!("SET {key} {value} PX {}", ttl.as_millis())).await
}

/// Overwrites the beginning of the value of `key`, whose length must have two digits.
pub async fn overwrite(url: &str, key: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let bytes: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    let answer = ask(url, &format!("SETRANGE {key} 0 \"{bytes}\"")).await?;
    ensure!(answer.starts_with(':'), "Redis answered {answer:?}");
    Ok(())
}

async fn order(url: &str, command: &str) -> anyhow::Result<()> {
    let answer = ask(url, command).await?;
    ensure!(answer == OK, "Redis answered {answer:?}");
    Ok(())
}

/// The first line of the answer, without its end.
async fn ask(url: &str, command: &str) -> anyhow::Result<String> {
    let socket = url.strip_prefix("redis+unix://").context("redis-server has no socket")?;
    let mut stream = UnixStream::connect(socket).await.context("connect to Redis")?;
    stream
        .write_all(format!("{command}\r\n").as_bytes())
        .await
        .with_context(|| format!("send {command}"))?;
    let mut answer = String::new();
    BufReader::new(stream)
        .read_line(&mut answer)
        .await
        .with_context(|| format!("wait for {command}"))?;
    Ok(answer.trim_end().to_owned())
}
