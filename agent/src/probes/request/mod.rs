//! Sends the request of a health check or guard within its deadline, and returns a bounded, uninterpreted response.

pub mod etcd;
pub mod etcd_release;
pub mod http;
mod resp;
mod s3;
mod s3_caller;
mod s3_heal;
mod s3_uploads;
mod s3_users;
mod sql;

use std::time::Duration;

use muster_model::observed::Answer;
use muster_model::plan::{ANSWER_LEN_MAX, Ask, Guard, Probe};
use muster_runtime::net;

use crate::container::runtime::ContainerRuntime;
use crate::shared::target::Target;

pub use self::sql::Session;

/// Longest deadline that a plan can give.
const LONGEST: Duration = Duration::from_secs(600);

/// Extra time for killing a command that has timed out.
const KILL_GRACE: Duration = Duration::from_secs(1);

/// Converts a plan's timeout to a duration, and caps it.
#[must_use]
pub fn deadline(ms: u64) -> Duration {
    Duration::from_millis(ms).min(LONGEST)
}

/// Runs a probe. A failure is returned as a response that is not `ok`.
pub async fn ask(runtime: &dyn ContainerRuntime, target: &Target, probe: &Probe) -> Answer {
    ask_again(runtime, target, probe, &mut None).await
}

/// Like [`ask`], with the connection of the previous call if the protocol allows that.
pub async fn ask_again(
    runtime: &dyn ContainerRuntime,
    target: &Target,
    probe: &Probe,
    kept: &mut Option<Session>,
) -> Answer {
    let answer = ask_untruncated(runtime, target, probe, kept).await;
    Answer { body: cut(answer.body), ..answer }
}

/// Runs a probe without truncating the response, because guards need more than is reported.
async fn ask_untruncated(
    runtime: &dyn ContainerRuntime,
    target: &Target,
    probe: &Probe,
    kept: &mut Option<Session>,
) -> Answer {
    let limit = deadline(probe.timeout_ms);
    // An exec enforces its own timeout, and then needs time to kill the process.
    let patience = if matches!(probe.ask, Ask::Exec { .. }) { limit + KILL_GRACE } else { limit };
    let answered =
        match tokio::time::timeout(patience, ask_it(runtime, target, &probe.ask, limit, kept)).await {
            Ok(answered) => answered,
            Err(_) => Err(format!("no response within {limit:?}")),
        };
    answered.unwrap_or_else(|body| Answer { ok: false, code: None, body })
}

/// Evaluates a guard.
///
/// # Errors
/// The guard failed. The message has its name and the response.
pub async fn check(runtime: &dyn ContainerRuntime, target: &Target, guard: &Guard) -> Result<(), String> {
    let answer = ask_untruncated(runtime, target, &guard.probe, &mut None).await;
    if guard.accept.holds(&answer) {
        Ok(())
    } else {
        let seen: String = answer.body.chars().take(300).collect();
        Err(format!("guard `{}` failed; response: {} {seen}", guard.name, answer.code.unwrap_or_default()))
    }
}

async fn ask_it(
    runtime: &dyn ContainerRuntime,
    target: &Target,
    ask: &Ask,
    limit: Duration,
    kept: &mut Option<Session>,
) -> Result<Answer, String> {
    match ask {
        Ask::Http(ask) => http::ask(target, ask, limit).await,
        Ask::HttpEach { ask, at } => Ok(http::ask_each(target, ask, at, limit).await),
        Ask::Tcp { port } => {
            let address = target.at(None, *port)?;
            net::connect(&address.to_string(), limit).await.map_err(|error| error.to_string())?;
            Ok(Answer { ok: true, code: None, body: String::new() })
        }
        Ask::Exec { argv } => {
            let container = target.container.as_deref().ok_or("the member has no container")?;
            let argv = target.command(argv);
            let exited = runtime.exec(container, &argv, limit).await.map_err(|error| error.to_string())?;
            Ok(Answer {
                ok: exited.code == 0,
                code: i32::try_from(exited.code).ok(),
                body: String::from_utf8_lossy(&exited.output).into_owned(),
            })
        }
        Ask::Sql(ask) => sql::ask(target, ask, limit, kept).await,
        Ask::Resp(ask) => resp::ask(target, ask, limit).await,
        Ask::S3(ask) => s3::ask(target, ask, limit).await,
        Ask::Setup(ask) => super::setup::ask(target, ask).await,
        Ask::EtcdThenHttp { endpoints, key, then } => {
            etcd_release::then_http(target, (endpoints, key), then, limit).await
        }
        Ask::EtcdRange { endpoints, prefix } => etcd::range(endpoints, prefix, limit).await,
    }
}

/// Truncates a text to [`ANSWER_LEN_MAX`] bytes at a character boundary.
#[must_use]
pub fn cut(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ANSWER_LEN_MAX));
    text
}

#[cfg(test)]
mod properties;
#[cfg(test)]
pub(super) mod tests;
