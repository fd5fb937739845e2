//! The least that a signed message can cost on this machine: one RSA-2048 signature.

use std::num::NonZero;

use anyhow::Context as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::RSA_PKCS1_SHA256;
use tests::meter::median;
use tokio::time::Instant;

use crate::run::Figures;

const SIGNATURES: usize = 300;

/// Adds the milliseconds of one signature to a run's `figures`, and those that a message took beyond it.
pub(crate) fn add_to(figures: &mut Figures) -> anyhow::Result<()> {
    let signature = signature_ms()?;
    let beyond = figures.cpu_s_per_1000 - signature;
    figures.more.splice(0..0, [("signature_ms", signature), ("beyond_signature_ms", beyond)]);
    Ok(())
}

/// Signs on all processors at once, as under load: two of them may share a core.
fn signature_ms() -> anyhow::Result<f64> {
    let key = KeyPair::generate(KeySize::Rsa2048).context("generate an RSA key")?;
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let times = std::thread::scope(|scope| {
        let many = || Vec::from_iter((0..SIGNATURES).filter_map(|_| sign(&key)));
        let threads = Vec::from_iter((0..processors).map(|_| scope.spawn(many)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect()
    });
    median(times).context("sign with an RSA key")
}

/// Signs once, and returns the milliseconds.
fn sign(key: &KeyPair) -> Option<f64> {
    let mut signature = vec![0; key.public_modulus_len()];
    let began = Instant::now();
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), b"header fields", &mut signature).ok()?;
    Some(began.elapsed().as_secs_f64() * 1000.0)
}
