//! The guards that an agent checks immediately before it stops a member or the arbitrator.

use muster_model::ids::Name;
use muster_model::plan::{Guard, Predicate};

use super::observe::QUEUE_MAX;
use super::settings::Settings;
use super::{CHECK_PORT, arbitrator};
use crate::kind::{Peer, RenderContext, parts};

fn name(service: &Name, peer: &Peer) -> String {
    parts::member_name(service, peer.slot, peer.member)
}

fn is(name: &str, what: &str, value: bool) -> Predicate {
    Predicate::Equals { pointer: format!("/{name}/{what}"), value: value.into() }
}

/// Holds if the member is synced, is not stopping and does not lag.
fn is_synced(name: &str) -> Predicate {
    let queue = Predicate::AtMost { pointer: format!("/{name}/queue"), value: QUEUE_MAX as f64 };
    Predicate::All(vec![is(name, "synced", true), is(name, "leaving", false), queue])
}

/// Holds if all other members are synced and this member's view, if it has one, is complete. A sole member
/// has no guard.
pub fn of_member(context: &RenderContext<'_>) -> Option<Guard> {
    let others = context.peers.iter().filter(|peer| peer.member != context.me.member);
    let mut accept: Vec<Predicate> = others.map(|peer| is_synced(&name(context.service, peer))).collect();
    if accept.is_empty() {
        return None;
    }
    let arbitrators = context.children.get(&parts::known_name(arbitrator::ROLE)).map_or(0, Vec::len);
    let missing = (context.peers.len() + arbitrators - 1) as f64;
    let me = name(context.service, context.me);
    let lacks = Predicate::AtMost { pointer: format!("/{me}/size"), value: missing };
    accept.push(Predicate::Not(Box::new(Predicate::All(vec![is(&me, "synced", true), lacks]))));
    let network = &Settings::of(context.spec).network;
    Some(Guard {
        name: "all others are in step, and no vote is missing".to_owned(),
        probe: parts::ask_each(context.service, network, context.peers.iter(), CHECK_PORT, "/status"),
        accept: Predicate::All(accept),
    })
}

/// Holds if all members are synced, so that they have quorum without the arbitrator.
pub fn of_arbitrator(context: &RenderContext<'_>, network: &Name) -> Option<Guard> {
    let (owner, _, members) = context.owner?;
    Some(Guard {
        name: "all members are in step".to_owned(),
        probe: parts::ask_each(owner, network, members.iter(), CHECK_PORT, "/status"),
        accept: Predicate::All(members.iter().map(|peer| is_synced(&name(owner, peer))).collect()),
    })
}

#[cfg(test)]
mod tests {
    use muster_model::observed::Answer;
    use serde_json::{Value, json};

    use crate::golden::{arbitrated, arbitrator_of, owner_of};

    const TWO: &str = r#"{"kind":"mariadb","members":2}"#;

    fn report(size: u32) -> Value {
        json!({ "synced": true, "leaving": false, "size": size, "queue": 0 })
    }

    fn holds(guard: &super::Guard, members: &Value) -> bool {
        guard.accept.holds(&Answer { ok: true, code: None, body: members.to_string() })
    }

    #[test]
    fn a_member_stops_only_if_all_others_are_synced_in_a_complete_view() {
        let guard = owner_of(r#"{"kind":"mariadb"}"#).stop_guard(0).unwrap();
        let all = json!({ "orders-1-4": report(3), "orders-2-5": report(3), "orders-3-6": report(3) });
        assert!(holds(&guard, &all));
        let with = |member: &str, what: &str, value: Value| {
            let mut all = all.clone();
            all[member][what] = value;
            holds(&guard, &all)
        };
        assert!(!with("orders-2-5", "synced", false.into()), "a peer is in a state transfer");
        assert!(!with("orders-2-5", "queue", 21.into()) && !with("orders-3-6", "leaving", true.into()));
        assert!(!with("orders-1-4", "size", 2.into()), "a member was evicted from its view");
        assert!(
            !holds(&guard, &json!({ "orders-1-4": report(3), "orders-2-5": report(3) })),
            "a peer does not respond"
        );
        // The others do not depend on a member that is not synced or does not respond.
        assert!(with("orders-1-4", "synced", false.into()));
        assert!(holds(&guard, &json!({ "orders-2-5": report(2), "orders-3-6": report(2) })));
    }

    #[test]
    fn a_stop_needs_the_votes_of_both_members_and_the_arbitrator() {
        let guard = arbitrated(TWO).stop_guard(0).unwrap();
        let with = |size: u32| json!({ "orders-1-4": report(size), "orders-2-5": report(size) });
        assert!(holds(&guard, &with(3)) && !holds(&guard, &with(2)));
        let guard = arbitrator_of(TWO).stop_guard(0).unwrap();
        assert!(holds(&guard, &with(3)) && !holds(&guard, &json!({ "orders-1-4": report(3) })));
        let mut single = owner_of(r#"{"kind":"mariadb","mode":"single"}"#);
        single.peers.truncate(1);
        assert!(single.stop_guard(0).is_none());
    }
}
