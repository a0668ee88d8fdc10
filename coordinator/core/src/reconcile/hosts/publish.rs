//! Gives each changed host plan its counter, before the leader sends it.

use muster_model::ids::MemberId;

use crate::plan::Plans;
use crate::state::command::{Command, CommandKind};
use crate::state::{Phase, State};

/// One command per host whose plan's content changed. A host that is down gets its plan when it returns.
pub fn publish(state: &State) -> Vec<Command> {
    let plans = Plans::of(state);
    let mut commands = Vec::new();
    for (id, host) in state.hosts.iter().filter(|(_, host)| host.receives_plans()) {
        let Some(hash) = plans.content_hash(id) else { continue };
        let left_out = |m: &&MemberId| {
            let phase = state.members.get(m).filter(|row| !row.in_reserve).map(|row| &row.phase);
            matches!(phase, Some(Phase::Retiring { dropped_at: None, .. }))
        };
        let on_host: Vec<MemberId> = state.members_on(id).map(|(member, _)| member).collect();
        let dropped: Vec<MemberId> = on_host.iter().filter(left_out).copied().collect();
        let untold = |m: &&MemberId| {
            let row = state.members.get(m).filter(|row| row.is_planned());
            row.is_some_and(|row| row.rendering.is_some() && row.told.is_none())
        };
        let told: Vec<MemberId> = on_host.iter().filter(untold).copied().collect();
        // Even for a member that was never in a published plan, the agent must confirm that nothing of it exists.
        if hash == host.plan_hash && dropped.is_empty() && told.is_empty() {
            continue;
        }
        let counter = host.plan_counter + 1;
        commands.push(Command::internal(CommandKind::PublishPlan {
            host: id.clone(),
            counter,
            hash,
            dropped,
            told,
        }));
    }
    commands
}
