//! Compares the plan with the containers and selects at most one step per member.
//! Pure and level-triggered, so a crash between two steps is harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::ids::{MemberId, Name};
use muster_model::image::pin::Content;
use muster_model::observed::Refusal;
use muster_model::plan::{HostPlan, MemberPlan, Run};
use muster_model::time::Timestamp;

use crate::container::image_names::listed;
use crate::container::status::{ContainerPhase, ContainerStatus, container_name};
use crate::decide::release::{self, Decision};
use crate::decide::restart::{Memory, Phase};
use crate::state::persistent::PersistentState;

/// The exit code that Docker records for a container that was running when the host lost power.
const POWER_LOSS: i64 = 255;
/// The exit code after SIGKILL.
const KILLED: i64 = 137;

/// One step for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The member that the step acts on.
    pub member: MemberId,
    /// Docker's id of the member's container, if it has one.
    pub container: Option<String>,
    pub kind: StepKind,
}

/// What one step does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepKind {
    /// Create the container.
    Create {
        /// Use `first_command`, the command for the first start.
        first: bool,
    },
    /// Start the container.
    Start,
    /// Stop the container gracefully.
    Stop {
        /// The reason, for the log.
        why: &'static str,
    },
    /// Remove the stopped container. Its data is kept.
    Remove,
    /// Remove the crashed container, because its own files may keep it from serving. Its last log lines are kept.
    Renew,
    /// Reconnect the container to a network that it was detached from.
    Attach {
        /// The network's name.
        network: Name,
        /// The member's fixed address in it.
        address: Ipv4Addr,
    },
    /// Run reload actions, because files have changed.
    Reload {
        /// The names of the actions.
        actions: BTreeSet<String>,
    },
    /// Release the primary role after a confirmed stop.
    Release {
        /// Skip the guard.
        anyway: bool,
    },
    /// Quarantine the data of a member that has left the plan, or delete it if the plan requests that.
    Quarantine,
    /// Do nothing in this round.
    Wait {
        /// What blocks the member.
        why: Refusal,
    },
}

/// The preconditions for creating or starting a container, evaluated in each round.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Gates {
    /// Images on the host: tags, `name@sha256:...` of those that came from a registry, and `name@recipe` labels.
    pub images: BTreeSet<String>,
    /// By local tag: progress of pinned images that are missing.
    pub image_progress: BTreeMap<String, String>,
    /// Members with a secret that has not arrived, and its name.
    pub secrets_missing: BTreeMap<MemberId, String>,
    /// Members whose data is missing or was replaced, and what was found instead.
    pub volumes_lost: BTreeMap<MemberId, String>,
    /// Stateful members that have no data on this host.
    pub volumes_empty: BTreeSet<MemberId>,
    /// Members whose networks or port rules are not in place, and what is wrong.
    pub network: BTreeMap<MemberId, String>,
    /// Members whose options cannot be applied now, and why.
    pub options: BTreeMap<MemberId, Refusal>,
    /// Members with a volume that another member is waiting for.
    pub volumes_awaited: BTreeSet<MemberId>,
    /// Only the reserve of the disk is free.
    pub disk_full: bool,
}

/// The inputs of a round other than the plan and the containers.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The in-memory state of each member that has any.
    pub memory: &'a BTreeMap<MemberId, Memory>,
    /// The state that survives a restart of the agent.
    pub ledger: &'a PersistentState,
    /// The preconditions for starts.
    pub gates: &'a Gates,
    /// Members with a step or an exclusive task in progress. They get no new step.
    pub busy: &'a BTreeSet<MemberId>,
}

/// Selects the next steps. `seen` must be a complete list from Docker: no round runs while Docker does not respond.
#[must_use]
pub fn diff(plan: &HostPlan, seen: &[ContainerStatus], facts: &Facts<'_>, now: Timestamp) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut planned = BTreeSet::new();
    for member in &plan.members {
        planned.insert(member.member);
        if facts.busy.contains(&member.member) {
            continue;
        }
        let round = Round::new(plan, member, seen, facts, now);
        steps.extend(round.next().map(|(container, kind)| Step { member: member.member, container, kind }));
    }
    if may_stop(plan, facts.ledger) {
        steps.extend(strays(&planned, seen, facts, now));
    }
    steps
}

/// Whether the plan may stop running containers. A plan read from disk may be outdated until a coordinator confirms it.
pub(crate) const fn may_stop(plan: &HostPlan, ledger: &PersistentState) -> bool {
    !plan.additive_only && !ledger.unconfirmed
}

/// Steps that remove the containers and volumes of members that are not in the plan.
fn strays(
    planned: &BTreeSet<MemberId>,
    seen: &[ContainerStatus],
    facts: &Facts<'_>,
    now: Timestamp,
) -> Vec<Step> {
    let mut steps = BTreeMap::new();
    let stays =
        |member: &MemberId| facts.memory.get(member).is_some_and(|memory| memory.stays(now).is_some());
    for container in seen {
        let member = container.member;
        if planned.contains(&member) || facts.busy.contains(&member) {
            continue;
        }
        if let Some(kind) = removal_step(container, "not in the host plan")
            && !(kind == StepKind::Remove && stays(&member))
        {
            steps.insert(member, Step { member, container: Some(container.id.clone()), kind });
        }
    }
    for member in facts.ledger.volumes.keys() {
        let here = seen.iter().any(|container| container.member == *member);
        let unused = !planned.contains(member) && !facts.busy.contains(member) && !here;
        if unused && !stays(member) && !is_lent(*member, seen, facts) {
            steps.insert(*member, Step { member: *member, container: None, kind: StepKind::Quarantine });
        }
    }
    steps.into_values().collect()
}

/// Whether a container that runs, or may be starting, mounts one of the member's volumes.
fn is_lent(member: MemberId, seen: &[ContainerStatus], facts: &Facts<'_>) -> bool {
    let running = seen.iter().filter(|container| container.running()).map(|container| &container.setup);
    let starting = facts.busy.iter().filter_map(|busy| facts.memory.get(busy)).map(|memory| &memory.setup);
    running.chain(starting).any(|setup| setup.lenders.contains(&member))
}

/// The next step towards removing a container.
fn removal_step(container: &ContainerStatus, why: &'static str) -> Option<StepKind> {
    match container.state {
        ContainerPhase::Running { .. } => Some(StepKind::Stop { why }),
        ContainerPhase::Created | ContainerPhase::Stopped { .. } => Some(StepKind::Remove),
        ContainerPhase::Removing => None,
    }
}

type Next = Option<(Option<String>, StepKind)>;

/// One member's part of a round.
struct Round<'a> {
    plan: &'a MemberPlan,
    may_stop: bool,
    /// An unconfirmed plan starts no member on an empty volume: it may predate data that has since been lost.
    may_start: bool,
    /// An unconfirmed plan only re-creates containers that this agent has seen: other members may have moved away.
    may_create: bool,
    additive: bool,
    container: Option<&'a ContainerStatus>,
    /// A second container with this member's label, which was copied or renamed manually.
    duplicate: Option<&'a ContainerStatus>,
    memory: Memory,
    ran_before: bool,
    first_start_done: bool,
    is_stopped_for_disk: bool,
    ledger: &'a PersistentState,
    gates: &'a Gates,
    now: Timestamp,
}

impl<'a> Round<'a> {
    fn new(
        plan: &HostPlan,
        member: &'a MemberPlan,
        seen: &'a [ContainerStatus],
        facts: &Facts<'a>,
        now: Timestamp,
    ) -> Self {
        let name = container_name(&member.slot, member.member);
        let mut containers: Vec<&ContainerStatus> =
            seen.iter().filter(|c| c.member == member.member).collect();
        containers.sort_by_key(|container| container.name != name);
        let memory = facts.memory.get(&member.member).cloned().unwrap_or_default();
        let is_confirmed = !facts.ledger.unconfirmed;
        let may_start = if member.rendered.options.run_once {
            // A stored plan may be older than the record of its run.
            is_confirmed && !facts.ledger.runs.get(&member.member).is_some_and(|run| run.is_of(member))
        } else {
            is_confirmed || !facts.gates.volumes_empty.contains(&member.member)
        };
        Self {
            plan: member,
            may_stop: may_stop(plan, facts.ledger),
            additive: plan.additive_only,
            container: containers.first().copied(),
            duplicate: containers.get(1).copied(),
            may_start,
            may_create: may_start && (is_confirmed || memory.had_container),
            memory,
            ran_before: facts.ledger.started.contains(&member.member),
            first_start_done: member.has_data || facts.ledger.first_done.contains(&member.member),
            is_stopped_for_disk: facts.ledger.disk_stops.contains_key(&member.member),
            ledger: facts.ledger,
            gates: facts.gates,
            now,
        }
    }

    fn next(&self) -> Next {
        if let Some(duplicate) = self.duplicate {
            // Both use one data directory, so neither is started. If the plan may not stop one, nothing is done.
            let kind = if self.may_stop { removal_step(duplicate, "duplicate container") } else { None };
            return kind.map(|kind| (Some(duplicate.id.clone()), kind));
        }
        let Some(container) = self.container else {
            return match self.plan.run {
                Run::Running if self.may_create => Some((None, self.when_absent())),
                // Its volumes are created with its container, which is not started.
                Run::Stopped if self.may_create && self.gates.volumes_awaited.contains(&self.plan.member) => {
                    Some((None, self.when_absent()))
                }
                Run::Running | Run::Stopped => None,
            };
        };
        let kind = match (&container.state, self.plan.run) {
            (ContainerPhase::Removing, _)
            | (ContainerPhase::Created | ContainerPhase::Stopped { .. }, Run::Stopped) => None,
            (ContainerPhase::Running { .. }, Run::Stopped) => {
                self.may_stop.then(|| self.stop(None, "stopped by the host plan"))
            }
            (ContainerPhase::Running { .. }, Run::Running) => self.when_running(container),
            (ContainerPhase::Created | ContainerPhase::Stopped { .. }, Run::Running) => {
                // Without permission to replace it, the container of an earlier run would be started again.
                let earlier_run = self.plan.rendered.options.run_once && self.outdated(container).is_some();
                (self.may_start && (self.may_stop || !earlier_run)).then(|| self.when_stopped(container))
            }
        };
        kind.map(|kind| (Some(container.id.clone()), kind))
    }

    fn when_absent(&self) -> StepKind {
        if self.is_stopped_for_disk {
            return StepKind::Wait { why: Refusal::DiskFull };
        }
        if let Some(release) = self.release() {
            return release;
        }
        let first = self.plan.rendered.first_command.is_some() && !self.first_start_done;
        self.gated(StepKind::Create { first })
    }

    fn when_running(&self, container: &ContainerStatus) -> Option<StepKind> {
        if let Some(why) = self.outdated(container).filter(|_| self.may_stop) {
            // A running container is stopped only if its replacement can be started.
            return Some(self.stop(self.missing(true), why));
        }
        let lost = self.plan.addresses.iter().find(|a| !container.addresses.contains_key(&a.network));
        if let Some(lost) = lost {
            return Some(match self.gates.network.get(&self.plan.member) {
                Some(problem) => {
                    StepKind::Wait { why: Refusal::NetworkNotReady { problem: problem.clone() } }
                }
                None => StepKind::Attach { network: lost.network.clone(), address: lost.address },
            });
        }
        let actions = self.memory.reloads.clone();
        (!actions.is_empty() && self.memory.next_start <= self.now).then_some(StepKind::Reload { actions })
    }

    /// Stops the container, or waits if its replacement lacks something or its guard failed recently.
    fn stop(&self, missing: Option<Refusal>, why: &'static str) -> StepKind {
        match missing.or_else(|| self.guard_refusal()) {
            Some(why) => StepKind::Wait { why },
            None => StepKind::Stop { why },
        }
    }

    fn when_stopped(&self, container: &ContainerStatus) -> StepKind {
        if self.is_stopped_for_disk {
            return StepKind::Wait { why: Refusal::DiskFull };
        }
        if let Some(release) = self.release() {
            return release;
        }
        // The first-start command must never run again, so this container has to be replaced.
        let replay = container.first && self.first_start_done;
        let broken = matches!(self.memory.problem, Some(Refusal::Engine { .. }));
        let detached = self.plan.addresses.iter().any(|a| !container.addresses.contains_key(&a.network));
        let outdated = self.outdated(container).is_some();
        // Re-creating a container with the same definition needs no confirmed plan.
        let recreate = if outdated { self.may_stop } else { (broken || detached) && !self.additive };
        if replay || recreate {
            return match self.memory.must_wait(self.now).or_else(|| self.memory.stays(self.now)) {
                Some(why) => StepKind::Wait { why },
                None => StepKind::Remove,
            };
        }
        self.gated(if !outdated && self.needs_renewal(container) { StepKind::Renew } else { StepKind::Start })
    }

    /// Whether an unclean stop may have left files in the container that keep it from serving, such as a pid file or one that
    /// was not synced. A container whose process exited first gets one restart, because renewing it discards its files. One that
    /// was killed does not: a supervisor in it could keep running without its daemon.
    fn needs_renewal(&self, container: &ContainerStatus) -> bool {
        let ContainerPhase::Stopped { code } = container.state else { return false };
        let options = &self.plan.rendered.options;
        let is_possible = self.may_create && !self.additive && !self.memory.keeps_container;
        options.writable_root
            && !options.run_once
            && matches!(self.memory.phase, Phase::Crashed(_))
            && (matches!(code, POWER_LOSS | KILLED) || self.memory.failed_restarts() % 2 == 1)
            && is_possible
            && self.missing(true).is_none()
    }

    /// How the container differs from the plan, if it does.
    fn outdated(&self, container: &ContainerStatus) -> Option<&'static str> {
        let moved = |a: &muster_model::plan::Attachment| {
            container.addresses.get(&a.network).is_some_and(|address| *address != a.address)
        };
        if container.hash != self.plan.container_hash() {
            Some("container configuration changed")
        } else if container.restarts < self.plan.restarts {
            Some("restart requested")
        } else if self.plan.addresses.iter().any(moved) {
            Some("address changed")
        } else {
            None
        }
    }

    /// The release step that is due after a crash, if any.
    fn release(&self) -> Option<StepKind> {
        let Phase::Crashed(episode) = self.memory.phase else { return None };
        match release::decide(self.plan.rendered.release.as_ref(), episode, self.memory.failed_restarts()) {
            Decision::AskGuard => Some(StepKind::Release { anyway: false }),
            Decision::ReleaseAnyway => Some(StepKind::Release { anyway: true }),
            Decision::Restart => None,
        }
    }

    fn gated(&self, kind: StepKind) -> StepKind {
        match self.memory.must_wait(self.now).or_else(|| self.missing(kind != StepKind::Start)) {
            Some(why) => StepKind::Wait { why },
            None => kind,
        }
    }

    /// The refusal of a guard that failed recently and is not yet due for a retry.
    fn guard_refusal(&self) -> Option<Refusal> {
        let (name, until) = self.memory.refused.clone().filter(|(_, until)| *until > self.now)?;
        self.plan.asked().is_some().then_some(Refusal::Guard { name, until })
    }

    /// Why the image is unavailable. An existing container keeps its image, even if the pin has changed since.
    fn image_missing(&self, creates: bool) -> Option<String> {
        let (image, here) = (&self.plan.rendered.image, &self.gates.images);
        let Some(pinned) = &self.plan.images.current else {
            return (!here.contains(image) && !here.contains(&listed(image))).then(String::new);
        };
        match (pinned.local_tag(), &pinned.content) {
            _ if !creates => None,
            (Some(tag), _) if here.contains(&tag) => None,
            (Some(tag), _) => {
                Some(self.gates.image_progress.get(&tag).map_or("preparing", String::as_str).to_owned())
            }
            (None, Content::Unresolved { problem: Some(problem) }) => Some(problem.to_string()),
            (None, _) => Some("resolving".to_owned()),
        }
    }

    /// Why the volumes that it mounts must not be used after a boot.
    fn unverified(&self) -> Option<Refusal> {
        let (own, shared) = (&self.plan.rendered.volumes, &self.plan.rendered.options.shared_volumes);
        let found = "the host has returned with an earlier state of its disk".to_owned();
        if self.ledger.has_older_data(self.plan.member) {
            return Some(Refusal::VolumeLost { found });
        }
        if let Some(older) = shared.iter().find(|it| self.ledger.has_older_data(it.owner)) {
            return Some(Refusal::SharedVolumeMissing { volume: older.volume.clone(), detail: found });
        }
        (self.ledger.awaits_verification && !(own.is_empty() && shared.is_empty())).then(|| {
            Refusal::NetworkNotReady {
                problem: "no coordinator has confirmed that the disk is current".to_owned(),
            }
        })
    }

    /// The first unmet precondition for starting the container or, with `creates`, for creating it.
    fn missing(&self, creates: bool) -> Option<Refusal> {
        if let Some(why) = self.unverified() {
            return Some(why);
        }
        if let Some(detail) = self.image_missing(creates) {
            return Some(Refusal::ImageMissing { image: self.plan.rendered.image.clone(), detail });
        }
        if let Some(found) = self.gates.volumes_lost.get(&self.plan.member) {
            return Some(Refusal::VolumeLost { found: found.clone() });
        }
        if let Some(name) = self.gates.secrets_missing.get(&self.plan.member) {
            return Some(Refusal::SecretMissing { name: name.clone() });
        }
        if let Some(why) = self.gates.options.get(&self.plan.member) {
            return Some(why.clone());
        }
        if let Some(problem) = self.gates.network.get(&self.plan.member) {
            return Some(Refusal::NetworkNotReady { problem: problem.clone() });
        }
        // A full disk blocks only new members; those that ran before may restart. A job may be there to delete files.
        let options = &self.plan.rendered.options;
        let may_clean_up = options.run_once || options.idle;
        (self.gates.disk_full && !self.ran_before && !may_clean_up).then_some(Refusal::DiskFull)
    }
}

#[cfg(test)]
#[path = "diff_tests.rs"]
mod tests;
