//! What distinguishes the rollout of a deploy: its apps share their migrations, and all are rolled back if one fails.

use muster_model::ids::{LogIndex, MemberId, Name};
use muster_model::reason::Reason;

use super::reason::update as reason;
use super::step::Turn;
use crate::facts::{prerequisites, revisions, soak};
use crate::model::rollback::Scope;
use crate::reconcile::members::dependencies::{due_jobs, unmet};
use crate::state::command::{Act, Advance};
use crate::state::{Member, Service};

/// The deploy that this operation rolls out.
fn deploy_of(turn: &Turn<'_>) -> Option<LogIndex> {
    let row =
        turn.state.services.get(&turn.operation.service).filter(|_| turn.operation.kind.is_rollout())?;
    // A later update at the same revision, as for a new secret, is not part of it.
    let mut members = turn.state.members_of(&turn.operation.service).into_values();
    let is_unfinished = !turn.operation.todo.is_empty()
        || revisions::has_served(row, row.revision) != Some(true)
        || members.any(|(_, member)| super::step::gets_revision(member));
    row.history.deploy(row.revision).filter(|_| is_unfinished)
}

fn apps<'a>(turn: &Turn<'a>, deploy: LogIndex) -> impl Iterator<Item = (&'a Name, &'a Service)> {
    turn.state.services.iter().filter(move |(_, row)| row.history.deploy(row.revision) == Some(deploy))
}

/// The acts that return the deploy's apps to their previous images; absent if this app has none that served.
pub fn undo(turn: &Turn<'_>) -> Option<Vec<(Name, Vec<Act>)>> {
    let deploy = deploy_of(turn)?;
    let one = |(name, row): (&Name, &Service)| {
        let to = revisions::last_good(turn.state, name, row.revision, Scope::Image)?;
        Some((name.clone(), vec![Act::UndoDeploy { deploy, to }]))
    };
    let acts: Vec<_> = apps(turn, deploy).filter_map(one).collect();
    acts.iter().any(|(name, _)| *name == turn.operation.service).then_some(acts)
}

/// The members with the deploy's image: this app's, and those of its other apps that no operation watches any more.
fn new_members<'a>(turn: &Turn<'a>) -> Vec<(MemberId, &'a Member)> {
    let state = turn.state;
    let watched = deploy_of(turn).into_iter().flat_map(|deploy| apps(turn, deploy));
    let watched = watched.filter(|(name, _)| state.holder(name).is_none_or(|(id, _)| id == turn.id));
    let members = watched.flat_map(|(name, row)| {
        state.members.of(name).filter(|(_, member)| {
            let is_newest = member.rendering.as_ref().is_some_and(|it| it.revision == row.revision);
            is_newest && member.is_planned() && member.started && member.pending.is_none()
        })
    });
    members.collect()
}

/// Fails the deploy early if one of its members keeps exiting, or a container cannot be created.
pub fn crash_loop(turn: &Turn<'_>) -> Option<Advance> {
    new_members(turn).into_iter().find_map(|(id, member)| {
        let seen = if member.is_missing() { member.observed.as_ref() } else { member.seen() };
        let seen = seen.filter(|seen| !seen.running && seen.restarts >= soak::RESTARTS_MAX)?;
        let failed = turn.fail(&reason::crash_loop(&member.slot, &seen.detail));
        Some(Advance { result: turn.evidence_of(Some(id)), ..failed })
    })
}

/// Holds the deploy while a member that has passed its soak has exited since. It ends as stable, or as a [`crash_loop`].
pub fn unstable_member(turn: &Turn<'_>) -> Option<Reason> {
    let (_, member) =
        new_members(turn).into_iter().find(|(_, member)| soak::is_unstable(member, turn.now))?;
    Some(reason::unstable(&member.slot, soak::AFTER_EXIT))
}

/// Waits for the migration of another app of the deploy, unless that one is waiting for the deploy itself.
pub fn awaited_migration(turn: &Turn<'_>) -> Option<Reason> {
    let (state, deploy) = (turn.state, deploy_of(turn)?);
    let is_deployed = |name: &Name| apps(turn, deploy).any(|(other, _)| other == name);
    apps(turn, deploy).find_map(|(name, row)| {
        let migrates = !row.stopped
            && prerequisites::are_pending(state, name)
            && !unmet(state, name, turn.now).is_some_and(|(dependency, _)| is_deployed(&dependency));
        due_jobs(state, name).first().filter(|_| migrates).map(reason::awaiting_migration)
    })
}
