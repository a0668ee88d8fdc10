//! Chooses the backup container that takes a backup.

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;

use super::{BackupPolicy, child, reason, report};
use crate::facts::backends::serves;
use crate::facts::{kind_of, placed_layout, service_facts};
use crate::model::backup::{BACKUP_ROLE, Method};
use crate::state::{Host, Member, Runner, State};

/// The container that can start a backup now, or why none can.
pub fn choose(state: &State, name: &Name, policy: &BackupPolicy, now: Timestamp) -> Result<Runner, Reason> {
    match policy.method {
        Method::Postgres => {
            let slot = primary(state, name, now).filter(|slot| is_ready(state, name, *slot));
            in_slot(state, name, slot.ok_or_else(|| reason::no_primary(name))?, true)
        }
        Method::Mariadb if policy.binary_log => {
            let archiver = state.backups.get(name).and_then(|row| state.members.get(&row.archiver?));
            let archiver = archiver.filter(|member| serves(state, member));
            in_slot(state, name, archiver.ok_or_else(|| reason::no_member(name))?.slot.index, true)
        }
        Method::Mariadb => synced_member(state, name, now),
        Method::Redis | Method::S3 if is_serving(state, name, now) => in_slot(state, name, 1, false),
        Method::Redis | Method::S3 => Err(reason::no_member(name)),
        Method::Volumes => {
            // A backup has every slot, so it does not start while one would be missing.
            let all = slots(state, name).into_iter().map(|slot| in_slot(state, name, slot, true));
            all.collect::<Result<Vec<_>, _>>()?.first().copied().ok_or_else(|| reason::no_member(name))
        }
    }
}

/// The container beside a ready MariaDB member, and beside the writer only if there is no other.
pub fn synced_member(state: &State, name: &Name, now: Timestamp) -> Result<Runner, Reason> {
    let writer = primary(state, name, now);
    let ready = slots(state, name).into_iter().filter(|slot| is_ready(state, name, *slot));
    let candidates = ready.map(|slot| (slot, in_slot(state, name, slot, true)));
    let best =
        candidates.min_by_key(|(slot, runner)| (runner.is_err(), Some(*slot) == writer, u32::MAX - slot));
    best.map_or_else(|| Err(reason::no_member(name)), |(_, runner)| runner)
}

/// The backup container in a slot, if it reports. A local one must be on the host of the member that it backs up.
pub fn in_slot(state: &State, name: &Name, slot: u32, is_local: bool) -> Result<Runner, Reason> {
    let works = |member: &Member| member.started && state.hosts.get(&member.host).is_some_and(Host::works);
    let subject = state.members_of(name).remove(&slot).filter(|(_, member)| is_local && works(member));
    if is_local && subject.is_none() {
        return Err(reason::member_not_running(name, slot));
    }
    let sidecar = child(state, name, BACKUP_ROLE).and_then(|child| state.members_of(child).remove(&slot));
    let is_beside = |sidecar: &Member| subject.is_none_or(|(_, member)| member.host == sidecar.host);
    let Some((member, row)) =
        sidecar.filter(|(_, row)| serves(state, row) && is_beside(row) && report(row).is_some())
    else {
        let seen = sidecar.and_then(|(_, row)| row.observed.as_ref()).filter(|seen| !seen.detail.is_empty());
        let detail = seen.map(|seen| format!(": {}", seen.detail)).unwrap_or_default();
        return Err(reason::container_not_running(name, slot, &detail));
    };
    Ok(Runner {
        slot,
        member,
        restarts: row.observed.as_ref().map_or(0, |seen| seen.restarts),
        subject: subject.map(|(id, _)| id),
        subject_started: subject.and_then(|(_, member)| member.observed.as_ref()?.started_at),
    })
}

/// The slots that a service has now.
#[must_use]
pub fn slots(state: &State, name: &Name) -> Vec<u32> {
    placed_layout(state, name).map(|layout| layout.indexes()).unwrap_or_default()
}

/// The slot of the primary or writer, if known.
#[must_use]
pub fn primary(state: &State, name: &Name, now: Timestamp) -> Option<u32> {
    kind_of(state.services.get(name)?)?.leader(&service_facts(state, name, now)?)
}

/// Whether the service accepts writes.
#[must_use]
pub fn is_serving(state: &State, name: &Name, now: Timestamp) -> bool {
    let known = state.services.get(name).and_then(kind_of).zip(service_facts(state, name, now));
    known.is_some_and(|(kind, facts)| kind.health(&facts).word <= HealthWord::Critical)
}

fn is_ready(state: &State, name: &Name, slot: u32) -> bool {
    state.members_of(name).get(&slot).is_some_and(|(_, member)| serves(state, member))
}
