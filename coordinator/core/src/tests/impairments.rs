//! Which hosts are taken out of service, which of their members are fenced, and when they return.

use std::path::Path;

use muster_model::observed::Impairment;
use muster_model::plan::{FENCING, PARTIAL_FAILURES_FEATURE};
use muster_property::committed;
use serde_json::json;

use super::*;
use crate::facts::impaired::fenced_addresses;
use crate::observe::liveness::Tracker;
use crate::observe::symptom::Vitals;
use crate::state::Silence;
use crate::state::format::{STATE_FORMAT, decode_command, decode_state, encode_command, encode_state};

struct Site {
    world: World,
    tracker: Tracker,
    /// A host that sends no heartbeats.
    unheard: Option<usize>,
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
        let mut site = Self { tracker: Tracker::new(world.now), world, unheard: None };
        site.beat(10, &[]);
        site
    }

    /// Heartbeats for this many seconds, from the hosts in their order. Returns the hosts that are then out of service.
    fn beat(&mut self, seconds: u64, vitals: &[Vitals]) -> Vec<usize> {
        for _ in 0..seconds {
            self.world.now = self.world.now.after(Millis::seconds(1));
            for number in (1..=3).filter(|number| self.unheard != Some(*number)) {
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
    for harmless in [&[stalled(4)][..], &[stalled(60), stalled(2)], &both_ends, &all_links] {
        assert!(site.beat(3, harmless).is_empty(), "{harmless:?}");
    }
    site.beat(30, &[]);
    assert_eq!(site.beat(1, &[losing_to(&[3]), losing_to(&[3]), losing_to(&[1, 2])]), [3]);
    assert!(site.beat(1, &[stalled(8), losing_to(&[3])]).is_empty(), "it is needed when a second host fails");
}

#[test]
fn the_last_host_to_recover_from_a_shared_fault_has_more_time() {
    for (shared, grace) in [(12, 30), (4, 5)] {
        let mut site = Site::new(postgres());
        site.beat(1, &[stalled(shared), stalled(shared), stalled(shared)]);
        let taken_out = (1..60).find(|later| !site.beat(1, &[stalled(shared + later)]).is_empty());
        assert_eq!(taken_out, Some(grace));
    }
}

#[test]
fn a_missing_report_is_no_evidence_that_the_others_are_sound() {
    let mut site = Site::new(postgres());
    site.unheard = Some(2);
    site.beat(2, &[]);
    assert!(site.beat(1, &[stalled(8)]).is_empty());
    (site.unheard, site.tracker) = (None, Tracker::new(site.world.now));
    assert!(site.beat(5, &[stalled(20)]).is_empty(), "a new leader has not observed them for long enough");
    assert_eq!(site.beat(1, &[stalled(20)]), [1]);
}

#[test]
fn packet_loss_is_one_hosts_fault_only_while_the_other_links_are_measured_as_clean() {
    let link = |to: usize, percent| {
        let mut vitals = losing_to(&[3]);
        vitals.loss_percent.insert(host_id(to), percent);
        vitals
    };
    let mut site = Site::new(postgres());
    assert!(site.beat(40, &[link(2, 0), link(1, 0)]).is_empty());
    assert_eq!(site.beat(1, &[losing_to(&[3]), losing_to(&[3])]), [3]);
    assert!(site.beat(11, &[link(2, 0), link(1, 0)]).is_empty(), "without evidence, it is not kept out");
    assert_eq!(site.beat(1, &[losing_to(&[3]), losing_to(&[3])]), [3]);
    assert!(site.beat(1, &[link(2, 30), link(1, 30)]).is_empty(), "the others are no better");
    assert!(site.beat(40, &[link(2, 30), link(1, 30)]).is_empty(), "its own agent reports no loss");
}

#[test]
fn a_short_stall_grows_only_while_its_agent_may_be_blocked() {
    for is_stopped in [true, false] {
        let mut site = Site::new(postgres());
        site.beat(1, &[stalled(1)]);
        site.unheard = Some(1);
        site.tracker.close_all_but(|host| !is_stopped || *host != host_id(1));
        site.beat(3, &[]);
        // The leader closes the connection of a blocked agent.
        site.tracker.close_all_but(|host| *host != host_id(1));
        site.beat(10, &[]);
        assert_eq!(site.world.state.hosts[&host_id(1)].impaired.is_none(), is_stopped);
    }
}

/// Stalls the primary's disk until its host is out, and returns whether its members were fenced.
fn stall_primary(site: &mut Site) -> bool {
    let service = site.world.state.services.get_mut(&name("pg-main")).unwrap();
    service.primaries.slots.insert(0, 1);
    let host = site.world.state.members_of(&name("pg-main"))[&1].1.host.clone();
    site.beat(
        1,
        &[1, 2, 3].map(|number| if host_id(number) == host { stalled(8) } else { Vitals::default() }),
    );
    !fenced_addresses(&site.world.state).is_empty()
}

fn at_its_limit() -> Site {
    let mut site = Site::new(postgres());
    for _ in 0..3 {
        assert!(stall_primary(&mut site));
        site.beat(90, &[]);
        site.world.run_until("all ready", all_ready);
        site.beat(10, &[]);
    }
    site
}

#[test]
fn repeated_failovers_are_limited_across_leaders_until_an_operator_releases_them() {
    let mut site = at_its_limit();
    site.tracker = Tracker::new(site.world.now);
    site.beat(10, &[]);
    assert!(!stall_primary(&mut site));
    assert_eq!(
        crate::facts::holds::failover_limits(&site.world.state, &name("pg-main"), site.world.now).len(),
        1
    );
    site.world.must(CommandKind::ReleaseBrake);
    assert!(stall_primary(&mut site));
}

#[test]
fn format_5_is_read_and_written_without_loss() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/state-5.json");
    let bytes = committed(&fixture, || {
        let mut site = at_its_limit();
        stall_primary(&mut site);
        let host = site.world.state.hosts.iter().find(|(_, host)| !host.is_up()).unwrap().0.clone();
        site.world.must(CommandKind::HostSilence { host, silence: Some(Silence::Lost), after_outage: true });
        encode_state(&site.world.state)
    });
    let state = decode_state(&bytes).unwrap();
    assert_eq!(encode_state(&state), bytes);
    let host = state.hosts.values().find(|host| host.awaited_since.is_some()).unwrap();
    assert_eq!(host.impaired.as_ref().unwrap().held, [name("pg-main")]);
}

#[test]
fn of_replicas_that_all_fail_one_is_restarted_first() {
    let probe = json!({ "http": { "port": 80, "path": "/" } });
    let mut site =
        Site::new(json!({ "web": { "kind": "app", "image": "web:1", "replicas": 3, "probe": probe } }));
    let mut watched = |ready: [bool; 3]| {
        let ids: Vec<_> = site.world.state.members_of(&name("web")).into_values().map(|(id, _)| id).collect();
        for (id, ready) in ids.iter().zip(ready) {
            site.world.state.members.get_mut(*id).unwrap().observed.as_mut().unwrap().ready = ready;
        }
        for command in reconcile::publish(&site.world.state) {
            site.world.must(command.what);
        }
        let members =
            (1..=3).flat_map(|host| plan::published(&site.world.state, &host_id(host)).unwrap().members);
        members.filter(|member| member.watchdog.as_ref().is_some_and(|it| it.unready.is_some())).count()
    };
    assert_eq!(watched([false; 3]), 1);
    assert_eq!(watched([true, false, false]), 3);
}

#[test]
fn a_host_that_relapses_stays_out_longer() {
    let mut site = Site::new(postgres());
    for probation in [10, 20, 40] {
        assert_eq!(site.beat(2, &[stalled(5)]), [1]);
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
        let impaired = Some(crate::state::Impaired {
            cause: Impairment::DiskStalled,
            services: vec![name("pg-main")],
            held: Vec::new(),
        });
        encode_command(&Command::internal(CommandKind::HostImpaired {
            host: host_id(1),
            impaired,
            boot: None,
        }))
    });
    assert_eq!(encode_command(&decode_command(&bytes).unwrap()), bytes);
}
