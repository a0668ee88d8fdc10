//! Renders members whose spec or peers changed, and stores the result. Never restarts anything.

use crate::facts::policy_of;
use muster_model::ids::{MemberId, Name, Revision};

use super::revision::start_revision;
use crate::facts::{has_secrets, jobs, secrets_of, settings};
use crate::plan::draft::Source;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::{Member, Phase, Rendering, Service, State};

/// The JSON size limit of a command, which only a single member may exceed. Log entries are limited to 2 MiB.
const COMMAND_MAX: usize = 1 << 20;

/// One command per service with members to render.
pub fn render(state: &State) -> Vec<Command> {
    // Fast path: if no secret is missing anywhere, skip the check of each service group.
    let has_all = |(name, service)| secrets_of(name, service).all(|name| state.secrets.contains_key(&name));
    let complete = state.services.iter().all(has_all);
    let ready = |name: &Name| complete || has_secrets(state, name);
    let wanted = state.services.iter().filter(|(name, service)| service.removing.is_none() && ready(name));
    let commands = wanted.filter_map(|(name, service)| {
        let newest = Source::new(state, name, service.revision);
        fenced(state, name, members(state, service, newest.as_ref(), name))
    });
    commands.collect()
}

/// Renders as many members as fit into one command. The next round renders the rest.
fn members(state: &State, service: &Service, newest: Option<&Source<'_>>, name: &Name) -> Vec<Act> {
    let (mut acts, mut length) = (Vec::new(), 0);
    let incoming = state.members.of(name).filter(|(_, row)| row.phase == Phase::Incoming);
    for (id, row) in state.members_of(name).into_values().chain(incoming) {
        let earlier = if keeps_container(state, id, row) { None } else { start_revision(state, row) };
        let more = match earlier {
            Some(revision) => at_revision(state, revision, id, row).into_iter().collect(),
            // A run keeps its container until it ends.
            None if row.started && jobs::policy(service).is_some() => {
                refresh(state, id, row).into_iter().collect()
            }
            None => newest.map(|newest| member(state, service, newest, id, row)).unwrap_or_default(),
        };
        length += serde_json::to_vec(&more).expect("plain data always has a JSON form").len();
        if length > COMMAND_MAX && !acts.is_empty() {
            break;
        }
        acts.extend(more);
    }
    acts
}

fn member(state: &State, service: &Service, newest: &Source<'_>, id: MemberId, row: &Member) -> Vec<Act> {
    let Some(newest) = newest.draft(id, row) else { return Vec::new() };
    let inputs = newest.inputs();
    let present = row.rendering.as_ref();
    if let Some(present) = present.filter(|p| p.inputs == inputs) {
        let mut acts = Vec::new();
        if row.pending.is_some() {
            acts.push(Act::Pend { member: id, rendering: None });
        }
        if present.revision != service.revision {
            // The revision changes nothing for this member, so only record it.
            let rendering = Rendering { revision: service.revision, ..present.clone() };
            acts.push(Act::Render { member: id, rendering });
        }
        return acts;
    }
    if row.pending.as_ref().is_some_and(|p| p.inputs == inputs) {
        return refresh(state, id, row).into_iter().collect();
    }
    let Some(rendering) = newest.render(inputs) else { return Vec::new() };
    let runs = present.filter(|_| keeps_container(state, id, row));
    let is_reloaded = runs.is_some_and(|p| p.container_hash == rendering.container_hash);
    if is_reloaded && settings::are_held(state, &row.slot.service) {
        let withdrawn = row.pending.is_some().then_some(Act::Pend { member: id, rendering: None });
        return withdrawn.into_iter().chain(refresh(state, id, row)).collect();
    }
    if runs.is_none_or(|p| p.container_hash == rendering.container_hash) {
        // No rolling update is needed: nothing runs yet, or only reloadable files differ.
        return vec![Act::Render { member: id, rendering }];
    }
    let mut acts = vec![Act::Pend { member: id, rendering: Some(rendering) }];
    if policy_of(service).sidecar {
        // An operation would lock the whole service group for a sidecar that nothing depends on.
        acts.push(Act::Adopt { member: id });
        return acts;
    }
    acts.extend(refresh(state, id, row));
    acts
}

/// A member that a backup has stopped gets a new container only through a rollout, like one that runs.
fn keeps_container(state: &State, id: MemberId, row: &Member) -> bool {
    row.started || crate::facts::backups::is_paused(state, id, row)
}

/// Renders a member that does not run at its [`start_revision`].
fn at_revision(state: &State, revision: Revision, id: MemberId, row: &Member) -> Option<Act> {
    let source = Source::new(state, &row.slot.service, revision)?;
    let draft = source.draft(id, row)?;
    let inputs = draft.inputs();
    if row.rendering.as_ref().is_some_and(|present| present.inputs == inputs && present.revision == revision)
    {
        return None;
    }
    Some(Act::Render { member: id, rendering: draft.render(inputs)? })
}

/// Whether a member's rendering has the present inputs of its own revision, such as addresses and backends.
pub fn is_current(state: &State, id: MemberId, row: &Member) -> bool {
    row.rendering.as_ref().is_some_and(|present| {
        let source = Source::new(state, &row.slot.service, present.revision);
        source.and_then(|source| Some(source.draft(id, row)?.inputs())).as_ref() == Some(&present.inputs)
    })
}

/// Renders a member that awaits its update with its old revision and current peers, if that keeps its container.
fn refresh(state: &State, id: MemberId, row: &Member) -> Option<Act> {
    let present = row.rendering.as_ref()?;
    let source = Source::new(state, &row.slot.service, present.revision)?;
    let draft = source.draft(id, row)?;
    let inputs = draft.inputs();
    if inputs == present.inputs || row.pending.as_ref().is_some_and(|p| p.inputs == inputs) {
        return None;
    }
    let rendering = draft.render(inputs)?;
    (rendering.container_hash == present.container_hash).then_some(Act::Render { member: id, rendering })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::format::encode_command;
    use crate::tests::{World, all_ready, name, spec};

    #[test]
    fn members_with_large_files_are_rendered_in_as_many_entries_as_it_takes() {
        let mut world = World::new(3);
        let files = serde_json::json!([{ "path": "/www/index.html", "content": "x".repeat(220_000) }]);
        let app = serde_json::json!({ "kind": "app", "image": "demo/web:1", "replicas": 10, "files": files });
        world.apply_spec(&spec(serde_json::json!({ "web": app })));
        world.run_until("all ten are ready", |state| {
            let longest = render(state).iter().map(|command| encode_command(command).len()).max();
            assert!(longest.is_none_or(|bytes| bytes < 2 << 20), "{longest:?} bytes");
            state.members_of(&name("web")).len() == 10 && all_ready(state)
        });
    }
}
