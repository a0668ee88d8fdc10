//! Services that share a volume: placement, following the owner, drains and removal.

use muster_model::view::Scheduling;
use serde_json::{Value, json};

use super::app_secrets::{app, plan_of, serves, upgraded};
use super::*;
use crate::review::app_review::removal_refusal;
use crate::state::OperationKind;
use crate::status::view;

fn media() -> Value {
    json!({ "name": "media", "path": "/media", "from": "web" })
}

/// The owner `web`, and `cron` with these settings, which sorts first.
fn pair(cron: Value) -> Arc<PlatformSpec> {
    spec(json!({ "cron": app(cron), "web": app(json!({ "volumes": ["media:/media"] })) }))
}

fn running(spec: &Arc<PlatformSpec>) -> World {
    let mut world = upgraded(3);
    assert_eq!(plan_of(&world, spec).refusals, []);
    world.apply_spec(spec);
    world.run_until("both serve", |state| serves(state, "web") && serves(state, "cron"));
    world
}

fn host(state: &State, service: &str) -> HostId {
    state.members_of(&name(service))[&1].1.host.clone()
}

/// Whether the service serves on the host of `web`, with the volume of its present member.
fn shares(state: &State, service: &str) -> bool {
    let (owner, borrower) = (state.members_of(&name("web")), state.members_of(&name(service)));
    let Some(((id, owner), (_, borrower))) = owner.get(&1).zip(borrower.get(&1)) else { return false };
    let mounted = borrower.rendering.iter().flat_map(|it| &it.rendered.options.shared_volumes);
    borrower.host == owner.host && mounted.map(|volume| volume.owner).eq([*id]) && serves(state, service)
}

fn replace_lost_owner(world: &mut World) -> usize {
    let lost = (1..=3).find(|number| host_id(*number) == host(&world.state, "web")).unwrap();
    world.down(lost);
    world.run_for(Millis::seconds(120));
    assert_eq!(host(&world.state, "cron"), host_id(lost), "it stays with the volume");
    let kind = OperationKind::Replace { slot: 1, confirm_lost: true };
    let id =
        world.must(CommandKind::StartOperation { service: name("web"), kind, seen: None }).operation.unwrap();
    assert_eq!(world.await_end(id.0), OperationState::Done);
    lost
}

#[test]
fn the_owner_is_placed_where_its_borrower_can_run_too() {
    let world = running(&pair(json!({ "volumes": [media()], "place": { "hosts": ["vps-3"] } })));
    assert!(shares(&world.state, "cron"));
    assert_eq!(host(&world.state, "web"), host_id(3));

    let big = |settings: Value| {
        let mut settings = app(settings);
        settings["resources"] = json!({ "memory": "5GiB" });
        settings
    };
    let too_big = spec(
        json!({ "cron": big(json!({ "volumes": [media()] })), "web": big(json!({ "volumes": ["media:/m"] })) }),
    );
    let refusals = plan_of(&upgraded(3), &too_big).refusals;
    assert!(refusals.iter().any(|refusal| refusal.path == "services.web.resources.memory"), "{refusals:?}");
}

#[test]
fn a_borrower_follows_a_replaced_owner() {
    let mut world = running(&pair(json!({ "volumes": [media()] })));
    let lost = replace_lost_owner(&mut world);
    world.run_until("it follows", |state| shares(state, "cron"));
    assert_ne!(host(&world.state, "cron"), host_id(lost));
}

#[test]
fn a_borrower_with_its_own_volumes_is_never_moved_automatically() {
    let mut world = running(&pair(json!({ "volumes": [media(), "own:/own"] })));
    let member = world.state.members_of(&name("cron"))[&1].0;
    replace_lost_owner(&mut world);
    world.run_for(Millis::seconds(120));
    assert_eq!(world.state.members_of(&name("cron"))[&1].0, member);
    let cron = view::service(&world.state, &view::Local::default(), &name("cron")).unwrap();
    assert_eq!(cron.health.reasons[0].code(), "shared-volumes-on-other-host");
    let kind = OperationKind::Replace { slot: 1, confirm_lost: true };
    world.must(CommandKind::StartOperation { service: name("cron"), kind, seen: None });
    world.run_until("it follows", |state| shares(state, "cron"));
}

#[test]
fn a_running_service_moves_to_a_volume_unless_it_has_data() {
    let mut world = running(&pair(json!({})));
    assert_ne!(host(&world.state, "cron"), host(&world.state, "web"));
    let sharing = pair(json!({ "volumes": [media()] }));
    assert_eq!(plan_of(&world, &sharing).placement.len(), 1);
    world.apply_spec(&sharing);
    world.run_until("it moves", |state| shares(state, "cron"));

    let world = running(&pair(json!({ "volumes": ["own:/own"] })));
    let refusals = plan_of(&world, &pair(json!({ "volumes": ["own:/own", media()] }))).refusals;
    assert_eq!(
        refusals.iter().map(|refusal| refusal.path.as_str()).collect::<Vec<_>>(),
        ["services.cron.volumes"]
    );
}

#[test]
fn a_new_owner_goes_to_the_data_of_its_borrower() {
    let mut world = upgraded(3);
    world.apply_spec(&spec(json!({ "cron": app(json!({ "volumes": ["own:/own"] })) })));
    world.run_until("it serves", |state| serves(state, "cron"));
    world.apply_spec(&pair(json!({ "volumes": ["own:/own", media()] })));
    world.run_until("they share", |state| shares(state, "cron"));
}

#[test]
fn a_cordon_does_not_keep_a_borrower_from_its_volume() {
    let mut world = running(&pair(json!({})));
    let at = host(&world.state, "web");
    world.must(CommandKind::SetScheduling { host: at, scheduling: Scheduling::Cordoned, outage: false });
    world.apply_spec(&pair(json!({ "volumes": [media()] })));
    world.run_until("it moves", |state| shares(state, "cron"));
}

#[test]
fn neither_a_drain_nor_a_removal_separates_them() {
    let mut world = running(&pair(json!({ "volumes": [media()] })));
    let (at, member) = (host(&world.state, "web"), world.state.members_of(&name("cron"))[&1].0);
    world.must(CommandKind::SetScheduling {
        host: at.clone(),
        scheduling: Scheduling::Draining,
        outage: false,
    });
    world.run_for(Millis::seconds(120));
    assert!(shares(&world.state, "cron") && world.state.members_of(&name("cron"))[&1].0 == member);
    assert!(reconcile::stays(&world.state, &name("cron"), 1, &at, world.now).is_some());

    assert!(removal_refusal(&world.state, &name("web")).unwrap().contains("`cron`"));
    world.must(CommandKind::RemoveService { service: name("cron"), destroy: true });
    assert_eq!(removal_refusal(&world.state, &name("web")), None);
}
