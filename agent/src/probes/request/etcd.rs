//! A client of etcd's v3 JSON gateway: prefix reads and conditional deletion. It encodes keys and values in base64.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use muster_model::observed::Answer;
use serde_json::{Map, Value, json};

use super::http::send;

/// Maximum response size.
const BODY_MAX: usize = 256 * 1024;
/// Longest wait for one endpoint, so that there is time for the next.
const PER_ENDPOINT: Duration = Duration::from_millis(1500);

/// Keys under a prefix.
pub(super) async fn range(endpoints: &[SocketAddr], prefix: &str, limit: Duration) -> Result<Answer, String> {
    let mut object = Map::new();
    for (name, kv) in read_prefix(endpoints, prefix, limit).await? {
        object.insert(name, value_of(&kv)?);
    }
    Ok(Answer { ok: true, code: Some(200), body: Value::Object(object).to_string() })
}

/// The gateway's entries under a prefix, by the rest of their keys.
pub(super) async fn read_prefix(
    endpoints: &[SocketAddr],
    prefix: &str,
    limit: Duration,
) -> Result<BTreeMap<String, Value>, String> {
    let body = json!({ "key": STANDARD.encode(prefix), "range_end": STANDARD.encode(range_end(prefix)) });
    let found = post(endpoints, "/v3/kv/range", &body, limit).await?;
    let entries = found["kvs"].as_array().into_iter().flatten().map(|kv| {
        let key = decode(&kv["key"])?;
        Ok((key.strip_prefix(prefix).unwrap_or(&key).to_owned(), kv.clone()))
    });
    entries.collect()
}

/// An entry's value, parsed if it is JSON.
pub(super) fn value_of(kv: &Value) -> Result<Value, String> {
    let value = decode(&kv["value"])?;
    Ok(serde_json::from_str(&value).unwrap_or(Value::String(value)))
}

/// Deletes a key in one transaction if it has this value and was not written since it was read; then reads it back.
///
/// # Errors
/// The key has another value, the transaction failed, or the key still exists afterwards.
pub async fn delete(endpoints: &[SocketAddr], key: &str, value: &str, limit: Duration) -> Result<(), String> {
    let read = json!({ "key": STANDARD.encode(key) });
    let found = post(endpoints, "/v3/kv/range", &read, limit).await?;
    let Some(kv) = found["kvs"].as_array().and_then(|kvs| kvs.first()) else {
        return Err(format!("key {key} does not exist"));
    };
    let has = decode(&kv["value"])?;
    if has != value {
        return Err(format!("{key} is `{has}`, not `{value}`"));
    }
    let key64 = STANDARD.encode(key);
    let transaction = json!({
        "compare": [
            { "key": key64, "target": "VALUE", "result": "EQUAL", "value": kv["value"] },
            // Passed on unchanged: the gateway encodes 64-bit numbers as strings.
            { "key": key64, "target": "MOD", "result": "EQUAL", "mod_revision": kv["mod_revision"] },
        ],
        "success": [{ "request_delete_range": { "key": key64 } }],
    });
    let done = post(endpoints, "/v3/kv/txn", &transaction, limit).await;
    // Read the key back, because the transaction's response may have been lost.
    let after = post(endpoints, "/v3/kv/range", &read, limit).await?;
    let after = after["kvs"].as_array().and_then(|kvs| kvs.first());
    let ours = after.is_some_and(|kv| decode(&kv["value"]).is_ok_and(|has| has == value));
    match done {
        _ if ours => Err(format!("{key} is still `{value}`")),
        Ok(answer) if !answer["succeeded"].as_bool().unwrap_or(false) => {
            Err(format!("{key} was modified concurrently; nothing was deleted"))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Tries the endpoints in order and returns the first response with status 200.
pub(super) async fn post(
    endpoints: &[SocketAddr],
    path: &str,
    body: &Value,
    limit: Duration,
) -> Result<Value, String> {
    let mut last = "no etcd endpoint is known".to_owned();
    for endpoint in endpoints {
        let request = Request::post(path)
            .header("host", endpoint.to_string())
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(body.to_string())))
            .map_err(|error| error.to_string())?;
        let limit = limit.min(PER_ENDPOINT);
        match tokio::time::timeout(limit, send(*endpoint, request, limit, BODY_MAX)).await {
            Ok(Ok((200, answer))) => {
                return serde_json::from_slice(&answer).map_err(|error| format!("{endpoint}: {error}"));
            }
            Ok(Ok((code, answer))) => {
                let text = String::from_utf8_lossy(&answer);
                last = format!("{endpoint}: {code} {}", text.chars().take(200).collect::<String>());
            }
            Ok(Err(error)) => last = error,
            Err(_) => last = format!("{endpoint}: no response within {limit:?}"),
        }
    }
    Err(last)
}

fn decode(value: &Value) -> Result<String, String> {
    // An empty value is left out by the gateway.
    let bytes = STANDARD.decode(value.as_str().unwrap_or_default()).map_err(|error| error.to_string())?;
    String::from_utf8(bytes).map_err(|error| error.to_string())
}

/// The end of a prefix's key range: the prefix with its last byte below 0xff incremented.
fn range_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    // In etcd, this means no upper bound.
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_its_next_sibling() {
        assert_eq!(range_end("/service/pg/"), b"/service/pg0");
        assert_eq!(range_end(""), [0]);
    }
}
