//! Computes a plan: what an apply would change, where members would be placed, and why it would be refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::{LogIndex, Name};
use muster_model::spec::{PlatformSpec, ServiceSpec, declared_secret};
use muster_model::time::Timestamp;
use muster_model::view::{ChangeView, CoordinatorView, PlanView};
use muster_spec::Places;
use serde_json::Value;

use crate::apply::apply;
use crate::describe::changes::{change, differences, fields, hidden_values, text, without, words};
use crate::facts::copies::is_owner;
use crate::facts::survivability;
use crate::facts::{kind_of, layout_of, mass_failure_hold, needed_secrets, placed_layout, policy_of};
use crate::kind::{Kind, SecretNeed, rotate};
use crate::model::program::kind_name;
use crate::placement::ports;
use crate::placement::scheduler::{self, choose, not_allowed};
use crate::reconcile::{self, Reconciler};
use crate::review::drill_review;
use crate::review::{app_review, backup_review, catalog_review, refusals};
use crate::state::command::{Command, CommandKind, LogMeta};
use crate::state::{Liveness, Member, State};

/// The limit on the reconciler rounds of a dry run.
const ROUNDS_MAX: usize = 20;

/// Plans a validated spec. `places` has the positions of its fields in the file.
#[must_use]
pub fn plan(
    state: &State,
    spec: &Arc<PlatformSpec>,
    places: &Places,
    now: Timestamp,
    coordinators: &[CoordinatorView],
) -> PlanView {
    let index = state.platform.as_ref().map_or(LogIndex(0), |platform| state.index.max(platform.spec_index));
    let mut view = PlanView {
        index,
        changes: Vec::new(),
        placement: Vec::new(),
        survivability: Vec::new(),
        warnings: Vec::new(),
        sections: Vec::new(),
        companions: spec
            .companions
            .iter()
            .filter(|(name, owner)| name != owner)
            .map(|(name, _)| name.clone())
            .collect(),
        refusals: refusals::before(state, spec, places),
        affected: None,
    };
    view.refusals.extend(ports::of_coordinators(state, spec, places, coordinators));
    view.refusals.sort_by_key(|one| (one.line, one.column));
    if !view.refusals.is_empty() {
        view.changes = changes(state, state, spec);
        return view;
    }
    let after = trial(state, spec, now);
    view.changes = changes(state, &after, spec);
    view.affected = Some(affected(state, &after));
    view.warnings.extend(unused_images(spec, places));
    let all_up = with_all_hosts(&after, now);
    placement(state, &after, &all_up, (spec, places), &mut view);
    outgrown(state, &after, places, &mut view);
    app_review::review(state, &after, (spec, places), &mut view);
    crate::describe::host_access::review(state, &after, spec, &mut view);
    view.survivability = survivability::lines(&after, now, coordinators);
    check_survive(state, all_up, (spec, places), &mut view, now);
    view.refusals.sort_by_key(|one| (one.line, one.column));
    shared_hosts(&after, spec, &mut view);
    excluded(&after, spec, &mut view);
    reverted_settings(state, spec, &mut view);
    view.warnings.extend(costs(state, spec));
    view.warnings.extend(crate::review::data_review::warnings(state, &after));
    view.warnings.extend(crate::kinds::tracing::warning(spec));
    places.deferred.iter().for_each(|deferred| crate::spec::phases::note(&mut view, deferred));
    crate::review::sizing::review(&after, spec, &mut view);
    crate::describe::routes::review(state, spec, &mut view);
    crate::describe::entry::review(&after, places, &mut view);
    view.warnings.extend(crate::describe::standby::warnings(&after, now));
    backup_review::review(state, (spec, places), coordinators, &mut view);
    drill_review::review((state, &after), (spec, places), now, &mut view);
    view.warnings.extend(crate::describe::connection::plan_warnings(state, spec));
    view.warnings.extend(muster_spec::unexpanded_variables(&catalog_review::as_written(spec)));
    catalog_review::review(state, spec, places, &mut view);
    super::reverts::review(state, spec, now, &mut view);
    crate::describe::engine_review::review(state, spec, &mut view);
    crate::updates::review(&after, &mut view);
    view
}

fn affected(state: &State, after: &State) -> Vec<Name> {
    let container = |member: &Member| {
        member.pending.as_ref().or(member.rendering.as_ref()).map(|it| it.container_hash.clone())
    };
    let revised = after
        .services
        .iter()
        .filter(|(name, row)| state.services.get(*name).is_none_or(|old| old.revision != row.revision));
    let recreated = after
        .members
        .iter()
        .filter(|(id, row)| state.members.get(id).is_some_and(|old| container(old) != container(row)));
    let names = revised.map(|(name, _)| name).chain(recreated.map(|(_, row)| &row.slot.service));
    Vec::from_iter(names.map(|name| after.root(name).clone()).collect::<BTreeSet<_>>())
}

fn unused_images(spec: &PlatformSpec, places: &Places) -> impl Iterator<Item = String> {
    spec.services.iter().filter(|(_, app)| app.is_deployable()).filter_map(|(name, app)| {
        let image = app.image().filter(|image| muster_model::spec::deployed_app(image).is_some())?;
        places.line_of(&format!("services.{name}.image"))?;
        Some(format!("{name}: `image` is ignored, because {image} was deployed; remove `image` or `build`"))
    })
}

/// Warnings about side effects that the changes have for clients.
fn costs(state: &State, spec: &PlatformSpec) -> Vec<String> {
    let known = spec.services.iter().filter_map(|(name, written)| {
        let row = state.services.get(name)?;
        let kind = kind_of(row)?;
        let own = kind.configurable().map(|kind| kind.costs(name, &row.spec, written)).unwrap_or_default();
        Some(own.into_iter().chain(logins(kind, name, &row.spec, written)))
    });
    known.flatten().collect()
}

/// Warns of users that lose access, including the default user, and of users whose connection strings change database.
fn logins(kind: &dyn Kind, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Vec<String> {
    let kept = kind.secrets(name, written);
    let line = |need: SecretNeed| {
        let user = rotate::what(&need.name).strip_prefix("user-")?;
        if !kept.contains(&need) {
            return Some(format!(
                "{name}: user `{user}` will lose access; to keep it, list it under `users:`"
            ));
        }
        let old = database_of(kind, name, present, user)?;
        let new = database_of(kind, name, written, user).filter(|new| *new != old)?;
        Some(format!(
            "{name}: connection strings of user `{user}` will point to `{new}` instead of `{old}`, where its data stays; to keep them, \
             assign `{old}` to that user in the spec"
        ))
    };
    kind.secrets(name, present).into_iter().filter_map(line).collect()
}

/// The database, or the bucket, that a user's connection strings name.
fn database_of(kind: &dyn Kind, name: &Name, spec: &ServiceSpec, user: &str) -> Option<String> {
    let strings = kind.endpoints(name, spec, &[], &BTreeMap::new(), Some(user));
    let (_, path) = strings.first()?.url.rsplit_once("@/")?;
    path.split('?').next().filter(|what| !what.is_empty()).map(str::to_owned)
}

/// Applies the spec to a copy, and lets services be placed and rendered there.
pub(crate) fn trial(state: &State, spec: &Arc<PlatformSpec>, now: Timestamp) -> State {
    let mut copy = state.clone();
    let yaml: Arc<str> = Arc::from("");
    let what = CommandKind::ApplySpec { spec: Arc::clone(spec), yaml, at: None };
    if step(&mut copy, what, now).is_err() {
        return copy;
    }
    crate::facts::growth::skip_in_dry_run(&mut copy);
    settle(&mut copy, now);
    drop_surplus(&mut copy);
    // Place what the surplus members blocked.
    settle(&mut copy, now);
    copy
}

/// Removes surplus members, so that placement and survivability do not count them.
fn drop_surplus(copy: &mut State) {
    let slots = |name: &Name| Some((name.clone(), placed_layout(copy, name)?.indexes()));
    let wanted: BTreeMap<Name, Vec<u32>> = copy.services.keys().filter_map(slots).collect();
    copy.members.retain(|_, member| {
        wanted.get(&member.slot.service).is_none_or(|slots| slots.contains(&member.slot.index))
    });
}

/// Runs the reconcilers that place and render, until nothing changes.
fn settle(copy: &mut State, now: Timestamp) {
    let harmless =
        |name: &str| matches!(name, "expand" | "follow" | "blocks" | "place" | "networks" | "render");
    let wanted: Vec<Reconciler> =
        reconcile::ALL.iter().filter(|(name, _)| harmless(name)).map(|(_, reconciler)| *reconciler).collect();
    for _ in 0..ROUNDS_MAX {
        // The plan shows what happens once every external secret is set.
        let declared = copy.spec().into_iter().flat_map(|spec| spec.secrets.keys()).map(declared_secret);
        let unset = declared.filter(|name| !copy.secrets.contains_key(name));
        let missing: BTreeSet<String> = unset.chain(needed_secrets(copy)).collect();
        for name in missing {
            let what = CommandKind::PutSecret { name, sealed: String::new(), replaces: 0, certificate: None };
            let _ = step(copy, what, now);
        }
        let commands: Vec<Command> =
            wanted.iter().flat_map(|reconciler| reconciler.look(copy, now)).collect();
        if commands.is_empty() {
            return;
        }
        for command in commands {
            let _ = step(copy, command.what, now);
        }
    }
}

fn step(copy: &mut State, what: CommandKind, now: Timestamp) -> Result<(), crate::state::command::Rejected> {
    let meta = LogMeta { index: copy.index.next(), at: now };
    apply(copy, &Command::internal(what), meta).map(|_| ())
}

fn changes(state: &State, after: &State, spec: &PlatformSpec) -> Vec<ChangeView> {
    let mut changes = Vec::new();
    let Some(old) = state.spec() else { return changes };
    if old.detection != spec.detection {
        // The timers of Galera and etcd follow the preset, and need a restart.
        let mark = if after.members.values().any(|member| member.pending.is_some()) { "+/-" } else { "~" };
        changes.push(change(mark, "detection".to_owned(), text(&old.detection), text(&spec.detection)));
    }
    if old.mesh != spec.mesh {
        changes.push(change("~", "mesh".to_owned(), text(&old.mesh), text(&spec.mesh)));
    }
    if old.images != spec.images {
        changes.push(change("~", "images".to_owned(), text(&old.images), text(&spec.images)));
    }
    if let Some(mark) = mark_of(old.sized_for.as_ref(), spec.sized_for.as_ref()) {
        let (from, to) = (old.sized_for.as_ref().and_then(text), spec.sized_for.as_ref().and_then(text));
        changes.push(change(mark, "sized_for".to_owned(), from, to));
    }
    if old.catalog != spec.catalog {
        changes.push(change("~", "catalog".to_owned(), text(&old.catalog), text(&spec.catalog)));
    }
    let (before, now) = (old.backup.as_ref(), spec.backup.as_ref());
    if let Some(mark) = mark_of(before, now) {
        let (before, now) = (backup_review::shown(before), backup_review::shown(now));
        differences((mark, &[]), "backup: ", &before, &now, &mut changes);
    }
    let networks: BTreeSet<&Name> = old.networks.keys().chain(spec.networks.keys()).collect();
    for name in networks {
        // Writing out a default network unchanged is not a change.
        let (before, now) = (old.network(name), spec.network(name));
        let Some(mark) = mark_of(before.as_ref(), now.as_ref()) else { continue };
        let (from, to) = (before.as_ref().and_then(text), now.as_ref().and_then(text));
        changes.push(change(mark, format!("network {name}"), from, to));
    }
    for name in old.secrets.keys().chain(spec.secrets.keys()).collect::<BTreeSet<_>>() {
        let (before, now) = (old.secrets.get(name), spec.secrets.get(name));
        let Some(mark) = mark_of(before, now) else { continue };
        changes.push(change(mark, format!("secret {name}"), before.and_then(text), now.and_then(text)));
    }
    for name in old.notify.keys().chain(spec.notify.keys()).collect::<BTreeSet<_>>() {
        let (before, now) = (old.notify.get(name), spec.notify.get(name));
        let Some(mark) = mark_of(before, now) else { continue };
        changes.push(change(mark, format!("receiver {name}"), before.and_then(text), now.and_then(text)));
    }
    for name in old.host_mounts.keys().chain(spec.host_mounts.keys()).collect::<BTreeSet<_>>() {
        let (before, now) = (old.host_mounts.get(name), spec.host_mounts.get(name));
        let Some(mark) = mark_of(before, now) else { continue };
        changes.push(change(mark, format!("host mount {name}"), before.cloned(), now.cloned()));
    }
    for (name, service) in &spec.services {
        match old.services.get(name) {
            None => {
                changes.push(change(
                    "+",
                    format!("service {name}"),
                    None,
                    Some(kind_name(service).to_string()),
                ));
            }
            Some(before) if before != service => fields(after, name, before, service, &mut changes),
            Some(_) => {}
        }
    }
    let gone = old.services.iter().filter(|(name, _)| !spec.services.contains_key(*name));
    changes.extend(
        gone.map(|(name, s)| change("-", format!("service {name}"), Some(kind_name(s).to_string()), None)),
    );
    drill_changes(old, spec, &mut changes);
    changes
}

fn drill_changes(old: &PlatformSpec, spec: &PlatformSpec, changes: &mut Vec<ChangeView>) {
    for name in old.drills.keys().chain(spec.drills.keys()).collect::<BTreeSet<_>>() {
        let (before, now) = (old.drills.get(name), spec.drills.get(name));
        let Some(mark) = mark_of(before, now) else { continue };
        if let Some((before, now)) = before.map(drill_review::shown).zip(now.map(drill_review::shown)) {
            differences((mark, &[]), &format!("drill {name}: "), &before, &now, changes);
        } else {
            let (from, to) = (before.map(drill_review::summary), now.map(drill_review::summary));
            changes.push(change(mark, format!("drill {name}"), from, to));
        }
    }
}

/// The mark of something that is added, removed or changed in place; `None` if it stays as it is.
fn mark_of<T: PartialEq>(before: Option<&T>, now: Option<&T>) -> Option<&'static str> {
    match (before, now) {
        _ if before == now => None,
        (None, _) => Some("+"),
        (_, None) => Some("-"),
        _ => Some("~"),
    }
}

/// Where new members go, and why others cannot: a refusal if no host would do even with all hosts up.
fn placement(
    state: &State,
    after: &State,
    all_up: &State,
    (spec, places): (&PlatformSpec, &Places),
    view: &mut PlanView,
) {
    for (id, member) in after.members.iter().filter(|(id, _)| !state.members.contains_key(id)) {
        let addresses: Vec<String> =
            member.addresses.iter().map(|a| format!("{} {}", a.network, a.address)).collect();
        let host = after.host_name(&member.host);
        view.placement.push(format!("{} -> {host} ({})", member.slot, addresses.join(", ")));
        debug_assert!(*id < after.next_member);
    }
    for (name, service) in &after.services {
        let Some(layout) = placed_layout(after, name) else { continue };
        let placed = |state: &State| state.members_of(name).len();
        let wanted = layout.slots as usize;
        if placed(after) >= wanted || service.removing.is_some() {
            continue;
        }
        let filled = after.members_of(name);
        let empty = layout.indexes().into_iter().find(|slot| !filled.contains_key(slot));
        let Some(Err(why)) = empty.map(|slot| choose(after, name, &layout, slot)) else {
            // A host is available, but the kind adds members one at a time.
            let rest = wanted - placed(after);
            let when = match mass_failure_hold(after) {
                Some(why) => format!("not now: {why}"),
                None => "one at a time, each when the others are ready".to_owned(),
            };
            view.placement.push(format!("{name}: {rest} more, {when}"));
            continue;
        };
        let line = format!("{name}: {} of {wanted} members can be placed: {why}", placed(after));
        let known = state.services.get(name).is_some_and(|s| s.spec == service.spec);
        view.placement.push(line.clone());
        if placed(all_up) >= wanted || known || policy_of(service).auxiliary {
            view.warnings.push(line);
        } else {
            let found = refusals::no_host(after, spec, places, name, line, &why);
            for one in found {
                if !view.refusals.contains(&one) {
                    view.refusals.push(one);
                }
            }
        }
    }
    for (name, service) in &spec.services {
        for unknown_host in refusals::unknown_hosts(after, name, service, places) {
            if !view.refusals.contains(&unknown_host) {
                view.warnings
                    .push(format!("service {name}: {}: {}", unknown_host.message, unknown_host.help));
            }
        }
    }
}

/// Refuses increased requirements that a member's current host cannot meet, because an apply does not move members.
fn outgrown(state: &State, after: &State, places: &Places, view: &mut PlanView) {
    for (name, row) in &after.services {
        let before = state.services.get(name).and_then(|row| layout_of(name, row));
        let Some((before, now)) = before.zip(layout_of(name, row)) else { continue };
        let judge = |member: &Member| {
            let unfit = scheduler::outgrown(after, member, &before, &now)?;
            refusals::outgrown(after, places, member, &unfit)
        };
        let members = after.members_of(name).into_values();
        view.refusals.extend(members.filter_map(|(_, member)| judge(member)));
    }
}

/// Where members would be if every host were up.
fn with_all_hosts(after: &State, now: Timestamp) -> State {
    let mut all_up = after.clone();
    for host in all_up.hosts.values_mut() {
        host.liveness = Liveness::Up;
    }
    settle(&mut all_up, now);
    all_up
}

/// Checks the placement against `survive`. Current failures are ignored, so that a spec can be applied during an outage or a
/// rolling update. An unchanged service gets a warning instead of a refusal.
fn check_survive(
    state: &State,
    mut all_up: State,
    (spec, places): (&PlatformSpec, &Places),
    view: &mut PlanView,
    now: Timestamp,
) {
    for member in all_up.members.values_mut() {
        member.observed = None;
    }
    for (name, service) in &spec.services {
        let found = refusals::check_survive(&all_up, name, service, places, now);
        if state.services.get(name).is_some_and(|row| *row.spec == *service) {
            view.warnings.extend(found.into_iter().map(|one| format!("{}: {}", one.message, one.help)));
        } else {
            view.refusals.extend(found);
        }
    }
}

/// Warns of members on hosts that `place` excludes. It applies only to new members.
fn excluded(after: &State, spec: &PlatformSpec, view: &mut PlanView) {
    for name in spec.services.keys() {
        for (service, row) in after.family(name).filter(|(_, row)| !policy_of(row).auxiliary) {
            let exclusive = layout_of(service, row).is_some_and(|layout| layout.exclusive);
            for (_, member) in after.members_of(service).into_values() {
                let host = after.hosts.get(&member.host);
                let Some(unfit) = host.and_then(|host| not_allowed(&row.spec.place, host)) else { continue };
                let (slot, host) = (&member.slot, after.host_name(&member.host));
                let stays = match exclusive && !is_owner(after, member) {
                    true => " because it has the only copy of its data".to_owned(),
                    false => format!(" until `muster service replace {slot}`"),
                };
                view.warnings
                    .push(format!("{slot} is on host {host}, which is {unfit}; it stays there{stays}"));
            }
        }
    }
}

/// Warns of settings that a command has changed since the last apply, and that this file reverts.
fn reverted_settings(state: &State, spec: &PlatformSpec, view: &mut PlanView) {
    let Some(platform) = &state.platform else { return };
    let Some(file) = crate::spec::spec_file::parse_applied(&platform.yaml, &platform.spec) else { return };
    let settings = |spec: &PlatformSpec, name: &Name| {
        spec.services.get(name).map(crate::model::program::written).unwrap_or_default()
    };
    for name in spec.services.keys().filter(|name| file.services.contains_key(*name)) {
        let (file, new, present) =
            (settings(&file, name), settings(spec, name), settings(&platform.spec, name));
        for (key, value) in present.iter().filter(|(key, value)| file.get(*key) != Some(*value)) {
            if new.get(key) != Some(value) {
                let both =
                    [spec, platform.spec.as_ref()].into_iter().filter_map(|spec| spec.services.get(name));
                let secrets: Vec<String> = both.flat_map(hidden_values).collect();
                let words = |value: &Value| words(&without(value, &secrets));
                let says = new.get(key).map_or_else(|| "no value".to_owned(), words);
                view.warnings.push(format!(
                    "service {name}: `{key}` was changed to {} by a command since the last apply; this file has {says}, so \
                     applying it reverts that change",
                    words(value)
                ));
            }
        }
    }
}

/// Warns of members with data that share a host, and so are not redundant.
fn shared_hosts(after: &State, spec: &PlatformSpec, view: &mut PlanView) {
    for name in spec.services.keys() {
        for (member, service) in after.family(name) {
            let hosts: Vec<_> = after.members_of(member).into_values().map(|(_, m)| m.host.clone()).collect();
            let distinct: BTreeSet<_> = hosts.iter().collect();
            // With explicit anti-affinity groups, members of different groups may share a host.
            let alike = |layout: crate::kind::Layout| layout.has_data && layout.apart.is_empty();
            let has_data = layout_of(member, service).is_some_and(alike);
            if has_data && hosts.len() > 1 && distinct.len() < hosts.len() {
                view.warnings
                    .push(format!("{member}: members share a host, so they are not redundant if it fails"));
            }
        }
    }
}
