//! Starts a full heal on an S3 server and collects its results. The server buffers results until they are fetched, and
//! pauses the heal at 1,000.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::s3_caller::{Caller, reason};

/// Maximum response size: 1,000 results for a set of 16 drives.
const BODY_MAX: usize = 8 << 20;
/// Maximum length of a reported name, in characters.
const NAME_MAX: usize = 200;
/// Interval between polls of a running heal.
const PAUSE: Duration = Duration::from_millis(500);
/// The part of the timeout that is reserved for returning the result.
const MARGIN: Duration = Duration::from_secs(3);
/// The start time that a server returns for an unknown heal, which it also reports as finished.
const NEVER: &str = "0001-01-01";
/// In MinIO's detail of an object that was deleted during the heal. The result has no error code.
const DELETED: &str = "not found";

#[derive(Deserialize)]
struct Started {
    #[serde(rename = "clientToken")]
    token: String,
}

#[derive(Deserialize)]
struct Progress {
    #[serde(rename = "Summary")]
    summary: String,
    #[serde(rename = "StartTime")]
    since: String,
    #[serde(rename = "Items")]
    items: Option<Vec<Item>>,
}

#[derive(Deserialize)]
struct Item {
    #[serde(default)]
    bucket: String,
    #[serde(default)]
    object: String,
    #[serde(default)]
    detail: String,
    before: Drives,
    after: Drives,
}

#[derive(Deserialize)]
struct Drives {
    drives: Option<Vec<Drive>>,
}

#[derive(Deserialize)]
struct Drive {
    state: String,
}

impl Drives {
    fn count(&self, state: impl Fn(&str) -> bool) -> usize {
        self.drives.iter().flatten().filter(|drive| state(&drive.state)).count()
    }
}

impl Item {
    /// Whether this is user data: neither the server's metadata nor in the bucket `except`.
    fn counts(&self, except: &str) -> bool {
        self.bucket != except && !self.bucket.starts_with('.')
    }

    /// Whether every online drive has its part of the object, or the object has been deleted.
    fn is_intact(&self) -> bool {
        let deleted = self.detail.contains(DELETED);
        let lacking = || self.after.count(|state| state != "ok" && state != "offline");
        deleted || self.detail.is_empty() && lacking() == 0
    }

    fn was_healed(&self) -> bool {
        let ok = |state: &str| state == "ok";
        self.after.count(ok) > self.before.count(ok)
    }
}

impl Progress {
    /// The final state, or `None` while the heal runs.
    fn end(&self) -> Option<&'static str> {
        match self.summary.as_str() {
            "finished" if self.since.starts_with(NEVER) => Some("gone"),
            "finished" => Some("finished"),
            "stopped" => Some("gone"),
            _ => None,
        }
    }
}

/// The results of a heal so far.
#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    /// Objects that are now on more drives.
    healed: u64,
    /// Objects that an online drive still lacks.
    failed: u64,
    /// The first failed object.
    first: String,
}

impl Totals {
    fn add(&mut self, progress: &Progress, except: &str) {
        for item in progress.items.iter().flatten().filter(|item| item.counts(except)) {
            if item.is_intact() {
                self.healed += u64::from(item.was_healed());
                continue;
            }
            self.failed += 1;
            if self.first.is_empty() {
                self.first = format!("{}/{}", item.bucket, item.object).chars().take(NAME_MAX).collect();
            }
        }
    }

    fn report(&self, state: &str) -> String {
        json!({ "state": state, "healed": self.healed, "failed": self.failed, "first": self.first })
            .to_string()
    }
}

/// Starts a heal, replacing a running one. Returns JSON with its `token`.
pub(super) async fn begin(caller: &Caller) -> Result<String, String> {
    let options = json!({
        "recursive": true, "dryRun": false, "remove": false, "recreate": false, "scanMode": 1, "updateParity": false,
        "nolock": false,
    });
    let path = "/minio/admin/v3/heal/?forceStart=";
    let body = caller.must("POST", path, options.to_string().into_bytes()).await?;
    let started: Started = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    Ok(json!({ "token": started.token }).to_string())
}

/// Collects results until the heal ends or `limit` is reached. The bucket `except` is ignored.
pub(super) async fn follow(
    caller: &Caller,
    token: &str,
    except: &str,
    limit: Duration,
) -> Result<String, String> {
    let end = Instant::now() + limit.saturating_sub(MARGIN);
    let path = format!("/minio/admin/v3/heal/?clientToken={token}");
    let mut totals = Totals::default();
    loop {
        let (code, body) = caller.call_up_to("POST", &path, Vec::new(), BODY_MAX).await?;
        if !(200..300).contains(&code) {
            return Err(format!("heal: {code} {}", reason(&body)));
        }
        let progress: Progress = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
        totals.add(&progress, except);
        if let Some(state) = progress.end() {
            return Ok(totals.report(state));
        }
        if Instant::now() >= end {
            return Ok(totals.report("running"));
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn item(bucket: &str, object: &str, detail: &str, before: [&str; 3], after: [&str; 3]) -> Value {
        let drives = |states: [&str; 3]| json!({ "drives": states.map(|state| json!({ "state": state })) });
        json!({ "resultId": 1, "type": "object", "bucket": bucket, "object": object, "detail": detail,
            "before": drives(before), "after": drives(after) })
    }

    fn progress(summary: &str, items: &Value) -> Progress {
        let report = json!({ "Summary": summary, "StartTime": "2026-11-30T11:13:02Z", "Settings": {}, "Items": items });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn only_parts_missing_from_online_drives_count() {
        let whole = ["ok", "ok", "ok"];
        let short = "Storage resources are insufficient for the read operation photos/b";
        let items = json!([
            item("photos", "a", "", ["ok", "missing", "ok"], whole),
            item("photos", "away", "", ["ok", "ok", "offline"], ["ok", "ok", "offline"]),
            item("photos", "b", short, whole, whole),
            item("photos", "c", "", ["ok", "missing", "ok"], ["ok", "missing", "ok"]),
            item("photos", "gone", "Object not found: photos/gone", whole, ["missing", "missing", "missing"]),
            item("muster-canary", "x", "", ["ok", "missing", "missing"], ["ok", "missing", "missing"]),
            item(".minio.sys", "config/x", "", ["ok", "missing", "ok"], whole),
        ]);
        let mut totals = Totals::default();
        totals.add(&progress("running", &items), "muster-canary");
        totals.add(&progress("running", &Value::Null), "muster-canary");
        assert_eq!(totals, Totals { healed: 1, failed: 2, first: "photos/b".to_owned() });
    }

    #[test]
    fn a_heal_that_the_server_does_not_know_is_not_finished() {
        assert_eq!(progress("running", &Value::Null).end(), None);
        assert_eq!(progress("finished", &Value::Null).end(), Some("finished"));
        let unknown = json!({ "Summary": "finished", "StartTime": "0001-01-01T00:00:00Z", "Items": null });
        let unknown: Progress = serde_json::from_value(unknown).unwrap();
        assert_eq!(unknown.end(), Some("gone"));
    }
}
