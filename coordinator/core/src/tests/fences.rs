//! The fence around a lost primary's host: its stages, its fallbacks, and when it is lifted.

use std::path::Path;

use muster_model::plan::FENCING;
use muster_property::committed;

use super::*;
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};
use crate::state::{FenceStage, Member, Silence};

const DB: &str = "pg-main";

struct Loss {
    world: World,
    host: usize,
    primary: MemberId,
}

impl Loss {
    /// The host of a primary with a confirmed standby goes down. The agents of `old` hosts lack the feature.
    fn new(old: usize) -> Self {
        Self::after(old, |_| {})
    }

    /// The same, after a change to the primary's last observation.
    fn after(old: usize, change: impl FnOnce(&mut Observed)) -> Self {
        let mut world = World::for_apps(3);
        world.apply_spec(&spec(postgres()));
        world.run_until("all ready", |state| state.members.len() == 8 && all_ready(state));
        world.run_for(Millis::seconds(5));
        let primary = world.leaders[&name(DB)];
        let host = (1..=3).find(|number| host_id(*number) == world.state.members[&primary].host).unwrap();
        for number in (1..=3).filter(|number| *number != host).skip(old).chain([host]) {
            let facts = &mut world.state.hosts.get_mut(&host_id(number)).unwrap().facts;
            Arc::make_mut(facts).features.push(FENCING.to_owned());
        }
        let (slot, (standby, _)) =
            world.state.members_of(&name(DB)).into_iter().find(|(_, (id, _))| *id != primary).unwrap();
        let witness = format!("{DB}-{slot}-{standby} 7 9");
        let seen = world.state.members.get_mut(primary).unwrap().observed.as_mut().unwrap();
        seen.facts.insert("sync-witness".to_owned(), witness);
        change(seen);
        world.down(host);
        Self { world, host, primary }
    }

    fn report(&mut self, silence: Silence) {
        self.world.must(CommandKind::HostSilence {
            host: host_id(self.host),
            silence: Some(silence),
            after_outage: false,
        });
    }

    fn lead(&mut self) {
        for _ in 0..10 {
            self.world.lead();
        }
    }

    fn stage(&self) -> Option<FenceStage> {
        self.world.state.services[&name(DB)].fences.get(&host_id(self.host)).map(|fence| fence.stage)
    }

    fn survivors(&self) -> Vec<HostId> {
        (1..=3).filter(|number| *number != self.host).map(host_id).collect()
    }

    fn is_refused(&self) -> bool {
        let address = self.world.state.members[&self.primary].addresses[0].address;
        let refuses = |host: &HostId| {
            plan::published(&self.world.state, host).unwrap().network.shut_out.contains(&address)
        };
        self.survivors().iter().all(refuses)
    }

    fn confirm(&mut self, host: &HostId) {
        let plan = plan::published(&self.world.state, host).unwrap();
        self.world.refuse(host, &plan);
        self.lead();
    }

    /// Up to the task that releases the leader key.
    fn promoting() -> Self {
        let mut loss = Self::new(0);
        loss.report(Silence::Lost);
        loss.lead();
        for host in loss.survivors() {
            assert_eq!(loss.stage(), Some(FenceStage::Isolating));
            loss.confirm(&host);
        }
        assert_eq!(loss.stage(), Some(FenceStage::Promoting));
        loss
    }

    fn answer(&mut self, outcome: TaskOutcome) {
        let task = self.world.state.tasks.values_mut().find(|row| row.operation.is_none()).unwrap();
        assert!(matches!(task.task.what, TaskKind::EtcdRelease(_)));
        task.answer = Some((self.world.now, outcome));
        self.world.settled = None;
        self.lead();
    }

    fn fallback(&self) -> Option<String> {
        let times = self.world.state.services[&name(DB)].last_fence.as_ref()?;
        Some(times.fallback.as_ref()?.code().to_owned())
    }
}

#[test]
fn a_host_that_returns_before_it_is_lost_keeps_its_primary() {
    let mut loss = Loss::new(0);
    loss.report(Silence::Unreachable);
    loss.lead();
    for host in loss.survivors() {
        loss.confirm(&host);
    }
    assert!(loss.is_refused() && loss.world.state.tasks.is_empty());
    loss.world.up(loss.host, "boot-1");
    loss.lead();
    assert!(loss.stage().is_none() && !loss.is_refused());
    assert_eq!(loss.world.state.members[&loss.primary].restarts, 0);
}

#[test]
fn a_failed_precondition_is_reported_and_fences_nothing() {
    for (old, silence, code) in
        [(0, None, "fence-host-reachable"), (1, Some(Silence::Lost), "fence-agent-too-old")]
    {
        let mut loss = Loss::new(old);
        if let Some(silence) = silence {
            loss.report(silence);
        }
        loss.world.now = loss.world.now.after(Millis::seconds(2));
        loss.lead();
        assert_eq!((loss.stage(), loss.fallback()), (Some(FenceStage::Declined), Some(code.to_owned())));
        assert!(!loss.is_refused());
    }
}

#[test]
fn a_primary_that_was_not_reported_as_running_is_not_fenced_and_the_reason_is_recorded() {
    let changes: [fn(&mut Observed); 2] = [|seen| seen.running = false, |seen| seen.role = None];
    for change in changes {
        let mut loss = Loss::after(0, change);
        loss.report(Silence::Lost);
        loss.world.now = loss.world.now.after(Millis::seconds(2));
        loss.lead();
        assert_eq!(loss.fallback().as_deref(), Some("fence-primary-not-running"));
        assert_eq!((loss.stage(), loss.is_refused()), (Some(FenceStage::Declined), false));
        loss.world.up(loss.host, "boot-1");
        loss.lead();
        assert_eq!(loss.stage(), None);
    }
}

#[test]
fn a_proxy_waits_for_a_failover_or_a_silent_agent_unless_it_was_the_last() {
    // Old agents send no pings. The last column is the time of the replacement, in seconds.
    for (old_agents, silence, other_serves, expected) in [
        (0, Some(Silence::Lost), true, 3),
        (0, Some(Silence::Lost), false, 1),
        (0, None, true, 120),
        (0, None, false, 1),
        (2, None, true, 3),
    ] {
        let mut loss = Loss::new(old_agents);
        if let Some(silence) = silence {
            loss.report(silence);
        }
        let proxies = loss.world.state.members_of(&name("pg-main-proxy"));
        let (here, others): (Vec<&(MemberId, &Member)>, Vec<_>) =
            proxies.values().partition(|(_, proxy)| proxy.host == host_id(loss.host));
        let (lost, other) = (here[0].0, others[0].0);
        loss.world.state.members.get_mut(other).unwrap().observed.as_mut().unwrap().ready = other_serves;
        let retired = (1..200).find(|_| {
            loss.world.now = loss.world.now.after(Millis::seconds(1));
            loss.lead();
            loss.world.state.members.get(&lost).is_none_or(|proxy| !proxy.is_planned())
        });
        assert_eq!(retired, Some(expected), "{old_agents} {silence:?} {other_serves}");
    }
}

#[test]
fn late_confirmations_are_awaited_only_for_a_lost_host() {
    for (silence, stage) in
        [(Silence::Lost, FenceStage::Promoting), (Silence::Unreachable, FenceStage::Abandoned)]
    {
        let mut loss = Loss::new(0);
        loss.report(silence);
        loss.lead();
        loss.world.now = loss.world.now.after(Millis::seconds(30));
        loss.lead();
        for host in loss.survivors() {
            loss.confirm(&host);
        }
        assert_eq!(loss.stage(), Some(stage));
    }
}

#[test]
fn a_refused_release_lifts_the_fence() {
    let mut loss = Loss::promoting();
    loss.answer(TaskOutcome::Refused { why: "a check failed".to_owned() });
    assert_eq!((loss.stage(), loss.is_refused()), (Some(FenceStage::Abandoned), false));
}

#[test]
fn after_a_release_with_an_unknown_outcome_only_a_confirmed_restart_lifts_the_fence() {
    let mut loss = Loss::promoting();
    loss.answer(TaskOutcome::Interrupted);
    loss.world.now = loss.world.now.after(Millis::seconds(600));
    loss.world.up(loss.host, "boot-1");
    loss.lead();
    assert_eq!((loss.stage(), loss.is_refused()), (Some(FenceStage::Holding), true));
    let plan = plan::published(&loss.world.state, &host_id(loss.host)).unwrap();
    let member = plan.members.iter().find(|member| member.member == loss.primary).unwrap();
    assert!(member.restarts == 1 && member.asked().is_none());
    loss.world.agents();
    loss.lead();
    assert_eq!((loss.stage(), loss.is_refused()), (None, false));
}

#[test]
fn stored_fences_are_read_and_written_without_loss() {
    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let bytes = committed(&fixture("state-3-fences.json"), || encode_state(&Loss::promoting().world.state));
    let read = decode_state(&bytes).unwrap();
    assert!(read.services[&name(DB)].fences.values().any(|fence| fence.asked.is_some()));
    assert!(encode_state(&read) == bytes);
    let written = || {
        let mut loss = Loss::new(0);
        loss.world.downgraded = Some(Vec::new());
        loss.report(Silence::Lost);
        loss.lead();
        for host in loss.survivors() {
            loss.confirm(&host);
        }
        loss.answer(TaskOutcome::Interrupted);
        let log = loss.world.downgraded.unwrap().iter().map(encode_command).collect::<Vec<_>>();
        let is_new = |line: &Vec<u8>| {
            [r#"{"fence":"#, r#"{"host_silence":"#]
                .iter()
                .any(|key| String::from_utf8_lossy(line).contains(key))
        };
        log.into_iter().filter(is_new).collect::<Vec<_>>().join(&b'\n')
    };
    for line in committed(&fixture("commands-3-fences.jsonl"), written).split(|byte| *byte == b'\n') {
        assert_eq!(encode_command(&decode_command(line).unwrap()), line);
    }
}
