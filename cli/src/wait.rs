//! Waits, with live progress, until an operation ends or the platform matches its spec.

mod display;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::{LogIndex, Name, OperationId};
use muster_model::plan::ENTRY_UNUSABLE;
use muster_model::reason;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{
    EventView, HealthWord, MemberFailure, MemberView, OperationState, OperationView, PlatformView,
    ProblemView, SECRET_NOT_SET, ServiceView,
};
use muster_proto::control::{EventsRequest, OperationsRequest};

use crate::client::{CALL_RETRY, Client, WATCH_RETRY, collect, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::clean;
use crate::pages::{failures, health_word, operation_title, operation_word};

const POLL: Duration = Duration::from_millis(500);
/// How long the platform must be idle to count as settled, since the coordinator may be about to start an operation.
const SETTLED: Millis = Millis(2_000);
/// How long it must be idle before unfinished work is reported as stalled. Longer, to avoid a false failure.
const STALLED: Millis = Millis(10_000);

/// How much longer than for the services themselves an apply waits for their backup containers.
const BACKUP_GRACE: Millis = Millis(60_000);

/// Operations whose outcome does not count for an apply. The coordinator starts the last two automatically, as maintenance.
const IGNORED_KINDS: [&str; 4] = ["drill", "rollback", "leaders-apart", "defragment"];

/// Whether a service consists of backup containers, whose failure fails no apply.
#[must_use]
pub fn is_backup(service: &ServiceView) -> bool {
    service.kind.as_str() == "backup"
}

/// The backup containers that are not ready, although they have their secrets.
pub fn unready_backups(view: &PlatformView) -> impl Iterator<Item = &ServiceView> {
    let lacks_secret = |one: &ServiceView| one.health.reasons.iter().any(|why| why.code() == SECRET_NOT_SET);
    let unready = view.services.iter().filter(|one| is_backup(one) && one.health.word != HealthWord::Healthy);
    unready.filter(move |one| !lacks_secret(one))
}

/// Follows an operation to its end, or until it needs an operator.
///
/// # Errors
/// No coordinator responded for a minute, or `on_change` failed.
pub async fn operation(
    client: &Client,
    console: &Console,
    id: OperationId,
    mut on_change: impl AsyncFnMut(&OperationView) -> Result<()>,
) -> Result<OperationView> {
    let mut display = display::Operation::new(console);
    loop {
        let view = client.operation(id, WATCH_RETRY).await?;
        display.show(Timestamp(client.now_ms()), &view);
        if view.state != OperationState::Running {
            return Ok(view);
        }
        on_change(&view).await?;
        tokio::time::sleep(POLL).await;
    }
}

/// The exit code of an operation that is no longer running.
#[must_use]
pub const fn operation_exit(state: OperationState) -> Exit {
    match state {
        OperationState::Done | OperationState::Running => Exit::Ok,
        OperationState::NeedsOperator
        | OperationState::Failed
        | OperationState::Cancelled
        | OperationState::RolledBack => Exit::Paused,
    }
}

/// Converts the outcome of an operation into a result.
///
/// # Errors
/// It failed, was cancelled or rolled back, or needs an operator (exit 4).
pub fn require_success(view: &OperationView) -> Result<()> {
    let exit = operation_exit(view.state);
    if exit == Exit::Ok {
        return Ok(());
    }
    let word = operation_word(view.state);
    let mut message = format!("{} {word}: {}", operation_title(view), view.step);
    for line in view.failure.iter().flat_map(|member| failures::failure(&member.slot, &member.failure)) {
        message.push_str(&format!("\n  {line}"));
    }
    let hint = match (&view.remedy, view.state) {
        (Some(remedy), _) => remedy.clone(),
        (None, OperationState::NeedsOperator) => {
            format!(
                "resume it with `muster op continue {0}`, or cancel it with `muster op cancel {0}`",
                view.id
            )
        }
        _ => format!("`muster op watch {}` shows its log", view.id),
    };
    Err(Failure::new(exit, message).code(operation_code(view)).hint(hint).into())
}

/// The stable code of an operation that did not succeed: that of its step, if the coordinator sent one.
#[must_use]
pub fn operation_code(view: &OperationView) -> &str {
    match view.state {
        _ if !view.code.is_empty() && view.code != reason::UNTYPED => &view.code,
        OperationState::NeedsOperator => "operation-paused",
        OperationState::Cancelled => "operation-cancelled",
        OperationState::RolledBack => "operation-rolled-back",
        OperationState::Failed | OperationState::Running | OperationState::Done => "operation-failed",
    }
}

/// The operations from before an apply, which must not be attributed to it.
#[derive(Debug, Clone, Default)]
pub struct Before {
    ended: BTreeSet<OperationId>,
    /// Operations that were already paused. This apply may be what unblocks them.
    paused: BTreeSet<OperationId>,
}

impl Before {
    /// Fetches the current operations.
    ///
    /// # Errors
    /// No coordinator responded.
    pub async fn read(client: &Client) -> Result<Self> {
        let all = all_operations(client).await?;
        let ids = |wanted: fn(&OperationView) -> bool| {
            all.iter().filter(|one| wanted(one)).map(|one| one.id).collect()
        };
        Ok(Self {
            ended: ids(|one| one.ended.is_some()),
            paused: ids(|one| one.state == OperationState::NeedsOperator),
        })
    }
}

async fn all_operations(client: &Client) -> Result<Vec<OperationView>> {
    let request = OperationsRequest { ended_too: true };
    let view = client.call(CALL_RETRY, async |mut control| control.operations(request).await).await?;
    decode(&view)
}

/// Waits until no operation runs and every one of `services` is healthy, all members at the newest revision.
///
/// # Errors
/// An operation failed or needs an operator, members remain at an older revision, or the wait timed out (all exit 4).
pub async fn settled(
    client: &Client,
    console: &Console,
    services: &BTreeSet<Name>,
    before: &Before,
    applied: LogIndex,
    timeout: Duration,
) -> Result<PlatformView> {
    let deadline = tokio::time::Instant::now() + timeout;
    let mut display = display::Services::new(console);
    let mut next_event = applied.0;
    let mut paused = before.paused.clone();
    let mut idle_since: Option<Timestamp> = None;
    let mut unusable_since: Option<Timestamp> = None;
    loop {
        let view = client.status(WATCH_RETRY).await?;
        if console.verbose {
            for event in events_from(client, next_event).await? {
                next_event = next_event.max(event.index.0 + 1);
                if concerns(&event.about, services, &view) {
                    display.event(&event);
                }
            }
        }
        let ours = view.operations.iter().filter(|one| belongs(&one.service, services, &view.services));
        // An update of backup containers pauses if their image is missing.
        let is_excused = |one: &OperationView| {
            let mut backups = view.services.iter().filter(|it| is_backup(it));
            one.state == OperationState::NeedsOperator && backups.any(|it| it.name == one.service)
        };
        let ours = ours.filter(|one| !is_excused(one));
        let (still, moving): (Vec<_>, Vec<_>) =
            ours.partition(|one| paused.contains(&one.id) && one.state == OperationState::NeedsOperator);
        // An operation that has resumed is no longer exempt if it pauses again.
        paused = still.iter().map(|one| one.id).collect();
        for one in &moving {
            require_success(&with_failure(one, &view))?;
        }
        display.show(&view, services);
        let unusable = unusable_entry(&view, services);
        unusable_since = unusable.is_some().then(|| unusable_since.unwrap_or(view.at));
        if let Some(failure) =
            unusable.filter(|_| unusable_since.is_some_and(|at| view.at.since(at) >= STALLED))
        {
            drop(display);
            return Err(failure.into());
        }
        let stops = disk_stops(&view, services);
        let mut awaited = without(services, &still, &view);
        awaited.retain(|name| stops.iter().all(|stop| stop.about != name.as_str()));
        if moving.is_empty() && unhealthy(&view, &awaited).is_empty() {
            let idle = view.at.since(*idle_since.get_or_insert(view.at));
            let all_done = still.is_empty() && stops.is_empty() && outdated(&view, services).is_empty();
            let is_starting = |one: &ServiceView| one.members.iter().all(|member| member.failure.is_none());
            let has_time = tokio::time::Instant::now() + POLL < deadline;
            let enough = match all_done {
                true if has_time && unready_backups(&view).any(is_starting) => BACKUP_GRACE,
                true => SETTLED,
                false => STALLED,
            };
            if idle >= enough {
                drop(display);
                still.first().map_or(Ok(()), |one| require_success(one))?;
                check_ended(client, services, before, &view).await?;
                if let Some(stop) = stops.first() {
                    let failure =
                        Failure::new(Exit::Paused, clean(&stop.summary)).code("stopped-for-disk-space");
                    return Err(failure.hint(clean(&stop.details.join("; "))).into());
                }
                return check_revisions(&view, services).map(|()| view);
            }
        } else {
            idle_since = None;
        }
        if tokio::time::Instant::now() >= deadline {
            drop(display);
            return Err(timeout_error(&view, services, timeout));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The problems of the services with members that are stopped for disk space. Waiting does not start those again.
fn disk_stops<'a>(view: &'a PlatformView, services: &BTreeSet<Name>) -> Vec<&'a ProblemView> {
    let is_ours =
        |problem: &&ProblemView| services.iter().any(|name| problem.id == format!("disk-stop/{name}"));
    view.problems.iter().filter(is_ours).collect()
}

/// The failure for a gateway whose floating address no host can take. Waiting does not fix that.
fn unusable_entry(view: &PlatformView, services: &BTreeSet<Name>) -> Option<Failure> {
    view.services.iter().filter(|one| services.contains(&one.name)).find_map(|one| {
        let why = one.health.reasons.iter().find(|why| why.code() == ENTRY_UNUSABLE)?;
        let failure = Failure::new(Exit::Paused, format!("{} is down: {}", one.name, clean(why.text())));
        Some(failure.code(ENTRY_UNUSABLE).hint("fix the cause, or correct `entry.floating` and apply again"))
    })
}

/// An operation that paused for a job, or before any member was seen to fail, has no failure of its own.
fn with_failure(operation: &OperationView, view: &PlatformView) -> OperationView {
    let family = view.services.iter().filter(|one| root(&one.name, &view.services) == &operation.service);
    let mut failing = family.flat_map(|one| &one.members).filter(|member| !member.ready);
    let present =
        failing.find_map(|it| Some(MemberFailure { slot: it.slot.clone(), failure: it.failure.clone()? }));
    OperationView { failure: operation.failure.clone().or(present), ..operation.clone() }
}

async fn events_from(client: &Client, from: u64) -> Result<Vec<EventView>> {
    let request = EventsRequest { from, tail: 0, follow: false, allow_stale: false };
    let mut stream = client.call(WATCH_RETRY, async |mut control| control.events(request).await).await?;
    match collect(&mut stream).await {
        Ok(views) => views.iter().map(decode).collect(),
        // The next poll retries from the same index.
        Err(_) => Ok(Vec::new()),
    }
}

/// Whether a service or its owner is in `services`.
fn belongs(name: &Name, services: &BTreeSet<Name>, all: &[ServiceView]) -> bool {
    services.contains(name) || services.contains(root(name, all))
}

/// The owner of a child service, or else the service itself.
fn root<'a>(name: &'a Name, all: &'a [ServiceView]) -> &'a Name {
    all.iter().find(|one| one.name == *name).and_then(|one| one.owner.as_ref()).unwrap_or(name)
}

/// The services that none of these operations blocks.
fn without(services: &BTreeSet<Name>, held_by: &[&OperationView], view: &PlatformView) -> BTreeSet<Name> {
    let held: BTreeSet<&Name> = held_by.iter().map(|one| root(&one.service, &view.services)).collect();
    services.iter().filter(|name| !held.contains(name)).cloned().collect()
}

/// Whether an event's subject (a slot, service or host) belongs to one of `services`.
fn concerns(about: &str, services: &BTreeSet<Name>, view: &PlatformView) -> bool {
    let service = about.split('/').next().unwrap_or(about);
    Name::new(service).is_ok_and(|name| belongs(&name, services, &view.services))
}

/// A line for each service that is unhealthy or outdated.
fn waiting_for(view: &PlatformView, services: &BTreeSet<Name>) -> Vec<String> {
    let mut lines = unhealthy(view, services);
    lines.extend(outdated(view, services));
    lines
}

fn unhealthy(view: &PlatformView, services: &BTreeSet<Name>) -> Vec<String> {
    let mut lines = Vec::new();
    for name in services.iter().filter(|name| !view.services.iter().any(|one| one.name == **name)) {
        lines.push(format!("{name} does not exist yet"));
    }
    for one in view.services.iter().filter(|one| belongs(&one.name, services, &view.services)) {
        let is_excused = is_backup(one) || one.per_host.is_some_and(|it| it.awaits_hosts);
        if one.health.word != HealthWord::Healthy && !is_excused {
            lines.push(format!(
                "{} is {}: {}",
                one.name,
                health_word(one).0,
                reason::join(&one.health.reasons)
            ));
        }
        lines.extend(one.pending.iter().map(|what| format!("{}: {}", one.name, clean(what))));
    }
    lines
}

/// Describes the ready members at an older revision, whose update was cancelled or has not started.
fn outdated(view: &PlatformView, services: &BTreeSet<Name>) -> Vec<String> {
    let ours = view.services.iter().filter(|one| belongs(&one.name, services, &view.services));
    let behind = |one: &ServiceView| {
        // A member that is being replaced is not updated.
        let leaves = |member: &MemberView| {
            one.members.iter().any(|other| other.slot == member.slot && other.member > member.member)
        };
        let old = |member: &&MemberView| member.ready && member.revision < one.revision && !leaves(member);
        let slots: Vec<String> = one.members.iter().filter(old).map(|old| old.slot.to_string()).collect();
        (!slots.is_empty()).then(|| (one.name.clone(), slots.join(", ")))
    };
    let left: BTreeMap<Name, String> = ours.filter(|one| !is_backup(one)).filter_map(behind).collect();
    let line = |(name, slots): (&Name, &String)| {
        // Suggest the owner first: its child services follow automatically, and might wait for it otherwise.
        let first = Some(root(name, &view.services)).filter(|owner| left.contains_key(*owner));
        format!(
            "{slots} at an older revision: resume the update with `muster service update {}`",
            first.unwrap_or(name)
        )
    };
    left.iter().map(line).collect()
}

fn check_revisions(view: &PlatformView, services: &BTreeSet<Name>) -> Result<()> {
    let left = outdated(view, services);
    if left.is_empty() {
        return Ok(());
    }
    let message =
        format!("all services are healthy, but some members are outdated:\n  {}", left.join("\n  "));
    Err(Failure::new(Exit::Paused, message).code("members-outdated").into())
}

fn timeout_error(view: &PlatformView, services: &BTreeSet<Name>, timeout: Duration) -> anyhow::Error {
    let mut lines = waiting_for(view, services);
    let ours = view.services.iter().filter(|one| belongs(&one.name, services, &view.services));
    let failed = failures::first_of_each(ours.clone());
    let stuck = ours.flat_map(|one| &one.members).filter(|member| !member.ready && !member.detail.is_empty());
    lines
        .extend(stuck.map(|member| format!("{} on {}: {}", member.slot, member.host, clean(&member.detail))));
    for one in &view.operations {
        lines.push(format!("{}: {}", operation_title(one), one.step));
    }
    lines.extend(failed);
    let message = format!(
        "timed out after {timeout:?}; the change continues in the background. Still waiting for:\n  {}",
        lines.join("\n  ")
    );
    Failure::new(Exit::Paused, message).code("timeout").hint("follow it with `muster status --watch`").into()
}

/// Checks the operations that ended since the apply, because a rollback also leaves everything healthy.
async fn check_ended(
    client: &Client,
    services: &BTreeSet<Name>,
    before: &Before,
    view: &PlatformView,
) -> Result<()> {
    let mut ended = all_operations(client).await?;
    ended.retain(|one| {
        let new = one.ended.is_some() && !before.ended.contains(&one.id);
        new && belongs(&one.service, services, &view.services)
    });
    check_latest(ended)
}

/// Checks each service's latest operations. A later success supersedes a failure, but a rollback does not.
fn check_latest(mut ended: Vec<OperationView>) -> Result<()> {
    ended.retain(|one| !IGNORED_KINDS.contains(&one.kind.as_str()));
    ended.sort_by_key(|one| one.id);
    for name in ended.iter().map(|one| &one.service).collect::<BTreeSet<_>>() {
        let newest_first = || ended.iter().rev().filter(|one| one.service == *name);
        // Restarts can follow a rollback, and repair nothing.
        let decisive =
            newest_first().find(|one| one.kind == "update" || one.state == OperationState::RolledBack);
        decisive.filter(|one| one.state == OperationState::RolledBack).map_or(Ok(()), require_success)?;
        newest_first().next().map_or(Ok(()), require_success)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit;
    use crate::pages::sample;
    use muster_model::ids::{MemberId, Revision};

    #[test]
    fn events_of_children_and_slots_concern_their_service() {
        let view = sample::platform();
        let services = BTreeSet::from([sample::name("pg-main")]);
        for ours in ["pg-main", "pg-main/2", "pg-main-etcd", "pg-main-etcd/1"] {
            assert!(concerns(ours, &services, &view), "{ours}");
        }
        for other in ["web", "web/1", "h1", "pg-main2", ""] {
            assert!(!concerns(other, &services, &view), "{other}");
        }
    }

    #[test]
    fn what_is_waited_for_is_named_with_its_reason() {
        let view = sample::platform();
        let services = BTreeSet::from([sample::name("pg-main"), sample::name("cache"), sample::name("web")]);
        let expected = [
            "cache does not exist yet",
            "pg-main is degraded: pg-main/3 on h3: host is down",
            "pg-main-etcd is degraded: 2 of 3 members are healthy",
        ];
        assert_eq!(waiting_for(&view, &services), expected);
        let error = timeout_error(&view, &services, Duration::from_secs(5));
        assert_eq!(exit::of(&error), Exit::Paused);
        assert!(error.to_string().contains("update 9 of pg-main"), "{error}");
    }

    #[test]
    fn the_hint_updates_an_owner_before_its_children() {
        let mut view = sample::platform();
        let mut advice = |behind: &str| {
            let one = view.services.iter_mut().find(|one| one.name.as_str() == behind).unwrap();
            one.revision = one.revision.next();
            outdated(&view, &BTreeSet::from([sample::name("pg-main")])).join("\n")
        };
        assert!(advice("pg-main-etcd").contains("update pg-main-etcd`"));
        assert_eq!(advice("pg-main").matches("update pg-main`").count(), 2);
    }

    #[test]
    fn outdated_members_are_listed_with_a_hint() {
        let mut view = sample::platform();
        let services = BTreeSet::from([sample::name("web")]);
        assert!(check_revisions(&view, &services).is_ok());
        let web = view.services.iter_mut().find(|one| one.name.as_str() == "web").unwrap();
        web.members[0].revision = Revision(6);
        let error = check_revisions(&view, &services).unwrap_err();
        assert_eq!(exit::of(&error), Exit::Paused);
        assert!(
            error
                .to_string()
                .contains("web/1 at an older revision: resume the update with `muster service update web`"),
            "{error}"
        );

        let web = view.services.iter_mut().find(|one| one.name.as_str() == "web").unwrap();
        let next = MemberView { member: MemberId(9), revision: Revision(7), ..web.members[0].clone() };
        web.members.push(next);
        assert!(check_revisions(&view, &services).is_ok(), "the old one leaves its slot");
    }

    #[test]
    fn a_paused_operation_exits_with_4_and_its_hint() {
        let error = require_success(&sample::operation()).unwrap_err();
        assert_eq!(exit::of(&error), Exit::Paused);
        assert_eq!(exit::hint(&error).unwrap(), "muster op continue 9, or muster op cancel 9");
        let done = OperationView { state: OperationState::Done, ..sample::operation() };
        assert!(require_success(&done).is_ok());
    }

    fn ended(id: u64, kind: &str, state: OperationState) -> OperationView {
        OperationView { id: OperationId(id), kind: kind.to_owned(), state, ..sample::operation() }
    }

    #[test]
    fn maintenance_neither_fails_an_apply_nor_hides_its_failure() {
        for kind in ["leaders-apart", "defragment"] {
            let after = |own, other| check_latest(vec![ended(3, "declare", own), ended(4, kind, other)]);
            assert!(after(OperationState::Done, OperationState::Failed).is_ok(), "{kind}");
            assert!(after(OperationState::Failed, OperationState::Done).is_err(), "{kind}");
        }
    }

    #[test]
    fn a_later_success_supersedes_a_failure_but_a_rollback_does_not() {
        let undone =
            [ended(3, "update", OperationState::RolledBack), ended(4, "rollback", OperationState::Done)];
        assert_eq!(exit::of(&check_latest(undone.to_vec()).unwrap_err()), Exit::Paused);
        let rolled_back =
            [ended(3, "restart", OperationState::RolledBack), ended(5, "restart", OperationState::Done)];
        assert!(check_latest(rolled_back.to_vec()).is_err());
        let repaired = [ended(4, "update", OperationState::Done), ended(3, "update", OperationState::Failed)];
        assert!(check_latest(repaired.to_vec()).is_ok());
    }
}
