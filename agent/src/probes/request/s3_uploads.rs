//! Refuses uploads with a quota of one byte on each bucket, and restores the quotas that the buckets had.
//!
//! MinIO reads a quota from the field `size`, and only if that is 0 from the older field `quota`. So that one can keep the
//! owner's value, and all servers of a deployment can do the same at the same time.

use muster_model::observed::Answer;
use muster_model::plan::RESTRICTION_FAILED;
use serde_json::{Value, json};

use super::s3_caller::Caller;

/// MinIO refuses every object that is at least as large as the quota.
const FULL: u64 = 1;

/// One bucket that fails does not keep back the others.
pub(super) async fn set(caller: &Caller, refused: bool, except: &str) -> Result<Answer, String> {
    let list = caller.must("GET", "/", Vec::new()).await?;
    let list = String::from_utf8_lossy(&list);
    let names = list.split("<Name>").skip(1).filter_map(|rest| Some(rest.split_once("</Name>")?.0));
    let mut answer = Answer { ok: true, code: Some(200), body: String::new() };
    for bucket in names.filter(|name| *name != except) {
        let path = |verb: &str| format!("/minio/admin/v3/{verb}-bucket-quota?bucket={bucket}");
        let present = match caller.call("GET", &path("get"), Vec::new()).await? {
            (200, body) => serde_json::from_slice(&body).map_err(|error| error.to_string())?,
            // The bucket has no quota, or has just been deleted.
            (404, _) => json!({}),
            _ => continue,
        };
        let Some(wanted) = changed(&present, refused) else { continue };
        let (status, _) = caller.call("PUT", &path("set"), wanted.to_string().into_bytes()).await?;
        if ![200, 404].contains(&status) {
            let body = format!("setting the quota of {bucket}: {status}");
            answer = Answer { ok: false, code: Some(RESTRICTION_FAILED), body };
        }
    }
    Ok(answer)
}

/// The quota to store, unless `present` is right.
fn changed(present: &Value, refused: bool) -> Option<Value> {
    let [size, older] = ["size", "quota"].map(|field| present[field].as_u64().unwrap_or_default());
    // An owner's quota of one byte has another value, or none, in `rate`, which MinIO stores and does not enforce.
    let is_refusing = size == FULL && present["rate"] == u32::MAX;
    match (is_refusing, refused) {
        (false, true) => {
            let own = if size > 0 { size } else { older };
            Some(json!({ "quotatype": "hard", "size": FULL, "quota": own, "rate": u32::MAX }))
        }
        (true, false) if older == 0 => Some(json!({})),
        (true, false) => Some(json!({ "quotatype": "hard", "size": older, "quota": older })),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owners_quota_is_restored() {
        for (own, size) in [
            (json!({ "quota": 0, "size": 0 }), Value::Null),
            (json!({ "quotatype": "hard", "size": 5_000 }), json!(5_000)),
            (json!({ "quotatype": "hard", "quota": 7_000 }), json!(7_000)),
            (json!({ "quotatype": "hard", "size": FULL }), json!(FULL)),
        ] {
            assert_eq!(changed(&own, false), None);
            let refusing = changed(&own, true).unwrap();
            assert_eq!((&refusing["size"], changed(&refusing, true)), (&json!(FULL), None));
            assert_eq!(changed(&refusing, false).unwrap()["size"], size);
        }
    }
}
