//! Tests of the rendering, validation and decisions of the `mariadb` kind.

use muster_model::ids::{MemberId, Name};
use muster_model::reason::MemberFlag;
use muster_model::spec::ServiceSpec;
use muster_model::time::Millis;
use muster_model::view::HealthWord;
use serde_json::{Value, json};

use super::Mariadb;
use super::arbitrator::Arbitrator;
use super::observe::QUEUE_MAX;
use super::router::PROXYSQL;
use crate::golden::{
    arbitrated, arbitrator_of, child_of, compare, facts, member, name, owner_of, peer, platform, problems,
    refused, running, spec,
};
use crate::kind::tls::Tls;
use crate::kind::{
    Configurable, Failover, Kind, Lifecycle, MemberFacts, Provider, SecretRotation, ServiceFacts, UpdateStep,
};

pub(super) const HA: &str = r#"{"kind":"mariadb"}"#;
const WRITTEN: &str = r#"{"kind":"mariadb","members":5,"image":"registry.example/db:11","gcache":"1GiB",
    "parameters":{"max_connections":400,"sql_mode":"ANSI","slow_query_log":true},"users":[{"name":"shop"},{"name":"report"}],
    "databases":[{"name":"shop"},{"name":"facts","owner":"report"}],"resources":{"memory":"1GiB","cpus":1.5}}"#;
pub(super) const UUID: &str = "5a3f7c1e-0000-11ef-8000-000000000001";

#[test]
fn members_match_their_golden_files() {
    let mut scene = owner_of(HA);
    for index in 0..scene.peers.len() {
        compare(&format!("mariadb/ha-{}", index + 1), &scene.render(index));
    }
    scene.peers[1] = peer(2, 9, 36);
    scene.joins_existing = true;
    compare("mariadb/joins", &scene.render(1));
    compare("mariadb/written", &owner_of(WRITTEN).render(1));
    compare("mariadb/required", &owner_of(r#"{"kind":"mariadb","tls":"required"}"#).render(0));
    compare("mariadb/without-tls", &owner_of(r#"{"kind":"mariadb","tls":"none"}"#).render(0));
    for router in ["proxysql", "maxscale"] {
        let written = with_router(router);
        compare(&format!("mariadb/{router}"), &child_of(&written, "proxy").render(0));
        compare(&format!("mariadb/behind-{router}"), &owner_of(&written).render(0));
    }
    let split = with_router("proxysql").replacen('{', r#"{"read_write_split":true,"#, 1);
    compare("mariadb/proxysql-split", &child_of(&split, "proxy").render(0));
    const TWO: &str = r#"{"kind":"mariadb","members":2}"#;
    compare("mariadb/arbitrated", &arbitrated(TWO).render(0));
    compare("mariadb/arbitrator", &arbitrator_of(TWO).render(0));
    compare("mariadb/proxy", &child_of(HA, "proxy").render(0));
    let mut single = owner_of(r#"{"kind":"mariadb","mode":"single"}"#);
    single.peers.truncate(1);
    single.children.clear();
    compare("mariadb/single", &single.render(0));
}

/// The spec of a service with a router other than HAProxy.
fn with_router(router: &str) -> String {
    format!(
        r#"{{"kind":"mariadb","router":"{router}","proxy_image":"registry.example/router:1","users":[{{"name":"shop"}},{{"name":"report"}}]}}"#
    )
}

#[test]
fn the_read_write_split_needs_proxysql_and_a_spare_reader() {
    let with = |more: &str| {
        with_router("proxysql").replacen('{', &format!(r#"{{"read_write_split":true,{more}"#), 1)
    };
    assert_eq!(problems(&with(""), &[]), []);
    refused(&with(r#""members":2,"#), "read_write_split");
    refused(r#"{"kind":"mariadb","read_write_split":true}"#, "read_write_split");
    let remarks = Mariadb.remarks(&name("orders"), &spec(&with(""))).join("\n");
    assert!(remarks.contains("can miss a write") && remarks.contains("was not run"), "{remarks}");
}

#[test]
fn other_routers_show_their_licence_and_disable_switchover_rotation_and_tls() {
    for (router, licence) in [("proxysql", "GPL 3"), ("maxscale", "Business Source License 1.1")] {
        let (service, spec) = (name("orders"), spec(&with_router(router)));
        let remarks = Mariadb.remarks(&service, &spec).join("\n");
        assert!(remarks.contains(licence) && remarks.contains("untested with Muster"), "{remarks}");
        let all = cluster(&service, &spec, ["leader", "replica", "replica"]);
        assert!(Mariadb.switchover(&all, None).is_err() && Mariadb.rotation(&spec, "user-shop").is_err());
        assert_eq!(Mariadb.policy(&spec).tls, Tls::None);
        assert!(Mariadb.may_become(&service, &crate::golden::spec(HA), &spec).is_err());
    }
    let (service, spec) = (name("orders"), spec(HA));
    assert!(Mariadb.remarks(&service, &spec).is_empty() && Mariadb.rotation(&spec, "user-app").is_ok());
    let plain = |router: &str| format!(r#"{{"kind":"{router}","image":"registry.example/router:1"}}"#);
    refused(&plain("proxysql"), "kind");
    refused(&plain("maxscale"), "kind");
}

#[test]
fn a_replacement_neither_restarts_other_members_nor_bootstraps() {
    let mut scene = owner_of(HA);
    let before = scene.render(0);
    assert!(before.first_command.is_some() && scene.render(1).first_command.is_none());
    scene.peers[1] = peer(2, 9, 36);
    let after = scene.render(0);
    assert_ne!(before.files, after.files);
    assert_eq!(before.container_hash(), after.container_hash());
    scene.joins_existing = true;
    assert_eq!(scene.render(0).first_command, None);
}

#[test]
fn requiring_tls_needs_no_restart_and_urls_use_it_once_all_members_have_certificates() {
    let with = |tls: &str| owner_of(&format!(r#"{{"kind":"mariadb","tls":"{tls}"}}"#));
    let (optional, required, none) =
        (with("optional").render(0), with("required").render(0), with("none").render(0));
    assert_ne!(optional.files, required.files);
    assert_eq!(optional.container_hash(), required.container_hash());
    assert_ne!(optional.container_hash(), none.container_hash(), "enabling TLS needs a restart");
    assert!(!none.actions.contains_key("tls") && optional.actions.contains_key("tls"));
    let url = |tls: &str, from_before: usize| {
        let mut scene = with(tls);
        scene.peers[..from_before].iter_mut().for_each(|peer| peer.tls = false);
        Mariadb.endpoints(&scene.service, &scene.spec, &scene.peers, &scene.children, None).remove(0).url
    };
    let secured = "?ssl-mode=VERIFY_IDENTITY&ssl-ca=${ca}";
    assert!(url("optional", 0).ends_with(secured) && url("required", 0).ends_with(secured));
    assert!(!url("none", 0).contains("ssl") && !url("optional", 1).contains("ssl"));
}

#[test]
fn the_pid_limit_follows_max_connections() {
    let pids = |more: &str| {
        let spec = spec(&format!(r#"{{"kind":"mariadb","parameters":{{"max_connections":3000}}{more}}}"#));
        Mariadb.layout(&name("orders"), &spec).limits.pids
    };
    assert_eq!((pids(""), pids(r#","resources":{"pids":900}"#)), (3_200, 900));
}

#[test]
fn invalid_settings_are_refused_with_a_path_and_a_hint() {
    assert_eq!(problems(WRITTEN, &[]), []);
    let with = |field: &str| format!(r#"{{"kind":"mariadb",{field}}}"#);
    for (field, path) in [
        (r#""mode":"cluster""#, "mode"),
        (r#""members":1"#, "members"),
        (r#""members":4"#, "members"),
        (r#""mode":"single","members":3"#, "members"),
        (r#""network":"nowhere""#, "network"),
        (r#""gcache":"1MiB""#, "gcache"),
        (r#""parameters":{"datadir":"/tmp"}"#, "parameters.datadir"),
        (r#""parameters":{"wsrep_on":"OFF"}"#, "parameters.wsrep_on"),
        (r#""parameters":{"sql_mode":"x\nuser=root"}"#, "parameters.sql_mode"),
        (r#""parameters":{"sql_mode":"${secret:other/superuser}"}"#, "parameters.sql_mode"),
        (r#""parameters":{"a=b":1}"#, "parameters.a=b"),
        (r#""parameters":{"":1}"#, "parameters."),
        (r#""parameters":{"ssl_cert":"/x"}"#, "parameters.ssl_cert"),
        (r#""parameters":{"require_secure_transport":true}"#, "parameters.require_secure_transport"),
        (r#""tls":"on""#, "tls"),
        (r#""router":"nginx""#, "router"),
        (r#""router":"proxysql""#, "router"),
        (r#""router":"maxscale","proxy_image":"a:1","mode":"single""#, "router"),
        (r#""router":"maxscale","proxy_image":"a:1","tls":"required""#, "tls"),
        (r#""users":[{"name":"root"}]"#, "users.0.name"),
        (r#""databases":[{"name":"mysql"}]"#, "databases.0.name"),
        (r#""databases":[{"name":"a","owner":"nobody"}]"#, "databases.0.owner"),
        (r#""member":3"#, "member"),
    ] {
        refused(&with(field), path);
    }
}

fn report(change: Value) -> Value {
    let mut report = json!({
        "primary": true, "state": "Synced", "uuid": UUID, "size": 3, "view": "3", "queue": 0, "synced": true, "donor": false,
        "reach_hours": 30.5, "writer": false, "writes": false, "leaving": false, "why": "", "name": "orders-1-4",
    });
    report.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
    report
}

/// Interprets a status as (role, ready, caught up, accepts writes, detail).
fn read(change: Value) -> (String, bool, bool, Option<bool>, String) {
    let status = running("orders", 1, 4, &[("status", true, report(change))]);
    let seen = Mariadb.interpret(&spec(HA), &status);
    (seen.role.unwrap_or_default(), seen.ready, seen.caught_up, seen.writes, seen.detail)
}

#[test]
fn a_member_is_ready_only_if_synced_with_a_cluster_uuid() {
    let row = |role: &str, ready, caught_up, writes, detail: &str| {
        (role.to_owned(), ready, caught_up, writes, detail.to_owned())
    };
    let reach = "gcache covers 24 h or more";
    assert_eq!(read(json!({})), row("replica", true, true, None, reach));
    assert_eq!(read(json!({ "writer": true, "writes": true })), row("leader", true, true, Some(true), reach));
    let (role, ready, _, writes, detail) = read(json!({ "writer": true }));
    assert_eq!((role.as_str(), ready, writes), ("leader", false, Some(false)));
    assert!(detail.contains("write check is failing"), "{detail}");
    let lost = read(json!({ "uuid": super::observe::NIL_UUID }));
    assert!(!lost.1 && lost.4.contains("lost its cluster UUID"), "{lost:?}");
    let donor = read(json!({ "synced": false, "state": "Donor/Desynced", "why": "Donor/Desynced" }));
    assert_eq!((donor.0.as_str(), donor.1), ("donor", false));
    let joining =
        read(json!({ "synced": false, "state": "Joining: receiving State Transfer", "why": "Joining" }));
    assert_eq!((joining.0.as_str(), joining.1), ("joining", false));
    let apart = read(
        json!({ "synced": false, "primary": false, "state": "Initialized", "why": "no primary component" }),
    );
    assert_eq!(apart, row("apart", false, false, None, "no primary component"));
    assert!(read(json!({ "size": 2 })).4.starts_with("sees 2 of 3 members"));
    assert!(!read(json!({ "queue": 500 })).2);
}

#[test]
fn flags_follow_the_status_that_the_image_reports() {
    let seen =
        |change| Mariadb.interpret(&spec(HA), &running("orders", 1, 4, &[("status", true, report(change))]));
    let flags = |change| Vec::from_iter(seen(change).flags.unwrap());
    let waits = |leaving: bool| json!({ "synced": false, "why": "waits for the others", "leaving": leaving });
    assert_eq!(flags(json!({})), []);
    assert_eq!(flags(json!({ "size": 2 })), [MemberFlag::PartialView]);
    assert_eq!(flags(json!({ "size": 2, "synced": false })), []);
    assert_eq!(flags(waits(false)), [MemberFlag::AwaitsBootstrap]);
    assert_eq!(flags(waits(true)), []);
    assert_eq!(seen(waits(false)).detail, "waiting for the other members");
    assert_eq!(
        seen(json!({ "synced": false, "why": "does not answer: 2002" })).detail,
        "not responding: 2002"
    );
}

/// A formed cluster whose members have these roles; those with an empty role are not ready.
pub(super) fn cluster<'a>(service: &'a Name, spec: &'a ServiceSpec, roles: [&str; 3]) -> ServiceFacts<'a> {
    let members = (1..).zip(roles).map(|(slot, role)| {
        let ready = role == "leader" || role == "replica";
        let mut member = member(slot, role, ready);
        if let Some(seen) = &mut member.seen {
            seen.system_id = ready.then(|| UUID.to_owned());
            seen.writes = (role == "leader").then_some(true);
        }
        member
    });
    facts(service, spec, members.collect())
}

#[test]
fn members_join_one_at_a_time_after_the_first() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut new = cluster(&service, &spec, ["", "", ""]);
    new.formed = false;
    new.members.iter_mut().for_each(|member| {
        member.started = false;
        member.seen = None;
    });
    assert!(Mariadb.may_start(&new, 1).is_ok() && Mariadb.may_start(&new, 2).is_err());
    let mut joining = cluster(&service, &spec, ["leader", "joining", ""]);
    joining.members[2].started = false;
    assert!(Mariadb.may_start(&joining, 3).is_err());
    let mut joined = cluster(&service, &spec, ["leader", "replica", ""]);
    joined.members[2].started = false;
    assert!(Mariadb.may_start(&joined, 3).is_ok());
    (joined.members[1].seen, joined.members[1].missing) = (None, true);
    assert!(Mariadb.may_start(&joined, 3).is_ok(), "a member without a container is not joining");
    joined.members[1].missing = false;
    assert!(Mariadb.may_start(&joined, 3).is_err(), "it is about to join");
    assert!(Mariadb.is_formed(&joined) && !Mariadb.is_formed(&new));
}

#[test]
fn health_has_five_levels() {
    let (service, spec) = (name("orders"), spec(HA));
    let word = |roles| Mariadb.health(&cluster(&service, &spec, roles)).word;
    assert_eq!(word(["leader", "replica", "replica"]), HealthWord::Healthy);
    assert_eq!(Mariadb.health(&cluster(&service, &spec, ["leader", "replica", "replica"])).reasons, []);
    assert_eq!(word(["leader", "replica", ""]), HealthWord::Critical);
    assert_eq!(word(["leader", "", ""]), HealthWord::Critical);
    assert_eq!(word(["", "", ""]), HealthWord::Down);
    let mut unreachable = cluster(&service, &spec, ["leader", "replica", "replica"]);
    unreachable.members[1].seen = None;
    assert_eq!(Mariadb.health(&unreachable).word, HealthWord::Critical, "a majority is seen");
    unreachable.members[2].seen = None;
    assert_eq!(Mariadb.health(&unreachable).word, HealthWord::Unknown);
    let mut five = ServiceFacts { slots: 5, ..cluster(&service, &spec, ["leader", "replica", "replica"]) };
    five.members.push(MemberFacts { seen: five.members[2].seen.clone(), ..member(4, "replica", true) });
    assert_eq!(Mariadb.health(&five).word, HealthWord::Degraded, "four of five tolerate another loss");
    let mut two = cluster(&service, &spec, ["leader", "replica", "replica"]);
    two.members[2].seen.as_mut().unwrap().system_id = Some("another".to_owned());
    let health = Mariadb.health(&two);
    assert_eq!(health.word, HealthWord::Critical);
    assert!(health.reasons.iter().any(|why| why.code() == "mariadb-different-clusters"), "{health:?}");
}

#[test]
fn split_brain_is_reported() {
    let (service, spec) = (name("orders"), spec(HA));
    let reported = |sees: [&str; 3], seconds| {
        let mut two = cluster(&service, &spec, ["leader", "replica", "replica"]);
        for (member, sees) in two.members.iter_mut().zip(sees) {
            member.seen.as_mut().unwrap().facts.insert(super::observe::VIEW_SIZE.to_owned(), sees.to_owned());
        }
        two.now = two.members[0].seen_since.after(Millis::seconds(seconds));
        let health = Mariadb.health(&two);
        (
            health.word == HealthWord::Critical,
            health.reasons.iter().any(|why| why.code() == "mariadb-split-brain"),
        )
    };
    assert_eq!(reported(["2", "2", "1"], 10), (true, true));
    assert_eq!(
        reported(["2", "2", "1"], 5),
        (true, false),
        "the view may be changing, but has no spare vote"
    );
    assert_eq!(reported(["3", "3", "3"], 10), (false, false), "a fourth one is missing");
}

#[test]
fn no_member_stops_during_a_state_transfer_or_while_another_is_missing() {
    let (service, spec) = (name("orders"), spec(HA));
    let may = |roles, slot: u64| Mariadb.may_stop(&cluster(&service, &spec, roles), MemberId(slot)).is_ok();
    assert!(may(["leader", "replica", "replica"], 2) && may(["leader", "replica", "replica"], 1));
    assert!(!may(["leader", "replica", ""], 2) && may(["leader", "replica", ""], 3));
    assert!(!may(["leader", "donor", "joining"], 1));
    let mut queue = cluster(&service, &spec, ["leader", "replica", "replica"]);
    queue.members[2].seen.as_mut().unwrap().caught_up = false;
    assert!(Mariadb.may_stop(&queue, MemberId(2)).is_err());
    let mut view = cluster(&service, &spec, ["leader", "replica", "replica"]);
    view.members[2].seen.as_mut().unwrap().flag(MemberFlag::PartialView);
    assert_eq!(Mariadb.may_stop(&view, MemberId(2)).unwrap_err().code(), "mariadb-partial-view");
    view.members[1] = member(2, "", false);
    assert_eq!(Mariadb.may_stop(&view, MemberId(2)), Ok(()), "it is the one that is not seen");
}

#[test]
fn a_writer_that_waits_for_a_lost_host_is_not_re_created() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["leader", "replica", ""]);
    facts.members.iter_mut().for_each(|member| member.current = false);
    facts.members[2].host_up = false;
    facts.members[2].seen = None;
    facts.members[0].seen.as_mut().unwrap().ready = false;
    assert!(matches!(Mariadb.next_update(&facts), UpdateStep::Wait(_)), "{:?}", Mariadb.next_update(&facts));
    facts.members[0].seen.as_mut().unwrap().running = false;
    assert_eq!(
        Mariadb.next_update(&facts),
        UpdateStep::Recreate(MemberId(1)),
        "it is not running, so nothing is interrupted"
    );
}

#[test]
fn two_members_with_an_image_that_does_not_work_do_not_wait_for_each_other() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", "leader"]);
    for index in [0, 1] {
        facts.members[index].current = false;
        facts.members[index].seen.as_mut().unwrap().ready = false;
    }
    assert_eq!(Mariadb.next_update(&facts), UpdateStep::Recreate(MemberId(1)));
    facts.members[2].seen.as_mut().unwrap().role = Some("donor".to_owned());
    assert!(matches!(Mariadb.next_update(&facts), UpdateStep::Wait(_)), "a state transfer is running");
}

/// The donor finishes once it has sent everything, while the joiner still has to prepare the data.
#[test]
fn an_update_waits_for_a_joiner_only_while_its_state_transfer_runs() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["leader", "replica", ""]);
    facts.members[2].current = false;
    let joins = |copying: bool| {
        let report =
            report(json!({ "state": "Joining", "synced": false, "primary": false, "copying": copying }));
        Some(Mariadb.interpret(&spec, &running("orders", 3, 3, &[("status", true, report)])))
    };
    facts.members[2].seen = joins(true);
    assert!(matches!(Mariadb.next_update(&facts), UpdateStep::Wait(_)));
    facts.members[2].seen = joins(false);
    assert_eq!(
        Mariadb.next_update(&facts),
        UpdateStep::Recreate(MemberId(3)),
        "the update may be what fixes it"
    );
    facts.outgoing = vec![member(3, "donor", false)];
    assert!(matches!(Mariadb.next_update(&facts), UpdateStep::Wait(_)), "the outgoing member is its donor");
}

#[test]
fn an_update_takes_the_writer_last() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["replica", "leader", "replica"]);
    facts.members.iter_mut().for_each(|member| member.current = false);
    for (slot, next) in [(1, 3), (3, 2)] {
        assert_eq!(Mariadb.next_update(&facts), UpdateStep::Recreate(MemberId(slot)));
        facts.members[slot as usize - 1].current = true;
        assert_eq!(Mariadb.next_update(&facts), UpdateStep::Recreate(MemberId(next)));
    }
    facts.members[1].current = true;
    assert_eq!(Mariadb.next_update(&facts), UpdateStep::Done);
}

#[test]
fn a_switchover_needs_a_synced_replica() {
    let (service, spec) = (name("orders"), spec(HA));
    let facts = cluster(&service, &spec, ["leader", "replica", ""]);
    let task = Mariadb.switchover(&facts, None).unwrap();
    assert_eq!(task.member, MemberId(2));
    assert!(task.guard.is_some());
    assert!(Mariadb.switchover(&facts, Some(3)).is_err() && Mariadb.switchover(&facts, Some(1)).is_err());
}

#[test]
fn survivability_follows_member_placement() {
    let (service, spec) = (name("orders"), spec(HA));
    let all = cluster(&service, &spec, ["leader", "replica", "replica"]);
    assert!(Mariadb.survivability(&all).stops_writes.is_empty());
    let mut less = cluster(&service, &spec, ["leader", "replica", "replica"]);
    less.members[2].host_up = false;
    assert_eq!(Mariadb.survivability(&less).stops_writes.len(), 2);
}

/// Calls `read` with a cluster of two members and an arbitrator, each of which is up or down.
fn with_arbitrator(up: [bool; 3], read: impl FnOnce(&ServiceFacts<'_>)) {
    let (service, spec) = (name("orders"), spec(r#"{"kind":"mariadb","members":2}"#));
    let children = Mariadb.children(&service, &spec);
    let child = children.iter().find(|child| child.role.as_str() == "arbitrator").unwrap();
    let named = name("orders-arbitrator");
    let mut all = cluster(&service, &spec, ["leader", "replica", ""]);
    let mut third = all.members.remove(2);
    third.seen.as_mut().unwrap().ready = true;
    third.slot = 1;
    let mut arbitrator = facts(&named, &child.spec, vec![third]);
    for (member, _) in all.members.iter_mut().chain(&mut arbitrator.members).zip(up).filter(|(_, up)| !up) {
        member.seen = None;
        member.host_up = false;
    }
    all.slots = 2;
    arbitrator.owner_members.clone_from(&all.members);
    all.children.insert(name("arbitrator"), arbitrator);
    read(&all);
}

#[test]
fn two_members_and_an_arbitrator_lose_any_one_host_and_no_second() {
    let arbitrator =
        |facts: &ServiceFacts<'_>| Arbitrator.may_stop(&facts.children[&name("arbitrator")], MemberId(3));
    with_arbitrator([true; 3], |all| {
        assert_eq!(Mariadb.health(all).word, HealthWord::Healthy);
        assert!(Mariadb.survivability(all).stops_writes.is_empty(), "{:?}", Mariadb.survivability(all));
        assert!(Mariadb.may_stop(all, MemberId(1)).is_ok() && arbitrator(all).is_ok());
    });
    with_arbitrator([true, false, true], |lost| {
        let health = Mariadb.health(lost);
        assert_eq!(health.word, HealthWord::Critical, "{health:?}");
        assert!(health.reasons.contains(&super::reason::votes_at_quorum(2, 3)), "{health:?}");
        assert_eq!(Mariadb.survivability(lost).stops_writes.len(), 2, "each of the two that are left");
        assert!(Mariadb.may_stop(lost, MemberId(1)).is_err() && arbitrator(lost).is_err());
    });
    with_arbitrator([true, true, false], |lost| {
        let health = Mariadb.health(lost);
        assert_eq!(health.word, HealthWord::Critical, "{health:?}");
        assert!(health.reasons.iter().any(|why| why.text().contains("orders-arbitrator/1")), "{health:?}");
        assert!(Mariadb.may_stop(lost, MemberId(1)).is_err(), "the other one alone is no majority");
    });
    with_arbitrator([true, false, false], |alone| {
        assert_eq!(Mariadb.health(alone).word, HealthWord::Unknown);
    });
}

#[test]
fn an_arbitrator_never_shares_a_host_with_a_member_and_comes_only_with_two() {
    let service = name("orders");
    let children = |json: &str| {
        let all = Mariadb.children(&service, &spec(json));
        all.into_iter().find(|child| child.role.as_str() == "arbitrator")
    };
    assert_eq!(children(HA), None);
    assert_eq!(children(r#"{"kind":"mariadb","mode":"single"}"#), None);
    let two = spec(r#"{"kind":"mariadb","members":2}"#);
    let child = children(r#"{"kind":"mariadb","members":2}"#).unwrap();
    assert_eq!(Mariadb.layout(&service, &two).never_with, [name("orders-arbitrator")]);
    assert_eq!(
        Arbitrator.layout(&name("orders-arbitrator"), &child.spec).never_with,
        std::slice::from_ref(&service)
    );
    assert!(Mariadb.remarks(&service, &two).iter().any(|line| line.contains("only votes")));
}

#[test]
fn a_member_with_a_long_queue_is_reported_as_lagging() {
    let behind = |queue: u64| read(json!({ "queue": queue })).4.contains("lagging");
    assert!(!behind(QUEUE_MAX) && behind(QUEUE_MAX + 1));
}

#[test]
fn the_detail_shows_votes_and_synced_and_lagging_members() {
    let (service, spec) = (name("orders"), spec(HA));
    let reported = Mariadb.detail(&cluster(&service, &spec, ["leader", "replica", "joining"]));
    assert_eq!(reported[0], "quorum: 2 of 3 votes, 2 needed");
    assert_eq!(reported[1..], ["synchronous: every acknowledged write is in slot 1, 2", "lagging: slot 3"]);
}

#[test]
fn the_service_is_down_if_the_write_check_fails() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut all = cluster(&service, &spec, ["leader", "replica", "replica"]);
    let writer = all.members[0].seen.as_mut().expect("it was seen");
    (writer.ready, writer.writes) = (false, Some(false));
    assert_eq!(Mariadb.health(&all).word, HealthWord::Down);
}

#[test]
fn a_surplus_member_provides_the_third_vote() {
    let (service, spec) = (name("orders"), spec(r#"{"kind":"mariadb","members":2}"#));
    let mut all = cluster(&service, &spec, ["leader", "replica", "replica"]);
    all.slots = 2;
    assert_eq!(Mariadb.may_stop(&all, MemberId(2)), Ok(()));
    all.members.truncate(2);
    assert!(Mariadb.may_stop(&all, MemberId(2)).is_err(), "there is no arbitrator either");
}

#[test]
fn without_a_writer_a_member_is_replaced_only_before_the_database_exists() {
    let (service, spec) = (name("orders"), spec(HA));
    let may = |formed: bool, lost: bool| {
        let mut all = cluster(&service, &spec, ["", "", ""]);
        (all.formed, all.members[0].lost) = (formed, lost);
        Mariadb.may_replace(&all, MemberId(1)).is_ok()
    };
    assert!(may(false, true), "the lost member cannot create the database");
    assert!(!may(true, true) && !may(false, false) && !may(true, false));
}

#[test]
fn an_outgoing_member_can_be_the_writer() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut all = cluster(&service, &spec, ["replica", "leader", "replica"]);
    assert_eq!(Mariadb.leader(&all), Some(2));
    all.outgoing = vec![all.members.remove(1)];
    assert_eq!(Mariadb.leader(&all), Some(2));
    all.outgoing.clear();
    assert_eq!(Mariadb.leader(&all), None);
}

#[test]
fn a_single_member_has_no_failover_and_no_redundancy() {
    let (service, ha, single) = (name("orders"), spec(HA), spec(r#"{"kind":"mariadb","mode":"single"}"#));
    assert!(Mariadb.role_moves(&ha).is_ok() && Mariadb.role_moves(&single).is_err());
    let all = cluster(&service, &ha, ["leader", "replica", "replica"]);
    assert_eq!(Mariadb.survivability(&all).may_lose, "");
    let one = facts(&service, &single, vec![member(1, "leader", true)]);
    assert_eq!(Mariadb.survivability(&one).may_lose, "all data if the disk of its only host fails");
}

#[test]
fn losing_the_last_router_stops_writes() {
    let (service, spec) = (name("orders-proxy"), spec(r#"{"kind":"proxysql"}"#));
    let needed = |members| PROXYSQL.survivability(&facts(&service, &spec, members)).stops_writes.len();
    assert_eq!(needed(vec![member(1, "", true), member(2, "", true)]), 0);
    assert_eq!(needed(vec![member(1, "", true)]), 1);
}

#[test]
fn the_name_of_a_service_has_at_most_40_characters() {
    let fits =
        |length: usize| Mariadb.validate(&name(&"x".repeat(length)), &spec(HA), &platform(&[])).is_empty();
    assert!(fits(40) && !fits(41));
}

#[test]
fn an_arbitrator_is_ready_while_it_listens() {
    let seen = |listens: bool| {
        let status = running("orders-arbitrator", 1, 7, &[("listens", listens, json!(""))]);
        Arbitrator.interpret(&spec(r#"{"kind":"garbd"}"#), &status)
    };
    assert!(seen(true).ready && seen(true).caught_up && !seen(false).ready);
}

#[test]
fn with_an_arbitrator_a_member_counts_votes() {
    let two = spec(r#"{"kind":"mariadb","members":2}"#);
    let status = running("orders", 1, 4, &[("status", true, report(json!({ "size": 2 })))]);
    let detail = Mariadb.interpret(&two, &status).detail;
    assert!(detail.starts_with("sees 2 of 3 votes"), "{detail}");
}

#[test]
fn clients_need_one_of_the_proxies() {
    let (service, proxy, spec) = (name("orders"), name("orders-proxy"), spec(HA));
    let evaluate = |ready: [bool; 2]| {
        let mut all = cluster(&service, &spec, ["leader", "replica", "replica"]);
        let proxies = vec![member(1, "", ready[0]), member(2, "", ready[1])];
        all.children.insert(name("proxy"), facts(&proxy, &spec, proxies));
        (Mariadb.health(&all).word, Mariadb.survivability(&all).stops_writes.len())
    };
    assert_eq!(evaluate([true, true]), (HealthWord::Healthy, 0));
    assert_eq!(evaluate([true, false]), (HealthWord::Degraded, 1));
    assert_eq!(evaluate([false, false]).0, HealthWord::Down);
}

#[test]
fn an_outgoing_member_has_a_vote() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut all = cluster(&service, &spec, ["leader", "replica", "joining"]);
    assert_eq!(Mariadb.health(&all).word, HealthWord::Critical);
    all.outgoing = vec![member(3, "replica", true)];
    assert_eq!(Mariadb.health(&all).word, HealthWord::Degraded);
}

#[test]
fn variables_are_limited_in_number_and_in_the_length_of_their_names() {
    let with = |names: Vec<String>| {
        let parameters: serde_json::Map<_, _> = names.into_iter().map(|name| (name, json!(1))).collect();
        json!({"kind": "mariadb", "parameters": parameters}).to_string()
    };
    let many = |count: usize| with((0..count).map(|at| format!("p{at}")).collect());
    let long = |length: usize| with(vec!["p".repeat(length)]);
    assert_eq!([problems(&many(200), &[]), problems(&long(63), &[])], [[], []]);
    refused(&many(201), "parameters");
    refused(&long(64), &format!("parameters.{}", "p".repeat(64)));
}
