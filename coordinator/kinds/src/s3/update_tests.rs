//! Tests of complete updates, against simulated servers that compare their variants at startup as MinIO does.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;

use super::observe::WAITING;
use super::{S3, Settings, heal};
use crate::golden::{facts, member, name, spec};
use crate::kind::{Lifecycle, MemberFacts, ProcedureStep, Procedures, ServiceFacts, ShutOut, UpdateStep};

/// A simulated service, initially healthy with the variant `old`.
struct Servers {
    spec: ServiceSpec,
    records: BTreeMap<String, String>,
    now: u64,
    /// The target variant. A server with the variant `bad` does not respond.
    wanted: String,
    members: Vec<MemberFacts>,
    /// The servers that have found enough peers of their variant, and do not check again.
    online: BTreeSet<MemberId>,
    /// How often the update waited until a server had run for a while.
    pauses: u32,
    /// The members whose stop deliberately interrupted writes.
    unguarded: Vec<u64>,
}

impl Servers {
    fn new(hosts: u32) -> Self {
        Self::with_drives(hosts, 1)
    }

    fn with_drives(hosts: u32, drives: u32) -> Self {
        let spec = spec(&format!(r#"{{"kind":"s3","hosts":{hosts},"drives":{drives}}}"#));
        let old = |slot| MemberFacts { variant: "old".to_owned(), ..member(slot, "", true) };
        let members: Vec<MemberFacts> = (1..=hosts).map(old).collect();
        Self {
            records: BTreeMap::from([("image".to_owned(), Settings::of(&spec).image.clone())]),
            spec,
            now: 100_000,
            wanted: "old".to_owned(),
            online: members.iter().map(|m| m.member).collect(),
            members,
            pauses: 0,
            unguarded: Vec::new(),
        }
    }

    fn with_facts<T>(&self, read: impl FnOnce(&ServiceFacts<'_>) -> T) -> T {
        let service = name("files");
        let facts = facts(&service, &self.spec, self.members.clone());
        read(&ServiceFacts { now: Timestamp(self.now), records: &self.records, ..facts })
    }

    fn want(&mut self, variant: &str) {
        self.wanted = variant.to_owned();
        self.members.iter_mut().for_each(|m| m.current = m.variant == variant);
    }

    fn row(&mut self, id: u64) -> &mut MemberFacts {
        self.members.iter_mut().find(|m| m.member == MemberId(id)).unwrap()
    }

    /// Restarts a server without changing its variant.
    fn start(&mut self, id: u64) {
        let now = Timestamp(self.now);
        self.row(id).runs_since = now;
        self.online.remove(&MemberId(id));
        self.meet();
    }

    fn recreate(&mut self, id: u64) {
        let wanted = self.wanted.clone();
        let row = self.row(id);
        (row.variant, row.current) = (wanted, true);
        self.start(id);
    }

    /// Brings each server online that shares its variant with half of the others.
    fn meet(&mut self) {
        let runs = |m: &&MemberFacts| m.host_up && m.variant != "bad";
        for row in self.members.iter().filter(runs) {
            let alike = self.members.iter().filter(runs).filter(|m| m.variant == row.variant).count();
            if alike > (self.members.len() - 1) / 2 {
                self.online.insert(row.member);
            }
        }
        let erasure = Settings::of(&self.spec).erasure;
        let serves = self.online.len() as u32 * erasure.drives >= erasure.write_quorum();
        for row in &mut self.members {
            let online = self.online.contains(&row.member);
            row.seen = member(row.slot, "", serves && online).seen.filter(|_| row.host_up);
            if let Some(seen) = row.seen.as_mut().filter(|_| !online && row.variant != "bad") {
                seen.facts.insert(WAITING.to_owned(), "yes".to_owned());
            }
        }
    }

    fn lose_host(&mut self, id: u64) {
        self.row(id).host_up = false;
        self.online.remove(&MemberId(id));
        self.meet();
    }

    fn serving(&self) -> usize {
        self.members.iter().filter(|m| m.seen.as_ref().is_some_and(|seen| seen.ready)).count()
    }

    fn settled(&self, id: u64) -> bool {
        self.with_facts(|facts| S3.settled(facts, MemberId(id)))
    }

    /// Runs the update until it ends or blocks. Returns each updated member with the number then serving, and
    /// the final step.
    fn roll(&mut self) -> (Vec<(u64, usize)>, UpdateStep) {
        let (mut changed, mut waited) = (Vec::new(), false);
        loop {
            match self.with_facts(|facts| S3.next_update(facts)) {
                UpdateStep::Recreate(id) => {
                    let serves = self.row(id.0).seen.as_ref().is_some_and(|seen| seen.ready);
                    // While a host is down, `may_stop` also applies to members that are not serving.
                    let is_checked = serves || self.members.iter().any(|m| !m.host_up);
                    assert!(!is_checked || self.with_facts(|facts| S3.may_stop(facts, id)).is_ok(), "{id:?}");
                    if self.with_facts(|facts| S3.stops_on_purpose(facts, id)) {
                        self.unguarded.push(id.0);
                    }
                    self.recreate(id.0);
                    assert_eq!(self.settled(id.0), self.wanted != "bad", "{id:?}");
                    changed.push((id.0, self.serving()));
                    self.pauses += u32::from(waited);
                    (self.now, waited) = (self.now + 2_000, false);
                }
                UpdateStep::Wait(_) if !waited => (self.now, waited) = (self.now + 20_000, true),
                end => return (changed, end),
            }
        }
    }
}

#[test]
fn the_first_group_is_updated_back_to_back_and_the_rest_one_at_a_time() {
    let cases: [(u32, &[u64], &[usize]); 6] = [
        (3, &[2], &[2, 3, 3]),
        (4, &[2], &[3, 4, 4, 4]),
        (5, &[3], &[4, 3, 5, 5, 5]),
        (6, &[3], &[5, 4, 6, 6, 6, 6]),
        (7, &[4], &[6, 5, 4, 7, 7, 7, 7]),
        // Quorum is seven drives, so no server serves from the fifth update until the sixth is back.
        (11, &[5, 6], &[10, 9, 8, 7, 0, 11, 11, 11, 11, 11, 11]),
    ];
    for (hosts, unguarded, serving) in cases {
        let mut servers = Servers::new(hosts);
        servers.want("new");
        let (changed, end) = servers.roll();
        let expected: Vec<(u64, usize)> = (1..).zip(serving.iter().copied()).collect();
        assert_eq!((changed, end), (expected, UpdateStep::Done), "{hosts} hosts");
        assert_eq!(servers.unguarded, unguarded, "{hosts} hosts: all other stops keep write quorum");
        let alike = unguarded.last().copied().unwrap_or(0);
        assert_eq!(u64::from(servers.pauses), u64::from(hosts) - alike, "{hosts} hosts");
    }
}

#[test]
fn a_broken_image_reaches_one_server_and_can_be_rolled_back() {
    for hosts in [5, 7] {
        let mut servers = Servers::new(hosts);
        servers.want("bad");
        let (changed, end) = servers.roll();
        assert_eq!(changed, [(1, hosts as usize - 1)]);
        assert!(matches!(end, UpdateStep::Wait(_)), "{end:?}");
        servers.want("old");
        assert_eq!(servers.roll(), (vec![(1, hosts as usize)], UpdateStep::Done));
    }
}

#[test]
fn an_incomplete_group_can_be_rolled_back() {
    for (hosts, updated) in [(5, 1), (5, 2), (7, 2), (7, 3)] {
        let mut servers = Servers::new(hosts);
        servers.want("new");
        (1..=updated).for_each(|id| servers.recreate(id));
        servers.want("old");
        assert_eq!(servers.settled(updated), updated > 1, "of several any may be the next");
        let back: Vec<(u64, usize)> =
            (1..=updated).map(|id| (id, hosts as usize - (updated - id) as usize)).collect();
        assert_eq!(servers.roll(), (back, UpdateStep::Done), "{updated} of {hosts}");
        assert_eq!(servers.pauses, 0, "stopping a waiting server costs no availability");
    }
}

#[test]
fn an_incomplete_group_can_move_to_a_third_image() {
    let mut servers = Servers::new(5);
    servers.want("new");
    [1, 2].into_iter().for_each(|id| servers.recreate(id));
    servers.want("newest");
    let changed = vec![(1, 3), (2, 3), (3, 5), (4, 5), (5, 5)];
    assert_eq!(servers.roll(), (changed, UpdateStep::Done));
}

#[test]
fn old_servers_that_are_too_few_to_start_again_are_changed() {
    let mut servers = Servers::new(5);
    servers.want("new");
    (1..=3).for_each(|id| servers.recreate(id));
    // The two old servers lose power.
    [4, 5].into_iter().for_each(|id| servers.start(id));
    assert_eq!(servers.serving(), 3);
    assert_eq!(servers.roll(), (vec![(4, 4), (5, 5)], UpdateStep::Done));
}

#[test]
fn losing_a_host_before_the_group_is_complete_causes_no_deadlock() {
    let next = |updated: u64| {
        let mut servers = Servers::new(5);
        servers.want("new");
        (1..=updated).for_each(|id| servers.recreate(id));
        servers.lose_host(5);
        let may = servers.with_facts(|facts| S3.may_stop(facts, MemberId(updated + 1)));
        (servers.serving(), servers.with_facts(|facts| S3.next_update(facts)), may.is_ok())
    };
    assert!(matches!(next(1), (3, UpdateStep::Wait(_), false)), "{:?}", next(1));
    assert_eq!(next(2), (0, UpdateStep::Recreate(MemberId(3)), true), "three together serve again");
}

/// The updated members in order, each with the number of members serving afterwards.
type Steps = &'static [(u64, usize)];

/// Hosts and drives per host, updated servers, lost hosts, the steps to continue, and the steps to roll back.
type Case = ((u32, u32), u64, u64, Steps, Steps);

#[test]
fn write_quorum_returns_whether_the_update_continues_or_rolls_back() {
    let cases: [Case; 6] = [
        ((3, 1), 1, 1, &[(2, 2)], &[(1, 2)]),
        ((3, 2), 1, 1, &[(2, 2)], &[(1, 2)]),
        ((4, 1), 1, 1, &[(2, 3)], &[(1, 3)]),
        ((5, 1), 2, 1, &[(3, 4)], &[(1, 3), (2, 4)]),
        ((5, 1), 1, 2, &[(2, 0), (3, 3)], &[(1, 3)]),
        // Reads still work, and continuing would stop them until two more servers have started.
        ((6, 1), 1, 2, &[], &[(1, 4)]),
    ];
    for ((hosts, drives), updated, lost, on, back) in cases {
        for (wanted, steps) in [("new", on), ("old", back)] {
            let case = format!("{hosts} x {drives}, {updated} changed, {lost} lost, to {wanted}");
            let mut servers = Servers::with_drives(hosts, drives);
            servers.want("new");
            (1..=updated).for_each(|id| servers.recreate(id));
            (0..lost).for_each(|nth| servers.lose_host(u64::from(hosts) - nth));
            assert_eq!(servers.serving(), 0, "{case}");
            servers.want(wanted);
            let (changed, end) = servers.roll();
            assert_eq!(changed, steps, "{case}");
            assert!(matches!(end, UpdateStep::Wait(_)), "{case}: the lost hosts are left: {end:?}");
            // A waiting server passes the stop guard; the others have to skip it.
            let needed = steps.iter().filter(|_| wanted == "new").map(|(id, _)| *id);
            assert_eq!(servers.unguarded, needed.collect::<Vec<u64>>(), "{case}");
        }
    }
}

/// The update waits for the lost member, and the updated member waits for the update.
#[test]
fn a_lost_member_is_replaced_while_an_updated_one_waits_for_matching_peers() {
    let lose = |hosts: u32| {
        let mut servers = Servers::new(hosts);
        servers.want("new");
        servers.recreate(1);
        servers.lose_host(u64::from(hosts));
        servers
    };
    let may = |servers: &Servers, id| servers.with_facts(|facts| S3.may_replace(facts, MemberId(id)));
    assert_eq!(may(&lose(5), 5), Ok(()));
    assert!(may(&lose(3), 3).is_err(), "the one that is left is too few");
    let mut servers = lose(5);
    servers.row(5).shut_out = Some(ShutOut { since: Timestamp(servers.now), by_all: true });
    let due = |servers: &Servers| servers.with_facts(|facts| S3.due(facts)).map(|procedure| procedure.name);
    assert_ne!(due(&servers).as_deref(), Some(heal::NAME), "the changed one may still come up");
    servers.now += 20_000;
    assert_eq!(due(&servers).as_deref(), Some(heal::NAME));
}

#[test]
fn a_new_image_is_tried_on_the_hosts_of_all_that_are_changed_back_to_back() {
    for (hosts, tries) in [(3, 2), (4, 2), (5, 3), (7, 4)] {
        let mut servers = Servers::new(hosts);
        servers.records.clear();
        servers.want("new");
        let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
        let next = |answers: &[(String, TaskOutcome)]| {
            servers.with_facts(|facts| S3.proceed(facts, &S3.due(facts).unwrap(), answers))
        };
        while let ProcedureStep::Task { label, .. } = next(&answers) {
            answers.push((label, TaskOutcome::Done { answer: String::new() }));
        }
        assert_eq!(answers.len(), tries, "{hosts} hosts");
    }
}
