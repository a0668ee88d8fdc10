//! What the manifest of Jenkins renders. The keys are those of its plugins' sources; Jenkins itself is not run.

use muster_model::plan::Rendered;
use serde_json::{Value, json};

use super::app_secrets::serves;
use super::claims::{apply_file, errors, world};
use super::*;
use crate::spec::spec_file;

const KEYCLOAK: &str =
    "  auth: { kind: keycloak, host: auth.example.com, realm: { name: shop, groups: [admins] } }\n";

fn file(settings: &str, others: &str) -> String {
    format!(
        "muster: 1\nplatform: demo\nsecrets: {{ deploy: {{ generate: 16 }} }}\nservices:\n  edge: {{ kind: gateway }}\n  \
         ci: {{ kind: jenkins, host: ci.example.com, {settings} }}\n{others}"
    )
}

fn rendered(settings: &str, others: &str) -> Rendered {
    let mut world = world();
    apply_file(&mut world, &file(settings, others));
    world.run_until("it serves", |state| serves(state, "ci"));
    let (_, member) = world.state.members_of(&name("ci"))[&1];
    Rendered::clone(&member.rendering.as_ref().unwrap().rendered)
}

fn text<'a>(rendered: &'a Rendered, path: &str) -> Option<&'a str> {
    rendered.files.iter().find(|file| file.path.ends_with(path)).map(|file| file.content.as_str())
}

fn yaml(rendered: &Rendered, path: &str) -> Value {
    muster_spec::generated::value(text(rendered, path).unwrap()).unwrap()
}

fn plugins(rendered: &Rendered) -> Vec<&str> {
    text(rendered, "plugins.txt").unwrap().lines().collect()
}

#[test]
fn without_keycloak_only_the_generated_admin_can_log_in() {
    let rendered = rendered("", "");
    let expected = json!({
        "jenkins": {
            "numExecutors": 2,
            "slaveAgentPort": -1,
            "securityRealm": { "local": {
                "allowsSignup": false, "users": [{ "id": "muster-admin", "password": "${secret:ci/admin}" }],
            } },
            "authorizationStrategy": { "globalMatrix": { "entries": [
                { "user": { "name": "muster-admin", "permissions": ["Overall/Administer"] } },
            ] } },
        },
        "unclassified": { "location": { "url": "https://ci.example.com/" } },
    });
    assert_eq!(yaml(&rendered, "muster.yaml"), expected);
    assert_eq!(plugins(&rendered), ["configuration-as-code", "matrix-auth", "git", "workflow-aggregator"]);
    assert_eq!(text(&rendered, "user.yaml"), None);
}

#[test]
fn with_keycloak_groups_get_their_permissions_and_tokens_take_the_internal_route() {
    let settings = "builder_groups: [staff, admins], viewer_groups: [staff, 'all users'], plugins: ['matrix-auth:3.2.8']";
    let rendered = rendered(settings, &format!("{KEYCLOAK}  metrics: {{ kind: prometheus }}\n"));
    let jenkins = &yaml(&rendered, "muster.yaml")["jenkins"];
    let server = &jenkins["securityRealm"]["oic"]["serverConfiguration"]["manual"];
    assert_eq!(server["issuer"], "https://auth.example.com/realms/shop");
    assert_eq!(server["tokenServerUrl"], "http://auth:8080/realms/shop/protocol/openid-connect/token");
    let entries = jenkins["authorizationStrategy"]["globalMatrix"]["entries"].as_array().unwrap();
    let last_permission = |entry: &Value| {
        json!([entry["group"]["name"], entry["group"]["permissions"].as_array().unwrap().last()])
    };
    let expected = json!([
        ["muster-local-admin", "Overall/Administer"],
        ["admins", "Overall/Administer"],
        ["staff", "Job/Workspace"],
        ["all users", "Job/Read"],
    ]);
    assert_eq!(entries.iter().map(last_permission).collect::<Value>(), expected);
    assert_eq!(plugins(&rendered), ["configuration-as-code", "oic-auth", "prometheus", "matrix-auth:3.2.8"]);
}

#[test]
fn the_users_configuration_replaces_keys_and_never_conflicts_with_them() {
    let own = json!({
        "jenkins": { "numExecutors": 0, "systemMessage": "a: \"b\"\n${deploy}", "securityRealm": { "ldap": {} } },
        "unclassified": { "location": { "url": "https://other.example.com/" } },
    });
    let rendered = rendered(&format!("secrets: [deploy], casc: {own}"), KEYCLOAK);
    assert_eq!(yaml(&rendered, "user.yaml"), own);
    let ours = yaml(&rendered, "muster.yaml");
    assert_eq!(
        ours["jenkins"].as_object().unwrap().keys().collect::<std::collections::BTreeSet<_>>().len(),
        2,
        "{ours}"
    );
    assert!(
        ours["jenkins"]["authorizationStrategy"].is_object() && ours.get("unclassified").is_none(),
        "{ours}"
    );
    assert!(text(&rendered, "/run/secrets/deploy").is_some() && !plugins(&rendered).contains(&"oic-auth"));
}

#[test]
fn text_that_jenkins_would_interpret_is_refused_at_its_field() {
    for (settings, field) in [
        ("admin_groups: ['${readFile:/x}']", "admin_groups"),
        ("plugins: ['git:1:https://example.com/git.hpi']", "plugins"),
        ("plugins: ['git --war']", "plugins"),
        ("plugins: ['git:']", "plugins"),
        ("casc: { jenkins: hello }", "casc.jenkins"),
        ("secrets: [other]", "secrets"),
    ] {
        let yaml = file(settings, "");
        let found = spec_file::parse(&yaml).err().unwrap_or_else(|| errors(&yaml));
        let is_there = |one: &muster_model::view::Diagnostic| {
            one.line == 6 && one.path.starts_with(&format!("services.ci.{field}"))
        };
        assert!(found.first().is_some_and(is_there), "{settings}: {found:?}");
    }
}
