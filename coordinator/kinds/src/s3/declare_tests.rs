//! Tests of the `declare` procedure: the order of its calls, and the removal of users after an interruption.

use std::collections::BTreeMap;

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, S3Operation, TaskKind};
use muster_model::spec::ServiceSpec;
use muster_state::model::procedure::OPERATOR_CONFIRMATION;
use muster_state::state::RECORD_LEN_MAX;
use serde_json::{Value, json};

use super::tests::{RICH, THREE, trio};
use super::{S3, Settings, declare};
use crate::golden::{facts, name, problems, spec};
use crate::injection::payloads;
use crate::kind::{ProcedureStep, Procedures, ServiceFacts};

#[test]
fn the_spec_is_applied_one_call_at_a_time() {
    let (service, spec) = (name("files"), spec(RICH));
    let settings = Settings::of(&spec);
    let mut records = BTreeMap::from([("users".to_owned(), "web,old".to_owned())]);
    let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
    let mut labels = Vec::new();
    let started = |settings: &Settings| {
        let mut formed = facts(&service, &spec, trio());
        formed.formed = true;
        declare::due(&formed, settings).unwrap()
    };
    let procedure = started(settings);
    for _ in 0..40 {
        let mut facts = facts(&service, &spec, trio());
        facts.records = &records;
        match declare::proceed(&facts, settings, &procedure, &answers) {
            ProcedureStep::Task { label, .. } => {
                let first = !answers.iter().any(|(earlier, _)| *earlier == label);
                // Each call fails once. A bucket that already exists counts as success.
                let outcome = match label.as_str() {
                    "bucket logs" => {
                        TaskOutcome::Failed { why: "409: <Code>BucketAlreadyOwnedByYou</Code>".to_owned() }
                    }
                    _ if first => TaskOutcome::Failed { why: "503".to_owned() },
                    _ => TaskOutcome::Done { answer: String::new() },
                };
                labels.push(label.clone());
                answers.push((label, outcome));
            }
            ProcedureStep::Record { key, value } => drop(records.insert(key, value)),
            ProcedureStep::Done(_) => break,
            other => panic!("{other:?}"),
        }
    }
    labels.dedup();
    let wanted = [
        "bucket photos",
        "versioning of photos",
        "bucket logs",
        "policy auditor",
        "policy muster-shipper",
        "policy muster-web",
        "users",
        "no user old",
    ];
    assert_eq!(labels, wanted);
    assert_eq!((records["users"].as_str(), records["versioned"].as_str()), ("audit,shipper,web", "photos"));
    let mut facts = facts(&service, &spec, trio());
    facts.records = &records;
    assert_eq!(declare::due(&facts, settings), None);
    records.remove("declared");
    let mut facts = crate::golden::facts(&service, &spec, trio());
    facts.records = &records;
    assert!(declare::due(&facts, settings).is_some());
    let failed = ("users".to_owned(), TaskOutcome::Failed { why: "503".to_owned() });
    let step = declare::proceed(&facts, settings, &procedure, &vec![failed.clone(); 3]);
    assert!(matches!(step, ProcedureStep::Task { label, .. } if label == "policy auditor"));
    let step = declare::proceed(&facts, settings, &procedure, &vec![failed; 10]);
    let failed = super::reason::request_failed(&super::reason::applying_users(), "503");
    assert!(matches!(step, ProcedureStep::NeedsOperator { reason, .. } if reason == failed));
    // A spec change ends this run, and the next one starts over.
    let other = &Settings::of(&crate::golden::spec(r#"{"kind":"s3"}"#)).clone();
    assert!(matches!(declare::proceed(&facts, other, &procedure, &[]), ProcedureStep::Done(_)));
}

#[test]
fn the_longest_names_of_all_buckets_are_remembered() {
    let buckets = |versioning: bool| {
        let bucket =
            |at: u32| json!({"name": format!("{}{at:02}", "b".repeat(61)), "versioning": versioning});
        json!({"kind": "s3", "buckets": (0..20).map(bucket).collect::<Vec<_>>()}).to_string()
    };
    let (service, spec) = (name("files"), spec(&buckets(true)));
    assert_eq!(problems(&buckets(true), &[]), []);
    let settings = Settings::of(&spec);
    let procedure = declare::due(&facts(&service, &spec, trio()), settings).unwrap();
    // The last call has succeeded.
    let answers = [("users".to_owned(), TaskOutcome::Done { answer: String::new() })];
    let mut records = BTreeMap::new();
    loop {
        let facts = ServiceFacts { records: &records, ..facts(&service, &spec, trio()) };
        let ProcedureStep::Record { key, value } = declare::proceed(&facts, settings, &procedure, &answers)
        else {
            break;
        };
        assert!(value.len() <= RECORD_LEN_MAX, "{key} would be refused for ever");
        assert_eq!(records.insert(key.clone(), value), None, "{key} is recorded twice");
    }
    assert_eq!(records.len(), 3);
    let without = &Settings::of(&crate::golden::spec(&buckets(false))).clone();
    let procedure = declare::due(&facts(&service, &spec, trio()), without).unwrap();
    let completed =
        [(format!("bucket {}", without.buckets[0].name), TaskOutcome::Done { answer: String::new() })];
    // Older records contain the full name.
    for versioned in [records["versioned"].clone(), without.buckets[0].name.clone()] {
        let users = ("users".to_owned(), "app".to_owned());
        let records = BTreeMap::from([users, ("versioned".to_owned(), versioned)]);
        let facts = ServiceFacts { records: &records, ..facts(&service, &spec, trio()) };
        let ProcedureStep::Task { task, .. } = declare::proceed(&facts, without, &procedure, &completed)
        else {
            panic!()
        };
        assert!(format!("{:?}", task.what).contains("Suspended"));
    }
}

/// Runs `declare` up to and including the call `until`, or to its end, and returns the labels of the calls.
pub fn declares(
    records: &mut BTreeMap<String, String>,
    written: &ServiceSpec,
    until: Option<&str>,
) -> Vec<String> {
    let (service, settings) = (name("files"), Settings::of(written));
    let started = declare::due(&facts(&service, written, trio()), settings).expect("nothing is declared yet");
    let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
    loop {
        let facts = ServiceFacts { records, ..facts(&service, written, trio()) };
        match declare::proceed(&facts, settings, &started, &answers) {
            ProcedureStep::Task { label, .. } => {
                let is_last = until == Some(label.as_str());
                answers.push((label, TaskOutcome::Done { answer: String::new() }));
                if is_last {
                    break;
                }
            }
            ProcedureStep::Record { key, value } => {
                assert!(value.len() <= RECORD_LEN_MAX, "{key} would be refused for ever");
                assert_ne!(records.get(&key), Some(&value), "{key} is recorded again");
                records.insert(key, value);
            }
            ProcedureStep::Done(_) => break,
            other => panic!("{other:?}"),
        }
    }
    answers.into_iter().map(|(label, _)| label).collect()
}

/// A user that was created but not recorded would keep its access.
#[test]
fn a_user_created_by_a_cancelled_run_is_removed_when_it_leaves_the_spec() {
    let with = |user: &str| spec(&json!({ "kind": "s3", "users": [{ "name": user }] }).to_string());
    let mut records = BTreeMap::new();
    declares(&mut records, &with("ada"), None);
    let completed = declares(&mut records, &with("bob"), Some("users"));
    assert!(!completed.contains(&"no user ada".to_owned()), "it was cancelled before that: {completed:?}");
    for (written, gone) in [("ada", "no user bob"), ("eve", "no user ada")] {
        let calls = declares(&mut records, &with(written), None);
        assert_eq!(calls.last().map(String::as_str), Some(gone), "{calls:?}");
        assert_eq!(records["users"], written);
    }
}

/// The record fits two lists of the longest names. With a third, it would be rejected on every attempt.
#[test]
fn obsolete_users_are_removed_first_if_the_record_is_full() {
    let written = |list: char| {
        let user = |at: u32| json!({ "name": format!("{list}{at:019}") });
        spec(&json!({ "kind": "s3", "users": (0..20).map(user).collect::<Vec<_>>() }).to_string())
    };
    let names = |list: char| -> Vec<String> {
        Settings::of(&written(list)).users.iter().map(|user| user.name.clone()).collect()
    };
    let (mut records, mut calls) = (BTreeMap::new(), Vec::new());
    // Each run is cancelled as soon as its users are created.
    for list in ['a', 'b', 'c'] {
        calls.extend(declares(&mut records, &written(list), Some("users")));
    }
    let is_known = |user: &String| records["users"].split(',').any(|known| known == user);
    let is_gone = |user: &String| calls.contains(&format!("first no user {user}"));
    let earlier = [names('a'), names('b')].concat();
    assert!(earlier.iter().all(|user| is_known(user) != is_gone(user)), "{records:?} {calls:?}");
    assert!(names('c').iter().all(is_known), "{records:?}");
}

/// Otherwise the users that the interrupted run created would keep their access permanently.
#[test]
fn a_spec_that_is_restored_during_a_run_is_applied_again() {
    let with = |user: &str| spec(&json!({ "kind": "s3", "users": [{ "name": user }] }).to_string());
    let (service, first, next) = (name("files"), with("ada"), with("bob"));
    let settings = Settings::of(&first);
    let record = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    let mut records =
        BTreeMap::from([record("users", "ada"), record("declared", &declare::wanted(settings))]);
    let started = declare::due(&facts(&service, &next, trio()), Settings::of(&next)).expect("bob is new");
    for present in [&next, &first] {
        loop {
            let facts = ServiceFacts { records: &records, ..facts(&service, present, trio()) };
            match declare::proceed(&facts, Settings::of(present), &started, &[]) {
                ProcedureStep::Record { key, value } => drop(records.insert(key, value)),
                // The first call, or the end.
                ProcedureStep::Task { .. } | ProcedureStep::Done(_) => break,
                other => panic!("{other:?}"),
            }
        }
    }
    let facts = ServiceFacts { records: &records, ..facts(&service, &first, trio()) };
    assert!(declare::due(&facts, settings).is_some(), "{records:?}");
    assert_eq!(records["users"], "ada,bob", "bob stays recorded for removal");
}

#[test]
fn beyond_50_versioned_buckets_only_those_in_the_spec_are_recorded() {
    let written = r#"{"kind":"s3","buckets":[{"name":"photos","versioning":true},{"name":"logs"}]}"#;
    let (service, spec) = (name("files"), spec(written));
    let remembered = |earlier: u32| {
        let before: Vec<String> = (0..earlier).map(|number| format!("old{number}")).collect();
        let record = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let records = BTreeMap::from([record("users", "app"), record("versioned", &before.join(","))]);
        let facts = ServiceFacts { records: &records, ..facts(&service, &spec, trio()) };
        let settings = Settings::of(&spec);
        let procedure = declare::due(&facts, settings).expect("it was never declared");
        // The last call has succeeded.
        let answers = [("users".to_owned(), TaskOutcome::Done { answer: String::new() })];
        match declare::proceed(&facts, settings, &procedure, &answers) {
            ProcedureStep::Record { key, value } if key == "versioned" => value,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(remembered(50), "photos");
    assert_eq!(remembered(49).split(',').count(), 50);
}

/// The step after the call `label` succeeds, for a service whose spec was never applied.
fn declares_after(label: &str) -> ProcedureStep {
    let (service, spec) = (name("files"), spec(THREE));
    let records = BTreeMap::from([("users".to_owned(), "app".to_owned())]);
    let facts = ServiceFacts { records: &records, ..facts(&service, &spec, trio()) };
    let settings = Settings::of(&spec);
    let procedure = declare::due(&facts, settings).expect("it was never declared");
    let answers = [(label.to_owned(), TaskOutcome::Done { answer: String::new() })];
    declare::proceed(&facts, settings, &procedure, &answers)
}

#[test]
fn the_result_of_an_obsolete_call_does_not_mark_the_spec_as_applied() {
    let step = declares_after("bucket old");
    assert!(matches!(step, ProcedureStep::Done(_)), "nothing is recorded as declared: {step:?}");
}

/// The confirmation's label must not be mistaken for a call of an earlier spec, which would end the run.
#[test]
fn resuming_repeats_all_calls() {
    let step = declares_after(OPERATOR_CONFIRMATION);
    assert!(matches!(&step, ProcedureStep::Task { label, .. } if label == "bucket app"), "{step:?}");
}

#[test]
fn declare_does_not_resume_automatically_without_a_ready_member() {
    let (service, spec) = (name("files"), spec(THREE));
    let settings = Settings::of(&spec);
    let declared = declare::due(&facts(&service, &spec, trio()), settings).expect("it was never declared");
    let mut members = trio();
    members.iter_mut().for_each(|member| member.seen = None);
    assert!(!S3.resumes_automatically(&facts(&service, &spec, members), &declared));
}

#[test]
fn a_policy_reaches_the_server_as_it_was_written() {
    let service = name("files");
    let records = BTreeMap::from([("users".to_owned(), "app".to_owned())]);
    // The preceding call has succeeded.
    let answers = [("policy muster-app".to_owned(), TaskOutcome::Done { answer: String::new() })];
    for text in payloads() {
        let document = json!({ "Statement": [{ "Sid": text, "Resource": [text] }] });
        let written = json!({ "kind": "s3", "policies": [{ "name": "odd", "document": document }] });
        let spec = spec(&written.to_string());
        let settings = Settings::of(&spec);
        let facts = ServiceFacts { records: &records, ..facts(&service, &spec, trio()) };
        let started = declare::due(&facts, settings).expect("nothing is declared yet");
        let step = declare::proceed(&facts, settings, &started, &answers);
        let ProcedureStep::Task { task, .. } = &step else { panic!("{step:?}") };
        let TaskKind::Act { act: Act::S3(ask) } = &task.what else { panic!("{task:?}") };
        let S3Operation::Request { body, .. } = &ask.what else { panic!("{ask:?}") };
        assert_eq!(serde_json::from_str::<Value>(body).unwrap(), document);
    }
}
