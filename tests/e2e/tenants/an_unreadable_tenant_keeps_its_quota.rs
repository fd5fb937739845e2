//! A tenant whose record was written by a newer build cannot send without its quota, and nothing overwrites the record.

use api::internal::TenantRecord;
use prost::Message as _;
use tests::{PATIENCE, Setup, eventually, letter};
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::PROGRAM;

const KEY: &str = "tenant.acme";

#[tokio::test]
async fn an_unreadable_tenant_keeps_its_quota() -> anyhow::Result<()> {
    let setup =
        Setup::new(PROGRAM).tenant("globex").administered().allowing("record cannot be read");
    let cluster = setup.start_with(0).await?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    cluster.administer("tenant quota acme --messages-per-day 1").await?;
    let client = async_nats::connect(cluster.nats_url()?).await?;
    let directory = async_nats::jetstream::new(client).get_key_value("directory").await?;
    let readable = directory.get(KEY).await?.unwrap_or_default();
    let newer = TenantRecord { version: 2, ..TenantRecord::decode(&readable[..])? }.encode_to_vec();
    let is_listed_as_unreadable = async |expected: bool| {
        let listed = cluster.administer("tenant list").await?;
        anyhow::Ok((listed.contains("cannot be read") == expected).then_some(()))
    };

    directory.put(KEY, newer.clone().into()).await?;
    eventually("ingest has the newer record", PATIENCE, async || {
        is_listed_as_unreadable(true).await
    })
    .await?;
    let refused = acme.submit(letter("ann@gmail.example")).await.unwrap_err();
    let reason = refused.get_details_error_info().map(|info| info.reason);
    assert_eq!((refused.code(), reason.as_deref()), (Code::Unavailable, Some("TENANT_UNREADABLE")));
    globex.submit(letter("ann@gmail.example")).await?;
    for command in ["tenant subjects acme off", "usage --tenant acme"] {
        let refused = cluster.administer(command).await.unwrap_err().to_string();
        assert!(refused.contains("cannot be read"), "{refused}");
    }
    cluster.administer("tenant add acme").await?;
    assert_eq!(directory.get(KEY).await?.unwrap_or_default(), newer);

    directory.put(KEY, readable).await?;
    eventually("ingest can read the record", PATIENCE, async || {
        is_listed_as_unreadable(false).await
    })
    .await?;
    acme.submit(letter("ann@gmail.example")).await?;
    let refused = acme.submit(letter("bob@gmail.example")).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    cluster.finish().await
}
