//! Growth from `mode: single`: what a plan says and refuses, and when the service can go back. The simulator runs the rest.

use std::sync::Arc;

use muster_model::observed::TaskOutcome;
use muster_model::spec::PlatformSpec;
use muster_model::view::{HealthWord, PlanView};
use serde_json::{Value, json};

use super::{World, all_ready, name, spec};
use crate::facts::growth::addressed_spec;
use crate::facts::{kind_of, service_facts};
use crate::kind::{ProcedureStep, growth};
use crate::model::procedure::OPERATOR_CONFIRMATION;
use crate::reconcile::{self, Reconciler, rollback_of, rollback_refusal};
use crate::review::dry_run;
use crate::state::command::CommandKind;
use crate::state::format::STATE_FORMAT;

const KINDS: [(&str, &str); 2] = [("mariadb", "ha"), ("redis", "replicated")];

fn shop(kind: &str, mode: &str) -> Arc<PlatformSpec> {
    spec(json!({ "shop": { "kind": kind, "mode": mode } }))
}

fn plan(world: &World, spec: &Arc<PlatformSpec>) -> PlanView {
    dry_run::plan(&world.state, spec, &Default::default(), world.now, &[])
}

fn refusal(world: &World, spec: &Arc<PlatformSpec>) -> String {
    plan(world, spec)
        .refusals
        .iter()
        .map(|one| format!("{}: {}; {}\n", one.path, one.message, one.help))
        .collect()
}

/// A single member that serves, on three hosts.
fn single(kind: &str, upgraded: bool) -> World {
    let mut world = World::new(3);
    if upgraded {
        world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    }
    world.apply_spec(&shop(kind, "single"));
    world.run_until("it serves", |state| state.services[&name("shop")].formed && all_ready(state));
    world
}

/// Runs everything but operations, so that the growth does not advance.
fn place_and_start(world: &mut World) {
    let wanted = ["expand", "blocks", "place", "render", "start", "publish"];
    let wanted: Vec<Reconciler> =
        reconcile::ALL.iter().filter(|(name, _)| wanted.contains(name)).map(|(_, it)| *it).collect();
    for _ in 0..4 {
        for reconciler in &wanted {
            for command in reconciler.look(&world.state, world.now) {
                world.command(&command).ok();
            }
        }
        world.agents();
    }
}

#[test]
fn a_plan_shows_the_pause_and_the_final_layout() {
    for (kind, mode) in KINDS {
        let view = plan(&single(kind, true), &shop(kind, mode));
        assert_eq!(view.refusals, []);
        assert!(view.placement.iter().any(|line| line.starts_with("shop/2 -> ")), "{:?}", view.placement);
        assert!(
            view.warnings.iter().any(|line| line.contains("restarts shop/1 once")),
            "{:?}",
            view.warnings
        );
    }
    let world = single("mariadb", true);
    assert_eq!(refusal(&world, &spec(json!({ "shop": { "kind": "mariadb", "survive": "host" } }))), "");
    assert!(
        refusal(&world, &spec(json!({ "shop": { "kind": "mariadb", "members": 5 } })))
            .contains("3 of 5 members")
    );
}

#[test]
fn growth_needs_format_3_and_a_member_that_serves() {
    for (kind, mode) in KINDS {
        assert!(refusal(&single(kind, false), &shop(kind, mode)).contains("needs Muster 0.2.0"));
        let mut world = single(kind, true);
        world.state.members.values_mut().for_each(|member| member.observed = None);
        assert!(refusal(&world, &shop(kind, mode)).contains("its only member is not ready"));
    }
    assert!(
        refusal(&single("redis", true), &shop("redis", "cluster")).contains("only `mode: single` can grow")
    );
}

#[test]
fn the_founder_stays_alone_and_reachable_and_can_go_back_until_the_growth_is_complete() {
    for (kind, mode) in KINDS {
        let (mut world, service) = (single(kind, true), name("shop"));
        let before = Arc::clone(&world.state.services[&service].spec);
        world.apply_spec(&shop(kind, mode));
        place_and_start(&mut world);
        assert_eq!(world.state.members_of(&service).len(), 1);
        assert_eq!(addressed_spec(&world.state, &service), Some(&*before));
        let facts = service_facts(&world.state, &service, world.now).unwrap();
        assert_eq!(
            kind_of(&world.state.services[&service]).unwrap().health(&facts).word,
            HealthWord::Degraded
        );
        let back = |world: &World| {
            let rollback = rollback_refusal(&world.state, &service, &rollback_of(&world.state, &service));
            [refusal(world, &shop(kind, "single")), rollback.unwrap_or_default()]
        };
        assert_eq!(back(&world), ["", ""]);

        // It was re-created, has served, and is down now.
        for member in world.state.members.values_mut().filter(|member| member.is_of(&service)) {
            (member.rendering, member.observed) = (member.pending.take(), None);
        }
        assert!(
            back(&world).iter().all(|why| why.contains("cannot change to `mode: single`")),
            "{:?}",
            back(&world)
        );
    }
}

#[test]
fn tables_that_galera_does_not_replicate_safely_are_named_before_the_server_stops() {
    let (mut world, service) = (single("mariadb", true), name("shop"));
    world.apply_spec(&shop("mariadb", "ha"));
    place_and_start(&mut world);
    let facts = service_facts(&world.state, &service, world.now).unwrap();
    let kind = kind_of(&world.state.services[&service]).unwrap().procedures().unwrap();
    let procedure = kind.due(&facts).unwrap();
    let done = |label: &str, answer: String| (label.to_owned(), TaskOutcome::Done { answer });
    let after = |tables: &Value, confirmed: String| {
        kind.proceed(
            &facts,
            &procedure,
            &[done(OPERATOR_CONFIRMATION, confirmed), done("check", tables.to_string())],
        )
    };
    let goes_on =
        |step: ProcedureStep| matches!(step, ProcedureStep::Record { key, .. } if key == growth::RECORD);
    assert!(
        matches!(kind.proceed(&facts, &procedure, &[]), ProcedureStep::Task { label, .. } if label == "check")
    );
    assert!(goes_on(after(&json!({ "engines": "", "keyless": "" }), String::new())));
    for (tables, can_be_confirmed) in [
        (json!({ "engines": "app.log (MyISAM)", "keyless": "" }), false),
        (json!({ "engines": "", "keyless": "app.log" }), true),
    ] {
        let ProcedureStep::NeedsOperator { reason, .. } = after(&tables, String::new()) else {
            panic!("{tables}")
        };
        assert!(reason.text().contains("app.log"));
        assert_eq!(goes_on(after(&tables, reason.identity())), can_be_confirmed);
    }
}

#[test]
fn the_target_of_a_copy_needs_the_buckets_and_users_of_its_source() {
    let source = r#"{"kind":"s3","mode":"single","buckets":[{"name":"photos","versioning":true}],"users":[{"name":"web"}],
        "claims":[{"user":"wiki","database":"wiki"}]}"#;
    let messages = |target: &str| -> Vec<String> {
        crate::kinds::golden::problems(target, &[("old", source)])
            .into_iter()
            .map(|problem| problem.message)
            .collect()
    };
    let fits = r#"{"kind":"s3","copy_from":"old","buckets":[{"name":"photos","versioning":true}],"users":[{"name":"web"}]}"#;
    assert!(messages(fits).is_empty());
    let lacking = messages(r#"{"kind":"s3","copy_from":"old","buckets":[{"name":"photos"}]}"#);
    assert!(
        matches!(&lacking[..], [bucket, user] if bucket.contains("`photos`") && user.contains("`web`")),
        "{lacking:?}"
    );
    for wrong in ["it", "nobody"] {
        assert!(messages(&fits.replace("old", wrong))[0].contains("is not another s3 service"));
    }
}

#[test]
fn the_copier_has_the_root_passwords_only_as_files() {
    let mut world = World::new(3);
    let target = json!({ "kind": "s3", "copy_from": "old", "tls": "required" });
    let both = spec(json!({ "old": { "kind": "s3", "mode": "single" }, "new": target }));
    assert!(refusal(&world, &both).contains("`copy_from`, as written here, needs Muster 0.2.0"));
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    let after = dry_run::trial(&world.state, &both, world.now);
    let rendered = &after.members_of(&name("new-copy"))[&1].1.rendering.as_ref().unwrap().rendered;
    crate::kinds::golden::compare("s3/copy", rendered);
    assert!(rendered.env.is_empty() && rendered.ports.is_empty());
}
