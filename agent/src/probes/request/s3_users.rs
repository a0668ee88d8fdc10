//! Imports users with their policies into an S3 server. The archive holds their secret keys, so it exists in memory only.

use std::collections::BTreeMap;
use std::io::{Cursor, Write};

use muster_model::plan::S3User;
use serde_json::{Value, json};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::s3_caller::Caller;
use crate::container::secrets::SecretMap;

/// The timestamp of a policy mapping. The server requires and stores it, but does not use it.
const UPDATED_AT: &str = "2026-01-01T00:00:00Z";

/// MinIO's status for an administrative request that it does not know.
const UNKNOWN_REQUEST: u16 = 426;

/// The status is 200 even if entries have failed, and only version 2 of the request lists them.
pub(super) async fn import(
    caller: &Caller,
    users: &[S3User],
    secrets: &SecretMap,
) -> Result<(u16, Vec<u8>), String> {
    let archive = archive(users, secrets)?;
    match caller.call("PUT", "/minio/admin/v3/import-iam-v2", archive.clone()).await? {
        (UNKNOWN_REQUEST, _) => caller.call("PUT", "/minio/admin/v3/import-iam", archive).await,
        (200, body) => check_result(&body).map(|()| (200, Vec::new())),
        other => Ok(other),
    }
}

fn check_result(body: &[u8]) -> Result<(), String> {
    let result: Value = serde_json::from_slice(body).map_err(|error| format!("invalid response: {error}"))?;
    let failed = ["users", "userPolicies"].iter().find_map(|list| result["failed"][list].get(0));
    failed.map_or(Ok(()), |entry| {
        Err(format!("the server did not store user {} with its policy", entry["name"]))
    })
}

/// The import archive of users and their policy mappings. The policies must already exist.
fn archive(users: &[S3User], secrets: &SecretMap) -> Result<Vec<u8>, String> {
    let mut logins: BTreeMap<&str, Value> = BTreeMap::new();
    let mut mappings: BTreeMap<&str, Value> = BTreeMap::new();
    for user in users {
        let missing = || format!("secret {} has not been received", user.secret);
        let secret = secrets.get(&user.secret).ok_or_else(missing)?;
        let key = String::from_utf8_lossy(secret.expose());
        logins.insert(&user.name, json!({ "secretKey": key, "status": "enabled" }));
        let mapping = json!({ "version": 0, "policy": user.policy, "updatedAt": UPDATED_AT });
        mappings.insert(&user.name, mapping);
    }
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in [("users.json", json!(logins)), ("user_mappings.json", json!(mappings))] {
        let options = SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored);
        archive.start_file(format!("iam-assets/{name}"), options).map_err(|error| error.to_string())?;
        archive.write_all(content.to_string().as_bytes()).map_err(|error| error.to_string())?;
    }
    archive.finish().map(Cursor::into_inner).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use muster_runtime::secret::Secret;

    use super::*;

    #[test]
    fn a_user_without_its_policy_is_a_failure() {
        check_result(br#"{"added":{"users":["app"]},"failed":{}}"#).unwrap();
        let partial = br#"{"added":{"users":["app"]},"failed":{"userPolicies":[{"name":"app","error":{}}]}}"#;
        assert!(check_result(partial).unwrap_err().contains("app"));
    }

    #[test]
    fn keys_come_from_secrets_and_a_missing_one_is_named() {
        let user =
            S3User { name: "app".to_owned(), secret: "s3/user-app".to_owned(), policy: "p".to_owned() };
        let secrets = SecretMap::from([("s3/user-app".to_owned(), Secret::new(b"key".to_vec()))]);
        let text =
            String::from_utf8_lossy(&archive(std::slice::from_ref(&user), &secrets).unwrap()).into_owned();
        assert!(text.contains(r#"{"app":{"secretKey":"key","status":"enabled"}}"#), "{text}");
        assert!(text.contains("iam-assets/user_mappings.json"));
        assert!(archive(&[user], &SecretMap::new()).unwrap_err().contains("s3/user-app"));
    }
}
