//! Services refuse a queue that acknowledges before it syncs, or that might not recover from a
//! power cut. If the configuration allows lazy sync, they log a warning.

use postrider::local::Service;
use tests::{Books, PATIENCE, Setup, letter};

use crate::PROGRAM;

const SERVICES: [&str; 2] = ["ingest", "delivery"];

#[tokio::test]
async fn lazy_sync_is_refused() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).syncing_lazily().allowing("error: prepare the queue");
    let mut cluster = setup.start().await?;
    for verb in SERVICES {
        cluster.start_service(&Service::new(verb, verb))?;
        assert_eq!(cluster.ends(verb).await?, Some(1));
        let log = cluster.log(verb)?;
        for remedy in ["sync_interval: always", "nats.sync = \"allow-lazy\""] {
            assert!(log.contains(remedy), "{remedy:?} is missing in: {log}");
        }
    }
    cluster.finish().await
}

#[tokio::test]
async fn allowed_lazy_sync_logs_a_warning() -> anyhow::Result<()> {
    let warning = "nats.sync is allow-lazy: a power cut can lose accepted mail";
    let setup = Setup::new(PROGRAM).syncing_lazily().allowing(warning);
    let mut cluster = setup.start().await?;
    for verb in SERVICES {
        let environment = &[("POSTRIDER__NATS__SYNC", "allow-lazy")];
        cluster.start_service(&Service { name: verb, verb, environment })?;
    }
    cluster.logged("ingest", "ingest listening").await?;
    for verb in SERVICES {
        cluster.logged(verb, warning).await?;
    }
    let api = cluster.api(0)?;
    api.submit(letter("ann@gmail.example")).await?;
    Books::default().read_until_ended(1, &mut api.events().await?, PATIENCE).await?;
    cluster.finish().await
}

#[tokio::test]
async fn replicas_need_ordered_disks() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).allowing("error: prepare the queue");
    let mut cluster = setup.start().await?;
    for verb in SERVICES {
        let environment = &[("POSTRIDER__NATS__REPLICAS", "3")];
        cluster.start_service(&Service { name: verb, verb, environment })?;
        assert_eq!(cluster.ends(verb).await?, Some(1));
        let log = cluster.log(verb)?;
        for remedy in ["nodelalloc", "nats.ordered_disks = true", "2.14.6"] {
            assert!(log.contains(remedy), "{remedy:?} is missing in: {log}");
        }
    }
    cluster.finish().await
}
