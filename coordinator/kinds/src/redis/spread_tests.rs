//! When primaries that share a host are spread again.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;

use super::Redis;
use super::tests::{healthy, moving, node, skewed, unchanged, with_facts};
use crate::kind::{Failover, ProcedureStep, Procedures};

#[test]
fn masters_spread_again_unless_an_operator_chose() {
    let task = |step: &ProcedureStep| match step {
        ProcedureStep::Task { task, .. } => (task.member, task.guard.is_some()),
        other => panic!("{other:?}"),
    };
    with_facts(healthy(), unchanged, |facts| assert_eq!(Redis.due(facts), None));
    with_facts(skewed(), unchanged, |facts| {
        let due = Redis.due(facts).unwrap();
        assert_eq!(due.name, "spread");
        assert_eq!(task(&Redis.proceed(facts, &due, &[])), (MemberId(11), true));
    });
    let choice =
        |records: &mut BTreeMap<String, String>| drop(records.insert("master-1".to_owned(), "12".to_owned()));
    // The host's other primary moves instead, after the primary on its replica's host has moved.
    with_facts(skewed(), choice, |facts| {
        let due = Redis.due(facts).unwrap();
        assert_eq!(task(&Redis.proceed(facts, &due, &[])), (MemberId(22), true));
    });
    let mut room = skewed();
    (room[2], room[3]) = (node(21, 3, Err(22)), node(22, 1, Ok(5_461)));
    with_facts(room, choice, |facts| {
        let due = Redis.due(facts).unwrap();
        assert_eq!(task(&Redis.proceed(facts, &due, &[])), (MemberId(32), true));
    });
    let mut behind = skewed();
    behind[0].seen.as_mut().unwrap().ready = false;
    with_facts(behind, unchanged, |facts| {
        assert_eq!(Redis.due(facts), None, "not before everybody is in sync");
    });
    let mut unaware = skewed();
    let returned = unaware[0].seen.as_ref().unwrap().system_id.clone().unwrap();
    unaware[2].seen.as_mut().unwrap().facts.insert("empty-primaries".to_owned(), returned);
    with_facts(unaware, unchanged, |facts| {
        assert_eq!(Redis.due(facts), None, "not while a voter takes it for a primary");
        assert!(Redis.switchover(facts, Some(11)).is_err());
    });
    let mut young = skewed();
    young[0].seen.as_mut().unwrap().facts.insert("young".to_owned(), "yes".to_owned());
    with_facts(young, unchanged, |facts| {
        assert_eq!(Redis.due(facts), None, "not while an election's votes still count");
    });
    with_facts(moving("300-<-", 12), unchanged, |facts| {
        assert_eq!(Redis.due(facts), None, "not during a hash slot migration");
    });
}
