//! Bugs that are injected into the harness, never into the product, to prove that the simulation catches them.

use muster_core::facts::{kind_of, layout_of, service_facts};
use muster_core::state::command::{Act, Advance, Command, CommandKind, LogMeta, Rejected, Reply};
use muster_core::state::{Phase, State, Step};
use muster_model::ids::{LogIndex, MemberId, Name};

use crate::engines::{POSTGRES, REDIS, REPLICATED};
use crate::host::FakeHost;

/// An injected bug. [`Plant::what`] describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plant {
    NoFences,
    OlderPlan,
    OldObservation,
    OldHosts,
    RefillsEarly,
    NextEarly,
    LeaderFirst,
    PositionLies,
    MinorityServes,
    KnownAgain,
    CountsAbsent,
    VoteRevives,
    ActsOn,
    AcksAlone,
    SwitchesEarly,
    AcksUnprotected,
    HoldsOn,
    ForgetsKeys,
    ForgetsNot,
    LeavesKeys,
    StartsFree,
    HandsOverEarly,
    CurrentLies,
    AcksUnheard,
    CanaryLies,
    WeakQuorum,
    LetsIn,
    NoDiskStamps,
    EndlessLeases,
    NoSyncRewrite,
    NoWitness,
    NoCycleCheck,
    NoVotes,
    DropsEarly,
    TrustsOwnView,
}

impl Plant {
    /// The bugs of the main series, with their names for `--plant`.
    pub const ALL: [(&'static str, Self); 29] = [
        ("no-fences", Self::NoFences),
        ("older-plan", Self::OlderPlan),
        ("old-observation", Self::OldObservation),
        ("old-hosts", Self::OldHosts),
        ("refills-early", Self::RefillsEarly),
        ("next-early", Self::NextEarly),
        ("leader-first", Self::LeaderFirst),
        ("position-lies", Self::PositionLies),
        ("minority-serves", Self::MinorityServes),
        ("known-again", Self::KnownAgain),
        ("counts-absent", Self::CountsAbsent),
        ("vote-revives", Self::VoteRevives),
        ("acts-on", Self::ActsOn),
        ("acks-alone", Self::AcksAlone),
        ("switches-early", Self::SwitchesEarly),
        ("acks-unprotected", Self::AcksUnprotected),
        ("holds-on", Self::HoldsOn),
        ("forgets-keys", Self::ForgetsKeys),
        ("forgets-not", Self::ForgetsNot),
        ("leaves-keys", Self::LeavesKeys),
        ("starts-free", Self::StartsFree),
        ("hands-over-early", Self::HandsOverEarly),
        ("current-lies", Self::CurrentLies),
        ("acks-unheard", Self::AcksUnheard),
        ("canary-lies", Self::CanaryLies),
        ("weak-quorum", Self::WeakQuorum),
        ("lets-in", Self::LetsIn),
        ("no-disk-stamps", Self::NoDiskStamps),
        ("endless-leases", Self::EndlessLeases),
    ];

    /// Those that only the `--fencing` series can catch.
    pub const FENCING: [(&'static str, Self); 6] = [
        ("no-sync-rewrite", Self::NoSyncRewrite),
        ("no-witness", Self::NoWitness),
        ("no-cycle-check", Self::NoCycleCheck),
        ("no-votes", Self::NoVotes),
        ("drops-early", Self::DropsEarly),
        ("trusts-own-view", Self::TrustsOwnView),
    ];

    /// Its description in the table of `--plants`.
    #[must_use]
    pub const fn what(self) -> &'static str {
        match self {
            Self::NoFences => "entries apply even if they were decided on a stale state",
            Self::OlderPlan => "agents take older plans",
            Self::OldObservation => "an observation of an earlier container counts for the current one",
            Self::OldHosts => "decisions stay valid although a host has gone down or returned",
            Self::RefillsEarly => "an exclusive member is replaced as soon as its host is down",
            Self::NextEarly => "an update takes the next member before the last one serves",
            Self::LeaderFirst => "PostgreSQL, Redis: an update starts with the primary",
            Self::PositionLies => "MariaDB: a volume that is behind reports a position far ahead",
            Self::MinorityServes => "MariaDB: a component without a majority stays primary",
            Self::KnownAgain => "MariaDB: a running server recognizes restarted members",
            Self::CountsAbsent => "MariaDB: a component counts an unreachable arbitrator's vote",
            Self::VoteRevives => "MariaDB: an arbitrator and one returned member restore the cluster",
            Self::ActsOn => "PostgreSQL: a primary that cannot renew its lock commits alone",
            Self::AcksAlone => "PostgreSQL: a primary acknowledges what its standby does not have",
            Self::SwitchesEarly => "PostgreSQL, `synchronous: false`: a switchover waits for nothing",
            Self::AcksUnprotected => "PostgreSQL, `synchronous_strict`: a primary acknowledges alone",
            Self::HoldsOn => "PostgreSQL, `synchronous_strict`: writes block after a standby returns",
            Self::ForgetsKeys => "etcd: a forced new cluster loses its keys",
            Self::ForgetsNot => "Redis: one node ignores `CLUSTER FORGET`",
            Self::LeavesKeys => "Redis: the official tool moves hash slots without their keys",
            Self::StartsFree => "Redis `replicated`: a server starts as a master",
            Self::HandsOverEarly => "Redis `replicated`: a master hands over before all is copied",
            Self::CurrentLies => "NATS: a server reports current streams as soon as it runs",
            Self::AcksUnheard => "NATS: a leader acknowledges what only it has",
            Self::CanaryLies => "S3: canaries pass through a server as soon as it runs",
            Self::WeakQuorum => "S3: objects are acknowledged on one drive less than they need",
            Self::LetsIn => "S3: hosts report a fence but do not enforce it",
            Self::NoDiskStamps => "agents write no disk stamps",
            Self::EndlessLeases => "Redis `replicated`: a lease never lapses",
            Self::NoSyncRewrite => "PostgreSQL: a fence deletes the leader key and does not rewrite `/sync`",
            Self::NoWitness => "PostgreSQL: a fence trusts `/sync` although the primary has not seen it",
            Self::NoCycleCheck => "PostgreSQL: a fence does not wait for the primary to complete a cycle",
            Self::NoVotes => "PostgreSQL: a standby votes while it still replicates from the old primary",
            Self::DropsEarly => "PostgreSQL: a lost standby leaves `/sync` before the other has caught up",
            Self::TrustsOwnView => {
                "PostgreSQL: a primary ignores that it missed the response to a write of `/sync`"
            }
        }
    }
}

/// Alters an entry before it is applied.
#[must_use]
pub fn on_entry(plant: Plant, state: &State, mut command: Command) -> Command {
    match (plant, &mut command.what) {
        (Plant::NoFences, CommandKind::Service { seen, .. }) => *seen = LogIndex(u64::MAX),
        (Plant::NoFences, CommandKind::StartOperation { seen, .. }) => *seen = None,
        (Plant::NoFences, CommandKind::Advance(advance)) => {
            advance.seen = LogIndex(u64::MAX);
            advance.epoch = state.operations.get(&advance.operation).map_or(0, |op| op.epoch);
        }
        (Plant::OldObservation, CommandKind::Observe(seen)) => {
            for (id, observed) in &mut seen.members {
                let member = state.members.get(id);
                let hash = member.and_then(|m| m.rendering.as_ref()).map(|r| r.container_hash.clone());
                if let (Some(observed), Some(hash)) = (observed, hash) {
                    observed.container_hash = hash;
                    observed.restarts_done = member.map_or(0, |m| m.restarts);
                }
            }
        }
        (Plant::NextEarly, CommandKind::Advance(advance)) => next_early(state, advance),
        (Plant::LeaderFirst, CommandKind::Advance(advance)) => leader_first(state, advance),
        _ => {}
    }
    command
}

/// Re-creates the next member while an update still waits for the previous one.
fn next_early(state: &State, advance: &mut Advance) {
    let Some(operation) = state.operations.get(&advance.operation) else { return };
    if !operation.kind.is_rollout() || !matches!(operation.step, Step::Settle { .. }) {
        return;
    }
    let next = state.members_of(&operation.service).into_values().find(|(_, row)| row.pending.is_some());
    if let Some((member, _)) = next {
        advance.acts.push((operation.service.clone(), vec![Act::Adopt { member }]));
    }
}

/// Re-creates the primary in place of the member whose turn it is.
fn leader_first(state: &State, advance: &mut Advance) {
    for (service, acts) in &mut advance.acts {
        let Some(leader) = outdated_leader(state, service) else { continue };
        for act in acts {
            if let Act::Adopt { member } = act {
                *member = leader;
            }
        }
    }
}

/// The primary, if it has a pending update. MariaDB's writer may go first, because it hands over when it stops.
fn outdated_leader(state: &State, service: &Name) -> Option<MemberId> {
    let gives_role_away = [POSTGRES, REDIS, REPLICATED].contains(&service.as_str());
    let kind = state.services.get(service).filter(|_| gives_role_away).and_then(kind_of)?;
    let facts = service_facts(state, service, state.at)?;
    let mut members = state.members_of(service).into_iter();
    let leader = members.find(|(slot, (_, row))| row.pending.is_some() && kind.leads(&facts, *slot));
    leader.map(|(_, (member, _))| member)
}

/// Applies an entry, and lets the injected bug alter the result.
///
/// # Errors
/// The entry is rejected.
pub fn apply(
    plant: Option<Plant>,
    state: &mut State,
    command: &Command,
    meta: LogMeta,
) -> Result<Reply, Rejected> {
    let of_host = matches!(command.what, CommandKind::HostLiveness { .. });
    let services = (plant == Some(Plant::OldHosts) && of_host).then(|| state.services.clone());
    let result = muster_core::apply::apply(state, command, meta);
    if let Some(services) = services {
        // In services, such an entry changes only the version that invalidates stale decisions.
        state.services = services;
    }
    if plant == Some(Plant::RefillsEarly) {
        retire_on_down_hosts(state);
    }
    result
}

/// Retires the exclusive members of down hosts without a confirmation. That frees their slots, because an entry that fills a
/// slot does not check its previous member.
fn retire_on_down_hosts(state: &mut State) {
    let is_exclusive = |name: &Name| {
        let layout = state.services.get(name).and_then(|service| layout_of(name, service));
        layout.is_some_and(|layout| layout.exclusive)
    };
    for row in state.members.values_mut().filter(|row| row.phase == Phase::Active) {
        let silent = state.hosts.get(&row.host).is_some_and(|host| !host.is_up());
        if silent && is_exclusive(&row.slot.service) {
            row.phase = Phase::Retiring { since: state.at, destroy: false, dropped_at: None, lost: true };
        }
    }
}

/// Alters an agent before it receives a plan.
pub fn on_plan(plant: Option<Plant>, host: &mut FakeHost) {
    if plant == Some(Plant::OlderPlan) {
        host.agent.ledger.plan = None;
    }
}
