//! Host mounts and a member's own egress, from the spec to the host plan.

use muster_model::host_mount::{HOST_ACCESS_FEATURE, HostMount, HostSource};
use muster_model::plan::OPTIONS_FEATURE;
use serde_json::{Value, json};

use super::app_secrets::{app, plan_of, upgraded};
use super::*;
use crate::describe::host_access::restored_mount;
use crate::kinds::kind;
use crate::state::OperationKind;

fn platform(grants: &Value, web: Value) -> Arc<PlatformSpec> {
    let spec =
        json!({ "muster": 1, "platform": "demo", "host_mounts": grants, "services": { "web": app(web) } });
    Arc::new(serde_json::from_value(spec).unwrap())
}

fn with_certs(path: &str) -> Arc<PlatformSpec> {
    platform(&json!({ "certs": path }), json!({ "host_mounts": [{ "name": "certs", "path": "/certs" }] }))
}

fn applied(world: &mut World, spec: &Arc<PlatformSpec>) -> HostPlan {
    world.apply_spec(spec);
    world.run_for(Millis::seconds(30));
    plan::published(&world.state, &host_id(1)).unwrap()
}

#[test]
fn a_changed_grant_is_planned_and_rolled_out_although_the_service_is_unchanged() {
    let mut world = upgraded(1);
    applied(&mut world, &with_certs("/etc/ssl/certs"));
    let plan = plan_of(&world, &with_certs("/srv/certs"));
    let change = &plan.changes[0];
    assert_eq!((change.what.as_str(), change.to.as_deref()), ("host mount certs", Some("/srv/certs")));
    assert_eq!(plan.sections[0].lines, ["web: host mount `certs` lets it read /srv/certs at /certs"]);
    let mount = HostMount { source: HostSource::Path("/srv/certs".into()), path: "/certs".into() };
    assert_eq!(
        applied(&mut world, &with_certs("/srv/certs")).members[0].rendered.options.host_mounts,
        [mount]
    );
    assert_eq!(world.restarts.len(), 2);
}

#[test]
fn the_audit_log_names_the_grants() {
    let mut world = upgraded(1);
    let what = CommandKind::ApplySpec { spec: with_certs("/srv/certs"), yaml: "".into(), at: None };
    world.command(&Command::from_actor("ann".to_owned(), None, what)).unwrap();
    let log = serde_json::to_string(&world.state.audit).unwrap();
    assert!(log.contains("granting host mounts certs=/srv/certs"), "{log}");
}

#[test]
fn an_agent_without_the_feature_gets_no_such_plan_and_format_2_takes_no_grant() {
    let egress = platform(&json!({}), json!({ "networks": ["monnet"], "egress": true }));
    for spec in [with_certs("/srv/certs"), egress] {
        assert!(!plan_of(&World::new(1), &spec).refusals.is_empty());
        assert_eq!(plan_of(&upgraded(1), &spec).sections[0].code, "less-protected");
        let plan = applied(&mut upgraded(1), &spec);
        let features = [OPTIONS_FEATURE, HOST_ACCESS_FEATURE].map(str::to_owned);
        assert_eq!(plan.unsupported_feature(&features[..1]), Some(HOST_ACCESS_FEATURE));
        assert_eq!(plan.unsupported_feature(&features), None);
    }
}

#[test]
fn a_rollback_that_attaches_a_mount_needs_an_admin_and_the_grant() {
    let (mut world, web, back) = (upgraded(1), name("web"), OperationKind::Rollback);
    applied(&mut world, &with_certs("/srv/certs"));
    applied(&mut world, &platform(&json!({ "certs": "/srv/certs" }), json!({})));
    assert_eq!(restored_mount(&world.state, &web, &back), Some("certs"));
    assert_eq!(reconcile::rollback_refusal(&world.state, &web, &back), None);
    applied(&mut world, &platform(&json!({}), json!({})));
    assert!(reconcile::rollback_refusal(&world.state, &web, &back).unwrap().contains("no longer granted"));
}

#[test]
fn a_mount_needs_a_grant_or_a_built_in_name_and_a_free_path() {
    let errors = |web: Value| {
        let spec = platform(&json!({ "certs": "/srv/certs" }), web);
        let problems = kind("app").unwrap().validate(&name("web"), &spec.services[&name("web")], &spec);
        problems.into_iter().map(|problem| problem.path).collect::<Vec<_>>()
    };
    let mount = |name: &str, path: &str| json!({ "volumes": ["data:/data"], "host_mounts": [{ "name": name, "path": path }] });
    assert_eq!(errors(mount("root-fs", "/host")), [""; 0]);
    assert_eq!(errors(mount("cert", "/certs")), ["host_mounts.0.name"]);
    for path in ["/data", "/muster/web", "/proc", "certs"] {
        assert_eq!(errors(mount("certs", path)), ["host_mounts.0.path"], "{path}");
    }
    assert_eq!(errors(json!({ "egress": false })), ["egress"], "the network proxy allows it anyway");
}
