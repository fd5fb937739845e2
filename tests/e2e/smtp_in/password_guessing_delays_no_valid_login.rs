//! Password guessing delays no valid login, even from the same address. It does not reveal which
//! tenants exist.

use std::net::Ipv4Addr;

use anyhow::{bail, ensure};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ingest::config::ListenerTls;
use tests::meter::quantile;
use tests::{Cluster, Setup, sized};
use tokio::time::Instant;

use crate::PROGRAM;

/// The number of concurrent wrong passwords: by default, and in `make proof`.
const GUESSES: usize = 100;
const MORE: usize = 1000;
/// How many guessing clients connect at once.
const CONCURRENCY: usize = 25;
/// The number of sequential valid logins meanwhile.
const LOGINS: usize = 5;
/// The time limit of a valid login in seconds, from connecting to the reply: for the median, and in
/// `make proof` for each.
const TIME_LIMIT: f64 = 1.0;

const WRONG: &str = "0123456789abcdef0123456789abcdef";
/// The common address of all clients, as in one office.
const OFFICE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Clients that give a wrong password and an unknown user, each from an address of its own.
const STRANGERS: u8 = 100;
/// The quantile at which response times are compared. Slower ones may reflect machine load.
const FASTEST: f64 = 0.1;
/// More than this many times as long would tell the two apart.
const MAX_TIME_RATIO: f64 = 3.0;

#[tokio::test]
async fn password_guessing_delays_no_valid_login() -> anyhow::Result<()> {
    let cluster = cluster().await?;
    let guessers = (0..sized(GUESSES, MORE)).map(|_| cluster.dialogue(OFFICE));
    let guessers = stream::iter(guessers).buffer_unordered(CONCURRENCY);
    let mut guessers: Vec<_> = guessers.try_collect().await?;
    let guesses = guessers.iter_mut().map(|guesser| guesser.log_in("acme", WRONG));
    let mut took = tokio::select! {
        took = log_in(&cluster) => took?,
        replies = join_all(guesses) => bail!("nobody who guessed had to wait: {:?}", replies.last()),
    };
    println!("right passwords took {took:.3?} s");
    let took = quantile(&mut took, sized(0.5, 1.0));
    ensure!(took < TIME_LIMIT, "a right password took {took:.3} s");
    drop(guessers);
    cluster.finish().await
}

/// The login times, in seconds, of clients that know the password.
async fn log_in(cluster: &Cluster) -> anyhow::Result<Vec<f64>> {
    let mut took = Vec::new();
    for _ in 0..LOGINS {
        let began = Instant::now();
        let mut client = cluster.dialogue(OFFICE).await?;
        let reply = client.log_in("acme", cluster.key(0)?).await?;
        ensure!(reply.starts_with("235 "), "{reply}");
        took.push(began.elapsed().as_secs_f64());
    }
    Ok(took)
}

#[tokio::test]
async fn an_unknown_user_looks_like_a_wrong_password() -> anyhow::Result<()> {
    let cluster = cluster().await?;
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for number in 0..STRANGERS {
        let mut client = cluster.dialogue(Ipv4Addr::new(127, 1, 0, number)).await?;
        let mut replies = Vec::new();
        let mut users = [("acme", &mut known), ("nobody", &mut unknown)];
        users.rotate_left(usize::from(number) % 2);
        for (user, took) in users {
            let began = Instant::now();
            replies.push(client.log_in(user, WRONG).await?);
            took.push(began.elapsed().as_secs_f64());
        }
        ensure!(replies[0].starts_with("535 "), "{replies:?}");
        ensure!(replies[0] == replies[1], "{replies:?}");
    }
    let times = quantile(&mut unknown, FASTEST) / quantile(&mut known, FASTEST);
    println!("an unknown user takes {times:.2} times as long as a wrong password");
    ensure!(
        (1.0 / MAX_TIME_RATIO..MAX_TIME_RATIO).contains(&times),
        "it takes {times:.2} times as long where the user is unknown"
    );
    cluster.finish().await
}

async fn cluster() -> anyhow::Result<Cluster> {
    let setup = Setup::new(PROGRAM).taking_smtp(&[ListenerTls::Starttls]);
    setup.start_with(0).await
}
