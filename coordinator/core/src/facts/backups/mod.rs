//! What decisions about backups read: the settings in force, the containers' reports, and what may expire.

mod expiry;
pub mod origin;
mod policy;
pub(crate) mod reason;
pub mod runners;

pub use expiry::{expired_lineages, protected_backups, retained_lineages};
pub use policy::{BackupPolicy, policy};

use std::collections::BTreeSet;

use muster_model::backup::{Archive, Order, OrderReport, Report, Work};
use muster_model::ids::{MemberId, Name};
use muster_model::spec::BACKUP_SERVICE;
use muster_model::time::{Millis, Timestamp};

use super::backends::serves;
use super::{kind_of, restore, service_facts};
use crate::kind::Child;
use crate::kind::parts::known_name;
use crate::kinds;
use crate::kinds::backup::images::Generation;
use crate::model::backup::{BACKUP_ROLE, Method, REPORT_FACT, VERIFY_ROLE, WorkerNeed, key_secret};
use crate::state::format::FORMAT_4;
use crate::state::{BackupRun, Host, Lineage, Member, Operation, PauseStep, Service, State};

/// How long an app member may take to be ready again after a backup.
const RESTART_PATIENCE: Millis = Millis::seconds(180);
/// Warnings stored per result.
const WARNINGS_MAX: usize = 16;

/// What a backup container last reported, if it is running.
#[must_use]
pub fn report(member: &Member) -> Option<Report> {
    let seen = member.seen().filter(|seen| seen.running)?;
    serde_json::from_str(seen.facts.get(REPORT_FACT)?).ok()
}

/// What a backup container reports about the order with this number.
#[must_use]
pub fn order_report(member: &Member, number: u64) -> Option<OrderReport> {
    report(member)?.order.filter(|order| order.number == number)
}

/// The owner's child service with this role.
#[must_use]
pub fn child<'a>(state: &'a State, owner: &'a Name, role: &str) -> Option<&'a Name> {
    let mut children = state.children(owner);
    children
        .find(|(_, row)| row.parent.as_ref().is_some_and(|it| it.role.as_str() == role))
        .map(|(name, _)| name)
}

/// A child of `owner`, with the backup image of the platform's generation.
#[must_use]
pub fn with_image(state: &State, owner: &Name, child: Child) -> Child {
    match state.spec().zip(state.services.get(owner)) {
        Some((platform, row)) => kinds::backup::images::of_platform(platform, &row.spec, child),
        None => child,
    }
}

/// The temporary children that a service needs now.
#[must_use]
pub fn workers(state: &State, owner: &Name) -> Vec<Child> {
    let verifier = state.backups.get(owner).and_then(|row| {
        let spec = &row.lineage(&row.verify_run.as_ref()?.source.lineage)?.spec;
        let need = WorkerNeed { source: owner, spec, upgrade_from: None, mounts_slot: None, loads: false };
        Some(kinds::backup::worker(owner, VERIFY_ROLE, &need))
    });
    verifier
        .into_iter()
        .chain(restore::worker(state, owner))
        .chain(super::rehearsal::worker(state, owner))
        .collect()
}

/// The restores and upgrades in progress, with the orders of their workers.
pub fn restores(state: &State) -> impl Iterator<Item = (&Operation, Order)> {
    let running = state.operations.values().filter(|operation| operation.outcome.is_none());
    running.filter_map(|operation| Some((operation, restore::order(state, &operation.service, 1)?)))
}

/// The operations that restore from this lineage of the service.
pub fn readers<'a>(
    state: &'a State,
    service: &'a Name,
    lineage: &'a str,
) -> impl Iterator<Item = &'a Operation> {
    let reads = move |order: &Order| {
        let (Work::Stage { source, .. } | Work::Clone { source, .. } | Work::Load { source }) = &order.work
        else {
            return false;
        };
        source.service == *service && source.lineage == lineage
    };
    restores(state).filter(move |(_, order)| reads(order)).map(|(operation, _)| operation)
}

/// Whether a restore or an upgrade reads from this lineage of the service.
#[must_use]
pub fn is_being_restored(state: &State, service: &Name, lineage: &str) -> bool {
    readers(state, service, lineage).next().is_some()
}

/// The lineage that the service's containers may write to.
#[must_use]
pub fn writable_lineage<'a>(state: &'a State, service: &Name) -> Option<&'a Lineage> {
    let repository = &state.spec()?.backup.as_ref()?.repository;
    let may_write = state.platform_backup.has_key(service) && !restore::is_unavailable(state, service);
    state.backups.get(service)?.open_lineage().filter(|lineage| may_write && lineage.is_in(repository))
}

/// The archive of the open lineage, as the container that writes it reports it.
#[must_use]
pub fn archive(state: &State, service: &Name, now: Timestamp) -> Option<Archive> {
    let (row, owner) = (state.backups.get(service)?, state.services.get(service)?);
    let lineage = row.open_lineage()?;
    let slot = match kinds::backup::method(&owner.spec)? {
        Method::Postgres => kind_of(owner)?.leader(&service_facts(state, service, now)?)?,
        Method::Mariadb => state.members.get(&row.archiver?)?.slot.index,
        Method::Redis | Method::S3 | Method::Volumes => return None,
    };
    let (_, sidecar) = state.members_of(child(state, service, BACKUP_ROLE)?).remove(&slot)?;
    let is_reachable = state.hosts.get(&sidecar.host).is_some_and(Host::works);
    report(sidecar)?.archive.filter(|archive| is_reachable && archive.lineage == lineage.id)
}

/// How far the stop of an app member for a backup is; absent if there is none.
#[must_use]
pub fn pause_of(state: &State, id: MemberId, member: &Member) -> Option<PauseStep> {
    let run = state.backups.get(&member.slot.service)?.run.as_ref()?;
    run.pause.filter(|_| run.runner.subject == Some(id)).map(|pause| pause.step)
}

/// Whether a backup has stopped this app member, and will start the same container again.
#[must_use]
pub fn is_paused(state: &State, id: MemberId, member: &Member) -> bool {
    let run = state.backups.get(&member.slot.service).and_then(|row| row.run.as_ref());
    run.and_then(BackupRun::stopped_member) == Some(id)
}

/// The app member that is not ready because of a backup: it is stopped, or starting again within its time.
#[must_use]
pub fn planned_stop(state: &State, service: &Name, now: Timestamp) -> Option<MemberId> {
    let run = state.backups.get(service)?.run.as_ref()?;
    let (pause, id) = run.pause.zip(run.runner.subject)?;
    let member = state.members.get(&id)?;
    let is_back = member.is_observed_under_current_plan() && serves(state, member);
    let is_expected = now.since(pause.since) < RESTART_PATIENCE && state.disk_stop(id).is_none();
    let is_starting = pause.step == PauseStep::Resumed && !is_back && is_expected;
    run.stopped_member().or_else(|| is_starting.then_some(id))
}

/// The distinct warnings among these, as many as are stored.
pub fn warnings<'a>(state: &State, all: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let distinct = all.into_iter().filter(|text| state.format >= FORMAT_4 && seen.insert(*text));
    distinct.take(WARNINGS_MAX).cloned().collect()
}

/// The apps with `build`, if the platform's backup images can store theirs.
pub fn apps_with_images(state: &State) -> impl Iterator<Item = (&Name, &Service)> {
    let is_able = state.spec().and_then(|spec| Generation::of(spec)) == Some(Generation::Current);
    state.services.iter().filter(move |(_, row)| is_able && row.spec.is_deployable())
}

/// The secret that encrypts those images, if it is yet to be generated.
#[must_use]
pub fn missing_image_key(state: &State) -> Option<String> {
    let key = apps_with_images(state).next().map(|_| key_secret(&known_name(BACKUP_SERVICE)));
    key.filter(|key| !state.secrets.contains_key(key))
}
