//! Setup steps against a server with scripted responses. The `sso` scenarios run them against Keycloak.

use std::net::Ipv4Addr;
use std::sync::Arc;

use muster_runtime::net::Listener;
use muster_runtime::secret::Secret;
use serde_json::json;

use super::*;
use crate::probes::request::tests::serve_codes;

const SECRET: &str = "a\"b&c";
const TOKEN: (u16, &str) = (200, r#"{"access_token":"t"}"#);

/// Runs steps. Returns the result, and each request as `METHOD PATH BODY`.
async fn run(steps: Value, responses: &[(u16, &str)]) -> (Result<Answer, String>, Vec<String>) {
    run_with(steps, Value::Null, responses).await
}

async fn run_with(
    steps: Value,
    ledger: Value,
    responses: &[(u16, &str)],
) -> (Result<Answer, String>, Vec<String>) {
    let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
    let token = json!({ "path": "/token", "form": { "secret": "${secret:auth/key}" } });
    let port = listener.local_addr().unwrap().port();
    let steps = serde_json::from_value(
        json!({ "id": "7", "port": port, "token": token, "steps": steps, "ledger": ledger }),
    )
    .unwrap();
    let secrets = Arc::new(BTreeMap::from([("auth/key".to_owned(), Secret::new(SECRET.into()))]));
    let target = Target { address: Some(Ipv4Addr::LOCALHOST), container: None, launcher: false, secrets };
    let responses = responses.iter().map(|(status, body)| (*status, (*body).to_owned())).collect();
    let (result, requests) = tokio::join!(ask(&target, &steps), serve_codes(listener, responses));
    let short = |request: &String| {
        let (line, body) =
            (request.split(" HTTP/").next().unwrap(), request.split("\r\n\r\n").nth(1).unwrap());
        format!("{line} {body}").trim_end().to_owned()
    };
    (result, requests.iter().map(short).collect())
}

fn client() -> Value {
    json!({
        "name": "client web", "find": "/clients", "query": { "id": "a b" }, "match": { "name": "web" },
        "fields": { "secret": "${secret:auth/key}", "more": { "uris": ["a", "b"], "empty": "" } },
        "create": { "path": "/clients", "body": { "initial": true } }, "update": "/clients/{id}", "save": "web",
    })
}

const CURRENT: &str = r#"[{"id":"1/2","name":"web","secret":"a\"b&c","more":{"uris":["b","a"],"theirs":1}}]"#;

#[tokio::test]
async fn a_missing_object_is_created_and_later_steps_use_its_id() {
    let grant = json!({
        "name": "grant", "find": "/grants/{web}", "create": { "method": "PUT", "path": "/grants", "body": [{ "$id": "web" }] },
    });
    let others = (200, r#"[{"id":"0","name":"web-2"}]"#);
    let responses = [TOKEN, others, (201, ""), (200, CURRENT), (404, ""), (204, ""), (200, "{}")];
    let (result, requests) = run(json!([client(), grant]), &responses).await;
    assert_eq!(result.unwrap().body, "7");
    assert_eq!(requests[..2], ["POST /token secret=a%22b%26c", "GET /clients?id=a%20b"]);
    let created: Value = serde_json::from_str(requests[2].strip_prefix("POST /clients ").unwrap()).unwrap();
    assert_eq!(
        (&created["initial"], &created["name"], &created["secret"]),
        (&true.into(), &"web".into(), &SECRET.into())
    );
    assert_eq!(requests[4..6], ["GET /grants/1%2F2", r#"PUT /grants ["1/2"]"#]);
}

#[tokio::test]
async fn only_owned_fields_that_differ_cause_an_update_and_the_others_are_kept() {
    let (result, _) = run(json!([client()]), &[TOKEN, (200, CURRENT)]).await;
    assert!(result.is_ok(), "{result:?}");

    let changed = CURRENT.replace(r#""b","a""#, r#""b","a","c""#);
    let (result, requests) = run(json!([client()]), &[TOKEN, (200, &changed), (204, "")]).await;
    assert!(result.is_ok(), "{result:?}");
    let sent: Value = serde_json::from_str(requests[2].strip_prefix("PUT /clients/1%2F2 ").unwrap()).unwrap();
    assert_eq!(sent["more"], json!({ "uris": ["a", "b"], "empty": "", "theirs": 1 }));
    assert!(sent.get("initial").is_none());
}

#[tokio::test]
async fn an_expired_token_and_a_concurrent_creation_are_not_errors() {
    let responses = [TOKEN, (200, "[]"), (401, ""), TOKEN, (409, ""), (200, CURRENT)];
    let (result, _) = run(json!([client()]), &responses).await;
    assert!(result.is_ok(), "{result:?}");
}

#[tokio::test]
async fn an_error_names_its_step_and_repeats_no_secret() {
    for (response, shown) in [
        (json!({ "errorMessage": "invalid\nURI" }), ": invalidURI"),
        (json!({ "error": format!("{SECRET} is too short") }), ""),
        (json!({ "error": format!("cannot parse {}", json!(SECRET)) }), ""),
        (json!({ "secret": SECRET }), ""),
    ] {
        let responses = [TOKEN, (200, "[]"), (400, &response.to_string()), (200, "[]")];
        let (result, _) = run(json!([client()]), &responses).await;
        assert_eq!(result.unwrap_err(), format!("client web: POST returned 400{shown}"));
    }
}

/// How ledgers name the step `user bob`. It is stored, so it must never change.
const BOB: &str = "a5e357a72366c01c";
const FOUND: (u16, &str) = (200, r#"{"id":"7"}"#);
const DONE: (u16, &str) = (204, "");

/// Runs steps with or without Bob's on a ledger with `entries`. Returns the result, and the requests that change something.
async fn with_ledger(
    switch: &str,
    lists_bob: bool,
    entries: &[&str],
    responses: &[(u16, &str)],
) -> (Result<Answer, String>, Vec<String>) {
    let user = json!({
        "revoke": [{ "method": "POST", "path": "/disable/{1}" }], "restore": [{ "method": "POST", "path": "/enable/{1}" }],
    });
    let ledger = json!({ "after": "ledger", "path": "/ledger", "types": { "user": user }, switch: true });
    let bob = json!({ "name": "user bob", "find": "/bob", "create": { "path": "/users" }, "record": ["user", "{id}"] });
    let steps = std::iter::once(json!({ "name": "ledger", "find": "/" })).chain(lists_bob.then_some(bob));
    let entry = |name: &&str| json!({ "name": name.replace("BOB", BOB), "description": "user bob" });
    let entries = entries.iter().map(entry).collect::<Value>().to_string();
    let responses = [&[TOKEN, FOUND, (200, entries.as_str())], responses].concat();
    let (result, requests) = run_with(steps.collect(), ledger, &responses).await;
    let short = |request: &String| {
        let added =
            request.strip_prefix("POST /ledger ").map(|body| serde_json::from_str::<Value>(body).unwrap());
        let line =
            added.map_or_else(|| request.clone(), |entry| format!("+{}", entry["name"].as_str().unwrap()));
        line.replace("DELETE /ledger/", "-").replace("%2C", ",").replace(BOB, "BOB")
    };
    (result, requests[1..].iter().filter(|request| !request.starts_with("GET")).map(short).collect())
}

#[tokio::test]
async fn only_objects_that_a_step_created_or_adopted_are_recorded() {
    let (_, new) = with_ledger("revoke", true, &[], &[(404, ""), DONE, DONE, FOUND, DONE, DONE]).await;
    assert_eq!(new, ["+creating,BOB", "POST /users {}", "+created,BOB,user,7", "-creating,BOB"]);
    let (_, interrupted) = with_ledger("revoke", true, &["creating,BOB"], &[FOUND, DONE, DONE]).await;
    assert_eq!(interrupted, ["+created,BOB,user,7", "-creating,BOB"]);
    let (_, refused) = with_ledger("revoke", true, &[], &[(404, ""), DONE, (400, ""), (404, ""), DONE]).await;
    assert_eq!(refused, ["+creating,BOB", "POST /users {}", "-creating,BOB"]);
    let (result, replaced_by_hand) = with_ledger("revoke", true, &["created,BOB,user,6"], &[FOUND]).await;
    assert!(result.is_ok() && replaced_by_hand.is_empty(), "{result:?}");
    assert_eq!(with_ledger("adopt", true, &[], &[FOUND, DONE]).await.1, ["+created,BOB,user,7"]);
}

#[tokio::test]
async fn a_removed_object_is_revoked_only_on_request_and_restored_when_it_returns() {
    let entries = ["created,BOB,user,7", "created,BOB,user,..", "other"];
    let (result, kept) = with_ledger("adopt", false, &entries, &[]).await;
    assert!(result.is_ok() && kept.is_empty(), "{result:?}");
    let (_, revoked) = with_ledger("revoke", false, &entries, &[DONE; 4]).await;
    assert_eq!(revoked, ["+revoked,BOB,user,7", "POST /disable/7", "-created,BOB,user,7", "POST /disable/7"]);
    let (result, _) = with_ledger("revoke", false, &entries, &[DONE, (500, "")]).await;
    assert_eq!(result.unwrap_err(), "revoking user bob: POST returned 500");
    let (_, restored) =
        with_ledger("revoke", true, &["revoked,BOB,user,7"], &[FOUND, DONE, DONE, DONE, FOUND]).await;
    assert_eq!(restored, ["+created,BOB,user,7", "POST /enable/7", "-revoked,BOB,user,7"]);
}
