//! Bounce mails: one an hour about each message.

use std::time::Duration;

use model::MessageId;
use redis_state::BounceMailClaim;

use crate::entries::history;
use crate::server::RedisServer;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_message_causes_one_bounce_mail_an_hour() {
    let server = RedisServer::start();
    let one = history(&server);
    let another = history(&server);
    let message = MessageId::fresh();
    let other = MessageId::fresh();
    let expected = |until| BounceMailClaim { until, next_in: HOUR };
    let rounded = |claim: BounceMailClaim| BounceMailClaim {
        // Some milliseconds have passed.
        next_in: Duration::from_secs(claim.next_in.as_secs_f64().round() as u64),
        ..claim
    };
    assert_eq!(rounded(one.claim_bounce_mail(message, 3).await.unwrap()), expected(3));
    assert_eq!(rounded(another.claim_bounce_mail(message, 5).await.unwrap()), expected(3));
    assert_eq!(rounded(another.claim_bounce_mail(other, 5).await.unwrap()), expected(5));
    // An hour later.
    server.run::<i64>(&format!("DEL {{test}}:told:{message}")).await;
    assert_eq!(rounded(one.claim_bounce_mail(message, 5).await.unwrap()), expected(5));
}
