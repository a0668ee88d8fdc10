//! The guard for stopping a member: another member, of the same shard in a cluster, must be the primary.

use std::net::Ipv4Addr;

use muster_model::plan::{Ask, Guard, Predicate, Probe};

use super::cluster::shard_of;
use super::master::{is_role, role};
use super::render::{admin, table};
use super::settings::{Mode, Settings};
use crate::kind::{Peer, RenderContext, parts};

/// Words of a row of the table of nodes that come before its hash slots, as [`table`] keeps them.
const BEFORE_SLOTS: usize = 5;

/// Holds while this member is no master, another one is, and among three or more another replica is linked. Absent for one that is
/// alone.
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

/// A master without hash slots: its shard has none yet, or none any more.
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
    use crate::kinds::golden::{alone, peer};

    fn holds(guard: &Guard, said: &Value) -> bool {
        guard.accept.holds(&Answer { ok: true, code: None, body: said.to_string() })
    }

    fn master() -> Value {
        json!({ "role": "master", "loading": "0" })
    }

    fn replica(link: &str) -> Value {
        json!({ "role": "slave", "loading": "0", "master_link_status": link })
    }

    #[test]
    fn in_a_cluster_another_member_of_the_shard_must_lead() {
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
        let said = |own: Value, other: Value, nodes: &Value| json!({ "info": own, "info-12": other, "nodes": nodes });
        assert!(holds(&guard, &said(replica("up"), master(), &serves)));
        let leads = row("myself,master", &["0-5460"]);
        assert!(!holds(&guard, &said(master(), replica("up"), &leads)), "it leads");
        assert!(
            !holds(&guard, &said(replica("down"), json!({ "error": "refused" }), &serves)),
            "its master is gone"
        );
        let idle = row("myself,master", &[]);
        assert!(holds(&guard, &said(master(), replica("up"), &idle)), "it has no hash slots");
        assert!(holds(&guard, &json!({ "info-12": master() })), "it says nothing");
    }

    #[test]
    fn of_three_replicated_members_another_replica_must_be_linked_too() {
        let json = r#"{"kind":"redis","network":"dbnet","mode":"replicated","replicas":2}"#;
        let peers = vec![peer(1, 1, 17), peer(2, 2, 33), peer(3, 3, 49)];
        let guard = alone(json, peers).stop_guard(1).unwrap();
        let said = |link: &str| json!({ "info": replica("up"), "info-1": master(), "info-3": replica(link) });
        assert!(holds(&guard, &said("up")) && !holds(&guard, &said("down")));
        let single = r#"{"kind":"redis","network":"dbnet","mode":"single"}"#;
        assert!(alone(single, vec![peer(1, 1, 17)]).stop_guard(0).is_none());
    }
}
