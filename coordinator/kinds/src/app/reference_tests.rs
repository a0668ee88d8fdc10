//! References to secrets and connections: what they render, and what they cannot reach.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::spec::SecretSpec;
use serde_json::{Value, json};

use super::App;
use crate::golden::{Scene, compare, name, peer, platform, spec};
use crate::kind::{Configurable, Kind, tls};

/// An app that uses `db` as the user `secret`, and another app; the secrets `key` and `smtp` are declared.
fn scene(mut settings: Value) -> Scene {
    (settings["kind"], settings["image"], settings["networks"]) =
        ("app".into(), "a:1".into(), json!(["dbnet"]));
    settings["uses"] = json!([{ "service": "db", "user": "secret" }, "api"]);
    let json = settings.to_string();
    let db =
        r#"{"kind":"postgres","users":[{"name":"secret"}],"databases":[{"name":"shop","owner":"secret"}]}"#;
    let api = r#"{"kind":"app","image":"a:1","networks":["dbnet"]}"#;
    let mut platform = platform(&[("it", &json), ("db", db), ("api", api), ("other", db)]);
    for secret in ["key", "smtp"] {
        platform.secrets.insert(name(secret), SecretSpec { external: true, ..SecretSpec::default() });
    }
    let (peers, children) = (vec![peer(1, 30, 22)], BTreeMap::new());
    Scene {
        platform,
        service: name("it"),
        spec: spec(&json),
        peers,
        children,
        owner: None,
        joins_existing: false,
    }
}

fn wrong_at(scene: &Scene) -> Vec<String> {
    App.validate(&scene.service, &scene.spec, &scene.platform)
        .into_iter()
        .map(|problem| problem.path)
        .collect()
}

#[test]
fn only_values_with_a_secret_bypass_docker() {
    let scene = scene(json!({
        "env": {
            "DATABASE_URL": "${uses:db.url}", "DB_PASSWORD": "${uses:db.password}", "APP_KEY": "base64:${secret:key}",
            "DB_ADDRESS": "${uses:db.host}:${uses:db.port}", "API": "http://${uses:api.host}", "SHELL": "${X:-y} $${"
        },
        "files": [{ "path": "/etc/app.conf", "content": "password=${uses:db.password}\n" }],
        "secrets": ["key", { "source": "smtp", "target": "/etc/smtp", "mode": "0440" }, { "source": "key", "target": "app_key" }]
    }));
    assert_eq!(wrong_at(&scene), [""; 0]);
    let rendered = scene.render(0);
    assert_eq!(
        Vec::from_iter(rendered.options.secret_env.keys()),
        ["APP_KEY", "DATABASE_URL", "DB_PASSWORD"]
    );
    assert_eq!(Vec::from_iter(rendered.env.values()), ["http://api", "db:5432", "${X:-y} $${"]);
    let needed = BTreeSet::from(["_secret/key", "_secret/smtp", "db/user-secret"].map(String::from));
    assert_eq!(App.startup_secrets(&scene.spec, &scene.platform), needed);
    compare("app/secrets", &rendered);
}

#[test]
fn a_reference_to_the_ca_brings_its_file() {
    let mut scene = scene(json!({ "env": { "CA": "${uses:db.ca}" } }));
    let rendered = scene.render(0);
    assert_eq!(rendered.env["CA"], tls::CA_FILE);
    assert_eq!(rendered.files.iter().filter(|file| file.path == tls::CA_FILE).count(), 1);
    scene.platform.services.get_mut(&name("db")).unwrap().settings.insert("tls".to_owned(), "none".into());
    assert_eq!(wrong_at(&scene), ["env.CA"]);
}

#[test]
fn no_text_reaches_a_secret_of_a_service() {
    for text in [
        "${secret:db/superuser}",
        "${secret:/ca-key}",
        "${secret:_registry/docker.io}",
        "${secret:../db/superuser}",
        "${secret:key@previous}",
        "${secret:${secret:db/superuser}}",
        "${secret:db/superuser${secret:key}",
        "${secret:db/superuser",
        "${${uses:db.user}:db/superuser}",
        "${sec${uses:db.nothing}ret:db/superuser}",
        "${uses:db.superuser}",
        "${uses:api.password}",
        "${uses:db}",
    ] {
        let scene = scene(json!({ "env": { "A": text }, "files": [{ "path": "/a", "content": text }] }));
        assert_eq!(wrong_at(&scene), ["env.A", "files.0.content"], "{text}");
        // A rollback renders a spec that was validated against another platform.
        let rendered = scene.render(0);
        assert!(
            !rendered.files[0].content.contains("${secret:") && rendered.options.secret_env.is_empty(),
            "{text}"
        );
    }
}

#[test]
fn a_secret_must_be_declared_and_cannot_be_an_argument() {
    for (settings, path) in [
        (json!({ "env": { "A": "${secret:kye}" } }), "env.A"),
        (json!({ "secrets": ["nothing"] }), "secrets.0"),
        (json!({ "secrets": ["key", "key"] }), "secrets.1"),
        (json!({ "secrets": [{ "source": "key", "target": "../x" }] }), "secrets.0.target"),
        (json!({ "secrets": [{ "source": "key", "target": "/muster/ca.pem" }] }), "secrets.0.target"),
        (json!({ "entrypoint": "app ${uses:db.password}" }), "entrypoint"),
    ] {
        assert_eq!(wrong_at(&scene(settings)), [path]);
    }
}

#[test]
fn shell_variables_named_like_references_stay_literal() {
    let script = "echo ${uses:-none} ${uses:0:3}";
    let command = json!(["sh", "-c", format!("{script} ${{secret:-none}}")]);
    let scene = scene(
        json!({ "command": command, "env": { "A": script }, "files": [{ "path": "/a", "content": script }] }),
    );
    assert_eq!(wrong_at(&scene), [""; 0]);
    let rendered = scene.render(0);
    assert_eq!((rendered.env["A"].as_str(), rendered.files[0].content.as_str()), (script, script));
}

#[test]
fn what_was_literal_in_0_1_stays_literal_with_a_warning() {
    let text = "${uses:other.password}";
    let argv = ["app", "--key=${secret:key}", "${uses:db.url}"];
    let scene = scene(json!({
        "command": argv, "probe": { "exec": { "argv": argv } },
        "env": { "A": text }, "files": [{ "path": "/a", "content": text }]
    }));
    assert_eq!(wrong_at(&scene), [""; 0]);
    let rendered = scene.render(0);
    assert_eq!(rendered.command, argv);
    assert_eq!((rendered.env["A"].as_str(), rendered.files[0].content.as_str()), (text, text));
    assert_eq!(App.requires(&scene.spec), []);
    let warnings = App.warnings(&scene.spec);
    let subjects: Vec<&str> = warnings.iter().filter_map(|line| line.split('`').nth(1)).collect();
    assert_eq!(subjects, ["command", "probe", "${uses:other...}"]);
}
