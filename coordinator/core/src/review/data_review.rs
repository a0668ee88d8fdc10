//! What a change of the spec does to data: what is no longer served, and what starts empty in its place.

use std::sync::Arc;

use muster_model::ids::{MemberId, Name, Slot};
use muster_model::spec::ServiceSpec;
use muster_model::view::{KeptReason, KeptView};

use crate::describe::kept;
use crate::facts::{placed_layout, policy_of};
use crate::kinds::{AppVolume, app_volumes, mounted_paths};
use crate::review::dry_run;
use crate::state::{Member, Service, State};

/// The warnings of a plan; `after` is the state once the spec is applied and its members are placed.
pub fn warnings(state: &State, after: &State) -> Vec<String> {
    let (kept, mut lines) = (kept::list(state), Vec::new());
    for (name, row) in after.services.iter().filter(|(_, row)| row.parent.is_none() && row.internal.is_none())
    {
        let present = state.services.get(name);
        if present.is_some_and(|present| present.spec == row.spec) || after.held.contains(name) {
            continue;
        }
        let change = Change { state, after, name, row, present: present.map(|present| &*present.spec) };
        if app_volumes(&row.spec).is_some() {
            lines.extend(change.removed_members());
            lines.extend(change.changed_mounts());
            lines.extend(change.hidden_directories());
            lines.extend(change.empty_successors(&kept));
        } else if present.is_none() {
            let mut sets = kept.iter().filter(|it| it.service.as_ref() == Some(name) && it.restorable);
            lines.extend(sets.next_back().map(|set| starts_empty(name.as_str(), "without data", set)));
        }
    }
    lines
}

/// The same for a rollback of one service to this spec.
pub fn of_rollback(state: &State, name: &Name, spec: &ServiceSpec) -> Vec<String> {
    let Some(platform) = state.spec().filter(|_| app_volumes(spec).is_some()) else { return Vec::new() };
    let mut platform = Arc::clone(platform);
    Arc::make_mut(&mut platform).services.insert(name.clone(), spec.clone());
    warnings(state, &dry_run::trial(state, &platform, state.at))
}

fn starts_empty(who: &str, how: &str, kept: &KeptView) -> String {
    format!(
        "{who} starts {how}; its earlier data is kept, and `muster data restore {}` brings it back",
        kept.id
    )
}

fn is_same(one: &AppVolume, other: &AppVolume) -> bool {
    one.name == other.name && one.from == other.from
}

fn title(volume: &AppVolume) -> String {
    let owner = volume.from.as_ref().map(|owner| format!(" of {owner}")).unwrap_or_default();
    format!("volume `{}`{owner}", volume.name)
}

/// One app whose spec is new or changes.
struct Change<'a> {
    state: &'a State,
    after: &'a State,
    name: &'a Name,
    /// Its row afterwards.
    row: &'a Service,
    present: Option<&'a ServiceSpec>,
}

impl Change<'_> {
    fn old(&self) -> &[AppVolume] {
        self.present.and_then(app_volumes).unwrap_or_default()
    }

    fn wanted(&self) -> &[AppVolume] {
        app_volumes(&self.row.spec).unwrap_or_default()
    }

    fn removed_members(&self) -> Vec<String> {
        let members = self.state.members_of(self.name).into_values();
        let gone = members.filter(|(id, member)| member.has_data && !self.after.members.contains_key(id));
        let line = |(_, member): (MemberId, &Member)| {
            let host = self.state.host_name(&member.host);
            format!("{} will be removed from host {host}, and its data quarantined there", member.slot)
        };
        gone.map(line).collect()
    }

    /// Whether a member has this volume of its own, mounted or not.
    fn has(&self, id: MemberId, volume: &AppVolume) -> bool {
        let Some(member) = self.state.members.get(&id) else { return false };
        let mut unmounted =
            self.state.hosts.get(&member.host).into_iter().flat_map(|host| &host.facts.unmounted);
        let mut mounted = member.rendering.iter().flat_map(|it| &it.rendered.volumes);
        self.old().iter().any(|old| is_same(old, volume))
            || mounted.any(|it| it.name == volume.name)
            || unmounted.any(|it| it.member == id && it.name == volume.name)
    }

    /// One line for each path that stops showing its volume.
    fn changed_mounts(&self) -> Vec<String> {
        let (name, members) = (self.name, self.state.members_of(self.name));
        let line = |old: &AppVolume| {
            let fate = match self.wanted().iter().find(|new| is_same(old, new)) {
                Some(new) if new.path == old.path => return None,
                Some(new) => format!("will be mounted at {} instead", new.path),
                None if old.from.is_some() => "will no longer be mounted".to_owned(),
                None => "will no longer be mounted; its data stays on the host, unused (`muster data ls`)"
                    .to_owned(),
            };
            let is_empty =
                |new: &AppVolume| new.from.is_none() && members.values().any(|(id, _)| !self.has(*id, new));
            let successor = match self.wanted().iter().find(|new| new.path == old.path) {
                Some(new) if is_empty(new) => format!("the new, empty {}", title(new)),
                Some(new) => title(new),
                None => "no volume".to_owned(),
            };
            Some(format!("{name}: {} {fate}; {} will have {successor}", title(old), old.path))
        };
        self.old().iter().filter(|_| !members.is_empty()).filter_map(line).collect()
    }

    /// One line for each new mount inside a volume.
    fn hidden_directories(&self) -> Vec<String> {
        let before = self.present.and_then(mounted_paths).unwrap_or_default();
        let added = mounted_paths(&self.row.spec).into_iter().flatten().filter(|path| !before.contains(path));
        let line = |path: String| {
            let contains = |volume: &&AppVolume| {
                path.strip_prefix(&volume.path).is_some_and(|rest| rest.starts_with('/'))
            };
            let outer = self.old().iter().filter(contains).max_by_key(|volume| volume.path.len())?;
            Some(format!(
                "{}: the new mount at {path} hides the files that {} has there",
                self.name,
                title(outer)
            ))
        };
        added.filter_map(line).collect()
    }

    /// One line for each slot that gets an empty volume although earlier data of it exists.
    fn empty_successors(&self, kept: &[KeptView]) -> Vec<String> {
        let members = self.after.members_of(self.name);
        let line = |index: u32| {
            let (slot, member) = (Slot { service: self.name.clone(), index }, members.get(&index));
            let own = self.wanted().iter().filter(|volume| volume.from.is_none());
            let empty: Vec<_> =
                own.filter(|volume| member.is_none_or(|(id, _)| !self.has(*id, volume))).collect();
            let volumes =
                empty.iter().map(|volume| format!("`{}`", volume.name)).collect::<Vec<_>>().join(", ");
            let how = format!("with an empty volume {volumes}");
            // With one member per host, the data belongs to the host, whatever its slot was.
            let host = member.filter(|_| policy_of(self.row).per_host).map(|(_, member)| &member.host);
            let is_earlier = |it: &&KeptView| {
                let is_here = host.map_or_else(
                    || it.slots.contains(&slot),
                    |host| it.hosts.iter().any(|name| name.as_str() == self.state.host_name(host)),
                );
                let has_volume =
                    empty.iter().any(|volume| it.volumes.is_empty() || it.volumes.contains(&volume.name));
                it.service.as_ref() == Some(self.name)
                    && it.reason != KeptReason::Unmounted
                    && is_here
                    && has_volume
            };
            let mut retired =
                self.state.members.of(self.name).map(|(_, row)| row).filter(|row| !row.is_planned());
            match retired.find(|row| row.has_data && host.map_or(row.slot == slot, |host| row.host == *host))
            {
                Some(row) if !empty.is_empty() => Some(format!(
                    "{slot} starts {how}; its earlier data is on host {}, and will be listed by `muster data ls`",
                    self.state.host_name(&row.host)
                )),
                _ => Some(starts_empty(
                    &slot.to_string(),
                    &how,
                    kept.iter().filter(is_earlier).max_by_key(|it| it.at)?,
                )),
            }
        };
        placed_layout(self.after, self.name)
            .into_iter()
            .flat_map(|layout| layout.indexes())
            .filter_map(line)
            .collect()
    }
}
