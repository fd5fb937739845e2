//! A process whose watch, leader or writer has panicked ends with an error, so that its supervisor starts it again.

use postrider::local::Service;
use tests::Setup;

use crate::PROGRAM;

/// A service, and one of its tasks. Each of the sets of tasks that a process has is here.
const TASKS: [(&str, &str); 11] = [
    ("ingest", "directory"),
    ("ingest", "guard"),
    ("ingest", "smtp listener"),
    ("ingest", "record events"),
    ("ingest", "compare settings"),
    ("delivery", "throttle heartbeat"),
    ("feedback", "check blocklists"),
    ("events-service", "write the message log"),
    ("events-service", "queue webhooks"),
    ("all", "compare settings"),
    ("all", "keep time"),
];

#[tokio::test]
async fn a_vital_task_ends_its_process() -> anyhow::Result<()> {
    let setup =
        Setup::new(PROGRAM).taking_smtp(&[ingest::config::ListenerTls::Starttls]).with_postgres();
    let mut cluster = setup.saying_anything().start().await?;
    for (number, (verb, task)) in TASKS.into_iter().enumerate() {
        let name = format!("doomed-{number}");
        let environment = [("POSTRIDER_TEST_PANIC", task)];
        cluster
            .start_service(&Service { environment: &environment, ..Service::new(&name, verb) })?;
        assert_eq!(cluster.ends(&name).await?, Some(1), "{verb}: {task}");
        let log = cluster.log(&name)?;
        let is_reported = |line: &str| line.contains("vital task failed") && line.contains(task);
        assert!(log.lines().any(is_reported), "{verb}: {task}: {log}");
    }
    cluster.finish().await
}
