//! Keycloak, routes with `login` and apps with `oidc`, from the spec file to the members' renderings.

use muster_model::plan::{LEDGER_FEATURE, Rendered, SETUP_FEATURE, SetupAsk};
use muster_model::view::HealthWord;
use muster_spec::Parsed;
use serde_json::{Value, json};

use super::app_secrets::serves;
use super::claims::{apply_file, errors, plan_of};
use super::*;
use crate::facts::{kind_of, service_facts};
use crate::kinds::gateway;
use crate::spec::spec_file;

const AUTH: &str = "host: auth.example.com, realm: { groups: [staff, admins] }";
const LOGIN: &str =
    "routes: [{ host: a.example.com, login: [staff, admins] }, { host: a.example.com, path: /open }]";

/// Keycloak on line 6 unless `auth` is empty, and the app on line 7.
fn file(auth: &str, web: &str) -> String {
    let auth = if auth.is_empty() { String::new() } else { format!("  auth: {{ kind: keycloak, {auth} }}") };
    format!(
        "muster: 1\nplatform: demo\nsecrets: {{ key: {{ generate: 16 }} }}\nservices:\n  edge: {{ kind: gateway }}\n{auth}\n  \
         web: {{ kind: app, image: 'web:1', ports: [80], {web} }}\n"
    )
}

/// Each error as `LINE PATH: MESSAGE`.
fn diagnostics(yaml: &str) -> Vec<String> {
    let found = match spec_file::parse(yaml) {
        Ok(Parsed { spec, places }) => Some(errors(yaml))
            .filter(|found| !found.is_empty())
            .unwrap_or_else(|| gateway::validate::all(&spec, &places)),
        Err(found) => found,
    };
    found.iter().map(|one| format!("{} {}: {}", one.line, one.path, one.message)).collect()
}

fn running(yaml: &str) -> World {
    let mut world = World::for_apps(2);
    assert_eq!(diagnostics(yaml), [""; 0]);
    apply_file(&mut world, yaml);
    world.rounds(25);
    for service in world.state.services.keys() {
        assert!(serves(&world.state, service.as_str()), "{service}: {:#?}", world.state.operations);
    }
    world
}

fn rendered<'a>(world: &'a World, service: &str) -> &'a Rendered {
    let (_, member) = world.state.members_of(&name(service)).into_values().next().unwrap();
    &member.rendering.as_ref().unwrap().rendered
}

fn setup(world: &World) -> &SetupAsk {
    rendered(world, "auth").setup().unwrap()
}

fn owned_fields(world: &World, step: &str) -> Value {
    setup(world)
        .steps
        .iter()
        .find(|one| one.name == step)
        .unwrap_or_else(|| panic!("no {step}"))
        .fields
        .clone()
        .into()
}

fn traefik(world: &World) -> Value {
    let file = rendered(world, "edge").files.iter().find(|file| file.path.ends_with("routes.yml")).unwrap();
    muster_spec::parse_document::<Value>(&file.content).unwrap().0["http"].clone()
}

#[test]
fn bad_input_is_refused_at_its_field() {
    let route = |fields: &str| format!("routes: [{{ host: a.example.com, {fields} }}]");
    let realm = |fields: &str| format!("host: auth.example.com, realm: {{ {fields} }}");
    let of_web = [
        ("", route("login: true"), "routes.0.login: the spec has no identity provider"),
        ("", "oidc: {}".to_owned(), "oidc: the spec has no identity provider"),
        (AUTH, route("login: staf"), "routes.0.login: group `staf` is not declared"),
        (AUTH, route("login: 'staff,admins'"), "routes.0.login: invalid group name"),
        (AUTH, route("login: { groups: [] }"), "routes.0.login: expected 1 to 32 groups"),
        (AUTH, route("login: { group: staff }"), "routes.0.login"),
        (AUTH, route("login: true, redirect_https: false"), "routes.0.login: a login works only over HTTPS"),
        (
            AUTH,
            route("login: true, forward_auth: { service: web }"),
            "routes.0.login: `login` and `forward_auth`",
        ),
        (AUTH, "routes: [{ host: '*.example.com', login: true }]".to_owned(), "routes.0.login: a wildcard"),
        (
            AUTH,
            "oidc: { redirect_uris: [/callback] }".to_owned(),
            "oidc.redirect_uris.0: a path needs a route",
        ),
        (
            AUTH,
            "oidc: { redirect_uris: ['https://a.example.com*'] }".to_owned(),
            "oidc.redirect_uris.0: invalid URI",
        ),
        (AUTH, "oidc: { client_id: other }".to_owned(), "oidc.client_id"),
        (AUTH, "oidc: {}, env: { A: '${oidc:secret}' }".to_owned(), "env.A: `oidc` has no part `secret`"),
        (
            AUTH,
            "oidc: {}, networks: [dbnet]".to_owned(),
            "uses.0.service: `auth` is in none of this service's networks",
        ),
    ];
    let of_auth = [
        (realm("name: master"), "realm.name"),
        (realm("groups: ['a/b']"), "realm.groups.0: invalid name"),
        (realm("groups: [a, { name: a }]"), "realm.groups.0: `a` is listed twice"),
        (realm("groups: [{ name: a, roles: [b] }]"), "realm.groups.0.roles.0: role `b` is not declared"),
        (realm("users: [{ name: Alice }]"), "realm.users.0.name: invalid name"),
        (realm("users: [{ name: alice, groups: [a] }]"), "realm.users.0.groups.0: group `a` is not declared"),
        (realm("users: [{ name: alice, password: hunter2 }]"), "realm.users.0.password"),
        (realm("clients: [{ name: web }]"), "realm.clients.0.name: service `web` already has this client"),
        (realm("clients: [{ name: admin-cli }]"), "realm.clients.0.name"),
        (realm("clients: [{ name: a, redirect_uris: ['https://a*'] }]"), "realm.clients.0.redirect_uris.0"),
        (realm("options: { users: [] }"), "realm.options.users"),
        (format!("{AUTH}, database: {{ mode: triple }}"), "database.mode"),
        (format!("{AUTH}, admin: {{ host: admin.example.com }}"), "admin"),
        (format!("{AUTH}, https_port: 8443"), "routes.0: gateway `edge` serves HTTPS on port 443"),
    ];
    let of_web = of_web.map(|(auth, web, start)| (file(auth, &web), format!("7 services.web.{start}")));
    let of_auth = of_auth.map(|(auth, start)| (file(&auth, "oidc: {}"), format!("6 services.auth.{start}")));
    let wrong = of_web.iter().chain(&of_auth).map(|(yaml, start)| (start, diagnostics(yaml)));
    let wrong: Vec<_> =
        wrong.filter(|(start, found)| !found.first().is_some_and(|one| one.starts_with(*start))).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_route_with_login_asks_the_proxy_and_fails_closed_without_it() {
    assert!(!running(&file(AUTH, "")).state.services.contains_key(&name("auth-login")));
    let mut world = running(&file(AUTH, LOGIN));
    assert_eq!(
        owned_fields(&world, "client auth-login")["redirectUris"],
        json!(["https://a.example.com/.muster/login/callback"])
    );
    let http = traefik(&world);
    let check = &http["middlewares"]["web_2_auth"]["forwardAuth"];
    assert!(check["address"].as_str().unwrap().ends_with("/?allowed_groups=staff,admins"), "{http:#}");
    assert_eq!(
        http["routers"]["web_2_https"]["middlewares"],
        json!(["web_2_auth", "web_2_cookies", "retry"])
    );
    assert_eq!(http["routers"]["web_2_login_https"]["service"], "auth-login_4180_http");
    assert_eq!(http["routers"]["web_3_https"]["middlewares"], json!(["anonymous", "web_3_cookies", "retry"]));
    assert_eq!(
        http["middlewares"]["anonymous"]["headers"]["customRequestHeaders"]["X_Auth.Request-User"],
        ""
    );

    world.must(CommandKind::RemoveService { service: name("auth-login"), destroy: true });
    world.rounds(6);
    assert_eq!(traefik(&world)["middlewares"]["web_2"]["plugin"]["respond"]["status"], 503);
}

#[test]
fn a_client_gets_its_parts_and_only_an_app_with_oidc_has_references() {
    let env = "env: { ID: '${oidc:client-id}', KEY: '${oidc:client-secret}', URL: '${oidc:token-url}' }";
    let world =
        running(&file(AUTH, &format!("{LOGIN}, oidc: {{ redirect_uris: [/cb, 'app://cb'] }}, {env}")));
    let web = rendered(&world, "web");
    assert_eq!((&*web.env["ID"], &*web.options.secret_env["KEY"]), ("web", "${secret:auth/client-web}"));
    assert_eq!(web.env["URL"], "http://auth:8080/realms/main/protocol/openid-connect/token");
    assert!(web.files.iter().any(|file| file.path == "/etc/hosts" && file.content.ends_with(" auth\n")));
    let client = owned_fields(&world, "client web");
    assert_eq!(client["redirectUris"], json!(["https://a.example.com/cb", "app://cb"]));
    assert_eq!(client["secret"], "${secret:auth/client-web}");

    assert_eq!(rendered(&running(&file(AUTH, env)), "web").env["KEY"], "${oidc:client-secret}");
}

#[test]
fn changes_to_the_realm_the_routes_and_the_members_restart_nothing() {
    let mut world = running(&file(&format!("{AUTH}, replicas: 2"), LOGIN));
    let before: Vec<MemberId> = world.state.members.iter().map(|(id, _)| *id).collect();
    world.restarts.clear();
    let users = "users: [{ name: alice, first_name: '{a} \"', password: key, groups: [staff] }]";
    let auth = format!("host: auth.example.com, replicas: 3, realm: {{ groups: [staff, admins], {users} }}");
    apply_file(&mut world, &file(&auth, "routes: [{ host: b.example.com, login: true }]"));
    world.rounds(25);
    assert_eq!(world.state.members_of(&name("auth")).len(), 3);
    assert!(before.iter().all(|id| world.state.members.contains_key(id)));
    assert!(world.restarts.iter().all(|(id, _)| !before.contains(id)), "{:?}", world.restarts);
    assert!(setup(&world).steps.iter().any(|step| step.name == "group staff of user alice"));
    assert_eq!(owned_fields(&world, "user alice")["firstName"], "{a} \"");
}

#[test]
fn the_service_is_degraded_until_the_newest_steps_have_succeeded() {
    let mut world = running(&file(AUTH, ""));
    let (auth, id) = (name("auth"), setup(&world).id.clone());
    let mut facts = service_facts(&world.state, &auth, world.now).unwrap();
    let kind = kind_of(&world.state.services[&auth]).unwrap();
    for (fact, value, word, code) in [
        ("setup", id.as_str(), HealthWord::Healthy, None),
        ("setup", "earlier", HealthWord::Degraded, Some("setup-pending")),
        ("setup-error", "group staff: POST returned 500", HealthWord::Degraded, Some("setup-failed")),
    ] {
        facts.members[0].seen.as_mut().unwrap().facts = [(fact.to_owned(), value.to_owned())].into();
        let health = kind.health(&facts);
        assert_eq!((health.word, health.reasons.first().map(Reason::code)), (word, code));
        assert_eq!(kind.has_accounts(&facts), code.is_none());
    }
    let host = facts.members[0].host.clone();
    world.round();
    let plan = plan::published(&world.state, &host).unwrap();
    let features =
        [muster_model::plan::OPTIONS_FEATURE, muster_model::image::pin::PINS_FEATURE].map(str::to_owned);
    assert_eq!(plan.unsupported_feature(&features), Some(SETUP_FEATURE));
    let features = [&features[..], &[SETUP_FEATURE.to_owned()]].concat();
    assert_eq!(plan.unsupported_feature(&features), Some(LEDGER_FEATURE));
}

#[test]
fn login_pages_admit_the_clients_of_their_routes_at_no_higher_rate() {
    let (office, home) = ("allow: [192.0.2.0/24]", "allow: [198.51.100.7]");
    let (slow, fast) = ("rate_limit: { average: 60, period: 1h }", "rate_limit: { average: 5 }");
    let both = json!(["192.0.2.0/24", "198.51.100.7/32"]);
    for (first, second, allowed, average) in [
        (format!("{office}, {slow}"), format!("{office}, {fast}"), json!(["192.0.2.0/24"]), json!(5)),
        (office.to_owned(), format!("{home}, {fast}"), both, json!(5)),
        (format!("{office}, {fast}"), slow.to_owned(), Value::Null, json!(60)),
        (format!("{office}, {slow}"), String::new(), Value::Null, Value::Null),
    ] {
        let routes = format!(
            "routes: [{{ host: a.example.com, login: true, {first} }}, {{ host: a.example.com, path: /open }}, \
             {{ host: a.example.com, path: /b, login: true, {second} }}, {{ host: b.example.com, login: true }}]"
        );
        let yaml = file(AUTH, &routes).replace("kind: gateway", "kind: gateway, trusted_proxies: [10.0.0.1]");
        let http = traefik(&running(&yaml));
        for router in ["web_2_login_https", "web_2_login_http", "web_2_login_proxied_https"] {
            let setting = |pointer: &str| {
                let mut names = http["routers"][router]["middlewares"].as_array().into_iter().flatten();
                let found = names.find_map(|name| http["middlewares"][name.as_str()?].pointer(pointer));
                found.cloned().unwrap_or_default()
            };
            assert_eq!(setting("/ipAllowList/sourceRange"), allowed, "{router}: {routes}");
            assert_eq!(setting("/rateLimit/average"), average, "{router}: {routes}");
        }
    }
}

#[test]
fn only_the_login_service_receives_its_cookies() {
    let routes = "routes: [{ host: a.example.com, login: true }, { host: '*.example.com' }, \
        { host: a.example.com, path: /b, forward_auth: { service: web } }, \
        { host: a.example.com, path: /c, forward_auth: { service: auth-login } }]";
    let http = traefik(&running(&file(AUTH, routes)));
    for (router, chain) in [
        ("web_2_login_https", json!(["retry"])),
        ("web_3_https", json!(["anonymous", "web_3_cookies", "retry"])),
        ("web_4_https", json!(["anonymous", "web_4_cookies", "web_4_auth", "retry"])),
        ("web_5_https", json!(["anonymous", "web_5_auth", "web_5_cookies", "retry"])),
    ] {
        assert_eq!(http["routers"][router]["middlewares"], chain);
    }
}

fn warns(world: &World, yaml: &str, text: &str) -> bool {
    plan_of(world, yaml).warnings.iter().any(|line| line.contains(text))
}

#[test]
fn an_existing_gateway_gets_the_cookie_filter_with_the_next_apply() {
    let (mut world, yaml) = (World::for_apps(2), file(AUTH, LOGIN));
    let options = spec_file::Options { format: 3, ..Default::default() };
    let spec = spec_file::parse_with(&yaml, &options).unwrap().spec.into();
    world.must(CommandKind::ApplySpec { spec, yaml: yaml.as_str().into(), at: None });
    world.rounds(25);
    let has_plugin = |world: &World| json!(rendered(world, "edge")).to_string().contains("cookies");
    let has_notice = |world: &World| world.pending_updates().contains("edge/gateway-login-cookies");
    assert!(!has_plugin(&world) && has_notice(&world));
    assert!(warns(&world, &yaml, "muster secret rotate auth-login/cookie"));

    apply_file(&mut world, &yaml);
    world.rounds(40);
    assert!(has_plugin(&world) && !has_notice(&world) && !warns(&world, &yaml, "session cookie"));
    let declined = yaml.replace("kind: gateway", "kind: gateway, filter_login_cookies: false");
    assert!(warns(&world, &declined, "session cookie"));
}

#[test]
fn a_plan_says_what_happens_to_users_and_memberships_that_leave_the_spec() {
    let realm =
        |fields: &str| file(&format!("host: auth.example.com, realm: {{ groups: [staff], {fields} }}"), "");
    let mut world = running(&realm("users: [{ name: alice, groups: [staff] }, { name: bob }]"));
    for (revoke, result) in [(false, ", but keeps its access"), (true, " and will be revoked")] {
        let yaml = realm(&format!("revoke: {revoke}, users: [{{ name: alice }}]"));
        for object in ["user bob", "group staff of user alice"] {
            assert!(warns(&world, &yaml, &format!("auth: {object} leaves the spec{result}")), "{object}");
        }
        assert!(!warns(&world, &yaml, "auth: user alice"));
    }
    world.state.format = crate::state::format::PINS_FORMAT;
    assert!(plan_of(&world, &realm("")).refusals.iter().any(|one| one.message.contains("every coordinator")));
}

#[test]
fn a_member_of_an_earlier_revision_runs_no_steps() {
    let mut world = running(&file(&format!("{AUTH}, replicas: 2"), ""));
    apply_file(&mut world, &file(&format!("{AUTH}, replicas: 2, log_level: warn"), ""));
    let newest = world.state.services[&name("auth")].revision;
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..25 {
        world.round();
        let plans = world.state.hosts.keys().filter_map(|host| plan::published(&world.state, host));
        for member in plans.flat_map(|plan| plan.members) {
            seen.extend(
                member.rendered.setup().map(|setup| (member.revision == newest, !setup.steps.is_empty())),
            );
        }
    }
    assert_eq!(Vec::from_iter(seen), [(false, false), (true, true)]);
}

#[test]
fn a_setting_of_a_newer_manifest_names_the_option_that_takes_it() {
    let mut bundle =
        json!(crate::kinds::catalog::library::built_in("keycloak").unwrap().unwrap().bundle).to_string();
    bundle = bundle.replace("adopt: { type", "earlier: { type");
    let manifests = [("old".to_owned(), serde_json::from_str(&bundle).unwrap())].into();
    let supplied = muster_spec::catalog::Supplied { manifests, ..Default::default() };
    let options = spec_file::Options { supplied: Some(&supplied), ..Default::default() };
    let mut present =
        spec_file::parse_with(&format!("{}catalog: [old]\n", file(AUTH, "")), &options).unwrap().spec;
    // Without an origin, it is pinned like the built-in manifest of an earlier version.
    present.services.get_mut(&name("auth")).unwrap().settings.get_mut("program").unwrap()["origin"] =
        Value::Null;
    let options = spec_file::Options { present: Some(&present), ..Default::default() };
    for (field, is_newer) in [("adopt", true), ("unheard", false)] {
        let yaml = file(&format!("host: auth.example.com, realm: {{ {field}: true }}"), "");
        let found = spec_file::parse_with(&yaml, &options).unwrap_err();
        assert_eq!(found[0].help.contains("--upgrade-catalog"), is_newer, "{found:?}");
    }
}
