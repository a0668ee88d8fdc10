//! Which hosts are taken out of service, which of their members are fenced, and when they return.

use std::path::Path;

use muster_model::observed::Impairment;
use muster_model::plan::{FENCING, PARTIAL_FAILURES_FEATURE};
use muster_property::committed;
use serde_json::json;

use super::*;
use crate::facts::impaired::fenced_addresses;
use crate::observe::impairment::Vitals;
use crate::observe::liveness::Tracker;
use crate::state::format::{STATE_FORMAT, decode_command, encode_command};

struct Site {
    world: World,
    tracker: Tracker,
}

fn stalled(seconds: u64) -> Vitals {
    Vitals { disk: Some((Impairment::DiskStalled, Millis::seconds(seconds))), ..Vitals::default() }
}

fn losing_to(hosts: &[usize]) -> Vitals {
    Vitals { loss_percent: hosts.iter().map(|number| (host_id(*number), 30)).collect(), ..Vitals::default() }
}

impl Site {
    fn new(service: serde_json::Value) -> Self {
        let mut world = World::for_apps(3);
        world.state.format = STATE_FORMAT;
        world.apply_spec(&spec(service));
        world.run_until("all ready", |state| state.members.len() > 1 && all_ready(state));
        world.run_for(Millis::seconds(5));
        for host in world.state.hosts.values_mut() {
            Arc::make_mut(&mut host.facts)
                .features
                .extend([FENCING, PARTIAL_FAILURES_FEATURE].map(str::to_owned));
        }
        Self { tracker: Tracker::new(world.now), world }
    }

    /// Heartbeats for this many seconds, from the hosts in their order. Returns the hosts that are then out of service.
    fn beat(&mut self, seconds: u64, vitals: &[Vitals]) -> Vec<usize> {
        for _ in 0..seconds {
            self.world.now = self.world.now.after(Millis::seconds(1));
            for number in 1..=3 {
                let (host, now) = (host_id(number), self.world.now);
                self.tracker.beat(&host, &BootId("boot-1".to_owned()), now);
                self.tracker.echoes(&host, BTreeMap::new(), now);
                self.tracker.vitals(&host, vitals.get(number - 1).cloned().unwrap_or_default(), now);
            }
            for command in self.tracker.transitions(&self.world.state, self.world.now) {
                self.world.must(command.what);
            }
        }
        (1..=3).filter(|number| !self.world.state.hosts[&host_id(*number)].is_up()).collect()
    }
}

#[test]
fn only_a_lasting_fault_of_a_single_host_takes_it_out() {
    let both_ends = [losing_to(&[2]), losing_to(&[1])];
    let all_links = [losing_to(&[2, 3]), losing_to(&[1, 3]), losing_to(&[1, 2])];
    let mut site = Site::new(postgres());
    for harmless in [&[stalled(7)][..], &[stalled(60), stalled(2)], &both_ends, &all_links] {
        assert!(site.beat(3, harmless).is_empty(), "{harmless:?}");
    }
    assert_eq!(site.beat(1, &[losing_to(&[3]), losing_to(&[3]), losing_to(&[1, 2])]), [3]);
    assert!(site.beat(1, &[stalled(8), losing_to(&[3])]).is_empty(), "it is needed when a second host fails");
}

#[test]
fn a_host_that_relapses_stays_out_longer() {
    let mut site = Site::new(postgres());
    for probation in [10, 20, 40] {
        assert_eq!(site.beat(2, &[stalled(8)]), [1]);
        assert_eq!(site.beat(probation - 2, &[]), [1]);
        assert!(site.beat(4, &[]).is_empty() && fenced_addresses(&site.world.state).is_empty());
    }
}

#[test]
fn only_services_that_continue_without_the_host_and_allow_it_are_fenced() {
    let fenced = |settings: serde_json::Value| {
        let mut service = postgres();
        service["pg-main"].as_object_mut().unwrap().extend(settings.as_object().cloned().unwrap());
        let mut site = Site::new(service);
        assert_eq!(site.beat(1, &[stalled(8)]), [1]);
        (0..5).for_each(|_| {
            site.world.lead();
        });
        let plan = plan::published(&site.world.state, &host_id(1)).unwrap();
        (
            !fenced_addresses(&site.world.state).is_empty(),
            plan.members.iter().any(|member| member.watchdog.is_some()),
        )
    };
    assert_eq!(fenced(json!({})), (true, true));
    assert_eq!(fenced(json!({ "auto_repair": false })), (false, false));
    assert_eq!(fenced(json!({ "mode": "single" })), (false, true));
}

#[test]
fn peers_that_wait_for_the_impaired_member_do_not_prevent_its_fence() {
    let mut site = Site::new(postgres());
    let ids: Vec<_> = site.world.state.members.of(&name("pg-main")).map(|(id, _)| id).collect();
    for id in ids {
        site.world.state.members.get_mut(id).unwrap().observed.as_mut().unwrap().ready = false;
    }
    assert_eq!(site.beat(1, &[stalled(8)]), [1]);
    assert!(!fenced_addresses(&site.world.state).is_empty());
}

#[test]
fn a_primary_that_stopped_responding_keeps_its_last_observation_for_the_fence() {
    for (restarts, is_kept) in [(false, true), (true, false)] {
        let mut site = Site::new(postgres());
        let id = site.world.leaders[&name("pg-main")];
        let row = site.world.state.members[&id].clone();
        let mut seen = Observed { role: None, ready: false, ..row.observed.clone().unwrap() };
        seen.started_at = if restarts { Some(site.world.now) } else { seen.started_at };
        site.world.must(CommandKind::Observe(Observation {
            host: row.host.clone(),
            boot: BootId("boot-1".to_owned()),
            generation: Default::default(),
            members: vec![(id, Some(seen))],
            gone: Vec::new(),
            answers: Vec::new(),
        }));
        site.beat(
            1,
            &[1, 2, 3].map(|number| if host_id(number) == row.host { stalled(8) } else { Vitals::default() }),
        );
        assert_eq!(
            site.world.state.members[&id].last_primary.as_deref(),
            row.observed.as_ref().filter(|_| is_kept)
        );
    }
}

#[test]
fn the_stored_command_is_read_unchanged() {
    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let bytes = committed(&fixture("command-4-impaired.json"), || {
        let impaired =
            Some(crate::state::Impaired { cause: Impairment::DiskStalled, services: vec![name("pg-main")] });
        encode_command(&Command::internal(CommandKind::HostImpaired {
            host: host_id(1),
            impaired,
            boot: None,
        }))
    });
    assert_eq!(encode_command(&decode_command(&bytes).unwrap()), bytes);
}
