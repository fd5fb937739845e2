//! A full Redis refuses writes, but still answers reads.

use std::time::Duration;

use model::JobId;

use crate::entries::history;
use crate::server::RedisServer;

#[tokio::test]
async fn a_full_redis_still_returns_completion_records() {
    let server = RedisServer::start();
    let writes = history(&server);
    let reads = history(&server);
    let ended = JobId::fresh();
    let ttl = Duration::from_secs(60);
    writes.mark_done(ended, b"delivered", ttl).await.unwrap();
    let () = server.run("CONFIG SET maxmemory 1").await;
    for _ in 0..3 {
        let other = JobId::fresh();
        assert!(reads.mark_done(other, b"bounced", ttl).await.is_err());
        assert!(reads.acquire_send_lock(JobId::fresh(), ttl).await.is_err());
        assert!(!reads.acquire_send_lock(ended, ttl).await.unwrap());
        let event = reads.done(ended).await.unwrap();
        assert_eq!(event.as_deref(), Some(&b"delivered"[..]));
    }
}
