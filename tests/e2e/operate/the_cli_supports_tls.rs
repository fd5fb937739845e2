//! Client commands reach the API through a TLS proxy, if the machine trusts the proxy's CA.

use std::sync::Arc;

use anyhow::Context as _;
use tests::Setup;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::PROGRAM;

#[tokio::test]
async fn the_cli_reaches_an_api_behind_tls() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).start_with(0).await?;
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let roots = cluster.file("roots.pem");
    std::fs::write(&roots, certified.cert.pem())?;
    let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der());
    let key = key.map_err(anyhow::Error::msg)?;
    let mut tls = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.der().clone()], key)?;
    tls.alpn_protocols = vec![b"h2".to_vec()];

    let api = cluster.stack()?.url();
    let (_, api) = api.split_once("://").context("read the API's address")?;
    let api = api.to_owned();
    let proxy = TcpListener::bind("127.0.0.1:0").await?;
    let server = format!("https://localhost:{}", proxy.local_addr()?.port());
    let mut proxying = JoinSet::new();
    proxying.spawn(async move {
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        while let Ok((client, _)) = proxy.accept().await {
            if let Ok(mut client) = acceptor.accept(client).await
                && let Ok(mut upstream) = TcpStream::connect(&api).await
            {
                copy_bidirectional(&mut client, &mut upstream).await.ok();
            }
        }
    });

    let verbs = cluster.verbs()?;
    let send =
        ["send", "--to", "ann@gmail.example", "--from", "shop@example.com", "--text", "Thank you."];
    let args = [&send[..], &["--server", &server]].concat();
    let stranger = verbs.run(&args).await?;
    assert_eq!(stranger.code, Some(75), "{stranger:?}");
    let sent = verbs.command(&args).env("SSL_CERT_FILE", &roots).output();
    let sent = sent.await?;
    assert_eq!(sent.status.code(), Some(0), "{sent:?}");

    let address = server.trim_start_matches("https://");
    let flags = ["--server", address, "--ca-file", &roots.to_string_lossy()];
    let sent = verbs.run(&[&send[..], &flags].concat()).await?;
    assert_eq!(sent.code, Some(0), "{sent:?}");
    cluster.finish().await
}
