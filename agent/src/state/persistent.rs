//! The state that survives an agent restart (`ledger.json`): the accepted plan, the known volumes and the finished tasks.
//! Pure; `store` writes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::{Generation, HostId, MemberId, TaskId};
use muster_model::network::{HostNetwork, MeshPeer};
use muster_model::observed::{TaskAnswer, TaskOutcome};
use muster_model::plan::{HostPlan, MemberPlan, hash_of};
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::state::faults::ActiveFault;
use crate::state::runs::RunRecord;
use crate::storage::known_volumes::KnownVolumes;

/// Of this program.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Facts that outlive the agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PersistentState {
    /// The plan acted on. Shared: each step and each look needs it, and it can be large.
    #[serde(skip)]
    pub plan: Option<Arc<HostPlan>>,
    /// No coordinator said yet, since this agent began, that the plan is the newest one. Whoever puts back an older state
    /// directory gives it an older plan, too.
    #[serde(skip)]
    pub unconfirmed: bool,
    /// Hash of that plan as it came, if members that it does not name were added to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offered: Option<String>,
    /// Version of the program that took the plan.
    #[serde(default)]
    pub taken_by: String,
    /// Members that were started at least once.
    #[serde(default)]
    pub started: BTreeSet<MemberId>,
    /// Members whose first start succeeded: its variant of the command is never used again.
    #[serde(default)]
    pub first_done: BTreeSet<MemberId>,
    /// Members with data directories here.
    #[serde(default)]
    pub volumes: BTreeMap<MemberId, KnownVolumes>,
    /// Tasks that were begun.
    #[serde(default)]
    pub tasks: BTreeMap<TaskId, TaskRecord>,
    /// The latest run of each member that runs once.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub runs: BTreeMap<MemberId, RunRecord>,
    /// Drills' faults that are to be undone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<ActiveFault>,
}

/// A task that was begun. Written before anything is done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskRecord {
    /// Begun, no answer yet.
    Started,
    /// Answered.
    Answered(TaskAnswer),
}

/// Why a plan was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanRefused {
    /// For another host.
    #[error("plan is for a different host ({0})")]
    OtherHost(HostId),
    /// Of another platform.
    #[error("plan is for platform {theirs}, but this host belongs to {ours}")]
    OtherPlatform {
        /// Ours.
        ours: String,
        /// The plan's.
        theirs: String,
    },
    /// Members of the platform before run here: nothing may be started beside them, and nothing stops them.
    #[error("this host still runs members of platform {0}, so it rejects plans from another platform")]
    Found(String),
    /// Older than the present one.
    #[error("plan {offered} is older than {present}")]
    Older {
        /// What came.
        offered: Generation,
        /// What we have.
        present: Generation,
    },
    /// Same generation, other content: two coordinators think they lead, or one is wrong.
    #[error("plan {0} was received twice with different content")]
    OtherContent(Generation),
}

/// What an accepted plan means for what was there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accepted {
    /// The plan that we have already.
    Same,
    /// A newer one.
    Newer,
}

impl PersistentState {
    /// Takes a plan if it is for us and newer; nothing changes otherwise.
    ///
    /// # Errors
    /// It is for another host or platform, older, or of the same generation with other content; or this host runs
    /// members of the platform that it belonged to before.
    pub fn accept(
        &mut self,
        mut offered: HostPlan,
        host: &HostId,
        platform: &str,
    ) -> Result<Accepted, PlanRefused> {
        if &offered.host != host {
            return Err(PlanRefused::OtherHost(offered.host));
        }
        if offered.platform != platform {
            return Err(PlanRefused::OtherPlatform { ours: platform.to_owned(), theirs: offered.platform });
        }
        if let Some(former) = self.former(platform) {
            return Err(PlanRefused::Found(former.platform.clone()));
        }
        // Generations of two platforms cannot be compared.
        if let Some(present) = self.plan.as_deref().filter(|plan| plan.platform == platform) {
            if offered.generation < present.generation {
                let present = present.generation;
                return Err(PlanRefused::Older { offered: offered.generation, present });
            }
            if offered.generation == present.generation {
                let same = match &self.offered {
                    Some(known) => hash_of(&offered) == *known,
                    // Mostly it is the same to the letter, and nothing has to be written out.
                    None => offered == *present || hash_of(&offered) == hash_of(present),
                };
                if same {
                    self.unconfirmed = false;
                    return Ok(Accepted::Same);
                }
                // Another version left out what it did not know.
                if self.taken_by == VERSION {
                    return Err(PlanRefused::OtherContent(offered.generation));
                }
            }
        }
        // An answer is kept as long as a plan asks for it: the coordinator drops a task once it has the answer.
        let asked: BTreeSet<TaskId> = offered.tasks.iter().map(|task| task.id).collect();
        self.tasks.retain(|id, record| asked.contains(id) || *record == TaskRecord::Started);
        self.offered = None;
        if let Some(present) =
            self.plan.as_deref().filter(|plan| offered.additive_only && plan.platform == platform)
        {
            self.offered = Some(hash_of(&offered));
            add_missing(&mut offered, present);
        }
        self.plan = Some(Arc::new(offered));
        self.unconfirmed = false;
        VERSION.clone_into(&mut self.taken_by);
        Ok(Accepted::Newer)
    }

    /// The plan of the platform that this host belonged to before it joined `platform` with `--adopt`, while there are
    /// members in it.
    #[must_use]
    pub fn former(&self, platform: &str) -> Option<&HostPlan> {
        self.plan.as_deref().filter(|plan| plan.platform != platform && !plan.members.is_empty())
    }

    /// The generation acted on; zero = none yet.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.plan.as_ref().map(|plan| plan.generation).unwrap_or_default()
    }

    /// At start: what an earlier agent had begun and not answered is over, with unknown effect, and its plan may not be the
    /// newest one any more.
    pub fn resume(&mut self, now: Timestamp) {
        self.unconfirmed = true;
        for (id, record) in &mut self.tasks {
            if *record == TaskRecord::Started {
                *record =
                    TaskRecord::Answered(TaskAnswer { id: *id, at: now, outcome: TaskOutcome::Interrupted });
            }
        }
    }

    /// Begins a task; false = it was begun before and must not be done again, or it is not certain that it was not.
    pub fn begin_task(&mut self, id: TaskId) -> bool {
        let fresh = !self.unconfirmed && !self.tasks.contains_key(&id);
        if fresh {
            self.tasks.insert(id, TaskRecord::Started);
        }
        fresh
    }

    /// Records the one answer to a task.
    pub fn answer_task(&mut self, answer: TaskAnswer) {
        self.tasks.insert(answer.id, TaskRecord::Answered(answer));
    }

    /// Answers to tasks of the present plan.
    #[must_use]
    pub fn answers(&self) -> Vec<TaskAnswer> {
        let asked: BTreeSet<TaskId> =
            self.plan.iter().flat_map(|plan| plan.tasks.iter().map(|task| task.id)).collect();
        let answered = |(id, record): (&TaskId, &TaskRecord)| match record {
            TaskRecord::Answered(answer) if asked.contains(id) => Some(answer.clone()),
            TaskRecord::Answered(_) | TaskRecord::Started => None,
        };
        self.tasks.iter().filter_map(answered).collect()
    }

    /// The member's directories went to quarantine: nothing of it is here any more.
    pub fn forget_member(&mut self, member: MemberId) {
        self.volumes.remove(&member);
        self.started.remove(&member);
        self.first_done.remove(&member);
    }
}

/// A plan that may only add leaves out what a recovered control plane does not know: those members, their networks, their
/// port rules and the ways to their peers stay as they were.
fn add_missing(offered: &mut HostPlan, present: &HostPlan) {
    let missing = |m: &&MemberPlan| offered.members.iter().all(|known| known.member != m.member);
    let members: Vec<MemberPlan> = present.members.iter().filter(missing).cloned().collect();
    offered.members.extend(members);
    let (network, before) = (&mut offered.network, &present.network);
    for rule in before.rules.iter().filter(|rule| !network.rules.contains(rule)).cloned().collect::<Vec<_>>()
    {
        network.rules.push(rule);
    }
    for old in &before.networks {
        match network.networks.iter_mut().find(|new| new.name == old.name) {
            None => network.networks.push(old.clone()),
            Some(new) => {
                new.blocks.extend(
                    old.blocks.iter().filter(|net| !new.blocks.contains(net)).copied().collect::<Vec<_>>(),
                );
                let known = |net: &&ipnet::Ipv4Net| !new.remote.contains(net) && !new.blocks.contains(net);
                let remote: Vec<_> = old.remote.iter().filter(known).copied().collect();
                new.remote.extend(remote);
            }
        }
    }
    add_ways(network, before);
}

/// What is sent to a block goes to the one host that has it: those that were given out anew are not taken back.
fn add_ways(network: &mut HostNetwork, before: &HostNetwork) {
    let Some(old) = &before.mesh else { return };
    let Some(mesh) = &mut network.mesh else {
        network.mesh = Some(old.clone());
        return;
    };
    let own = network.networks.iter().flat_map(|net| &net.blocks);
    let given: Vec<_> = own.chain(mesh.peers.iter().flat_map(|peer| &peer.blocks)).copied().collect();
    for peer in &old.peers {
        let blocks: Vec<_> = peer.blocks.iter().filter(|net| !given.contains(net)).copied().collect();
        if let Some(new) = mesh.peers.iter_mut().find(|new| new.host == peer.host) {
            new.blocks.extend(blocks);
        } else if mesh.peers.iter().all(|new| new.address != peer.address) {
            mesh.peers.push(MeshPeer { blocks, ..peer.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;
    use muster_model::network::Mesh;
    use muster_model::plan::{Task, TaskKind};

    fn host() -> HostId {
        HostId::new("0123456789abcdef").unwrap()
    }

    fn plan(incarnation: u64, counter: u64) -> HostPlan {
        HostPlan {
            copies: Default::default(),
            floating: Default::default(),
            platform: "p".to_owned(),
            host: host(),
            generation: Generation { incarnation, counter },
            additive_only: false,
            network: HostNetwork::default(),
            members: Vec::new(),
            discard: Vec::new(),
            purge: Vec::new(),
            telemetry: Default::default(),
            tasks: Vec::new(),
        }
    }

    fn task(id: u64) -> Task {
        Task { id: TaskId(id), member: MemberId(1), guard: None, what: TaskKind::FreeSpace, timeout_ms: 1 }
    }

    #[test]
    fn only_newer_plans_for_this_host_are_taken() {
        let mut ledger = PersistentState::default();
        assert_eq!(ledger.accept(plan(1, 5), &host(), "p"), Ok(Accepted::Newer));
        assert_eq!(ledger.accept(plan(1, 5), &host(), "p"), Ok(Accepted::Same));
        assert!(matches!(ledger.accept(plan(1, 4), &host(), "p"), Err(PlanRefused::Older { .. })));
        let mut other = plan(1, 5);
        other.additive_only = true;
        assert!(matches!(ledger.accept(other, &host(), "p"), Err(PlanRefused::OtherContent(_))));
        assert!(matches!(ledger.accept(plan(1, 6), &host(), "q"), Err(PlanRefused::OtherPlatform { .. })));
        let stranger = HostId::new("fedcba9876543210").unwrap();
        assert!(matches!(ledger.accept(plan(1, 6), &stranger, "p"), Err(PlanRefused::OtherHost(_))));
        assert_eq!(ledger.generation().counter, 5);
        assert_eq!(ledger.accept(plan(2, 1), &host(), "p"), Ok(Accepted::Newer));
    }

    #[test]
    fn a_plan_that_may_only_add_leaves_what_it_does_not_name() {
        let of = |incarnation, counter, additive_only, members: Vec<MemberPlan>| HostPlan {
            additive_only,
            members,
            ..plan(incarnation, counter)
        };
        let mut ledger = PersistentState::default();
        let both = vec![fixtures::member(1), fixtures::member(2)];
        ledger.accept(of(1, 9, false, both), &host(), "p").unwrap();
        let recovered = of(2, 3, true, vec![fixtures::member(1)]);
        assert_eq!(ledger.accept(recovered.clone(), &host(), "p"), Ok(Accepted::Newer));
        let has = |ledger: &PersistentState| -> Vec<u64> {
            ledger.plan.iter().flat_map(|plan| plan.members.iter().map(|m| m.member.0)).collect()
        };
        assert_eq!(has(&ledger), [1, 2]);
        // The same again is the same, other content under its number is not; also after a restart of the agent.
        assert_eq!(ledger.accept(recovered.clone(), &host(), "p"), Ok(Accepted::Same));
        let other = HostPlan { members: vec![], ..recovered };
        assert!(matches!(ledger.accept(other, &host(), "p"), Err(PlanRefused::OtherContent(_))));
        ledger.accept(of(2, 4, true, vec![]), &host(), "p").unwrap();
        assert_eq!(has(&ledger).len(), 2);
        ledger.accept(of(2, 5, false, vec![fixtures::member(1)]), &host(), "p").unwrap();
        assert_eq!(has(&ledger), [1]);
    }

    #[test]
    fn members_that_a_plan_does_not_name_still_reach_their_peers_on_other_hosts() {
        let peer = |number: u8, blocks: &[&str]| MeshPeer {
            host: HostId::new(format!("{number:016x}")).unwrap(),
            public_key: format!("key-{number}"),
            endpoint: ([203, 0, 113, number], 51_820).into(),
            address: [10, 210, 0, number].into(),
            blocks: blocks.iter().map(|net| net.parse().unwrap()).collect(),
        };
        let of = |peers: Vec<MeshPeer>| HostNetwork {
            mesh: Some(Mesh {
                address: [10, 210, 0, 1].into(),
                subnet: "10.210.0.0/16".parse().unwrap(),
                port: 51_820,
                mtu: 1_370,
                peers,
            }),
            ..HostNetwork::default()
        };
        let (first, second, third) = ("172.31.10.0/28", "172.31.10.16/28", "172.31.10.32/28");
        let before = of(vec![peer(2, &[first, second]), peer(3, &[third])]);
        // The third host joined later, and its block was given out again.
        for (offered, kept) in [
            (of(vec![peer(2, &[first])]), vec![peer(2, &[first, second]), peer(3, &[third])]),
            (of(vec![peer(2, &[first, third])]), vec![peer(2, &[first, third, second]), peer(3, &[])]),
            (HostNetwork::default(), before.mesh.clone().unwrap().peers),
        ] {
            let mut ledger = PersistentState::default();
            ledger.accept(HostPlan { network: before.clone(), ..plan(1, 9) }, &host(), "p").unwrap();
            let recovered = HostPlan { network: offered, additive_only: true, ..plan(2, 1) };
            ledger.accept(recovered, &host(), "p").unwrap();
            assert_eq!(ledger.plan.unwrap().network.mesh.as_ref().unwrap().peers, kept);
        }
    }

    /// Coordinators that were upgraded first write what the older agent left out.
    #[test]
    fn a_newer_program_takes_its_present_plan_once_more_as_a_whole() {
        let mut ledger = PersistentState::default();
        ledger.accept(plan(1, 5), &host(), "p").unwrap();
        let whole = HostPlan { discard: vec![MemberId(3)], ..plan(1, 5) };
        let other = Err(PlanRefused::OtherContent(whole.generation));
        assert_eq!(ledger.accept(whole.clone(), &host(), "p"), other);
        ledger.taken_by = "0.0.1".to_owned();
        assert_eq!(ledger.accept(plan(1, 5), &host(), "p"), Ok(Accepted::Same));
        assert_eq!(ledger.accept(whole.clone(), &host(), "p"), Ok(Accepted::Newer));
        assert_eq!(ledger.accept(plan(1, 5), &host(), "p"), other);
        assert_eq!(ledger.accept(whole, &host(), "p"), Ok(Accepted::Same));
    }

    #[test]
    fn members_of_the_platform_before_let_no_other_plan_in() {
        let of = |platform: &str, counter, members: Vec<MemberPlan>| {
            let platform = platform.to_owned();
            HostPlan { platform, members, ..plan(1, counter) }
        };
        let mut ledger = PersistentState::default();
        ledger.accept(of("old", 9, vec![fixtures::member(1)]), &host(), "old").unwrap();
        let before = ledger.clone();
        let refused = ledger.accept(of("new", 1, vec![]), &host(), "new");
        assert_eq!(refused, Err(PlanRefused::Found("old".to_owned())));
        assert!(ledger == before && ledger.former("new").is_some() && ledger.former("old").is_none());
        // Without members the counters of two platforms are not compared.
        ledger.accept(of("old", 10, vec![]), &host(), "old").unwrap();
        assert_eq!(
            ledger.accept(of("new", 1, vec![fixtures::member(1)]), &host(), "new"),
            Ok(Accepted::Newer)
        );
        assert_eq!(ledger.generation().counter, 1);
    }

    #[test]
    fn a_task_is_begun_once_and_its_answer_lives_as_long_as_it_is_asked_for() {
        let mut ledger = PersistentState::default();
        let mut asking = plan(1, 1);
        asking.tasks.push(task(7));
        ledger.accept(asking.clone(), &host(), "p").unwrap();
        assert!(ledger.begin_task(TaskId(7)));
        assert!(!ledger.begin_task(TaskId(7)));
        ledger.resume(Timestamp(3));
        let answers = ledger.answers();
        assert_eq!(answers.len(), 1);
        assert_eq!(answers[0].outcome, TaskOutcome::Interrupted);
        asking.tasks.push(task(8));
        asking.generation.counter = 2;
        assert!(!ledger.begin_task(TaskId(8)), "an older directory does not know that it was done");
        ledger.accept(asking, &host(), "p").unwrap();
        assert!(ledger.begin_task(TaskId(8)));
        assert_eq!(ledger.answers().len(), 1);
        ledger.accept(plan(1, 3), &host(), "p").unwrap();
        assert_eq!(ledger.tasks.keys().collect::<Vec<_>>(), [&TaskId(8)], "it is under way");
    }
}
