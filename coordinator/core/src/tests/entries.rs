//! Log entries that `apply` rejects, and those that take effect only once.

use std::net::Ipv4Addr;

use muster_model::view::Scheduling;

use super::*;
use crate::state::TokenRole;
use crate::state::command::{Act, Caller};

#[test]
fn a_decision_on_an_older_state_has_no_effect() {
    let mut world = World::with_postgres();
    let service = name("pg-main");
    let seen = world.state.fence(&service);
    let (member, _) = world.state.members_of(&service)[&2];
    world.down(1);
    let before = world.state.members.clone();
    let acts = vec![Act::Restart { member }];
    let refused = world.propose(CommandKind::Service { service, seen, acts }).unwrap_err();
    assert!(matches!(refused, Rejected::Stale { .. }), "{refused}");
    assert_eq!(world.state.members, before);
}

#[test]
fn a_change_of_a_child_makes_decisions_about_its_owner_stale() {
    let mut world = World::with_postgres();
    let seen = world.state.fence(&name("pg-main"));
    let child = name("pg-main-etcd");
    let (member, _) = world.state.members_of(&child)[&1];
    let acts = vec![Act::Restart { member }];
    world.must(CommandKind::Service { service: child.clone(), seen: world.state.fence(&child), acts });
    assert!(world.state.fence(&name("pg-main")) > seen);
}

#[test]
fn a_refused_step_undoes_the_ones_before_it() {
    let mut world = World::with_postgres();
    let service = name("pg-main");
    let (member, _) = world.state.members_of(&service)[&2];
    let before = world.state.members.clone();
    let acts = vec![Act::Restart { member }, Act::Adopt { member }];
    let seen = world.state.fence(&service);
    assert!(world.propose(CommandKind::Service { service, seen, acts }).is_err());
    assert_eq!(world.state.members, before);
}

#[test]
fn a_repeated_call_gets_the_first_answer_and_has_no_second_effect() {
    let mut world = World::new(1);
    let caller = Caller { client: "cli-1".to_owned(), serial: 7 };
    let token = CommandKind::CreateToken {
        hash: "aa".to_owned(),
        role: TokenRole::Host,
        expires: world.now.after(Millis::seconds(900)),
    };
    let call = Command::from_actor("admin", Some(caller.clone()), token);
    let first = world.command(&call).unwrap();
    assert_eq!(world.command(&call).unwrap(), first);
    let next = Command { caller: Some(Caller { serial: 8, ..caller }), ..call };
    assert!(matches!(world.command(&next).unwrap_err(), Rejected::Exists { .. }));
}

#[test]
fn of_two_users_of_a_token_exactly_one_succeeds() {
    let mut world = World::new(1);
    let expires = world.now.after(Millis::seconds(900));
    world.must(CommandKind::CreateToken { hash: "aa".to_owned(), role: TokenRole::Host, expires });
    let take =
        |role, user: &str| CommandKind::UseToken { hash: "aa".to_owned(), role, user: user.to_owned() };
    let wrong = world.propose(take(TokenRole::Coordinator, "k1")).unwrap_err();
    assert!(wrong.to_string().contains("is for a host"), "{wrong}");
    world.must(take(TokenRole::Host, "k1"));
    world.must(take(TokenRole::Host, "k1"));
    let second = world.propose(take(TokenRole::Host, "k2")).unwrap_err();
    assert!(second.to_string().contains("was used already"), "{second}");
    world.now = expires;
    world.must(CommandKind::CreateToken {
        hash: "bb".to_owned(),
        role: TokenRole::Host,
        expires: Timestamp(expires.0 + 1),
    });
    world.now = Timestamp(expires.0 + 1);
    let late = CommandKind::UseToken { hash: "bb".to_owned(), role: TokenRole::Host, user: "k3".to_owned() };
    assert!(world.propose(late).unwrap_err().to_string().contains("has expired"));
}

#[test]
fn state_time_is_monotonic() {
    let mut world = World::new(1);
    let at = world.state.at;
    world.now = Timestamp(5);
    world.must(CommandKind::SetScheduling {
        host: host_id(1),
        scheduling: Scheduling::Cordoned,
        outage: false,
    });
    assert_eq!(world.state.at, at);
}

#[test]
fn a_spec_planned_on_an_older_one_is_refused() {
    let mut world = World::new(3);
    let planned = world.state.index;
    world.apply_spec(&spec(postgres()));
    let second =
        CommandKind::ApplySpec { spec: spec(serde_json::json!({})), yaml: "".into(), at: Some(planned) };
    assert!(matches!(world.propose(second).unwrap_err(), Rejected::Stale { .. }));
}

#[test]
fn absence_from_the_spec_never_deletes() {
    let mut world = World::with_postgres();
    let empty = CommandKind::ApplySpec { spec: spec(serde_json::json!({})), yaml: "".into(), at: None };
    let why = world.propose(empty).unwrap_err().to_string();
    assert!(why.contains("muster service remove pg-main --keep-data|--destroy-data"), "{why}");
    assert_eq!(world.state.members.len(), 8);
}

#[test]
fn two_hosts_cannot_have_one_name_but_one_key_may_join_again() {
    let mut world = World::new(2);
    let again = |number: usize, called: &str| HostRegistration {
        id: host_id(number),
        name: name(called),
        address: "198.51.100.7".parse().unwrap(),
        zone: "z".to_owned(),
        labels: BTreeMap::new(),
        key_digest: String::new(),
    };
    assert!(world.propose(CommandKind::RegisterHost(again(9, "vps-1"))).is_err());
    let reply = world.must(CommandKind::RegisterHost(again(1, "vps-1")));
    assert_eq!(reply.mesh_address, Some(Ipv4Addr::new(10, 210, 0, 1)));
    assert_eq!(world.state.hosts[&host_id(1)].address.to_string(), "198.51.100.7");
}

#[test]
fn a_report_of_an_earlier_boot_is_refused() {
    let mut world = World::with_postgres();
    world.up(1, "boot-2");
    let (member, _) = world.state.members_on(&host_id(1)).next().unwrap();
    let old = CommandKind::Observe(Observation {
        host: host_id(1),
        boot: BootId("boot-1".to_owned()),
        generation: generation(1),
        members: vec![(member, Some(Observed { ready: true, ..Observed::default() }))],
        gone: Vec::new(),
        answers: Vec::new(),
    });
    assert!(world.propose(old).is_err());
    assert_eq!(world.state.members[&member].observed, None, "after a boot nothing is known");
}

#[test]
fn a_start_counts_from_when_it_was_first_seen_whatever_its_hosts_clock_says() {
    let mut world = World::with_postgres();
    let (member, _) = world.state.members_on(&host_id(1)).next().unwrap();
    let began = world.now;
    let mut first_seen = |seconds: u64, boot: &str, host_time: u64, detail: &str| {
        world.now = began.after(Millis::seconds(seconds));
        world.up(1, boot);
        let (started_at, detail) = (Some(Timestamp(host_time)), detail.to_owned());
        let seen = Observed { running: true, started_at, detail, ..Observed::default() };
        world.must(CommandKind::Observe(Observation {
            host: host_id(1),
            boot: BootId(boot.to_owned()),
            generation: generation(1),
            members: vec![(member, Some(seen))],
            gone: Vec::new(),
            answers: Vec::new(),
        }));
        world.state.members[&member].last_start.unwrap().first_seen.since(began)
    };
    assert_eq!(first_seen(0, "boot-1", u64::MAX, ""), Millis(0), "far ahead");
    assert_eq!(first_seen(60, "boot-1", u64::MAX, "busy"), Millis(0), "it runs on");
    assert_eq!(first_seen(120, "boot-2", u64::MAX, ""), Millis(0), "only its agent was started again");
    assert_eq!(first_seen(180, "boot-2", 5, ""), Millis::seconds(180));
}

#[test]
fn every_audited_action_is_chained_and_a_changed_line_is_found() {
    let mut world = World::new(1);
    for serial in 0..3 {
        let what = CommandKind::Audit { action: format!("refused call {serial}") };
        world.command(&Command::from_actor("viewer", None, what)).unwrap();
    }
    assert_eq!(world.state.audit.broken_at(), None);
    let mut forged = (*world.state.audit).clone();
    let entry = Arc::make_mut(&mut forged.entries[1]);
    entry.action = "nothing".to_owned();
    assert!(forged.broken_at().is_some());
}

#[test]
fn replacing_a_secret_requires_its_current_version() {
    let mut world = World::new(1);
    let put = |replaces| CommandKind::PutSecret {
        name: "a/b".to_owned(),
        sealed: "eA==".to_owned(),
        replaces,
        certificate: None,
    };
    world.must(put(0));
    assert!(world.propose(put(0)).is_err());
    world.must(put(1));
    assert_eq!(world.state.secrets["a/b"].version, 2);
}

#[test]
fn a_snapshot_is_the_same_state_again() {
    let world = World::with_postgres();
    let bytes = crate::state::format::encode_state(&world.state);
    assert_eq!(crate::state::format::decode_state(&bytes).unwrap(), world.state);
}

#[test]
fn old_bytes_are_read_and_newer_ones_refused() {
    let current = format!("{{\"format\":{}", crate::state::format::BASE_FORMAT);
    let fixtures = [include_str!("../../fixtures/state-1.json"), include_str!("../../fixtures/state-2.json")];
    for (format, bytes) in (1..).zip(fixtures) {
        let state = crate::state::format::decode_state(bytes.as_bytes()).unwrap();
        assert_eq!(state.platform.as_ref().unwrap().name, name("demo"));
        assert_eq!(state.members.len(), 8);
        let again = bytes.trim_end().replacen(&format!("{{\"format\":{format}"), &current, 1);
        assert!(
            crate::state::format::encode_state(&state) == again.as_bytes(),
            "format {format} is not written as it was read"
        );
    }
    let entries = include_str!("../../fixtures/commands-1.jsonl");
    for line in entries.lines() {
        let command = crate::state::format::decode_command(line.as_bytes()).unwrap();
        assert_eq!(crate::state::format::encode_command(&command), line.as_bytes());
    }
    let newer = br#"{"format":99}"#;
    assert!(crate::state::format::decode_state(newer).unwrap_err().to_string().contains("format 99"));
    let known = entries.lines().next().unwrap();
    let newer = known.replacen('{', "{\"format\":99,", 1);
    assert!(
        crate::state::format::decode_command(newer.as_bytes()).unwrap_err().to_string().contains("format 99")
    );
}
