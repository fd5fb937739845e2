//! Services start only if the size limit of events fits into a quarter of every server's storage.

use postrider::local::Service;
use tests::Setup;

use crate::PROGRAM;

#[tokio::test]
async fn limits_above_a_quarter_of_the_storage_are_refused() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().allowing("error: prepare the queue");
    let mut cluster = setup.start().await?;
    for (name, verb) in [("ingest-1", "ingest"), ("worker-1", "delivery")] {
        let environment = &[("POSTRIDER__NATS__EVENT_BYTES", "1024TiB")];
        cluster.start_service(&Service { name, verb, environment })?;
        assert_eq!(cluster.ends(name).await?, Some(1));
        let log = cluster.log(name)?;
        for part in ["nats.event_bytes", "max_file_store", "1024TiB"] {
            assert!(log.contains(part), "{part:?} is missing in: {log}");
        }
    }
    cluster.finish().await
}
