//! Follows the fences of a run: counts their outcomes, and checks that none ends while a replaced primary still runs.

use std::collections::BTreeMap;

use muster_agent::container::status::ContainerPhase;
use muster_core::state::FenceChange;
use muster_core::state::command::{Act, Command, CommandKind};
use muster_model::ids::{HostId, MemberId, Name};

use crate::engines::Engines;
use crate::host::FakeHost;

/// How often each thing happened.
#[derive(Debug, Default, Clone, Copy)]
pub struct Counts {
    /// Fences that were ordered.
    pub started: u64,
    /// Fences that ended in a confirmed promotion.
    pub promoted: u64,
    /// Failovers that were left to the engine, with or without a fence.
    pub fell_back: u64,
    /// Fences that were removed.
    pub lifted: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.started += other.started;
        self.promoted += other.promoted;
        self.fell_back += other.fell_back;
        self.lifted += other.lifted;
    }
}

/// A fence that has not been removed.
#[derive(Debug)]
struct Open {
    since: u64,
    /// The primaries that were running when it was ordered, with the start of their containers.
    running: Vec<(MemberId, ContainerPhase)>,
    is_held: bool,
}

/// The fences of one run.
#[derive(Debug, Default)]
pub struct Fences {
    /// The outcomes so far.
    pub counts: Counts,
    /// A broken invariant.
    pub violation: Option<String>,
    open: BTreeMap<(Name, HostId), Open>,
}

fn phase(hosts: &[FakeHost], member: MemberId) -> Option<&ContainerPhase> {
    let container = hosts.iter().find_map(|host| host.containers.get(&member));
    container.filter(|it| it.seen.running()).map(|it| &it.seen.state)
}

impl Fences {
    /// Records an applied entry.
    pub fn follow(&mut self, command: &Command, hosts: &[FakeHost], engines: &Engines, now: u64) {
        let CommandKind::Service { service, acts, .. } = &command.what else { return };
        for act in acts {
            let Act::Fence { host, change } = act else { continue };
            let key = (service.clone(), host.clone());
            match change {
                FenceChange::Isolate { primaries, .. } => {
                    let running = primaries.iter().filter_map(|id| Some((*id, phase(hosts, *id)?.clone())));
                    self.open.insert(key, Open { since: now, running: running.collect(), is_held: false });
                    self.counts.started += 1;
                }
                FenceChange::Hold { uncertain } => {
                    self.open.entry(key).and_modify(|open| open.is_held = true);
                    self.counts.promoted += u64::from(uncertain.is_none());
                    self.counts.fell_back += u64::from(uncertain.is_some());
                }
                FenceChange::FallBack { .. } | FenceChange::Lift => {
                    self.counts.fell_back += u64::from(*change != FenceChange::Lift);
                    let Some(open) = self.open.remove(&key) else { continue };
                    self.counts.lifted += 1;
                    for (member, started) in &open.running {
                        let is_replaced = open.is_held || engines.was_released(*member, open.since);
                        if is_replaced && phase(hosts, *member) == Some(started) {
                            self.violation = Some(format!(
                                "the fence of old primary {member} was lifted before it stopped"
                            ));
                        }
                    }
                }
                FenceChange::Promote | FenceChange::Task { .. } => {}
            }
        }
    }
}
