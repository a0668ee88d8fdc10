//! Rendering, status, scaling and limits in each mode.

use std::collections::BTreeMap;

use muster_model::view::HealthWord;
use muster_state::model::procedure::Procedure;
use serde_json::json;

use super::Redis;
use super::tests::{CLUSTER, healthy, six, unchanged, with_facts};
use crate::golden::{alone, compare, facts, member, name, owner_of, peer, problems, refused, spec};
use crate::kind::{Configurable, Kind, MemberFacts, Procedures};

const REPLICATED: &str = r#"{"kind":"redis","mode":"replicated"}"#;
const SINGLE: &str = r#"{"kind":"redis","mode":"single"}"#;

#[test]
fn the_current_defaults_match_the_golden_files_in_each_mode() {
    for (mode, peers) in [
        ("single", vec![peer(1, 1, 17)]),
        ("replicated", vec![peer(1, 1, 17), peer(2, 2, 33)]),
        ("cluster", six()),
    ] {
        let json =
            json!({ "kind": "redis", "network": "dbnet", "mode": mode, "version": "8.0", "defaults": 2 })
                .to_string();
        assert_eq!(problems(&json, &[]), []);
        compare(&format!("redis/defaults-2-{mode}"), &alone(&json, peers).render(0));
    }
}

#[test]
fn a_single_member_is_healthy_while_it_serves() {
    let (service, spec) = (name("cache"), spec(SINGLE));
    let word = |only: MemberFacts| Redis.health(&facts(&service, &spec, vec![only])).word;
    assert_eq!(word(member(1, "master", true)), HealthWord::Healthy);
    assert_eq!(word(member(1, "master", false)), HealthWord::Down);
    assert_eq!(word(MemberFacts { seen: None, ..member(1, "master", true) }), HealthWord::Unknown);
}

#[test]
fn cluster_details_show_the_quorum_and_the_replicas() {
    let page = with_facts(healthy(), unchanged, |facts| Redis.detail(facts));
    let follow = "asynchronous replicas: cache/12, cache/22, cache/32";
    assert_eq!(page, ["quorum: 3 of 3 primaries, 2 needed", follow]);
}

#[test]
fn a_master_and_a_replica_are_the_fewest_members_of_a_replicated_service() {
    let scaled = |count| Redis.scaled(&spec(REPLICATED), count);
    assert_eq!(scaled(2), Ok(("replicas", json!(1))));
    assert!(scaled(1).is_err());
}

#[test]
fn only_a_service_with_several_members_resumes_automatically() {
    let takeover = Procedure {
        name: "takeover".to_owned(),
        why: String::new(),
        can_wait: false,
        arguments: BTreeMap::new(),
    };
    let resumes = |json: &str| {
        let (service, spec) = (name("cache"), spec(json));
        Redis.resumes_automatically(&facts(&service, &spec, Vec::new()), &takeover)
    };
    assert_eq!([CLUSTER, REPLICATED, SINGLE].map(resumes), [true, true, false]);
}

#[test]
fn a_write_may_wait_for_as_many_replicas_as_there_are() {
    assert_eq!(problems(r#"{"kind":"redis","min_replicas":1}"#, &[]), []);
    refused(r#"{"kind":"redis","min_replicas":2}"#, "min_replicas");
}

#[test]
fn a_cluster_has_at_most_24_members() {
    assert_eq!(problems(r#"{"kind":"redis","shards":12,"replicas":1}"#, &[]), []);
    refused(r#"{"kind":"redis","shards":5,"replicas":4}"#, "shards");
}

#[test]
fn a_users_name_has_at_most_63_characters() {
    let user = |length: usize| json!({"kind": "redis", "users": [{"name": "u".repeat(length)}]}).to_string();
    assert_eq!(problems(&user(63), &[]), []);
    refused(&user(64), "users.0.name");
}

/// Rejecting it would invalidate existing specs that have such a user.
#[test]
fn a_users_name_may_begin_with_a_dash() {
    let service = r#"{"kind":"redis","users":[{"name":"-app"}]}"#;
    assert_eq!(problems(service, &[]), []);
    let files = owner_of(service).render(0).files;
    assert!(files.iter().any(|file| file.content.contains("\nuser -app on ")), "{files:?}");
}
