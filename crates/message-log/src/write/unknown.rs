//! Ends the wait of mail whose queue is lost.

use tokio_postgres::Client;

use super::counts::Changes;
use crate::mail::{COLUMNS, Columns};
use crate::schema::Lock;
use crate::{LogError, Mail, State};

const WAITING: &str = "state IN ('queued', 'deferred')";

/// Gives all waiting mail the state [`State::Unknown`], in the open transaction of `client`. Returns its number.
///
/// This is no event, so it causes no bounce mail, suppression or webhook. A later bounce still decides the state.
pub(crate) async fn mark_unknown(client: &Client) -> Result<u64, LogError> {
    let lock = Lock::Mail.statement("pg_advisory_xact_lock");
    let open = format!(
        "{lock}; DECLARE waiting NO SCROLL CURSOR FOR SELECT {COLUMNS} FROM mail WHERE {WAITING}"
    );
    client.batch_execute(&open).await?;
    let first_day = client.query_one("SELECT first_day FROM progress", &[]).await?.try_get(0)?;
    loop {
        let rows = client.query("FETCH 10000 FROM waiting", &[]).await?;
        let rows = rows.iter().map(|row| Mail::read(&mut Columns::of(row)));
        let mut rows = rows.collect::<Result<Vec<Mail>, LogError>>()?;
        if rows.is_empty() {
            break;
        }
        let mut changes = Changes::without(&rows, first_day);
        rows.iter_mut().for_each(|mail| mail.outcome.state = State::Unknown);
        changes.add(&rows);
        changes.store(client).await?;
    }
    client.batch_execute("CLOSE waiting").await?;
    let mark = format!("UPDATE mail SET state = $1, state_rank = $2 WHERE {WAITING}");
    Ok(client.execute(&mark, &[&State::Unknown.as_str(), &State::Unknown.rank(0)]).await?)
}
