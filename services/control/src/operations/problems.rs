//! Finds the problems of the whole installation, which no row of `Top` shows.

use redis_state::History;
use runtime::ServiceHealth;

/// One sentence for each problem, with its effect and the next step.
pub(super) async fn problems(health: &ServiceHealth, history: &History) -> Vec<String> {
    let queue = health.problem();
    let queue = queue.map(|problem| format!("new mail is refused: {problem}"));
    let redis = match history.fullness().await {
        Ok(History::FULL..) => Some("Redis is full"),
        Ok(_) => None,
        Err(_) => Some("Redis does not answer"),
    };
    let redis = redis.map(|problem| {
        format!("{problem}: mail is sent, but its status is not stored, and a repeated call may send it twice")
    });
    let problems = queue.into_iter().chain(redis);
    problems.map(|problem| format!("{problem}; run `postrider doctor`")).collect()
}
