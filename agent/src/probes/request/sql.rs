//! One SQL statement. There is no TLS, because it never leaves the host's bridge.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use muster_model::observed::Answer;
use muster_model::plan::{SqlAsk, SqlEngine};
use muster_runtime::net;
use muster_runtime::secret::Secret;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::{NoTls, SimpleQueryMessage};

use crate::shared::target::Target;

/// A login costs the server a process and a key derivation. It is still repeated, because it can fail while sessions work.
const SESSION_AGE_MAX: Duration = Duration::from_millis(4_500);

/// An open connection, which a frequent health check reuses.
pub struct Session {
    client: tokio_postgres::Client,
    connection: BoxFuture<'static, ()>,
    opened: Instant,
}

/// Returns the first row as a JSON array of texts. The session is left in `kept` unless the statement fails.
pub(super) async fn ask(
    target: &Target,
    ask: &SqlAsk,
    limit: Duration,
    kept: &mut Option<Session>,
) -> Result<Answer, String> {
    let is_usable = |session: &mut Session| {
        session.opened.elapsed() < SESSION_AGE_MAX && (&mut session.connection).now_or_never().is_none()
    };
    let reused = kept.take().take_if(is_usable);
    let session = match (reused, ask.engine) {
        (Some(session), _) => session,
        (None, SqlEngine::Postgres) => connect(target, ask, limit).await?,
    };
    query(session, &ask.statement, kept).await
}

async fn connect(target: &Target, ask: &SqlAsk, limit: Duration) -> Result<Session, String> {
    let missing = || format!("secret {} has not been received", ask.secret);
    let password = target.secrets.get(&ask.secret).ok_or_else(missing)?;
    let address = target.at(None, ask.port)?;
    let login = async |password: &Secret<Vec<u8>>| {
        let mut config = tokio_postgres::Config::new();
        config.user(&ask.user).dbname(&ask.database).application_name("muster-agent");
        let stream =
            net::connect(&address.to_string(), limit).await.map_err(|e| format!("{address}: {e}"))?;
        match config.password(password.expose()).connect_raw(stream, NoTls).await {
            Ok(connected) => Ok(Ok(connected)),
            Err(error) if error.code() == Some(&SqlState::INVALID_PASSWORD) => Ok(Err(text(&error))),
            Err(error) => Err(text(&error)),
        }
    };
    let (client, connection) = match (login(password).await?, target.previous(&ask.secret)) {
        (Ok(connected), _) => connected,
        // The server may not have the new password yet.
        (Err(_), Some(previous)) => login(previous).await??,
        (Err(refused), None) => return Err(refused),
    };
    Ok(Session { client, connection: connection.map(drop).boxed(), opened: Instant::now() })
}

async fn query(mut session: Session, statement: &str, kept: &mut Option<Session>) -> Result<Answer, String> {
    let (rows, is_open) =
        match select(pin!(session.client.simple_query(statement)), &mut session.connection).await {
            Either::Left((rows, _)) => (rows, true),
            Either::Right(((), query)) => (query.await, false),
        };
    let rows = rows.map_err(|error| text(&error))?;
    *kept = is_open.then_some(session);
    let row = rows.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    let values = row.map(|row| (0..row.len()).map(|at| row.get(at)).collect::<Vec<_>>());
    Ok(Answer {
        ok: values.is_some(),
        code: None,
        body: values.map(|values| serde_json::json!(values).to_string()).unwrap_or_default(),
    })
}

/// The server's error message. The driver's `Display` prints only "db error".
fn text(error: &tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(
        || {
            std::error::Error::source(error)
                .map_or_else(|| error.to_string(), |source| format!("{error}: {source}"))
        },
        |error| format!("{} {}", error.code().code(), error.message()),
    )
}
