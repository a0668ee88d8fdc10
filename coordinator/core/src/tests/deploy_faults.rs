//! Deploys that fail late, overlap or leave statements running, and images that too few hosts have.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use muster_model::ids::Revision;
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::time::{Millis, Timestamp};
use muster_property::committed;

use super::deploys::{SPEC, apply, deploy, deployed, settle};
use super::runs::{is_at, members};
use super::{World, name};
use crate::facts::backends::backends;
use crate::model::rollback::Scope;
use crate::review::{revisions, what_if};
use crate::state::command::CommandKind;
use crate::state::format::{decode_state, encode_state};
use crate::state::{OperationKind, State};

fn blue_green() -> String {
    SPEC.replace("    update: { deadline: 20s }", "    update: { deadline: 20s, strategy: blue-green }")
}

fn routed_images(state: &State) -> Vec<&str> {
    let members = backends(state, &name("web")).into_iter().map(|peer| &state.members[&peer.member]);
    members.map(|member| member.rendering.as_ref().unwrap().rendered.image.as_str()).collect()
}

#[test]
fn a_member_that_exits_after_its_soak_holds_the_deploy_and_fails_it_only_if_that_recurs() {
    for (app, recurs) in [("web", false), ("web", true), ("worker", true)] {
        let mut world = deployed();
        deploy(&mut world, "shop:3", "shop:3");
        world.run_until("one has passed", |state| {
            routed_images(state).contains(&"shop:3") && is_at(state, "worker", "shop:3", 1)
        });
        let (first, _) = world.state.members_of(&name(app))[&1];
        world.programs.exits.insert(first, (1, true));
        world.rounds(50);
        assert_eq!(world.state.holder(&name("web")).unwrap().1.status.code(), "deploy-member-unstable");
        let history = revisions::history(&world.state, &name(app), &world.state.services[app], world.now);
        assert_eq!(history.unready.len(), 1);
        world.programs.exits.extend(recurs.then_some((first, (3, false))));
        world.rounds(3);
        world.programs.exits.retain(|_, _| !recurs);
        settle(&mut world, if recurs { "shop:2" } else { "shop:3" });
    }
}

#[test]
fn a_deploy_replaces_only_those_that_began_before_it() {
    let mut world = deployed();
    let start = world.now;
    world.rounds(10);
    let accepted = [("shop:3", 1), ("shop:4", 2), ("shop:4", 4), ("shop:5", 3)].map(|(image, second)| {
        let content = Content::Local { fingerprint: image.to_owned(), architecture: "amd64".to_owned() };
        let pins = [(name("web"), Pin { image: image.to_owned(), content })].into();
        let began: Option<Timestamp> = Some(start.after(Millis::seconds(second)));
        world.propose(CommandKind::Deploy { pins, commits: Default::default(), began }).is_ok()
    });
    assert_eq!(accepted, [true, true, true, false]);
}

#[test]
fn a_blue_green_deploy_never_mixes_versions_even_if_a_host_is_lost() {
    for loses_host in [false, true] {
        let mut world = deployed();
        apply(&mut world, &blue_green());
        settle(&mut world, "shop:2");
        deploy(&mut world, "shop:3", "shop:3");
        world.run_until("both start", |state| state.members.of(&name("web")).count() == 4);
        if loses_host {
            world.down(world.host_of_first("web"));
        }
        world.run_until("it ends", |state| {
            assert_eq!(BTreeSet::from_iter(routed_images(state)).len(), 1);
            is_at(state, "web", "shop:3", 2)
        });
        let web = members(&world.state, "web");
        assert_ne!(web[0].host, web[1].host);
    }
}

#[test]
fn a_paused_rollback_does_not_block_a_removal() {
    let mut world = deployed();
    deploy(&mut world, "shop:2", "never:3");
    world.rounds(8);
    settle(&mut world, "shop:2");
    world.request("worker", OperationKind::RollbackTo { revision: Revision(3), scope: Scope::Image });
    world.await_pause("worker");
    world.must(CommandKind::RemoveService { service: name("worker"), destroy: true });
    world.run_until("removed", |state| !state.services.contains_key("worker"));
}

/// Only the host of the worker reports its image.
pub(super) fn prune(world: &mut World) {
    let own = members(&world.state, "worker")[0].host.clone();
    for (id, host) in &mut world.state.hosts {
        let facts = Arc::make_mut(&mut host.facts);
        facts.architecture = "amd64".to_owned();
        facts.fingerprints = Some(Vec::from_iter((*id == own).then(|| "shop:2".to_owned())));
    }
}

#[test]
fn status_and_whatif_count_the_copies_of_an_image() {
    let mut world = deployed();
    let host = [members(&world.state, "worker")[0].host.clone()];
    let repair = |world: &World| {
        what_if::hosts_down(&world.state, &host, world.now, &[]).services.pop().unwrap().repair
    };
    prune(&mut world);
    assert_eq!(repair(&world), "when the host returns, or after `muster image push shop:2`");
    assert!(world.shown_notices().concat().contains("the image of worker is only on host"));
    world.state.hosts.values_mut().for_each(|host| Arc::make_mut(&mut host.facts).fingerprints = None);
    assert_eq!(repair(&world), "elsewhere, at once");
    assert!(!world.shown_notices().concat().contains("the image of"));
}

#[test]
fn a_statement_that_cannot_be_cancelled_is_stored_and_reported_until_it_ends() {
    let mut world = deployed();
    apply(
        &mut world,
        &(blue_green()
            + "    uses: [pg-main]
  pg-main: { kind: postgres }
"),
    );
    world.rounds(8);
    settle(&mut world, "shop:2");
    (world.programs.exit, world.refusing) = (Some(137), true);
    deploy(&mut world, "shop:3", "shop:3");
    world.rounds(200);
    assert!(world.shown_notices().concat().contains("session 42 on pg-main/1 cannot be cancelled"));

    prune(&mut world);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/state-5-deploys.json");
    let State { format, hosts, statements, .. } = world.state.clone();
    let services = world.state.services.iter().filter(|(name, _)| name.as_str() == "web");
    let services = services.map(|(name, row)| (name.clone(), row.clone())).collect();
    let bytes =
        committed(&file, || encode_state(&State { format, hosts, services, statements, ..State::default() }));
    let stored = decode_state(&bytes).unwrap();
    assert!(
        encode_state(&stored) == bytes
            && stored.statements.len() == 1
            && stored.services["web"].history.deploy_began.is_some()
    );

    (world.refusing, world.settled) = (false, None);
    world.run_until("it has ended", |state| state.statements.is_empty() && state.tasks.is_empty());
    let events = world.state.events.iter().filter(|event| event.text.contains("session 42 on pg-main/1"));
    assert_eq!(events.count(), 1);
}
