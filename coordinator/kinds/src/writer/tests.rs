//! Golden files and decisions of this kind.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Writer;
use crate::golden::{Scene, compare, name, peer, platform, refused, running, spec};
use crate::kind;
use crate::kind::Kind;

const WRITER: &str = r#"{"kind":"writer","target":"orders","writes_per_second":50}"#;

/// The writer of a drill on a service with this spec.
fn drill(target: &str) -> Scene {
    Scene {
        platform: platform(&[("orders", target)]),
        service: name("drill-writer"),
        spec: spec(WRITER),
        peers: vec![peer(1, 20, 37)],
        children: BTreeMap::new(),
        owner: None,
        joins_existing: false,
    }
}

#[test]
fn it_is_rendered_as_the_golden_files_say() {
    compare("writer/drill", &drill(r#"{"kind":"postgres"}"#).render(0));
}

/// Any other user's writes would be rejected.
#[test]
fn it_logs_in_as_a_user_who_may_write() {
    let login = |target: &str| {
        let config: Value = serde_json::from_str(&drill(target).render(0).files[0].content).unwrap();
        let url = config["endpoints"][0].as_str().unwrap().to_owned();
        url.split(['/', ':']).nth(3).unwrap().to_owned()
    };
    for engine in ["postgres", "mariadb"] {
        let users = r#"[{"name":"report"},{"name":"shop"}]"#;
        let databases = r#"[{"name":"shop","owner":"shop"}]"#;
        let target = format!(r#"{{"kind":"{engine}","users":{users},"databases":{databases}}}"#);
        assert_eq!(login(&target), "shop");
    }
    let files = |users: &str| format!(r#"{{"kind":"s3","users":[{users}]}}"#);
    let reader = r#"{"name":"viewer","access":"readonly"}"#;
    assert_eq!(login(&files(&format!(r#"{reader},{{"name":"web"}}"#))), "web");
    let why = kind("s3").unwrap().drillable().unwrap().writes_as(&spec(&files(reader))).unwrap_err();
    assert!(why.text().contains("`access: readwrite`"), "{why:?}");
}

#[test]
fn operators_cannot_write_one() {
    refused(WRITER, "kind");
}

#[test]
fn only_steady_writes_make_it_ready() {
    let seen = |steady: bool| {
        let answers = [("status", true, json!({"steady": steady, "acked": 5}))];
        Writer.interpret(&spec(WRITER), &running("x", 1, 1, &answers)).ready
    };
    assert!(seen(true) && !seen(false));
}

#[test]
fn an_http_writer_gets_its_url_and_shows_why_requests_fail() {
    let url = "https://shop.test@10.0.0.1:8443/health";
    let writer = spec(&json!({ "kind": "writer", "target": "orders", "url": url }).to_string());
    let scene = Scene { spec: writer.clone(), ..drill(r#"{"kind":"app","image":"web:1"}"#) };
    let config: Value = serde_json::from_str(&scene.render(0).files[0].content).unwrap();
    assert_eq!((&config["engine"], &config["endpoints"]), (&json!("http"), &json!([url])));

    let status =
        running("x", 1, 1, &[("status", true, json!({ "steady": false, "last_error": "HTTP 404" }))]);
    assert!(Writer.interpret(&writer, &status).detail.contains("HTTP 404"));
    assert!(!Writer.interpret(&spec(WRITER), &status).detail.contains("HTTP 404"));
}
