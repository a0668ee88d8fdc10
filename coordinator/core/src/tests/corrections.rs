//! MariaDB members of 0.2.0 keep their containers until their owner accepts the corrections.

use muster_model::plan::Rendered;
use muster_model::view::PlanView;
use muster_spec::Parsed;
use muster_spec::catalog::Supplied;

use super::*;
use crate::review::dry_run;
use crate::spec::spec_file::{self, Options};
use crate::state::command::Verb;
use crate::state::format::FORMAT_4;
use crate::state::{Member, OperationKind, Rendering};

/// The golden rendering `mariadb/defaults-2` of 0.2.0.
const RELEASED: &str = include_str!("../../fixtures/rendered-3-mariadb.json");

fn yaml(settings: &str) -> String {
    format!(
        "muster: 1\nplatform: demo\nservices:\n  shop: {{ kind: mariadb, metrics: true, query_statistics: false, {settings} }}\n"
    )
}

fn apply(world: &mut World, settings: &str, upgrade_members: bool) -> PlanView {
    let (yaml, supplied) = (yaml(settings), Supplied { upgrade_members, ..Supplied::default() });
    let present = world.state.spec().map(Arc::as_ref);
    let options = Options { present, supplied: Some(&supplied), ..Options::default() };
    let Parsed { spec, places } = spec_file::parse_with(&yaml, &options).unwrap();
    let spec = Arc::new(spec);
    let plan = dry_run::plan(&world.state, &spec, &places, world.now, &[]);
    assert_eq!(plan.refusals, []);
    world.must(CommandKind::ApplySpec { spec, yaml: yaml.into(), at: None });
    plan
}

fn offer(plan: &PlanView) -> Vec<String> {
    plan.sections.iter().filter(|it| it.code == "corrections").flat_map(|it| it.lines.clone()).collect()
}

/// A running cluster with the released rendering, in which only names and addresses are replaced.
fn released() -> World {
    let mut world = World::new(3);
    world.must(CommandKind::RaiseFormat { to: FORMAT_4 });
    apply(&mut world, "", false);
    world.run_until("ready", |state| servers(state).len() == 3 && all_ready(state));
    world.run_for(Millis::seconds(5));
    let platform = world.state.platform.as_ref().unwrap().id.clone();
    let ids: Vec<MemberId> = world.state.members.of(&name("shop")).map(|(id, _)| id).collect();
    for id in ids {
        let row = world.state.members.get_mut(id).unwrap();
        let text = RELEASED
            .replace("p0123456789abcdef", &platform)
            .replace("orders-1-4", &format!("shop-{}-{id}", row.slot.index))
            .replace("orders", "shop")
            .replace("172.31.10.18", &row.addresses[0].address.to_string());
        let (rendered, stored): (Rendered, _) =
            (serde_json::from_str(&text).unwrap(), row.rendering.as_mut().unwrap());
        stored.container_hash = rendered.container_hash();
        stored.hash = Rendering::hash(&rendered, stored.guard.as_deref());
        stored.rendered = rendered.into();
    }
    world.join(4);
    world.run_for(Millis::seconds(5));
    world.restarts.clear();
    assert_eq!(corrected(&world.state), [false; 3]);
    world
}

fn servers(state: &State) -> Vec<&Member> {
    state.members_of(&name("shop")).into_values().map(|(_, member)| member).collect()
}

fn rendered(member: &Member) -> &Rendered {
    &member.rendering.as_ref().unwrap().rendered
}

fn has_text(member: &Member, path: &str, text: &str) -> bool {
    rendered(member).files.iter().any(|file| file.path == path && file.content.contains(text))
}

/// For each slot, whether its scripts are no longer the released ones.
fn corrected(state: &State) -> Vec<bool> {
    let scripts =
        |it: &Rendered| Vec::from_iter(it.files.iter().filter(|file| file.path.ends_with(".py")).cloned());
    let old = scripts(&serde_json::from_str(RELEASED).unwrap());
    servers(state).into_iter().map(|member| scripts(rendered(member)) != old).collect()
}

fn has_pending(state: &State) -> bool {
    state.members.values().any(|member| member.pending.is_some())
}

fn render_once(world: &mut World) {
    let (_, render) = reconcile::ALL.iter().find(|(name, _)| *name == "render").unwrap();
    for command in render.look(&world.state, world.now) {
        let _ = world.command(&command);
    }
}

/// Moves the member of slot 3 to another address.
fn move_peer(world: &mut World) {
    let id = world.state.members_of(&name("shop"))[&3].0;
    let row = world.state.members.get_mut(id).unwrap();
    let address = &mut row.addresses[0].address;
    *address = (u32::from(*address) + 5).into();
    let address = address.to_string();
    (row.rendering, row.pending, row.started) = (None, None, false);
    render_once(world);
    assert!(servers(&world.state).iter().all(|it| has_text(it, "/muster/peers.cnf", &address)));
}

#[test]
fn a_moved_peer_is_corrected_and_the_others_only_learn_its_address() {
    let mut world = released();
    move_peer(&mut world);
    assert_eq!(corrected(&world.state), [false, false, true]);
    assert!(servers(&world.state).iter().all(|member| member.pending.is_none()));
}

#[test]
fn a_reloaded_change_restarts_nothing() {
    let mut world = released();
    let plan = apply(&mut world, "users: [{ name: app }, { name: report }]", false);
    assert!(plan.changes.iter().all(|change| change.mark == "~"), "{:?}", plan.changes);
    world.run_for(Millis::seconds(5));
    assert!(servers(&world.state).iter().all(|it| has_text(it, "/muster/member.json", "report")));
    assert_eq!((corrected(&world.state), world.restarts.len()), (vec![false; 3], 0));
}

#[test]
fn rebuilt_and_stopped_members_keep_their_containers() {
    for started in [true, false] {
        let mut world = released();
        for row in world.state.members.values_mut().filter(|row| row.slot.service == name("shop")) {
            row.started = started;
            // An agent's plan does not contain the inputs.
            row.rendering.as_mut().unwrap().inputs.clear();
        }
        render_once(&mut world);
        assert!(servers(&world.state).iter().flat_map(|row| &row.rendering).all(|it| !it.inputs.is_empty()));
        assert_eq!((corrected(&world.state), has_pending(&world.state)), (vec![false; 3], false));
    }
}

#[test]
fn a_plan_offers_the_corrections_until_they_are_accepted() {
    let mut world = released();
    let plan = apply(&mut world, "", false);
    assert_eq!(plan.changes, []);
    assert!(offer(&plan)[0].starts_with("shop/mariadb-supervisor (normal, rolling restart)"));

    let plan = apply(&mut world, "", true);
    let changes: Vec<_> = plan.changes.iter().map(|it| (it.mark.as_str(), it.what.as_str())).collect();
    assert_eq!((changes, offer(&plan).len()), (vec![("+/-", "service shop: corrections")], 0));
    world
        .run_until("updated", |state| corrected(state) == [true; 3] && state.holder(&name("shop")).is_none());
    assert_eq!(world.restarts.len(), 3);
    for upgrade_members in [false, true] {
        let plan = apply(&mut world, "", upgrade_members);
        assert_eq!((plan.changes.len(), offer(&plan).len()), (0, 0));
    }
}

#[test]
fn a_reload_is_taken_alone_and_a_restart_is_listed_until_the_last_member_has_it() {
    let mut world = released();
    assert!(world.pending_updates().contains("shop/mariadb-donor-tls (reload)"));
    world.take_update("shop/mariadb-donor-tls");
    world.run_for(Millis::seconds(30));
    assert!(world.restarts.is_empty() && !world.pending_updates().contains("donor"));
    world.take_update("shop/mariadb-supervisor");
    world.run_until("one is updated", |state| corrected(state).contains(&true));
    assert!(world.pending_updates().contains("supervisor"));
    world.run_until("all are", |state| corrected(state) == [true; 3]);
    assert_eq!(world.pending_updates(), "");
}

#[test]
fn members_that_wait_for_their_turn_learn_a_new_address() {
    let mut world = released();
    apply(&mut world, "", true);
    world.run_until("pending", has_pending);
    move_peer(&mut world);
    assert_eq!(corrected(&world.state)[..2], [false; 2]);
}

#[test]
fn a_rollback_spares_the_members_that_were_not_updated() {
    let mut world = released();
    apply(&mut world, "", true);
    world.run_until("one is updated", |state| corrected(state).contains(&true));
    let before = corrected(&world.state);
    let (operation, _) = world.state.holder(&name("shop")).unwrap();
    world.must(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
    world.await_end(operation.0);
    let rollback = world.request("shop", OperationKind::Rollback);
    assert_eq!(world.await_end(rollback.0), OperationState::Done);
    assert_eq!((corrected(&world.state), has_pending(&world.state)), (before, false));
    assert!(!offer(&apply(&mut world, "", false)).is_empty());
}

#[test]
fn a_change_that_needs_new_containers_brings_the_corrections() {
    let mut world = released();
    assert!(offer(&apply(&mut world, "resources: { pids: 2000 }", false)).is_empty());
    world.run_until("updated", |state| corrected(state) == [true; 3]);
}

#[test]
fn corrections_are_stored_only_by_the_flag_and_in_format_4() {
    let path =
        |settings, options| spec_file::parse_with(&yaml(settings), &options).unwrap_err().remove(0).path;
    assert_eq!(path("corrections: [a]", Options::default()), "services.shop.corrections");
    let supplied = Supplied { upgrade_members: true, ..Supplied::default() };
    assert_eq!(path("", Options { supplied: Some(&supplied), format: 3, ..Options::default() }), "services");
}

#[test]
fn the_stored_form_of_accepted_corrections_is_stable() {
    let text = include_str!("../../fixtures/service-4-corrections.json").trim_end();
    let spec: muster_model::spec::ServiceSpec = serde_json::from_str(text).unwrap();
    assert_eq!(Vec::from_iter(&spec.corrections), [crate::kinds::corrections(&spec)[0].code]);
}
