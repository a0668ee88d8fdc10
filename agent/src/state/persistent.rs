//! The state that survives an agent restart (`ledger.json`): the accepted plan, the known volumes and the finished tasks.
//! Pure; `store` writes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::{Generation, HostId, MemberId, TaskId};
use muster_model::network::{HostNetwork, MeshPeer};
use muster_model::observed::{RestoredDisk, TaskAnswer, TaskOutcome};
use muster_model::plan::{HostPlan, MemberPlan, hash_of};
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::state::disk_stops::{Outgrowing, StopRecord};
use crate::state::faults::ActiveFault;
use crate::state::runs::RunRecord;
use crate::storage::known_volumes::KnownVolumes;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The state that survives an agent restart.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PersistentState {
    /// The current plan. It is shared because it can be large and every round and step needs it.
    #[serde(skip)]
    pub plan: Option<Arc<HostPlan>>,
    /// No coordinator has confirmed the plan since this agent started. It may be outdated, for example in a restored state
    /// directory.
    #[serde(skip)]
    pub unconfirmed: bool,
    /// The hash of an additive plan as received, before the omitted members were merged into it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offered: Option<String>,
    /// The agent version that accepted the plan.
    #[serde(default)]
    pub taken_by: String,
    /// Members that were started at least once.
    #[serde(default)]
    pub started: BTreeSet<MemberId>,
    /// Members whose first start succeeded. Their first-start command is never used again.
    #[serde(default)]
    pub first_done: BTreeSet<MemberId>,
    /// Members with data directories here.
    #[serde(default)]
    pub volumes: BTreeMap<MemberId, KnownVolumes>,
    /// Tasks that were started.
    #[serde(default)]
    pub tasks: BTreeMap<TaskId, TaskRecord>,
    /// The latest run of each member that runs once.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub runs: BTreeMap<MemberId, RunRecord>,
    /// Drill faults that must be reverted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<ActiveFault>,
    /// The members that are stopped for disk space.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disk_stops: BTreeMap<MemberId, StopRecord>,
    /// The engines that must not grow.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub outgrowing: BTreeMap<MemberId, Outgrowing>,
    /// The latest time that the disk was older than it had been.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredDisk>,
    /// No member starts on a volume until that has been checked.
    #[serde(skip)]
    pub awaits_verification: bool,
    /// The registered address, when it was last found on an interface of this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_address: Option<std::net::IpAddr>,
}

/// The record of a task. It is saved before the task runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskRecord {
    Started,
    Answered(TaskAnswer),
}

/// Why a plan was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanRefused {
    /// The plan is for another host.
    #[error("plan is for a different host ({0})")]
    OtherHost(HostId),
    /// The plan is from another platform.
    #[error("plan is for platform {theirs}, but this host belongs to {ours}")]
    OtherPlatform { ours: String, theirs: String },
    /// Members of the former platform run here. They are not stopped, and nothing may start beside them.
    #[error("this host still runs members of platform {0}, so it rejects plans from another platform")]
    Found(String),
    /// The plan is older than the current one.
    #[error("plan {offered} is older than {present}")]
    Older { offered: Generation, present: Generation },
    /// The same generation has different content: two coordinators act as leader, or one is faulty.
    #[error("plan {0} was received twice with different content")]
    OtherContent(Generation),
}

/// How an accepted plan relates to the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accepted {
    Same,
    Newer,
}

impl PersistentState {
    /// Replaces the plan if the offered one is for this host and newer.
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
                    // The direct comparison usually succeeds, and avoids serializing both plans.
                    None => offered == *present || hash_of(&offered) == hash_of(present),
                };
                if same {
                    self.unconfirmed = false;
                    return Ok(Accepted::Same);
                }
                // A difference is expected after an upgrade: the other version dropped the fields that it did not know.
                if self.taken_by == VERSION {
                    return Err(PlanRefused::OtherContent(offered.generation));
                }
            }
        }
        // A result is kept while the plan lists its task. The coordinator drops the task once it has the result.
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

    /// The generation of the current plan; zero if there is none.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.plan.as_ref().map(|plan| plan.generation).unwrap_or_default()
    }

    /// Called at startup. Marks unfinished tasks as interrupted, with unknown effect, and the plan as unconfirmed.
    pub fn resume(&mut self, now: Timestamp) {
        self.unconfirmed = true;
        for (id, record) in &mut self.tasks {
            if *record == TaskRecord::Started {
                *record =
                    TaskRecord::Answered(TaskAnswer { id: *id, at: now, outcome: TaskOutcome::Interrupted });
            }
        }
    }

    /// Records the start of a task. Returns false if it must not run: it was started before, or the plan is unconfirmed.
    pub fn begin_task(&mut self, id: TaskId) -> bool {
        let fresh = !self.unconfirmed && !self.tasks.contains_key(&id);
        if fresh {
            self.tasks.insert(id, TaskRecord::Started);
        }
        fresh
    }

    /// Records a task's result.
    pub fn answer_task(&mut self, answer: TaskAnswer) {
        self.tasks.insert(answer.id, TaskRecord::Answered(answer));
    }

    /// The results of the current plan's tasks.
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

    /// Whether a member's volumes are older than they were, and must be neither used nor copied.
    #[must_use]
    pub fn has_older_data(&self, member: MemberId) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.held.contains(&member))
    }

    /// Forgets a member whose directories have been quarantined.
    pub fn forget_member(&mut self, member: MemberId) {
        self.volumes.remove(&member);
        self.started.remove(&member);
        self.first_done.remove(&member);
    }
}

/// Merges into an additive plan what a recovered control plane does not know: the omitted members, with their networks, port
/// rules and mesh peers.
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
    keep_mesh_peers(network, before);
}

/// Keeps the previous mesh peers and their blocks, except reassigned blocks: a block can be routed to only one host.
fn keep_mesh_peers(network: &mut HostNetwork, before: &HostNetwork) {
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
    fn an_additive_plan_keeps_what_it_omits() {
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
        // A repeated plan is recognized despite the merge. Different content in the same generation is rejected.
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
        // The third host joined later, and its block has been reassigned.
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

    /// Coordinators that were upgraded first send fields that the older agent dropped.
    #[test]
    fn an_upgraded_agent_accepts_the_same_generation_once_more() {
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
    fn members_of_the_former_platform_block_new_plans() {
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
    fn a_task_starts_once_and_its_result_is_kept_while_planned() {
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
