//! The gateway's settings, the validation of routes, and the rendered files.

use muster_model::spec::RouteSpec;
use serde_json::{Value, json};

use super::{document, render, validate};
use crate::golden::{compare, name, problems, refused, spec};
use crate::injection::payloads;
use crate::kind::routing::{HttpCheck, Route, Routing, SecretVersion, Upstream};

const EDGE: &str = "  edge: { kind: gateway, acme: {} }\n";

/// The diagnostics of a spec, as `LINE PATH: MESSAGE`.
fn diagnostics(services: &str) -> Vec<String> {
    let secrets = "secrets: { staff: { external: true }, key: { generate: 32 } }";
    let parsed =
        muster_spec::parse(&format!("muster: 1\nplatform: p\n{secrets}\nservices:\n{services}")).unwrap();
    let found = validate::all(&parsed.spec, &parsed.places);
    assert!(found.iter().all(|one| !one.help.is_empty()));
    found.iter().map(|one| format!("{} {}: {}", one.line, one.path, one.message)).collect()
}

fn web(routes: &str) -> String {
    format!("  web: {{ kind: app, image: web:1, ports: [{{ port: 80 }}], routes: [{routes}] }}\n")
}

#[test]
fn bad_settings_are_refused_at_their_field() {
    assert_eq!(problems(r#"{"kind":"gateway","acme":{"email":"ops@example.com"}}"#, &[]), []);
    for (settings, path) in [
        (r#""ports":{"http":443}"#, "ports"),
        (r#""acme":{"email":"a@b,c@d"}"#, "acme.email"),
        (r#""acme":{"directory":"http://ca.example/dir"}"#, "acme.directory"),
        (r#""acme":{"ca":"/etc/ca.pem"}"#, "acme.ca"),
        (r#""trusted_proxies":["0.0.0.0/0"]"#, "trusted_proxies.0"),
        (r#""proxy_protocol":true"#, "proxy_protocol"),
        (r#""networks":["nowhere"]"#, "networks.0"),
        (r#""drain":{"delay":"1h"}"#, "drain.delay"),
    ] {
        refused(&format!(r#"{{"kind":"gateway",{settings}}}"#), path);
    }
}

#[test]
fn a_bad_route_is_refused_at_its_field() {
    for (route, path) in [
        ("host: https://a.example", "host"),
        ("host: A.example", "host"),
        ("host: 192.0.2.1", "host"),
        ("host: '*.a.example'", "host"),
        ("host: intranet", "host"),
        ("host: a.example, path: api", "path"),
        ("host: a.example, path: /a/../b", "path"),
        ("host: a.example, path: //", "path"),
        ("host: a.example, strip_prefix: true", "strip_prefix"),
        ("host: a.example, port: 0", "port"),
        ("host: a.example, allow: []", "allow"),
        ("host: a.example, rate_limit: { average: 0 }", "rate_limit.average"),
        ("host: a.example, headers: { request: { Upgrade: websocket } }", "headers.request.Upgrade"),
        ("host: a.example, headers: { response: { X-A: b, x-a: c } }", "headers.response.x-a"),
        ("host: a.example, basic_auth: { secret: key }", "basic_auth.secret"),
        ("host: a.example, certificate: { secret: other }", "certificate.secret"),
        ("host: a.example, forward_auth: { service: gate }", "forward_auth.service"),
        ("host: a.example, forward_auth: { service: web, port: 81 }", "forward_auth.port"),
        ("host: a.example, gateway: web", "gateway"),
    ] {
        let found = diagnostics(&format!("{EDGE}{}", web(&format!("{{ {route} }}"))));
        assert!(
            found.len() == 1 && found[0].starts_with(&format!("6 services.web.routes.0.{path}: ")),
            "{route}: {found:?}"
        );
    }
    let good = "{ host: '*.a.example', certificate: { secret: staff } }, { host: '*.a.example', path: /a/, strip_prefix: true }";
    assert_eq!(diagnostics(&format!("{EDGE}{}", web(good))), [""; 0]);
}

#[test]
fn a_route_needs_a_gateway_that_reaches_an_http_port() {
    let only = |services: &str| {
        let found = diagnostics(services);
        assert_eq!(found.len(), 1, "{found:?}");
        found[0].clone()
    };
    let route = "routes: [{ host: a.example }]";
    assert!(only(&web("{ host: a.example }")).contains("no gateway"));
    assert!(
        only(&format!("{EDGE}  inner: {{ kind: gateway }}\n{}", web("{ host: a.example }")))
            .contains("several")
    );
    assert!(only(&format!("{EDGE}  db: {{ kind: postgres, {route} }}")).contains("no HTTP port"));
    assert!(only(&format!("{EDGE}  web: {{ kind: app, image: web:1, {route} }}")).contains("routes.0.port"));
    assert!(only(&format!("{EDGE}  files: {{ kind: s3, {route} }}")).contains("none of the networks"));
    let console = "  files: { kind: s3, mode: distributed, routes: [{ host: a.example, port: 9001 }] }";
    assert_eq!(diagnostics(&format!("{EDGE}{console}")), [""; 0]);
}

#[test]
fn a_conflict_names_the_line_of_the_other_route() {
    let api =
        |route: &str| format!("  api: {{ kind: app, image: api:1, routes: [{{ port: 80, {route} }}] }}\n");
    let found = diagnostics(&format!(
        "{EDGE}{}{}",
        api("host: a.example, path: /v1/"),
        web("{ host: a.example, path: /v1 }")
    ));
    assert_eq!(
        found,
        ["7 services.web.routes.0.host: a.example/v1 is already routed by `services.api.routes.0` on line 6"]
    );
    let own = api("host: a.example, path: /v1, certificate: platform");
    let found = diagnostics(&format!("{EDGE}{own}{}", web("{ host: a.example, certificate: acme }")));
    assert!(found.len() == 1 && found[0].contains("another certificate"), "{found:?}");
    assert_eq!(diagnostics(&format!("{EDGE}{own}{}", web("{ host: a.example }"))), [""; 0]);
}

#[test]
fn no_text_becomes_a_template_a_secret_or_a_rule() {
    for payload in payloads().into_iter().chain(["{{ env \"HOME\" }}".to_owned(), "`) || Host(`b".to_owned()])
    {
        let text = json!(payload);
        for field in
            [format!("host: {text}"), format!("host: a.example, path: {}", json!(format!("/{payload}")))]
        {
            let is_plain = payload.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
            let is_yaml = payload.chars().all(|c| c.is_ascii() && c != '\0');
            assert!(
                is_plain
                    || !is_yaml
                    || !diagnostics(&format!("{EDGE}{}", web(&format!("{{ {field} }}")))).is_empty(),
                "{field}"
            );
        }
        if payload.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            let value = json!({ "a": { "b": [{ "c": payload }] } });
            let written = document::write(&value, 2);
            assert!(!written.contains("{{") && !written.contains("${"), "{written}");
            assert_eq!(muster_spec::parse_document::<Value>(&written).unwrap().0, value);
        }
    }
}

fn upstream(service: &str, port: u16, servers: &[&str]) -> Upstream {
    let servers = servers.iter().map(|address| format!("{address}:{port}").parse().unwrap()).collect();
    Upstream { service: name(service), port, servers, tls: false, check: None, comparison: None }
}

fn route(written: Value, upstream: Upstream) -> Route {
    let spec: RouteSpec = serde_json::from_value(written).unwrap();
    Route { spec, upstream, auth: None, users: None, unusable_secret: None, service_has_login: false }
}

/// One route for each feature.
fn routing() -> Routing {
    let secret = |what: &str| SecretVersion { name: format!("edge/{what}"), version: 2 };
    let check = HttpCheck {
        port: 3000,
        path: "/health".to_owned(),
        headers: Default::default(),
        every_ms: 2_000,
        timeout_ms: 1_000,
    };
    let web =
        || Upstream { check: Some(check.clone()), ..upstream("web", 3000, &["172.30.0.18", "172.30.0.34"]) };
    let api = || upstream("api", 8000, &["172.30.0.19"]);
    let headers = json!({ "request": { "X-Text": "{{ env \"HOME\" }} `${x}` \\ #", "X-Debug": "" }, "response": { "X-Frame-Options": "DENY" } });
    let auth = json!({ "service": "gate", "path": "/auth?for=shop", "response_headers": ["X-User"] });
    let routes = vec![
        route(json!({ "host": "shop.example.com" }), web()),
        route(
            json!({ "host": "shop.example.com", "path": "/api", "strip_prefix": true, "headers": headers }),
            api(),
        ),
        Route {
            users: Some(secret("users-staff")),
            ..route(
                json!({ "host": "shop.example.com", "path": "/admin", "basic_auth": { "secret": "staff" } }),
                web(),
            )
        },
        Route {
            unusable_secret: Some(name("unset")),
            ..route(
                json!({ "host": "shop.example.com", "path": "/closed", "basic_auth": { "secret": "unset" } }),
                web(),
            )
        },
        Route {
            auth: Some(upstream("gate", 4180, &["172.30.0.20", "172.30.0.35"])),
            ..route(json!({ "host": "sso.example.com", "forward_auth": auth }), api())
        },
        route(
            json!({ "host": "office.example.com", "allow": ["192.0.2.0/24"], "rate_limit": { "average": 5, "period": "1m" } }),
            api(),
        ),
        route(
            json!({ "host": "rpc.example.com", "protocol": "grpc" }),
            upstream("rpc", 50_051, &["172.30.0.21"]),
        ),
        route(json!({ "host": "*.example.com", "redirect_https": false }), api()),
        route(
            json!({ "host": "files.example.com" }),
            Upstream { tls: true, ..upstream("files", 9443, &["172.30.0.22"]) },
        ),
    ];
    Routing {
        routes,
        certificates: vec![secret("certificate-shop.example.com"), secret("platform-*.example.com")],
        default_certificate: Some(secret("default-certificate")),
        acme_thumbprint: Some("9jg46WB3rR_AHD-EBXdN7cBkH1WOu0tA3M9fm21mqTI".to_owned()),
        login: None,
    }
}

#[test]
fn the_files_are_as_before() {
    let edge = spec(r#"{"kind":"gateway","acme":{},"trusted_proxies":["10.0.0.0/24"]}"#);
    compare("gateway", &render::render(&edge, &routing()));
    compare("gateway-without-routes", &render::render(&spec(r#"{"kind":"gateway"}"#), &Routing::default()));
}

#[test]
fn neither_routes_nor_acme_change_the_container() {
    let with = render::render(&spec(r#"{"kind":"gateway","acme":{}}"#), &routing());
    let without = render::render(&spec(r#"{"kind":"gateway"}"#), &Routing::default());
    assert_eq!(with.container_hash(), without.container_hash());
}

#[test]
fn trusted_proxies_limit_the_routes_that_repeat_them() {
    let ranges: Vec<String> = (0..250).map(|index| format!("10.{index}.0.0/16")).collect();
    let edge = format!("  edge: {{ kind: gateway, trusted_proxies: [{}] }}\n", ranges.join(", "));
    for (count, refusals) in [(24, 0), (25, 1)] {
        let route = |index| format!("{{ host: h{index}.example, rate_limit: {{ average: 5 }} }}");
        let routes: Vec<String> = (0..count).map(route).collect();
        assert_eq!(diagnostics(&format!("{edge}{}", web(&routes.join(", ")))).len(), refusals);
    }
}
