//! Lists kept data, and finds what an operator's id stands for.

use std::collections::BTreeSet;

use cronexpr::jiff;
use muster_model::ids::{HostId, MemberId, Name, Slot};
use muster_model::plan::{KEPT_FILES_FEATURE, Purge, Quarantined, UnmountedVolume};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::{KeptReason, KeptView};

use crate::describe::engine_review::version;
use crate::kinds::app_volumes;
use crate::model::program::kind_name;
use crate::state::command::CommandKind;
use crate::state::format::FORMAT_5;
use crate::state::{Host, KeptSet, LeftBehind, Member, State};

muster_model::reasons! {
    "kept-unknown" fn unknown(id: &str) => "there is no kept data `{id}`; see `muster data ls`";
    "kept-needs-member" fn needs_member(slots: &str) => "it has the data of {slots}; choose one with `--member`";
    "kept-not-reported" fn not_reported(slot: &Slot) => "no host has reported the data of {slot}; see `muster data ls`";
    "kept-host-down" fn host_down(host: &Name) => "it is on host {host}, which is down; try again when the host is back";
    "kept-needs-upgrade" fn needs_upgrade(host: &Name) =>
        "this needs Muster 0.4.0 on every coordinator and on host {host}; run `muster upgrade`";
    "kept-volume-unmounted" fn only_unmounted(volume: &Name, service: &Name) =>
        "it is still a volume of {service}; list `{volume}` in its `volumes` again, and apply the spec";
}

/// The sets, oldest first, then the directories that belong to none, then the unmounted volumes.
#[must_use]
pub fn list(state: &State) -> Vec<KeptView> {
    let sets = state.kept.iter().map(|(id, set)| of_set(state, *id, set));
    let directories = leftovers(state).map(|(id, host, found)| of_leftover(state, id, host, found));
    sets.chain(directories)
        .chain(unmounted(state).map(|(host, member, volume)| of_unmounted(host, member, volume)))
        .collect()
}

/// The command that deletes what has this id in [`list`].
///
/// # Errors
/// There is none, or it cannot be deleted.
pub fn discard(state: &State, id: &str) -> Result<CommandKind, Reason> {
    if let Some(set) = id.parse().ok().filter(|set| state.kept.contains_key(set)) {
        return Ok(CommandKind::DiscardKept { set });
    }
    let (host, _, found) = leftover(state, id)?;
    let purge = Purge { member: found.member, since: Some(found.since) };
    Ok(CommandKind::DiscardDirectory { host: host.clone(), purge })
}

/// Where the files of one member's kept data are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub host: HostId,
    /// The member that left them.
    pub member: MemberId,
    /// [`Quarantined::since`].
    pub since: Timestamp,
    /// The volume, if it is an unmounted one instead of a directory in the quarantine.
    pub unmounted: Option<Name>,
    /// Its service, if that still exists on this platform.
    pub service: Option<Name>,
}

/// Finds the files that have this id in [`list`]. `slot` selects a member of a set.
///
/// # Errors
/// There are none, or they cannot be read now.
pub fn locate(state: &State, id: &str, slot: Option<&Slot>) -> Result<Location, Reason> {
    let at = |host: &HostId, member, since, unmounted, service: Option<&Name>| {
        is_readable(state, state.hosts.get(host).ok_or_else(|| unknown(id))?)?;
        let service = service.filter(|name| state.services.contains_key(*name)).cloned();
        Ok(Location { host: host.clone(), member, since, unmounted, service })
    };
    if let Some(set) = id.parse().ok().and_then(|set: u64| state.kept.get(&set)) {
        let mut chosen = set.members.iter().filter(|(_, row)| slot.is_none_or(|slot| *slot == row.slot));
        let (Some((member, row)), None) = (chosen.next(), chosen.next()) else {
            return Err(needs_member(&slots(set).iter().map(Slot::to_string).collect::<Vec<_>>().join(", ")));
        };
        state.hosts.get(&row.host).map(|host| is_readable(state, host)).transpose()?;
        let found = directory(state, *member, row).ok_or_else(|| not_reported(&row.slot))?;
        return at(&row.host, found.member, found.since, None, Some(&row.slot.service));
    }
    if let Some((_, row, volume)) = find_unmounted(state, id) {
        return at(
            &row.host,
            volume.member,
            volume.since,
            Some(volume.name.clone()),
            Some(&row.slot.service),
        );
    }
    let (host, _, found) = leftover(state, id)?;
    let is_ours = !found.foreign || found.volumes.iter().any(|volume| volume.image_path.is_some());
    at(
        host,
        found.member,
        found.since,
        None,
        found.slot.as_ref().filter(|_| is_ours).map(|slot| &slot.service),
    )
}

/// Whether a host can read or restore kept volumes now.
pub(crate) fn is_readable(state: &State, host: &Host) -> Result<(), Reason> {
    if !host.receives_plans() {
        return Err(host_down(&host.name));
    }
    is_upgraded(state, host).then_some(()).ok_or_else(|| needs_upgrade(&host.name))
}

fn is_upgraded(state: &State, host: &Host) -> bool {
    state.format >= FORMAT_5 && host.facts.supports(KEPT_FILES_FEATURE)
}

/// The directory of a kept member, as its host last reported it.
pub(crate) fn directory<'a>(state: &'a State, id: MemberId, member: &Member) -> Option<&'a Quarantined> {
    let mut all = state.hosts.get(&member.host)?.facts.quarantine.iter();
    all.find(|found| found.is_for(id, member.inherits.or(Some(id)), member.restores))
}

/// The directory with this id that belongs to no set.
pub(crate) fn leftover<'a>(
    state: &'a State,
    id: &str,
) -> Result<(&'a HostId, &'a Host, &'a Quarantined), Reason> {
    if let Some((_, member, volume)) = find_unmounted(state, id) {
        return Err(only_unmounted(&volume.name, &member.slot.service));
    }
    leftovers(state).find(|(_, host, found)| leftover_id(host, found) == id).ok_or_else(|| unknown(id))
}

/// The id of the directory with the writes that the takeover of this member left behind, once its host has reported it.
pub(crate) fn left_behind_id(state: &State, member: MemberId, row: &LeftBehind) -> Option<String> {
    let (_, host, found) = leftovers(state).find(|(id, _, found)| row.is_in(member, id, found))?;
    Some(leftover_id(host, found))
}

/// The time in which the writes of a takeover were made.
pub(crate) fn span(row: &LeftBehind) -> String {
    let utc = |at: Timestamp| {
        let at = i64::try_from(at.0).ok().and_then(|at| jiff::Timestamp::from_millisecond(at).ok());
        at.unwrap_or(jiff::Timestamp::MAX).strftime("%Y-%m-%d %H:%M:%S").to_string()
    };
    format!("from {} to {} UTC", utc(row.from), utc(row.until))
}

fn slots(set: &KeptSet) -> Vec<Slot> {
    Vec::from_iter(set.members.values().map(|member| member.slot.clone()).collect::<BTreeSet<_>>())
}

fn of_set(state: &State, id: u64, set: &KeptSet) -> KeptView {
    let spec = set.services.get(&set.service).map(|row| &*row.spec);
    let hosts = set.members.values().filter_map(|member| state.hosts.get(&member.host));
    let hosts = Vec::from_iter(hosts.map(|host| host.name.clone()).collect::<BTreeSet<_>>());
    let directories = || set.members.iter().filter_map(|(id, member)| directory(state, *id, member));
    let volumes = directories().flat_map(|found| &found.volumes).map(|volume| volume.name.clone());
    KeptView {
        id: id.to_string(),
        service: Some(set.service.clone()),
        kind: spec.map(|spec| kind_name(spec).to_string()).unwrap_or_default(),
        version: spec.and_then(version),
        reason: set.reason,
        at: set.at,
        restorable: !hosts.is_empty(),
        hosts,
        bytes: directories().fold(0, |sum, found| sum.saturating_add(found.bytes)),
        slots: slots(set),
        volumes: Vec::from_iter(volumes.collect::<BTreeSet<_>>()),
        note: None,
    }
}

fn leftovers(state: &State) -> impl Iterator<Item = (&HostId, &Host, &Quarantined)> {
    let all =
        state.hosts.iter().flat_map(|(id, host)| host.facts.quarantine.iter().map(move |it| (id, host, it)));
    all.filter(|(id, _, found)| {
        let is_purged = state.purges.get(*id).is_some_and(|all| all.iter().any(|purge| purge.selects(found)));
        !is_purged && !state.needs_directory(id, found)
    })
}

fn leftover_id(host: &Host, found: &Quarantined) -> String {
    format!("{}/{}", host.name, found.directory())
}

fn of_leftover(state: &State, id: &HostId, host: &Host, found: &Quarantined) -> KeptView {
    let service = found.slot.as_ref().map(|slot| slot.service.clone());
    let app = service
        .as_ref()
        .and_then(|name| state.services.get(name))
        .filter(|row| app_volumes(&row.spec).is_some());
    let takeover = state.left_behind.get(&found.member).filter(|row| row.is_in(found.member, id, found));
    let paths: Vec<&str> = found.volumes.iter().filter_map(|volume| volume.image_path.as_deref()).collect();
    let of_image = (!paths.is_empty()).then(|| format!("the image's VOLUME {}", paths.join(", ")));
    KeptView {
        id: leftover_id(host, found),
        service,
        kind: String::new(),
        version: None,
        reason: KeptReason::Leftover,
        at: found.since,
        hosts: vec![host.name.clone()],
        bytes: found.bytes,
        restorable: app.is_some() && is_upgraded(state, host),
        slots: Vec::from_iter(found.slot.clone()),
        volumes: found.volumes.iter().map(|volume| volume.name.clone()).collect(),
        note: takeover.map(|row| format!("writes left behind {}", span(row))).or(of_image).or_else(|| {
            let slot = &crate::facts::superseded::successor(state, id, found)?.slot;
            Some(format!("moved to {slot}; deleted automatically"))
        }),
    }
}

fn unmounted(state: &State) -> impl Iterator<Item = (&Host, &Member, &UnmountedVolume)> {
    state.hosts.iter().flat_map(move |(id, host)| {
        host.facts.unmounted.iter().filter_map(move |volume| {
            let member = state.members.get(&volume.member).filter(|member| member.host == *id)?;
            Some((host, member, volume))
        })
    })
}

fn unmounted_id(host: &Host, volume: &UnmountedVolume) -> String {
    format!("{}/{}", host.name, volume.label())
}

fn find_unmounted<'a>(state: &'a State, id: &str) -> Option<(&'a Host, &'a Member, &'a UnmountedVolume)> {
    unmounted(state).find(|(host, _, volume)| unmounted_id(host, volume) == id)
}

fn of_unmounted(host: &Host, member: &Member, volume: &UnmountedVolume) -> KeptView {
    KeptView {
        id: unmounted_id(host, volume),
        service: Some(member.slot.service.clone()),
        kind: String::new(),
        version: None,
        reason: KeptReason::Unmounted,
        at: volume.since,
        hosts: vec![host.name.clone()],
        bytes: volume.bytes,
        restorable: false,
        slots: vec![member.slot.clone()],
        volumes: vec![volume.name.clone()],
        note: Some(format!("returns when the spec lists volume `{}` again", volume.name)),
    }
}
