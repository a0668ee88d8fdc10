//! A service that cannot commit is shown as down, while decisions still read its members' readiness.

use muster_model::observed::{Condition, Impairment};
use muster_model::view::HealthWord;
use serde_json::json;

use super::health::{running, status};
use super::outages::{report, upgraded};
use super::*;
use crate::facts::{kind_of, service_facts};
use crate::state::format::FORMAT_5;

fn fill_disk_of(world: &mut World, member: MemberId) {
    let (host, code) = (world.state.members[&member].host.clone(), Impairment::DiskFailing.code().to_owned());
    let text = "its disk rejects writes: No space left on device".to_owned();
    world.state.hosts.get_mut(&host).unwrap().conditions.push(Condition { code, text });
}

/// Checks the health that is shown and its first reason, and that decisions see a service that is available.
fn assert_only_shown_as_down(world: &World, service: &str, reason: &str) {
    let (shown, service) = (world.shown(service).health, name(service));
    assert!(shown.word == HealthWord::Down && shown.reasons[0].text().contains(reason), "{shown:?}");
    let facts = service_facts(&world.state, &service, world.now).unwrap();
    assert!(kind_of(&world.state.services[&service]).unwrap().health(&facts).word < HealthWord::Down);
}

fn members_of(world: &World, service: &str) -> Vec<MemberId> {
    world.state.members.of(&name(service)).map(|(id, _)| id).collect()
}

#[test]
fn a_primary_on_a_full_disk_is_down_although_its_write_check_passes() {
    let galera = running(FORMAT_5, json!({ "shop": { "kind": "mariadb", "mode": "galera" } }));
    for (mut world, service) in [(upgraded().0, "pg-main"), (galera, "shop")] {
        let primary = world.leaders[&name(service)];
        let replica = members_of(&world, service).into_iter().find(|id| *id != primary).unwrap();
        fill_disk_of(&mut world, replica);
        assert!(world.shown(service).health.word < HealthWord::Down, "{:?}", world.shown(service).health);
        fill_disk_of(&mut world, primary);
        assert_only_shown_as_down(&world, service, "writes fail on");
    }
}

#[test]
fn object_storage_is_down_once_its_writable_disks_are_no_quorum() {
    let mut world = running(FORMAT_5, json!({ "files": { "kind": "s3" } }));
    let members = members_of(&world, "files");
    fill_disk_of(&mut world, members[0]);
    assert!(world.shown("files").health.word < HealthWord::Down, "{:?}", world.shown("files").health);
    fill_disk_of(&mut world, members[1]);
    assert_only_shown_as_down(&world, "files", "No space left on device");
}

#[test]
fn a_redis_that_is_out_of_memory_is_down() {
    let mut world = World::with_redis(1, [11, 21, 31]);
    world.state.services.get_mut(&name("cache")).unwrap().formed = true;
    for id in members_of(&world, "cache") {
        report(&mut world, id, |seen| drop(seen.facts.insert("state".to_owned(), "ok".to_owned())));
    }
    let (primary, _) = world.state.members_of(&name("cache"))[&21];
    report(&mut world, primary, |seen| drop(seen.facts.insert("memory-full".to_owned(), "yes".to_owned())));
    assert_only_shown_as_down(&world, "cache", "rejects writes");
}

#[test]
fn a_strict_primary_without_a_standby_is_down_even_if_no_write_check_can_connect() {
    let strict = json!({ "kind": "postgres", "mode": "ha", "synchronous": true, "synchronous_strict": true });
    let mut world = running(FORMAT_5, json!({ "pg-main": strict }));
    let primary = world.leaders[&name("pg-main")];
    for id in members_of(&world, "pg-main") {
        report(&mut world, id, |seen| {
            seen.ready = id == primary;
            seen.facts.insert("connections-full".to_owned(), "yes".to_owned());
        });
    }
    assert_only_shown_as_down(&world, "pg-main", "writes are blocked");
}

#[test]
fn a_status_that_is_not_current_shows_nothing_as_healthy_or_ready() {
    let mut view = status(&upgraded().0.state);
    view.withdraw_health();
    view.withdraw_health();
    for service in &view.services {
        let reasons: Vec<_> = service.health.reasons.iter().map(ToString::to_string).collect();
        assert_eq!(reasons, ["the state is not current; last known: healthy"]);
        assert_eq!(service.health.word, HealthWord::Unknown);
        assert!(service.members.iter().all(|member| !member.ready && member.state == "unknown"));
    }
    assert!(view.services[0].members.iter().any(|member| member.primary));
}
