//! Pins through adoption, new content and rollback; origins of names; copies; stored formats.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use muster_model::image::pin::{ImageProblem, ProblemCode};
use muster_model::image::query::{ImagePlan, Inventory, LocalImage, MemberImage, NamedImage, Pin};
use muster_model::observed::HostFacts;
use muster_model::spec::PlatformSpec;
use muster_model::time::{Millis, Timestamp};
use muster_property::committed;
use serde_json::json;

use super::*;
use crate::plan::{published, secret_names};
use crate::review::image_review::*;
use crate::state::OperationKind;
use crate::state::command::{Command, CommandKind};
use crate::state::format::{
    FORMAT_4, PINS_FORMAT, decode_command, decode_state, encode_command, encode_state,
};
use crate::tests::{World, all_ready, host_id, name, spec};

const APP: &str = "registry.example/shop:1";
const POSTGRES: &str = "muster/postgres:15";

fn id(digit: char) -> String {
    format!("sha256:{}", digit.to_string().repeat(64))
}

fn local(digit: char) -> Content {
    Content::Local { fingerprint: id(digit), architecture: "amd64".to_owned() }
}

fn pulled(digit: char) -> Content {
    Content::Registry { repository: "registry.example/shop".to_owned(), digest: id(digit) }
}

fn web() -> Arc<PlatformSpec> {
    spec(json!({ "web": { "kind": "app", "image": APP, "replicas": 3 } }))
}

/// The first `hosts` agents are upgraded, and so is the state.
fn upgrade(world: &mut World, hosts: usize) {
    for host in (1..=hosts).map(host_id) {
        let row = &world.state.hosts[&host];
        let (architecture, features) = ("amd64".to_owned(), vec![PINS_FEATURE.to_owned()]);
        let facts = Arc::new(HostFacts { architecture, features, ..(*row.facts).clone() });
        let (boot, engine) = (row.boot.clone().unwrap(), row.engine);
        world.must(CommandKind::HostFacts { host, boot, facts, engine, conditions: Vec::new() });
    }
    world.must(CommandKind::RaiseFormat { to: PINS_FORMAT });
}

fn running_web(upgraded: usize) -> World {
    let mut world = World::new(3);
    world.apply_spec(&web());
    world.run_until("ready", |state| state.members.len() == 3 && all_ready(state));
    upgrade(&mut world, upgraded);
    world
}

fn pin_command(need: Need, content: Content) -> CommandKind {
    let pin = Pin { image: need.image, content };
    CommandKind::PinImage { service: need.service, revision: need.revision, replaces: need.pinned, pin }
}

fn pin_all(world: &mut World, content: &Content) {
    for need in needs(&world.state) {
        world.must(pin_command(need, content.clone()));
    }
}

fn apply_pinned(spec: Arc<PlatformSpec>, service: &str, image: &str, content: Content) -> CommandKind {
    let pins = BTreeMap::from([(name(service), Pin { image: image.to_owned(), content })]);
    CommandKind::ApplyPinnedSpec { spec, yaml: "".into(), at: None, pins }
}

/// For each host: the content that it has under `image`, and that its members run.
fn survey(state: &State, image: &str, hosts: &[(Option<char>, Option<char>)]) -> Survey {
    let inventory = |(number, (named, runs)): (usize, &(Option<char>, Option<char>))| {
        let host = host_id(number);
        let held = |digit: &char| LocalImage {
            fingerprint: id(*digit),
            architecture: "amd64".to_owned(),
            created: 0,
            digests: Vec::new(),
            volumes: Vec::new(),
            recipe: None,
        };
        let container = |digit| MemberImage { image: image.to_owned(), fingerprint: id(digit) };
        let inventory = Inventory {
            images: named.iter().chain(runs).map(held).collect(),
            names: named
                .map(|digit| (image.to_owned(), NamedImage { fingerprint: id(digit), pushed: None }))
                .into_iter()
                .collect(),
            members: state
                .members_on(&host)
                .filter_map(|(member, _)| Some((member, container((*runs)?))))
                .collect(),
            ..Inventory::default()
        };
        (host, inventory)
    };
    Survey((1..).zip(hosts).map(inventory).collect())
}

fn contents(world: &World) -> Vec<Content> {
    let planned = world.state.members.values().filter_map(|member| of_member(&world.state, member).current);
    planned.map(|image| image.content).collect()
}

fn reviewed(world: &World, survey: &Survey, found: &Result<Content, ImageProblem>) -> ImagePlan {
    let spec = world.state.spec().unwrap();
    let places = muster_spec::parse(&serde_json::to_string(spec).unwrap()).unwrap().places;
    let needs = needs_after(&world.state, spec, world.now).into_iter();
    let all: Vec<Reviewed> = needs.map(|need| Reviewed { need, found: found.clone() }).collect();
    review(&world.state, survey, (spec, &places), &all)
}

#[test]
fn an_existing_revision_adopts_what_most_members_run_and_restarts_nothing() {
    let mut world = running_web(3);
    let (need, restarts) = (needs(&world.state).remove(0), world.restarts.len());
    let hosts = [(Some('c'), Some('a')), (Some('c'), Some('a')), (Some('c'), Some('b'))];
    assert_eq!(adopt(&world.state, &survey(&world.state, APP, &hosts[..2]), &need), Adoption::Wait);
    let survey = survey(&world.state, APP, &hosts);
    assert_eq!(adopt(&world.state, &survey, &need), Adoption::Running(local('a')));
    world.must(pin_command(need.clone(), local('a')));
    assert!(world.propose(pin_command(need, local('b'))).is_err(), "decided before the first pin");
    world.run_for(Millis::seconds(60));
    assert_eq!((world.restarts.len(), contents(&world)), (restarts, vec![local('a'); 3]));
    let warnings = reviewed(&world, &survey, &Ok(local('a'))).warnings;
    assert!(matches!(&warnings[..], [only] if only.contains("runs different content")), "{warnings:?}");
}

#[test]
fn new_content_under_a_tag_is_one_revision_that_can_be_rolled_back() {
    let mut world = running_web(3);
    pin_all(&mut world, &pulled('a'));
    let before = world.restarts.len();
    world.must(apply_pinned(web(), "web", APP, pulled('a')));
    assert_eq!(world.state.services[&name("web")].revision, Revision(1), "the same content is no change");
    world.must(apply_pinned(web(), "web", APP, pulled('b')));
    world.lead();
    let waiting = world.state.members.values().find(|member| member.pending.is_some()).unwrap();
    let images = of_member(&world.state, waiting);
    assert_eq!([images.current.unwrap().content, images.next.unwrap().content], [pulled('a'), pulled('b')]);
    world.run_for(Millis::seconds(60));
    assert_eq!((world.restarts.len() - before, contents(&world)), (3, vec![pulled('b'); 3]));
    world.must(CommandKind::StartOperation {
        service: name("web"),
        kind: OperationKind::Rollback,
        seen: None,
    });
    world.run_for(Millis::seconds(60));
    assert_eq!((world.restarts.len() - before, contents(&world)), (6, vec![pulled('a'); 3]));
    assert_eq!(world.state.services[&name("web")].revision, Revision(3));
}

#[test]
fn pinning_the_first_content_again_spares_the_members_that_still_run_it() {
    let mut world = running_web(3);
    world.must(CommandKind::RaiseFormat { to: crate::state::format::FORMAT_5 });
    pin_all(&mut world, &pulled('a'));
    world.restarts.clear();
    world.must(apply_pinned(web(), "web", APP, pulled('b')));
    world.run_until("one has it", |state| {
        state.members.values().any(|it| it.seen().is_some_and(|seen| seen.revision == Revision(2)))
    });
    world.must(apply_pinned(web(), "web", APP, pulled('a')));
    world.run_for(Millis::seconds(60));
    assert_eq!((world.restarts.len(), contents(&world)), (2, vec![pulled('a'); 3]));
}

#[test]
fn hosts_keep_the_current_and_the_previous_content_and_the_drill_writer() {
    let mut world = running_web(3);
    pin_all(&mut world, &pulled('a'));
    for digit in ['b', 'c'] {
        world.must(apply_pinned(web(), "web", APP, pulled(digit)));
        world.run_for(Millis::seconds(60));
    }
    let kept = retained(&world.state);
    assert_eq!(
        ['a', 'b', 'c'].map(|digit| kept.contains(&pulled(digit).local_tag(APP).unwrap())),
        [false, true, true]
    );
    assert!(kept.contains(APP) && kept.contains(crate::kinds::WRITER_IMAGE));
}

#[test]
fn a_later_change_of_the_spec_keeps_the_content() {
    let mut world = running_web(3);
    pin_all(&mut world, &pulled('a'));
    let scaled =
        |replicas: u32| spec(json!({ "web": { "kind": "app", "image": APP, "replicas": replicas } }));
    world.must(apply_pinned(scaled(2), "web", APP, pulled('b')));
    assert_eq!(world.state.services[&name("web")].revision, Revision(2), "spec and content are one revision");
    world.run_for(Millis::seconds(60));
    let before = world.restarts.len();
    world.apply_spec(&scaled(3));
    world.run_for(Millis::seconds(60));
    assert_eq!((world.restarts.len() - before, contents(&world)), (1, vec![pulled('b'); 3]));
}

#[test]
fn apps_follow_their_tag_and_databases_wait_for_a_request() {
    let mut world = running_web(3);
    pin_all(&mut world, &pulled('a'));
    let plan = reviewed(&world, &Survey::default(), &Ok(pulled('b')));
    assert_eq!((plan.changes.len(), &plan.pins[&name("web")].content), (1, &pulled('b')));
    let down = ImageProblem {
        code: ProblemCode::Unreachable,
        registry: "registry.example".to_owned(),
        detail: String::new(),
    };
    let plan = reviewed(&world, &Survey::default(), &Err(down.clone()));
    assert_eq!(plan.unchecked, [name("web")].into());
    assert_eq!((plan.changes.len(), plan.warnings.len(), plan.refusals.len(), plan.pins.len()), (0, 1, 0, 0));

    let mut world = World::with_postgres();
    upgrade(&mut world, 3);
    pin_all(&mut world, &local('a'));
    assert!(reviewed(&world, &Survey::default(), &Err(down)).unchecked.is_empty());
    let plan = reviewed(&world, &Survey::default(), &Ok(local('b')));
    assert!(plan.changes.is_empty() && plan.pins.is_empty());
    assert!(
        plan.warnings[0].contains("muster service update pg-main --image muster/postgres:15"),
        "{plan:?}"
    );
}

#[test]
fn an_image_that_was_adopted_is_not_new_because_a_registry_has_it_too() {
    let mut world = running_web(3);
    pin_all(&mut world, &local('a'));
    let mut survey = survey(&world.state, APP, &[(Some('a'), Some('a')); 3]);
    survey.0.get_mut(&host_id(1)).unwrap().images[0].digests.push(id('d'));
    assert_eq!(reviewed(&world, &survey, &Ok(pulled('d'))).changes, []);
}

#[test]
fn an_older_agent_gets_no_plan_that_it_would_misread_and_is_named() {
    let mut world = running_web(2);
    pin_all(&mut world, &pulled('a'));
    world.run_for(Millis::seconds(5));
    let old = published(&world.state, &host_id(3)).unwrap();
    assert!(old.members[0].images.is_empty() && old.unsupported_feature(&[]).is_none());
    let plan = reviewed(&world, &Survey::default(), &Ok(pulled('b')));
    assert!(plan.pins.is_empty() && plan.refusals[0].message.contains("vps-3"), "{plan:?}");
    world.must(apply_pinned(web(), "web", APP, pulled('b')));
    world.run_for(Millis::seconds(60));
    let new = published(&world.state, &host_id(3)).unwrap();
    assert_eq!(new.unsupported_feature(&[]), Some(PINS_FEATURE));
    assert_eq!(new.unsupported_feature(&[PINS_FEATURE.to_owned()]), None);
}

#[test]
fn docker_hub_is_never_asked_for_own_or_pushed_images() {
    let state = State::default();
    let (none, mut settings) = (Survey::default(), ImageSettings::default());
    let repository = |origin| match origin {
        Origin::Registry { repository, .. } => Some(repository),
        Origin::Known(_) | Origin::Missing(_) => None,
    };
    for own in [POSTGRES, "docker.io/muster/postgres:15", &format!("muster/postgres@{}", id('a'))] {
        assert_eq!(
            none.origin(&settings, own, None),
            Origin::Missing(ImageProblem::local(ProblemCode::NotBuilt))
        );
    }
    assert_eq!(repository(none.origin(&settings, "shop:1", None)).unwrap(), "docker.io/library/shop");
    assert_eq!(repository(none.origin(&settings, "shop:1", Some(&local('a')))), None);
    let pushed = survey(&state, "shop:1", &[(Some('a'), None)]);
    assert_eq!(pushed.origin(&settings, "shop:1", None), Origin::Known(local('a')));
    settings.registry = Some("registry.example/m".to_owned());
    assert_eq!(repository(none.origin(&settings, POSTGRES, None)).unwrap(), "registry.example/m/postgres");
}

#[test]
fn a_deployed_image_comes_only_from_the_hosts() {
    let (image, settings) = ("deploy.invalid/web:0123456789ab", ImageSettings::default());
    let mut world = World::new(3);
    upgrade(&mut world, 3);
    let deployed = spec(json!({ "web": { "kind": "app", "image": image, "replicas": 3 } }));
    world.must(apply_pinned(deployed, "web", image, local('a')));
    world.run_until("ready", |state| state.members.len() == 3 && all_ready(state));
    let hosts = survey(&world.state, image, &[(Some('a'), None), (None, None)]);
    assert_eq!(hosts.origin(&settings, image, None), Origin::Known(local('a')));
    for absent in ["deploy.invalid/web:1", &format!("deploy.invalid/web@{}", id('a'))] {
        assert_eq!(
            hosts.origin(&settings, absent, None),
            Origin::Missing(ImageProblem::local(ProblemCode::NotPushed))
        );
    }
    assert!(sources(&world.state, &settings, "deploy.invalid/web").is_empty());
    assert!(copies(&world.state, &hosts)[0].tags.contains(image));
}

#[test]
fn the_latest_push_decides_where_hosts_differ() {
    let mut survey =
        survey(&State::default(), APP, &[(Some('b'), None), (Some('a'), None), (Some('b'), None)]);
    survey.0.get_mut(&host_id(2)).unwrap().names.get_mut(APP).unwrap().pushed = Some(Timestamp(5));
    assert_eq!(survey.named(APP), Some(local('a')));
    let fallback = |pinned| match survey.origin(&ImageSettings::default(), APP, Some(&pinned)) {
        Origin::Registry { fallback, .. } => fallback,
        other => panic!("{other:?}"),
    };
    assert_eq!([fallback(local('b')), fallback(pulled('c'))], [Some(local('a')), None]);
}

#[test]
fn a_login_reaches_only_hosts_that_pull_from_its_registry_and_never_a_mirror() {
    let mut world = World::new(4);
    upgrade(&mut world, 4);
    let mut mirrored = (*web()).clone();
    mirrored.images.mirrors.insert("registry.example".to_owned(), vec!["mirror.example/cache".to_owned()]);
    let secret = login_secret("registry.example");
    world.must(CommandKind::PutSecret {
        name: secret.clone(),
        sealed: "eA==".to_owned(),
        replaces: 0,
        certificate: None,
    });
    world.must(apply_pinned(Arc::new(mirrored), "web", APP, pulled('a')));
    world.run_until("ready", |state| state.members.len() == 3 && all_ready(state));
    let plans: Vec<_> = (1..=4).filter_map(|host| published(&world.state, &host_id(host))).collect();
    assert_eq!(plans.iter().filter(|plan| secret_names(plan).contains(&secret)).count(), 3);
    let image = plans.iter().find_map(|plan| plan.members.first()?.images.current.clone()).unwrap();
    let sources: Vec<_> =
        image.sources.iter().map(|source| (source.repository.as_str(), source.secret.is_some())).collect();
    assert_eq!(sources, [("mirror.example/cache/shop", false), ("registry.example/shop", true)]);
}

#[test]
fn own_images_are_copied_to_a_host_that_joins_and_an_apps_only_to_its_members() {
    let one_has_it = [(Some('a'), None), (None, None), (None, None), (None, None)];
    for (mut world, image, hosts) in [(World::with_postgres(), POSTGRES, 3), (running_web(3), APP, 2)] {
        world.join(4);
        upgrade(&mut world, 4);
        pin_all(&mut world, &local('a'));
        let orders = copies(&world.state, &survey(&world.state, image, &one_has_it));
        assert_eq!((orders.len(), &orders[0].from, orders[0].to.len()), (1, &vec![host_id(1)], hosts));
        assert_eq!(orders[0].tags.contains(image), image == POSTGRES);
    }
}

#[test]
fn a_failed_pull_gets_a_copy_of_the_content_that_was_recorded() {
    let mut world = running_web(3);
    pin_all(&mut world, &pulled('d'));
    let tag = pulled('d').local_tag(APP).unwrap();
    let hosts = |first, second, stalled: bool| {
        let mut survey = survey(&world.state, APP, &[first, second, (None, None)]);
        for image in survey.0.values_mut().flat_map(|inventory| &mut inventory.images) {
            image.digests.push(id('d'));
        }
        survey.0.get_mut(&host_id(3)).unwrap().stalled.extend(stalled.then(|| tag.clone()));
        survey
    };
    let (a, b) = ((None, Some('a')), (None, Some('b')));
    let (pulling, failed, disputed, changed) =
        (hosts(a, a, false), hosts(a, a, true), hosts(a, b, true), hosts(b, b, true));
    let not_run = hosts((Some('b'), None), (None, None), true);
    assert!(unrecorded_pulls(&world.state, &failed).is_empty(), "0.2 cannot read the command");
    world.must(CommandKind::RaiseFormat { to: FORMAT_4 });
    assert!([&disputed, &not_run].iter().all(|survey| unrecorded_pulls(&world.state, survey).is_empty()));
    assert!(copies(&world.state, &failed).is_empty());
    let records = [&failed, &changed].map(|survey| unrecorded_pulls(&world.state, survey));
    for record in records.into_iter().flatten() {
        world.must(CommandKind::RecordPull(record));
    }
    let (from, to) = (vec![host_id(1), host_id(2)], [host_id(3)].into());
    assert_eq!(
        copies(&world.state, &failed),
        [CopyOrder { fingerprint: id('a'), tags: [tag].into(), from, to }]
    );
    for survey in [pulling, disputed, changed] {
        assert!(
            copies(&world.state, &survey).is_empty() && unrecorded_pulls(&world.state, &survey).is_empty()
        );
    }
}

#[test]
fn a_pin_is_replaced_only_if_its_content_is_gone_and_nothing_runs() {
    let mut world = running_web(3);
    pin_all(&mut world, &local('a'));
    let need = needs(&world.state).remove(0);
    let lost = |hosts: &[_]| is_lost(&world.state, &survey(&world.state, APP, hosts), &need);
    let other = (Some('b'), None);
    assert!(lost(&[other; 3]));
    assert!(!lost(&[other; 2]), "a host has not responded");
    assert!(!lost(&[other, other, (Some('a'), None)]) && !lost(&[other, other, (None, Some('b'))]));
}

#[test]
fn format_3_is_read_and_written_without_loss() {
    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let mut world = World::with_postgres();
    upgrade(&mut world, 3);
    let mut spec = (**world.state.spec().unwrap()).clone();
    spec.images.registry = Some("registry.example".to_owned());
    let unresolved = Content::Unresolved { problem: Some(ImageProblem::local(ProblemCode::NotBuilt)) };
    let needs = needs(&world.state);
    let commands = [
        CommandKind::RaiseFormat { to: PINS_FORMAT },
        pin_command(needs[0].clone(), local('a')),
        pin_command(needs[1].clone(), unresolved),
        apply_pinned(Arc::new(spec), "pg-main", POSTGRES, pulled('b')),
        CommandKind::RemoveRegistryLogin { registry: "registry.example".to_owned() },
    ];
    let commands = commands.map(Command::internal);
    for command in &commands[..4] {
        world.command(command).unwrap();
    }
    world.lead();
    let state = committed(&fixture("state-3.json"), || encode_state(&world.state));
    let read = decode_state(&state).unwrap();
    assert!(read.pins_images() && encode_state(&read) == state);
    assert_eq!(read.services[&name("pg-main")].pins.get(POSTGRES, Revision(2)), Some(&pulled('b')));
    let lines =
        committed(&fixture("commands-3.jsonl"), || commands.each_ref().map(encode_command).join(&b'\n'));
    for line in lines.split(|byte| *byte == b'\n') {
        assert_eq!(encode_command(&decode_command(line).unwrap()), line);
    }
}

#[test]
fn a_volume_of_the_image_that_the_spec_does_not_mount_is_named() {
    let mut world = running_web(3);
    pin_all(&mut world, &local('a'));
    assert!(reviewed(&world, &survey(&world.state, APP, &[]), &Ok(pulled('b'))).has_unknown_volumes);
    let mut survey = survey(&world.state, APP, &[(Some('b'), Some('a'))]);
    for image in survey.0.values_mut().flat_map(|inventory| &mut inventory.images) {
        image.volumes =
            vec!["/tmp".to_owned(), if image.fingerprint == id('a') { "/old" } else { "/data" }.to_owned()];
    }
    let plan = reviewed(&world, &survey, &Ok(local('b')));
    let is_named =
        |new: &String, old: &String| new.contains("`VOLUME /data`") && old.contains("the files at /old");
    assert!(
        matches!(&plan.unmounted[..], [new, old] if is_named(new, old) && plan.warnings.contains(new)),
        "{plan:?}"
    );
}

#[test]
fn one_host_protects_the_current_and_the_previous_local_content() {
    let mut world = running_web(3);
    pin_all(&mut world, &local('a'));
    for content in [local('b'), pulled('c')] {
        world.must(apply_pinned(web(), "web", APP, content));
        world.run_for(Millis::seconds(60));
    }
    let digits = ['a', 'b'].map(|digit| muster_model::image::pin::tag_digits(&id(digit)));
    for host in [1, 2] {
        world.report(host, |facts| facts.fingerprints = Some(digits.to_vec()));
    }
    let all = |world: &World| {
        let of = |host| protected(&world.state, &host_id(host)).into_iter().map(move |tag| (host, tag));
        Vec::from_iter((1..=3).flat_map(of))
    };
    let (first, tag) = (all(&world)[0].0, local('b').local_tag(APP).unwrap());
    assert_eq!(all(&world), [(first, tag.clone())]);
    world.down(first);
    assert_eq!(all(&world), [(3 - first, tag)]);
}
