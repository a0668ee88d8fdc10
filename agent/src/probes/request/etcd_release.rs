//! The etcd requests of a fenced failover: a key's revision beside a member's view of it, and the guarded release of a lock.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_model::observed::Answer;
use muster_model::plan::{EtcdRelease, HttpAsk, REVISIONS};
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::etcd::{post, read_prefix, value_of};
use super::http;
use crate::probes::action::ActionError;
use crate::shared::target::Target;

/// A member that has lost its leader holds a request for seconds, so requests are short and repeated.
const ATTEMPT: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The gateway writes 64-bit numbers as text, and omits zero.
fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Reads a key, then sends the request, then reads etcd's revision.
pub(super) async fn then_http(
    target: &Target,
    (endpoints, key): (&[SocketAddr], &str),
    then: &HttpAsk,
    limit: Duration,
) -> Result<Answer, String> {
    let read = json!({ "key": STANDARD.encode(key) });
    let before = post(endpoints, "/v3/kv/range", &read, limit).await?;
    let kv = &before["kvs"][0];
    let response = http::ask(target, then, limit).await?;
    let after = post(endpoints, "/v3/kv/range", &read, limit).await?;
    let body = json!({
        "value": if kv.is_null() { Value::Null } else { value_of(kv)? },
        "mod_revision": number(&kv["mod_revision"]),
        "response": serde_json::from_str::<Value>(&response.body).ok(),
        "revision": number(&after["header"]["revision"]),
    });
    Ok(Answer { body: body.to_string(), ..response })
}

/// Revokes a lease, which deletes its keys.
///
/// # Errors
/// etcd does not respond, or has no such lease.
pub async fn revoke(endpoints: &[SocketAddr], lease: &str, limit: Duration) -> Result<String, String> {
    post(endpoints, "/v3/lease/revoke", &json!({ "ID": lease }), limit).await.map(|_| String::new())
}

/// Deletes the lock if all checks pass, and returns its lease.
///
/// # Errors
/// `Refused` if nothing was changed. `Failed` if a transaction was sent and its result is unknown.
pub async fn release(release: &EtcdRelease, limit: Duration) -> Result<String, ActionError> {
    let deadline = Instant::now() + limit;
    let (keys, mut last) = loop {
        match read_prefix(&release.endpoints, &release.prefix, ATTEMPT).await {
            Ok(keys) => break (keys, String::new()),
            Err(error) if Instant::now() >= deadline => {
                return Err(ActionError::Refused(format!(
                    "etcd has no quorum or cannot be reached ({error})"
                )));
            }
            Err(_) => tokio::time::sleep(RETRY_AFTER).await,
        }
    };
    check(release, &keys).map_err(ActionError::Refused)?;
    let lock =
        keys.get(&release.delete).ok_or_else(|| ActionError::Refused("the lock is free".to_owned()))?;
    let lease = lock["lease"].as_str().unwrap_or("0").to_owned();
    let transaction = transaction(release, &keys);
    // One endpoint at a time: after a lost answer, a failed comparison no longer means that nothing was changed.
    for (attempt, endpoint) in release.endpoints.iter().cycle().enumerate() {
        match post(&[*endpoint], "/v3/kv/txn", &transaction, ATTEMPT).await {
            Ok(answer) if answer["succeeded"] == true => return Ok(lease),
            Ok(_) if attempt == 0 => {
                return Err(ActionError::Refused("a key in etcd changed during the release".to_owned()));
            }
            Ok(answer) => {
                let present = &answer["responses"][0]["response_range"]["kvs"][0];
                return match present["create_revision"] == lock["create_revision"] {
                    true => Err(ActionError::Failed("a key in etcd changed during the release".to_owned())),
                    false => Ok(lease),
                };
            }
            Err(error) => last = error,
        }
        if Instant::now() >= deadline {
            break;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
    Err(ActionError::Failed(last))
}

fn check(release: &EtcdRelease, keys: &BTreeMap<String, Value>) -> Result<(), String> {
    let mut object = Map::new();
    for (name, kv) in keys {
        object.insert(name.clone(), value_of(kv)?);
    }
    let revisions = keys.iter().map(|(name, kv)| (name.clone(), json!(number(&kv["mod_revision"]))));
    object.insert(REVISIONS.to_owned(), revisions.collect());
    let answer = Answer { ok: true, code: Some(200), body: Value::Object(object).to_string() };
    let failed = release.checks.iter().find(|(_, check)| !check.holds(&answer));
    failed.map_or(Ok(()), |(name, _)| Err(format!("the check \"{name}\" failed")))
}

fn transaction(release: &EtcdRelease, keys: &BTreeMap<String, Value>) -> Value {
    let key = |name: &String| STANDARD.encode(format!("{}{name}", release.prefix));
    // The revision of a key that does not exist is zero.
    let revision = |name: &String| keys.get(name).map_or(0, |kv| number(&kv["mod_revision"])).to_string();
    let compare = |name| json!({ "key": key(name), "target": "MOD", "result": "EQUAL", "mod_revision": revision(name) });
    let put = |name: &String| {
        Some(json!({ "request_put": { "key": key(name), "value": keys.get(name)?["value"] } }))
    };
    // Safety of this order: a watcher learns the new revisions only after the deletion.
    let delete = json!({ "request_delete_range": { "key": key(&release.delete) } });
    json!({
        "compare": release.unchanged.iter().map(compare).collect::<Vec<_>>(),
        "success": std::iter::once(delete).chain(release.rewrite.iter().filter_map(put)).collect::<Vec<_>>(),
        "failure": [{ "request_range": { "key": key(&release.delete) } }],
    })
}

#[cfg(test)]
mod tests {
    use muster_model::plan::Predicate;

    use super::*;

    fn example() -> (EtcdRelease, BTreeMap<String, Value>) {
        let kv = |value: &str, revision: &str| json!({ "value": STANDARD.encode(value), "mod_revision": revision });
        let keys = [("leader", kv("a", "7")), ("sync", kv(r#"{"sync_standby":"b"}"#, "9"))];
        let is = |pointer: &str, value| Predicate::Equals { pointer: pointer.to_owned(), value };
        let release = EtcdRelease {
            endpoints: Vec::new(),
            prefix: "/p/".to_owned(),
            checks: vec![
                ("standby".to_owned(), is("/sync/sync_standby", json!("b"))),
                ("revision".to_owned(), is("/#revisions/sync", json!(9))),
            ],
            unchanged: ["leader", "failover"].map(str::to_owned).to_vec(),
            delete: "leader".to_owned(),
            rewrite: vec!["sync".to_owned()],
        };
        (release, keys.map(|(name, kv)| (name.to_owned(), kv)).into())
    }

    #[test]
    fn checks_see_values_and_revisions() {
        let (release, mut keys) = example();
        assert_eq!(check(&release, &keys), Ok(()));
        keys.get_mut("sync").unwrap()["mod_revision"] = json!("10");
        assert_eq!(check(&release, &keys), Err("the check \"revision\" failed".to_owned()));
    }

    #[test]
    fn the_lock_is_deleted_before_the_rewrite_and_a_missing_key_must_stay_missing() {
        let (release, keys) = example();
        let sent = transaction(&release, &keys);
        assert_eq!([&sent["compare"][0]["mod_revision"], &sent["compare"][1]["mod_revision"]], ["7", "0"]);
        assert_eq!(sent["success"][0]["request_delete_range"]["key"], STANDARD.encode("/p/leader"));
        assert_eq!(sent["success"][1]["request_put"]["value"], keys["sync"]["value"]);
    }
}
