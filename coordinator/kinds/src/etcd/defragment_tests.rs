//! When etcd is defragmented, in which order, and what stops it.

use std::collections::BTreeMap;

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, TaskKind};
use muster_model::time::Timestamp;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::{Value, json};

use super::{Etcd, reason};
use crate::golden::{facts, member, name, spec};
use crate::kind::reason::{host_down, member_not_ready};
use crate::kind::{MemberFacts, ProcedureStep, Procedures, ServiceFacts};

const MIB: u64 = 1 << 20;

/// A fake etcd cluster. `files` has each slot's file size and used size in MiB, and `full` is the NOSPACE alarm.
struct Cluster {
    files: Vec<(u64, u64)>,
    /// The used size after a compaction.
    keys: u64,
    leader: usize,
    full: bool,
    /// The disks have no space for a defragmented copy.
    no_room: bool,
    records: BTreeMap<String, String>,
    answers: Vec<(String, TaskOutcome)>,
    now: u64,
}

/// A cluster whose leader is `locks/1`.
fn cluster(files: &[(u64, u64)], keys: u64) -> Cluster {
    Cluster {
        files: files.to_vec(),
        keys,
        leader: 0,
        full: false,
        no_room: false,
        records: BTreeMap::new(),
        answers: Vec::new(),
        now: 10_000_000,
    }
}

impl Cluster {
    fn members(&self) -> Vec<MemberFacts> {
        let one = |(at, (on_disk, in_use)): (usize, &(u64, u64))| {
            let role = if at == self.leader { "leader" } else { "follower" };
            let mut member = member(at as u32 + 1, role, !self.full);
            let seen = member.seen.as_mut().unwrap();
            (seen.caught_up, seen.system_id) = (true, Some((at + 11).to_string()));
            seen.facts.extend(self.full.then(|| ("alarm".to_owned(), "NOSPACE".to_owned())));
            seen.facts.insert("on-disk".to_owned(), on_disk.to_string());
            seen.facts.insert("in-use".to_owned(), in_use.to_string());
            member
        };
        self.files.iter().enumerate().map(one).collect()
    }

    fn with_facts<T>(&self, members: Vec<MemberFacts>, ask: impl FnOnce(&ServiceFacts<'_>) -> T) -> T {
        let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
        let known = facts(&service, &spec, members);
        ask(&ServiceFacts {
            records: &self.records,
            now: Timestamp(self.now),
            slots: self.files.len() as u32,
            ..known
        })
    }

    fn due(&self) -> Option<Procedure> {
        self.with_facts(self.members(), |facts| Etcd.due(facts))
    }

    fn step(&self, procedure: &Procedure) -> ProcedureStep {
        self.with_facts(self.members(), |facts| Etcd.proceed(facts, procedure, &self.answers))
    }

    /// Runs tasks until another kind of step follows. Returns the actions, without status reads, and that step.
    fn run(&mut self) -> (Vec<String>, ProcedureStep) {
        let procedure = self.due().expect("it is due");
        assert_eq!(procedure.can_wait, !self.full);
        let mut done = Vec::new();
        for _ in 0..1_000 {
            self.now += 500;
            match self.step(&procedure) {
                ProcedureStep::Task { label, task, .. } => {
                    let outcome = self.act(&task, &mut done);
                    self.answers.push((label, outcome));
                }
                ProcedureStep::Wait(_) => {}
                ProcedureStep::Record { key, value } => drop(self.records.insert(key, value)),
                end => return (done, end),
            }
        }
        panic!("no end after {done:?}");
    }

    fn act(&mut self, task: &TaskDraft, done: &mut Vec<String>) -> TaskOutcome {
        let at = task.member.0 as usize - 1;
        let mut answer = String::new();
        match &task.what {
            TaskKind::Act { act: Act::Http(ask) } => {
                assert!(ask.path.ends_with("transfer-leadership") && at == self.leader);
                let body: Value = serde_json::from_str(ask.body.as_deref().unwrap()).unwrap();
                self.leader = body["targetID"].as_str().unwrap().parse::<usize>().unwrap() - 11;
                done.push(format!("{} leads", self.leader + 1));
            }
            TaskKind::Exec { argv } => match argv[1].as_str() {
                "endpoint" => answer = self.status(),
                "defrag" => {
                    let guard = task.guard.as_ref().expect("it is asked immediately before");
                    assert!(matches!(&guard.probe.ask, Ask::Exec { argv } if argv[1] == "endpoint"));
                    let ok = muster_model::observed::Answer { ok: true, code: Some(0), body: self.status() };
                    assert!(guard.accept.holds(&ok), "{guard:?} {}", ok.body);
                    done.push(format!("{} shrinks", at + 1));
                    if self.no_room {
                        return TaskOutcome::Failed { why: "no space left on device".to_owned() };
                    }
                    self.files[at].0 = self.files[at].1;
                }
                "compaction" => {
                    assert_eq!(argv.last().unwrap(), "77");
                    self.files.iter_mut().for_each(|file| file.1 = self.keys);
                    done.push("compacted".to_owned());
                }
                "alarm" => {
                    self.full = false;
                    done.push("lifted".to_owned());
                }
                other => panic!("{other}"),
            },
            other => panic!("{other:?}"),
        }
        TaskOutcome::Done { answer }
    }

    /// As etcdctl 3.6 prints it.
    fn status(&self) -> String {
        let errors = if self.full { json!(["memberID:11 alarm:NOSPACE "]) } else { json!([]) };
        let one = |(at, (on_disk, in_use)): (usize, &(u64, u64))| {
            json!({ "Endpoint": format!("http://172.31.10.{at}:2379"), "Status": {
                "header": { "cluster_id": 1, "member_id": at + 11, "revision": 77, "raft_term": 2 },
                "version": "3.6.16", "dbSize": on_disk * MIB, "leader": self.leader + 11, "raftIndex": 9,
                "raftTerm": 2, "raftAppliedIndex": 9, "errors": errors, "dbSizeInUse": in_use * MIB } })
        };
        Value::Array(self.files.iter().enumerate().map(one).collect()).to_string()
    }
}

#[test]
fn followers_go_first_and_the_leader_after_a_transfer() {
    let mut three = cluster(&[(200, 10); 3], 10);
    assert!(three.due().unwrap().why.contains("locks/1 uses only 10 MiB of its 200 MiB"));
    let (done, end) = three.run();
    assert_eq!(done, ["2 shrinks", "3 shrinks", "2 leads", "1 shrinks"]);
    assert!(matches!(end, ProcedureStep::Done(_)), "{end:?}");
    assert_eq!((three.files.clone(), three.due()), (vec![(10, 10); 3], None));
    // Only members with enough reclaimable space are defragmented. A single member needs no leadership transfer.
    assert_eq!(cluster(&[(90, 10), (90, 10), (200, 10)], 10).run().0, ["3 shrinks"]);
    assert_eq!(cluster(&[(200, 10)], 10).run().0, ["1 shrinks"]);
}

#[test]
fn a_file_with_little_to_give_back_is_left_alone() {
    assert_eq!(cluster(&[(120, 10); 3], 10).due(), None);
    assert_eq!(cluster(&[(400, 300); 3], 300).due(), None);
}

#[test]
fn nothing_is_touched_while_a_member_is_missing_or_behind() {
    let three = cluster(&[(200, 10); 3], 10);
    let procedure = three.due().unwrap();
    let with_facts = |change: &dyn Fn(&mut Vec<MemberFacts>)| {
        let mut members = three.members();
        change(&mut members);
        let due = three.with_facts(members.clone(), |facts| Etcd.due(facts));
        (due, three.with_facts(members, |facts| Etcd.proceed(facts, &procedure, &[])))
    };
    let away = |members: &mut Vec<MemberFacts>| (members[2].host_up, members[2].seen) = (false, None);
    let (due, step) = with_facts(&away);
    assert_eq!(
        (due, step),
        (None, ProcedureStep::Failed(member_not_ready("locks/3 on host-3", &host_down())))
    );
    let (due, step) = with_facts(&|members| drop(members.pop()));
    assert_eq!((due, step), (None, ProcedureStep::Failed(reason::members_not_placed(&name("locks"), 2, 3))));
    let behind = |members: &mut Vec<MemberFacts>, since: u64| {
        members[1].seen.as_mut().unwrap().caught_up = false;
        members[1].seen_since = Timestamp(since);
    };
    let (due, step) = with_facts(&|members| behind(members, three.now - 59_999));
    assert!(due.is_none() && matches!(step, ProcedureStep::Wait(_)), "it was blocked a moment ago: {step:?}");
    let (_, step) = with_facts(&|members| behind(members, three.now - 60_000));
    assert!(matches!(step, ProcedureStep::Failed(_)), "the operation holds nobody up: {step:?}");
}

#[test]
fn status_is_used_only_while_fresh_and_with_one_leader() {
    let mut three = cluster(&[(200, 10); 3], 10);
    let procedure = three.due().unwrap();
    let asks = |three: &Cluster| match three.step(&procedure) {
        ProcedureStep::Task { task, .. } => {
            matches!(task.what, TaskKind::Exec { argv } if argv[1] == "endpoint")
        }
        other => panic!("{other:?}"),
    };
    let told = |three: &Cluster, answer: String| {
        vec![(format!("every member tells its size @{}", three.now), TaskOutcome::Done { answer })]
    };
    three.answers = told(&three, three.status());
    assert!(!asks(&three));
    three.answers = told(&three, three.status().replacen("\"leader\":11", "\"leader\":12", 1));
    assert!(asks(&three), "they follow different leaders");
    three.answers = told(&three, three.status().replace("\"member_id\":13", "\"member_id\":14"));
    assert!(asks(&three), "a stranger is among them");
    three.answers = told(&three, three.status());
    three.now += 5_000;
    assert!(asks(&three), "it is old");
}

#[test]
fn a_full_file_is_emptied_before_the_alarm_is_lifted() {
    let mut three = cluster(&[(512, 510), (510, 508), (300, 298)], 5);
    three.full = true;
    let (done, end) = three.run();
    assert_eq!(done, ["compacted", "2 shrinks", "3 shrinks", "2 leads", "1 shrinks", "lifted"]);
    assert!(matches!(end, ProcedureStep::Done(_)) && three.due().is_none(), "{end:?}");
}

#[test]
fn keys_that_fill_the_file_are_an_operators_matter() {
    let mut three = cluster(&[(511, 509); 3], 480);
    three.full = true;
    let (done, end) = three.run();
    assert_eq!(done, ["compacted"], "the alarm stays");
    let ProcedureStep::NeedsOperator { reason, remedy, confirms: false } = end else { panic!("{end:?}") };
    assert!(
        reason == reason::quota_exhausted(&name("locks"), 480, 512) && remedy.contains("muster exec locks/1"),
        "{reason} {remedy}"
    );
    assert!(
        remedy.contains("keep Patroni's keys under /muster "),
        "who deletes those has no leader: {remedy}"
    );
}

#[test]
fn repeated_failures_delay_it_for_an_hour_unless_writes_are_blocked() {
    let mut three = cluster(&[(200, 10); 3], 10);
    three.no_room = true;
    let (done, end) = three.run();
    assert_eq!(done.len(), 5);
    assert!(matches!(&end, ProcedureStep::Failed(why) if why.text().contains("no space left")), "{end:?}");
    assert_eq!(three.due(), None);
    three.now += 3_600_000;
    assert!(three.due().is_some());
    let mut three = cluster(&[(511, 509); 3], 10);
    (three.full, three.no_room) = (true, true);
    let (_, end) = three.run();
    assert!(
        matches!(&end, ProcedureStep::NeedsOperator { reason, .. } if reason.text().contains("no space left")),
        "{end:?}"
    );
    assert!(three.due().is_some(), "it is due until it is done");
}

#[test]
fn the_next_leader_avoids_the_host_of_the_database_primary() {
    let mut three = cluster(&[(200, 10), (10, 10), (10, 10)], 10);
    let procedure = three.due().expect("one file is large");
    let label = format!("every member tells its size @{}", three.now);
    three.answers = vec![(label, TaskOutcome::Done { answer: three.status() })];
    let next = |database: u32| {
        let step = three.with_facts(three.members(), |facts| {
            let owner_members = vec![member(database, "leader", true)];
            let beside = ServiceFacts { owner_members, ..facts.clone() };
            Etcd.proceed(&beside, &procedure, &three.answers)
        });
        let ProcedureStep::Task { label, .. } = step else { panic!("{step:?}") };
        label
    };
    assert_eq!(next(2), "locks/3 leads instead of slot 1");
    assert_eq!(next(3), "locks/2 leads instead of slot 1");
}
