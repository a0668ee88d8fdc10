//! Follows a deploy until its apps serve it or have been rolled back, and explains a failure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use muster_model::ids::{Name, Slot};
use muster_model::observed::{self, printable_line};
use muster_model::spec::Span;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{MemberView, OperationState, OperationView, PlatformView, RevisionView};
use muster_proto::control::LogsRequest;

use crate::client::{Client, WATCH_RETRY, collect};
use crate::commands::op;
use crate::commands::service::revisions;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::{Tone, clean};
use crate::pages::failures;
use crate::progress::Progress;
use crate::wait;

const POLL: Duration = Duration::from_millis(250);
/// Enough for a stack trace.
const LOG_LINES: u32 = 60;
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// A pause from before the deploy ends within this time.
const PAUSE_GRACE: Millis = Millis::seconds(3);
/// After the rollout, members have this long to become ready: a replacement to start, or a restarted one to prove stable.
const SETTLE: Duration = Duration::from_secs(45);

/// How far the apps of a deploy are.
#[derive(Default)]
struct Standing {
    /// An app has not rolled out its newest revision.
    is_rolling: bool,
    /// An app has returned to an earlier image.
    is_reverted: bool,
    /// The statements of a failed migration may still be running.
    is_cancelling: bool,
    unready: Vec<String>,
    abandoned: Vec<String>,
}

pub struct Rollout<'a> {
    client: &'a Client,
    progress: Progress,
    /// The revision that the deploy left each app at.
    revisions: BTreeMap<Name, RevisionView>,
    /// Each failure as it was reported, and with a longer log. A rollback removes the container that has the log.
    failures: BTreeMap<Slot, (observed::Failure, observed::Failure)>,
}

impl<'a> Rollout<'a> {
    pub async fn new(
        client: &'a Client,
        console: &Console,
        apps: impl Iterator<Item = Name>,
        index: u64,
    ) -> Result<Self> {
        let mut revisions = BTreeMap::new();
        for app in apps {
            let mut all = revisions::fetch(client, &app, WATCH_RETRY).await?.revisions.into_iter();
            revisions.insert(
                app,
                all.find(|one| one.index.is_none_or(|it| it.0 <= index))
                    .context("the deploy has no revision")?,
            );
        }
        Ok(Self { client, progress: Progress::new(console), revisions, failures: BTreeMap::new() })
    }

    pub fn into_revisions(self) -> BTreeMap<Name, RevisionView> {
        self.revisions
    }

    pub async fn follow(&mut self, timeout: Span) -> Result<()> {
        let deadline = Instant::now() + Duration::from_millis(timeout.0.0);
        let (mut began, mut rolled_out) = (None, None);
        loop {
            let view = self.client.status(WATCH_RETRY).await?;
            let began = *began.get_or_insert(view.at);
            self.observe(&view).await;
            let standing = self.refresh().await?;
            rolled_out = (!standing.is_rolling).then(|| rolled_out.unwrap_or_else(Instant::now));
            let is_complete = !standing.is_rolling && standing.unready.is_empty();
            let is_over = is_complete || rolled_out.is_some_and(|since| since.elapsed() >= SETTLE);
            let mut ours = view.operations.iter().filter(|one| self.revisions.contains_key(&one.service));
            let paused = ours
                .find(|one| one.state == OperationState::NeedsOperator && view.at.since(began) > PAUSE_GRACE);
            let is_late = Instant::now() >= deadline;
            match paused {
                _ if standing.is_reverted
                    && (is_over && !standing.is_cancelling || is_late || paused.is_some()) =>
                {
                    return Err(self
                        .rolled_back(&view, began, is_complete, &standing.abandoned)
                        .await?
                        .into());
                }
                _ if is_complete && !standing.is_reverted => return Ok(()),
                _ if is_over && !standing.is_reverted => {
                    let message = format!(
                        "the image is not running on every member:\n  {}",
                        standing.unready.join("\n  ")
                    );
                    let hint = "it stays deployed; see `muster status`, or return with `muster service rollback APP`";
                    return Err(Failure::new(Exit::Paused, message)
                        .code("deploy-incomplete")
                        .hint(hint)
                        .into());
                }
                Some(paused) => {
                    let failure = Failure::new(Exit::Paused, self.describe("is paused", paused, &view));
                    return Err(failure
                        .code(wait::operation_code(paused))
                        .hint(paused.remedy.clone().unwrap_or_default())
                        .into());
                }
                None if is_late => {
                    let failure = Failure::new(
                        Exit::Paused,
                        format!("timed out after {timeout}; the deploy continues in the background"),
                    );
                    return Err(failure
                        .code("timeout")
                        .hint("follow it with `muster status --watch`")
                        .into());
                }
                None => {}
            }
            let cancelling =
                standing.is_cancelling.then_some("cancelling the SQL statements that it left running");
            if let Some(text) =
                standing.unready.first().map(String::as_str).or(cancelling).filter(|_| !standing.is_rolling)
            {
                self.progress.show(view.at, "deploy", Tone::Plain, text);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn refresh(&mut self) -> Result<Standing> {
        let mut standing = Standing::default();
        for (app, ours) in &mut self.revisions {
            let history = revisions::fetch(self.client, app, WATCH_RETRY).await?;
            history
                .revisions
                .iter()
                .find(|one| one.revision == ours.revision)
                .inspect(|one| ours.clone_from(one));
            if let Some(newer) =
                history.revisions.first().filter(|newest| newest.image != ours.image && !ours.reverted)
            {
                if was_rolled_out(self.client, app, ours, newer).await? {
                    continue;
                }
                let message = format!(
                    "{} has given {app} another image meanwhile",
                    clean(newer.actor.as_deref().unwrap_or_default())
                );
                return Err(Failure::new(Exit::Paused, message).code("deploy-superseded").into());
            }
            if history.held {
                let failure = Failure::new(Exit::Paused, format!("the rollout of {app} was cancelled"))
                    .code("operation-cancelled");
                return Err(failure
                    .hint(format!("deploy again, or run `muster service rollback {app}`"))
                    .into());
            }
            standing.is_rolling |= !history.rolled_out;
            standing.is_reverted |= ours.reverted;
            standing.is_cancelling |= history.cancelling;
            standing.unready.extend(history.unready.iter().map(|text| clean(text)));
            standing.abandoned.extend(history.abandoned.iter().map(|text| clean(text)));
        }
        Ok(standing)
    }

    async fn observe(&mut self, view: &PlatformView) {
        for service in &view.services {
            let Some(ours) = self.revisions.get(&service.name) else { continue };
            let step =
                view.operations.iter().find(|one| one.service == service.name).map(|one| one.step.clone());
            let reason = || service.health.reasons.first().map(ToString::to_string);
            let stopped = service.stopped.then(|| "stopped; it gets the image at its next start".to_owned());
            if let Some(text) = step.or(stopped).or_else(reason) {
                self.progress.show(view.at, service.name.as_str(), Tone::Plain, &text);
            }
            for member in
                service.members.iter().filter(|member| member.revision == ours.revision && !member.ready)
            {
                let known = self.failures.get(&member.slot).map(|(reported, _)| reported);
                let Some(reported) = member.failure.as_ref().filter(|failure| Some(*failure) != known) else {
                    continue;
                };
                if let Some(longer) = with_log(self.client, member, reported).await {
                    self.failures.insert(member.slot.clone(), (reported.clone(), longer));
                }
            }
        }
    }

    async fn rolled_back(
        &mut self,
        view: &PlatformView,
        began: Timestamp,
        is_complete: bool,
        abandoned: &[String],
    ) -> Result<Failure> {
        let all = op::fetch(self.client, true).await?;
        let is_ours =
            |one: &&OperationView| self.revisions.contains_key(&one.service) && one.ended >= Some(began);
        let message = match all.iter().filter(is_ours).find(|one| one.state == OperationState::RolledBack) {
            Some(failed) => {
                if let Some((member, reported)) = failed_job(failed, view) {
                    let longer = with_log(self.client, member, reported).await;
                    self.failures
                        .extend(longer.map(|longer| (member.slot.clone(), (reported.clone(), longer))));
                }
                self.describe("failed", failed, view)
            }
            None => "the deploy was rolled back".to_owned(),
        };
        let message = [&[message], abandoned].concat().join("\n  warning: ");
        let hint = match is_complete {
            true => "the previous version is serving; a migration that has run is not reverted",
            false => "the previous version is not fully restored yet; see `muster status`",
        };
        Ok(Failure::new(Exit::Paused, message).code("deploy-rolled-back").hint(hint))
    }

    fn describe(&self, outcome: &str, operation: &OperationView, view: &PlatformView) -> String {
        let of_job = || failed_job(operation, view).map(|(member, failure)| (&member.slot, failure));
        let evidence = operation.failure.as_ref().map(|it| (&it.slot, &it.failure)).or_else(of_job);
        let lines = evidence.into_iter().flat_map(|(slot, failure)| {
            failures::failure(slot, self.failures.get(slot).map_or(failure, |(_, longer)| longer))
        });
        let heading = format!("the deploy of {} {outcome}: {}", operation.service, clean(&operation.step));
        Vec::from_iter([heading].into_iter().chain(lines)).join("\n  ")
    }
}

/// Whether the rollout of a revision was complete when a queued deploy followed it.
async fn was_rolled_out(
    client: &Client,
    app: &Name,
    ours: &RevisionView,
    next: &RevisionView,
) -> Result<bool> {
    let is_between = |one: &OperationView| one.ended > ours.at && one.ended <= next.at;
    let all = op::fetch(client, true).await?;
    Ok(next.revision == ours.revision.next()
        && all.iter().any(|one| {
            one.service == *app
                && one.kind == "update"
                && one.state == OperationState::Done
                && is_between(one)
        }))
}

/// The failed run of the app's job that started last.
fn failed_job<'a>(
    operation: &OperationView,
    view: &'a PlatformView,
) -> Option<(&'a MemberView, &'a observed::Failure)> {
    let jobs = view
        .services
        .iter()
        .filter(|one| one.job.is_some() && one.owner.as_ref() == Some(&operation.service));
    let last = jobs.flat_map(|job| &job.members).max_by_key(|member| member.member)?;
    Some((last, last.failure.as_ref()?))
}

async fn with_log(
    client: &Client,
    member: &MemberView,
    failure: &observed::Failure,
) -> Option<observed::Failure> {
    // The newest member of the slot.
    let request =
        LogsRequest { slot: member.slot.to_string(), tail: LOG_LINES, follow: false, selection: None };
    let read = async {
        collect(&mut client.call(LOG_TIMEOUT, async |mut control| control.logs(request.clone()).await).await?)
            .await
    };
    let parts = tokio::time::timeout(LOG_TIMEOUT, read).await.ok()?.ok()?;
    let bytes: Vec<u8> = parts.into_iter().filter(|part| !part.header).flat_map(|part| part.data).collect();
    let log: Vec<String> = String::from_utf8_lossy(&bytes).lines().map(printable_line).collect();
    (log.len() >= failure.log.len()).then(|| observed::Failure { log, ..failure.clone() })
}
