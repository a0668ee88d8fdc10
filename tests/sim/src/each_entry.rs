//! Loses the leader after each log entry of an update or a replacement, one entry per run. All runs are identical up to that
//! entry, and each must complete the change.

use muster_core::state::OperationKind;
use muster_core::state::command::CommandKind;
use muster_core::state::format::STATE_FORMAT;
use muster_model::ids::{MemberId, Slot};

use crate::engines::NATS;
use crate::operators;
use crate::oracle::unfinished;
use crate::restores::Quarantine;
use crate::spec::Platform;
use crate::world::{World, name};

/// The deadline for creating the platform, and for the change, in milliseconds.
const LIMIT: u64 = 400_000;
/// How long the platform must stay converged.
const QUIET: u64 = 5_000;
/// Time without a leader.
const LEADERLESS: u64 = 2_500;
const HOSTS: usize = 4;
/// The change under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// All its members get another image.
    Update,
    /// One member is replaced by command.
    Replacement,
}

impl Change {
    /// The changes that apply to a service. A NATS server may hold the only copy of a stream, so it is not replaced while
    /// its host is up.
    #[must_use]
    pub fn of(service: &str) -> &'static [Self] {
        match service {
            NATS => &[Self::Update],
            _ => &[Self::Update, Self::Replacement],
        }
    }
}

/// Makes the change, and returns the number of entries that it took. The leader is lost after entry number `lost`.
///
/// # Errors
/// An invariant was broken, or the change did not complete.
pub fn run(service: &str, change: Change, lost: Option<u64>) -> Result<u64, String> {
    let mut world = World::new(1, HOSTS, None);
    let platform = Platform::only(service, HOSTS);
    world.apply_spec(platform.spec("good-0", 2));
    until_converged(&mut world)?;
    if change == Change::Replacement {
        world.enter(CommandKind::RaiseFormat { to: STATE_FORMAT });
        until_converged(&mut world)?;
    }
    let begun = world.state.index.0;
    world.loses_leader = lost.map(|entry| (begun + entry, LEADERLESS));
    match change {
        Change::Update => {
            world.apply_spec(platform.spec("good-1", 2));
            until_converged(&mut world)?;
        }
        Change::Replacement => replace(&mut world, service)?,
    }
    Ok(world.state.index.0 - begun)
}

/// Replaces the first member.
fn replace(world: &mut World, service: &str) -> Result<(), String> {
    let first = |world: &World| -> Option<(Slot, MemberId)> {
        world.state.members_of(&name(service)).into_values().next().map(|(id, row)| (row.slot.clone(), id))
    };
    let (slot, before) = first(world).ok_or("it has no members")?;
    world.hosts.iter_mut().for_each(|host| host.quarantine = Some(Quarantine::new()));
    let kind = OperationKind::Replace { slot: slot.index, confirm_lost: false };
    world.enter(CommandKind::StartOperation { service: name(service), kind, seen: None });
    until_converged(world)?;
    if first(world).is_some_and(|(_, now)| now != before) {
        return until_deleted(world, before);
    }
    let last = world.state.events.iter().rev().take(12).rev();
    let history: String =
        last.map(|event| format!("\n  {} {}: {}", event.at.0, event.about, event.text)).collect();
    Err(format!("{slot} was not replaced{history}"))
}

/// The deletion follows the end of the operation, and needs a leader.
fn until_deleted(world: &mut World, member: MemberId) -> Result<(), String> {
    let deadline = world.now + LIMIT;
    while world.hosts.iter().flat_map(|host| &host.quarantine).any(|kept| kept.contains_key(&member)) {
        if world.now >= deadline {
            return Err(format!("the directory of member {member} is left behind"));
        }
        world.tick()?;
        check_purges(world)?;
    }
    Ok(())
}

fn until_converged(world: &mut World) -> Result<(), String> {
    let (begun, mut converged_since, mut missing) = (world.now, None, String::new());
    while world.now < begun + LIMIT {
        world.tick()?;
        check_purges(world)?;
        if world.now.is_multiple_of(5_000) {
            operators::intervene(world, begun);
        }
        match unfinished(world) {
            None if world.now - *converged_since.get_or_insert(world.now) >= QUIET => return Ok(()),
            None => {}
            Some(what) => (converged_since, missing) = (None, what),
        }
    }
    Err(format!("not within {LIMIT} ms: {missing}"))
}

/// A replaced member's directory may be deleted only while every member really has the data.
fn check_purges(world: &World) -> Result<(), String> {
    let has_data = |id| world.hosts.iter().any(|host| host.volumes.get(&id).is_some_and(|it| it.data));
    for purge in world.state.purges.values().flatten() {
        let operation = world.state.operations.values().find(|it| it.in_sync == Some(purge.member));
        let operation =
            operation.ok_or_else(|| format!("member {} was not replaced in sync", purge.member))?;
        if let Some((id, _)) = world.state.members.of(&operation.service).find(|(id, _)| !has_data(*id)) {
            return Err(format!(
                "the directory of member {} is deleted while {id} has no data",
                purge.member
            ));
        }
    }
    Ok(())
}
