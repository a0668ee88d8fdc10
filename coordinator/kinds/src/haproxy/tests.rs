//! Golden files and decisions of this kind.

use serde_json::json;

use super::Haproxy;
use crate::golden::{child_of, child_of_postgres, compare, peer, refused, running, spec};
use crate::kind::Kind;
use crate::kind::parts::MIB;

#[test]
fn members_are_rendered_as_the_golden_files_say() {
    let scene = child_of_postgres(r#"{"kind":"postgres"}"#, "proxy");
    compare("haproxy/ha-1", &scene.render(0));
}

/// In a switchover, the Galera writer counts its failed health checks to know when each proxy has marked it down.
#[test]
fn a_member_of_galera_counts_as_many_refusals_as_a_proxy_takes() {
    let number_after = |text: &str, words: &str| -> u32 {
        text.split_once(words).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
    };
    let member = include_str!("../../../../deploy/images/mariadb/muster-mariadb");
    for template in [include_str!("haproxy.cfg"), include_str!("haproxy-2.cfg")] {
        assert_eq!(number_after(member, "\nREFUSALS ="), number_after(template, " fall "));
    }
}

#[test]
fn a_replaced_database_only_reloads_it() {
    let mut scene = child_of_postgres(r#"{"kind":"postgres"}"#, "proxy");
    let before = scene.render(0);
    scene.owner.as_mut().unwrap().2[1] = peer(2, 9, 36);
    let after = scene.render(0);
    assert!(after.files[0].content.contains("orders-2-9 172.31.10.36:5432"));
    assert_eq!(before.container_hash(), after.container_hash());
    assert!(after.actions.contains_key("reload"));
}

#[test]
fn it_does_not_stand_alone() {
    refused(r#"{"kind":"haproxy"}"#, "kind");
}

#[test]
fn a_proxy_without_a_leader_behind_it_is_ready_but_does_not_write() {
    let answers = [("alive", true, json!("alive")), ("write", false, json!("no leader"))];
    let seen = Haproxy.interpret(&spec(r#"{"kind":"haproxy"}"#), &running("x", 1, 1, &answers));
    assert_eq!((seen.ready, seen.writes, seen.detail.as_str()), (true, Some(false), "reports no leader"));
}

#[test]
fn a_proxy_with_a_primary_has_no_status_detail() {
    let answers = [("alive", true, json!("alive")), ("write", true, json!("one leads"))];
    let seen = Haproxy.interpret(&spec(r#"{"kind":"haproxy"}"#), &running("x", 1, 1, &answers));
    assert_eq!((seen.ready, seen.writes, seen.detail.as_str()), (true, Some(true), ""));
}

#[test]
fn generation_2_is_rendered_as_the_golden_files_say() {
    for (case, settings) in [
        ("postgres", r#""kind":"postgres""#),
        ("mariadb", r#""kind":"mariadb""#),
        ("redis", r#""kind":"redis","mode":"replicated","network":"dbnet""#),
        ("redis-tls", r#""kind":"redis","mode":"replicated","network":"dbnet","tls":"required""#),
        ("s3", r#""kind":"s3","network":"dbnet""#),
    ] {
        let mut rendered = child_of(&format!(r#"{{"defaults":2,{settings}}}"#), "proxy").render(0);
        // The scripts are the same for every service. Only the S3 case, which has both, stores them.
        let copies = rendered.files.iter_mut().filter(|file| case != "s3" && file.path.ends_with(".lua"));
        copies.for_each(|file| file.content.clear());
        compare(&format!("haproxy/defaults-2-{case}"), &rendered);
    }
}

#[test]
fn limits_follow_max_connections_from_generation_2_on() {
    let limits = |kind: &str, defaults: u32, value: serde_json::Value| {
        let owner = json!({ "kind": kind, "defaults": defaults, "parameters": { "max_connections": value } });
        let rendered = child_of(&owner.to_string(), "proxy").render(0);
        let lines = rendered.files[0].content.lines();
        let limits = lines.filter_map(|line| line.trim().strip_prefix("maxconn ")?.parse::<u64>().ok());
        (limits.collect::<Vec<_>>(), rendered.limits.memory_bytes / MIB)
    };
    for kind in ["postgres", "mariadb"] {
        assert_eq!(limits(kind, 1, json!(3_000)), (vec![2_000], 128));
        assert_eq!(limits(kind, 2, json!(400)), (vec![4_100, 2_000, 100], 128));
        assert_eq!(limits(kind, 2, json!(3_000)), (vec![6_300, 3_100, 100], 160));
        assert_eq!(limits(kind, 2, json!("3000")), (vec![6_300, 3_100, 100], 160));
        assert_eq!(limits(kind, 2, json!(100_000)), (vec![200_100, 100_000, 100], 1_664));
    }
}

#[test]
fn the_script_asks_the_health_port() {
    let port = format!("local HEALTH_PORT = {}\n", super::render::HEALTH_PORT);
    assert!(super::sessions::SCRIPT.contains(&port));
}
