//! The guard for stopping a member: another member, of the same shard in a cluster, must be the primary.

use std::net::Ipv4Addr;

use muster_model::plan::{Ask, Guard, Predicate, Probe};

use super::cluster::shard_of;
use super::master::{is_role, role};
use super::render::{admin, table};
use super::settings::{Mode, Settings};
use crate::kind::{Peer, RenderContext, parts};

/// The number of columns before the hash slots in a row of [`table`].
const BEFORE_SLOTS: usize = 5;

/// The guard holds if this member is not a primary, another member is, and, with three or more members, another replica
/// is connected. Returns `None` for a member without peers.
pub fn stop_guard(context: &RenderContext<'_>) -> Option<Guard> {
    let settings = Settings::of(context.spec);
    let cluster = settings.mode == Mode::Cluster;
    let near = |peer: &&Peer| !cluster || shard_of(peer.slot) == shard_of(context.me.slot);
    let others = context.peers.iter().filter(near).filter(|peer| peer.member != context.me.member);
    let others: Vec<(u32, Ipv4Addr)> =
        others.map(|peer| (peer.slot, parts::address(peer, &settings.network))).collect();
    if others.is_empty() {
        return None;
    }
    let says = |slot: u32, field: &str, value| parts::equals(format!("/info-{slot}/{field}"), value);
    let leads = |(slot, _): &(u32, Ipv4Addr)| {
        Predicate::All(vec![says(*slot, "role", "master"), says(*slot, "loading", "0")])
    };
    let linked = |(slot, _): &(u32, Ipv4Addr)| says(*slot, "master_link_status", "up");
    let mut accept = vec![
        Predicate::Not(Box::new(is_role("master", None))),
        Predicate::Any(others.iter().map(leads).collect()),
    ];
    if others.len() > 1 {
        accept.push(Predicate::Any(others.iter().map(linked).collect()));
    }
    let accept = Predicate::All(accept);
    let mut calls = vec![role(None)];
    calls.extend(others.iter().map(|other| role(Some(*other))));
    calls.extend(cluster.then(table));
    Some(Guard {
        name: if cluster { "another member of its shard leads" } else { "another member leads" }.to_owned(),
        probe: Probe { timeout_ms: 3_000, ask: Ask::Resp(admin(context.service, calls)) },
        accept: if cluster { Predicate::Any(vec![serves_nothing(), accept]) } else { accept },
    })
}

/// Holds for a primary without hash slots, whose shard is new or has been drained.
fn serves_nothing() -> Predicate {
    let any = || Box::new(Predicate::All(Vec::new()));
    let slots = Predicate::Count { pointer: String::new(), accept: any(), at_least: BEFORE_SLOTS + 1 };
    let idle = vec![parts::equals("/2", "myself,master"), Predicate::Not(Box::new(slots))];
    Predicate::Count { pointer: "/nodes".to_owned(), accept: Box::new(Predicate::All(idle)), at_least: 1 }
}

#[cfg(test)]
mod tests {
    use muster_model::observed::Answer;
    use serde_json::{Value, json};

    use super::Guard;
    use crate::golden::{alone, peer};

    fn holds(guard: &Guard, reported: &Value) -> bool {
        guard.accept.holds(&Answer { ok: true, code: None, body: reported.to_string() })
    }

    fn master() -> Value {
        json!({ "role": "master", "loading": "0" })
    }

    fn replica(link: &str) -> Value {
        json!({ "role": "slave", "loading": "0", "master_link_status": link })
    }

    #[test]
    fn in_a_cluster_another_member_of_the_shard_must_be_primary() {
        let json = r#"{"kind":"redis","network":"dbnet"}"#;
        let peers =
            [(11, 17), (12, 33), (21, 49), (22, 18)].map(|(slot, last)| peer(slot, slot.into(), last));
        let guard = alone(json, peers.to_vec()).stop_guard(0).unwrap();
        let row = |flags: &str, slots: &[&str]| {
            let mut row = vec!["1", "172.31.10.17:6379@16379", flags, "-", "connected"];
            row.extend(slots);
            json!([row, ["2", "172.31.10.33:6379@16379", "master", "-", "connected", "0-99"]])
        };
        let serves = row("myself,slave", &[]);
        let reported = |own: Value, other: Value, nodes: &Value| json!({ "info": own, "info-12": other, "nodes": nodes });
        assert!(holds(&guard, &reported(replica("up"), master(), &serves)));
        let leads = row("myself,master", &["0-5460"]);
        assert!(!holds(&guard, &reported(master(), replica("up"), &leads)), "it leads");
        assert!(
            !holds(&guard, &reported(replica("down"), json!({ "error": "refused" }), &serves)),
            "its master is gone"
        );
        let idle = row("myself,master", &[]);
        assert!(holds(&guard, &reported(master(), replica("up"), &idle)), "it has no hash slots");
        assert!(holds(&guard, &json!({ "info-12": master() })), "it says nothing");
    }

    #[test]
    fn of_three_replicated_members_another_replica_must_be_linked_too() {
        let json = r#"{"kind":"redis","network":"dbnet","mode":"replicated","replicas":2}"#;
        let peers = vec![peer(1, 1, 17), peer(2, 2, 33), peer(3, 3, 49)];
        let guard = alone(json, peers).stop_guard(1).unwrap();
        let reported =
            |link: &str| json!({ "info": replica("up"), "info-1": master(), "info-3": replica(link) });
        assert!(holds(&guard, &reported("up")) && !holds(&guard, &reported("down")));
        let single = r#"{"kind":"redis","network":"dbnet","mode":"single"}"#;
        assert!(alone(single, vec![peer(1, 1, 17)]).stop_guard(0).is_none());
    }
}
