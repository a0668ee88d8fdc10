//! Tests of the settings `depends_on` and `jobs`.

use serde_json::{Value, json};

use crate::app::App;
use crate::golden::{name, platform_of};
use crate::kind::Kind;

/// The errors of the app `web` with these settings, beside the apps `api` and `worker`.
fn problems(settings: &Value, api: &Value) -> Vec<(String, String)> {
    let app = |settings: &Value| {
        let mut app = json!({ "kind": "app", "image": "demo/web:1" });
        app.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        app
    };
    let worker = app(&json!({ "depends_on": ["web"] }));
    let platform = platform_of(json!({ "web": app(settings), "api": app(api), "worker": worker }));
    let found = App.validate(&name("web"), &platform.services[&name("web")], &platform);
    found.into_iter().map(|problem| (problem.path, problem.message)).collect()
}

#[track_caller]
fn refused(settings: &Value, path: &str, message: &str) {
    let found = problems(settings, &json!({}));
    assert!(matches!(&found[..], [(at, text)] if at == path && text.contains(message)), "{found:?}");
}

#[test]
fn dependencies_are_a_list_or_a_mapping_of_known_services() {
    for good in [json!(["api"]), json!({ "api": null }), json!({ "api": { "condition": "service_started" } })]
    {
        assert_eq!(problems(&json!({ "depends_on": good }), &json!({})), []);
    }
    let completed = json!({ "api": { "condition": "service_completed_successfully" } });
    for (written, path, message) in [
        (json!(["api", "apj"]), "depends_on.1", "`apj` is not defined"),
        (json!(["api", "api"]), "depends_on.1", "listed twice"),
        (json!([7]), "depends_on.0", "expected the name"),
        (json!("api"), "depends_on", "expected a list"),
        (completed, "depends_on.api.condition", "never completes"),
        (json!({ "api": { "required": false } }), "depends_on.api.required", "not supported"),
    ] {
        refused(&json!({ "depends_on": written }), path, message);
    }
}

#[test]
fn a_cycle_is_refused_at_the_entry_that_leads_into_it() {
    refused(&json!({ "depends_on": ["web"] }), "depends_on.0", "cycle: web -> web");
    refused(&json!({ "depends_on": ["api", "worker"] }), "depends_on.1", "cycle: web -> worker -> web");
    let through_api = problems(&json!({ "depends_on": { "api": {} } }), &json!({ "depends_on": ["worker"] }));
    let expected = ("depends_on.api".to_owned(), "dependency cycle: web -> api -> worker -> web".to_owned());
    assert_eq!(through_api, [expected]);
    let uses = json!([{ "service": "worker" }]);
    assert_eq!(problems(&json!({ "uses": uses }), &json!({})), [], "`uses` alone is no order");
    let jobs = json!({ "migrate": { "command": ["migrate"], "run": "before-rollout" } });
    refused(&json!({ "uses": uses, "jobs": jobs }), "uses.0", "cycle: web -> worker -> web");
}

#[test]
fn an_error_in_a_job_names_its_field() {
    let daily = |key: &str, value: Value| json!({ "command": ["x"], "schedule": "@daily", key: value });
    for (job, path, message) in [
        (json!({ "command": ["x"] }), "jobs.j", "neither"),
        (json!({ "run": "manual" }), "jobs.j", "`command` is missing"),
        (daily("run", json!("before-rollout")), "jobs.j.schedule", "exclude each other"),
        (daily("schedule", json!("0 3 * *")), "jobs.j.schedule", "five fields"),
        (daily("schedule", json!("@reboot")), "jobs.j.schedule", "five fields"),
        (daily("schedule", json!("61 * * * *")), "jobs.j.schedule", "0..=59"),
        (daily("schedule", json!("0 0 30 2 *")), "jobs.j.schedule", "never matches"),
        (daily("timezone", json!("../../etc/passwd")), "jobs.j.timezone", "unknown time zone"),
        (daily("timeout", json!("0s")), "jobs.j.timeout", "out of range"),
        (daily("image", json!("Not An Image")), "jobs.j.image", "invalid image"),
        (daily("env", json!({ "1A": "b" })), "jobs.j.env.1A", "invalid variable"),
        (daily("resources", json!({ "pids": 1 })), "jobs.j.resources.pids", "too low"),
    ] {
        refused(&json!({ "jobs": { "j": job } }), path, message);
    }
    let inherited = json!({ "env": { "1A": "b" }, "jobs": { "j": daily("env", json!({ "B": "c" })) } });
    refused(&inherited, "env.1A", "invalid variable");
    refused(&json!({ "update": { "drain": "2h" } }), "update.drain", "out of range");
}

#[test]
fn a_job_inherits_the_container_but_not_what_concerns_replicas() {
    let platform = platform_of(json!({ "web": {
        "kind": "app", "image": "demo/web:1", "command": ["serve"], "env": { "A": "1", "B": "2" },
        "ports": [{ "port": 80 }], "probe": { "tcp": { "port": 80 } }, "resources": { "memory": "64MiB" },
        "volumes": [{ "name": "data", "path": "/data", "nocopy": false }],
        "jobs": { "tidy": { "command": ["tidy"], "env": { "B": "3" }, "schedule": "@hourly" } },
    } }));
    let children = App.children(&name("web"), &platform.services[&name("web")]);
    let [tidy] = &children[..] else { panic!("{children:?}") };
    let mut settings = (*tidy.spec.settings).clone();
    assert!(settings.remove("job").is_some());
    let volumes = json!([{ "name": "data", "path": "/data", "from": "web", "read_only": false }]);
    let expected = json!({ "image": "demo/web:1", "command": ["tidy"], "env": { "A": "1", "B": "3" }, "volumes": volumes });
    assert_eq!(Value::from(settings), expected);
    assert_eq!(tidy.spec.resources, platform.services[&name("web")].resources);
}
