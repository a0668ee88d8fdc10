//! Interprets a member's probes: readiness, flags and detail. The same condition gives the same value.

use std::collections::BTreeSet;

use muster_model::observed::MemberStatus;
use muster_model::reason::MemberFlag;
use muster_state::model::observed::Observed;
use serde_json::Value;

use crate::kind::parts;
use crate::kind::versions::VERSION;

/// Fact: the member cannot be stopped, because write quorum would be lost or a drive is healing.
pub const NEEDED: &str = "needed";
/// Fact: the server responds, but cannot serve until it finds enough peers of its variant.
///
/// A server that is only partitioned from too many drives reports another status, and is needed as soon as
/// they return.
pub const WAITING: &str = "waiting";

/// Fact: a comma-separated list of the slots whose server or drives the member reports as offline.
pub const UNREACHABLE: &str = "unreachable";

/// MinIO's error code at its request limit.
const TOO_MANY: &str = "TooManyRequests";
/// The maximum length of an error in the detail, in characters.
const REASON_MAX: usize = 120;

pub fn interpret(status: &MemberStatus) -> Observed {
    let mut seen = parts::observed(status);
    if !seen.running {
        return seen;
    }
    let ok = |probe| parts::answer(status, probe).map(|answer| answer.ok);
    let canary = ok("canary");
    let mut detail = Vec::new();
    if ok("known") == Some(true) {
        seen.flag(MemberFlag::DefaultLogin);
        detail.push("accepts MinIO's default credentials".to_owned());
    }
    let drives = drives(status);
    let known = drives.is_some();
    let (healing, offline) = drives.unwrap_or_default();
    seen.writes = canary;
    seen.ready = canary == Some(true) && ok("gate") == Some(true);
    // A drive whose status is unknown may be healing.
    seen.caught_up = seen.ready && known && healing.is_none() && !offline;
    if ok("spare").is_some_and(|spare| !spare) {
        seen.facts.insert(NEEDED.to_owned(), "yes".to_owned());
    }
    let serves_nothing = parts::answer(status, "spare").is_some_and(|answer| answer.code == Some(503));
    if ok("live") == Some(true) && canary != Some(true) && serves_nothing {
        seen.facts.insert(WAITING.to_owned(), "yes".to_owned());
    }
    seen.facts.extend(version(status).map(|version| (VERSION.to_owned(), version)));
    seen.facts.extend(unreachable(status).map(|slots| (UNREACHABLE.to_owned(), slots)));
    if let Some(healing) = healing {
        seen.flag(MemberFlag::Healing);
        detail.push(healing);
    } else if offline {
        detail.push("a local drive is offline".to_owned());
    }
    match parts::answer(status, "canary") {
        Some(answer) if answer.ok && !seen.ready => detail.push("not accepting requests yet".to_owned()),
        Some(answer) if answer.ok => {}
        None => detail.push("waiting for the first write check".to_owned()),
        Some(answer) => {
            let why: String = answer.body.chars().take(REASON_MAX).collect();
            detail.push(format!("write check failed: {why}"));
            if why.contains(TOO_MANY) {
                detail.push("the server is at its request limit: raise `resources.memory`".to_owned());
            }
        }
    }
    seen.detail = detail.join(", ");
    seen
}

/// The prefix that identifies the member's own server in its status response.
fn me(status: &MemberStatus) -> String {
    format!("{}-{}:", status.slot.service, status.slot.index)
}

/// The version that the server reports for itself.
fn version(status: &MemberStatus) -> Option<String> {
    let (body, me) = (parts::answer_json(status, "status")?, me(status));
    let own = |server: &&Value| server[0].as_str().is_some_and(|name| name.starts_with(&me));
    let server = body["servers"].as_array()?.iter().find(own)?;
    server[2].as_str().map(str::to_owned)
}

/// The other slots that this server cannot use, if any.
fn unreachable(status: &MemberStatus) -> Option<String> {
    let body = parts::answer_json(status, "status")?;
    let all = |key: &str| body[key].as_array().into_iter().flatten();
    let servers = all("servers").filter(|server| server[1] == "offline").map(|server| &server[0]);
    let drives = all("drives").filter(|drive| drive["state"] == "offline").map(|drive| &drive["server"]);
    let slot = |server: &Value| server.as_str()?.rsplit_once(':')?.0.rsplit_once('-')?.1.parse::<u32>().ok();
    let slots: BTreeSet<u32> =
        servers.chain(drives).filter_map(slot).filter(|slot| *slot != status.slot.index).collect();
    (!slots.is_empty()).then(|| slots.iter().map(u32::to_string).collect::<Vec<_>>().join(","))
}

/// The healing progress of the member's drives in steps of 10%, and whether one is offline. `None` without a
/// status response.
fn drives(status: &MemberStatus) -> Option<(Option<String>, bool)> {
    let body = parts::answer_json(status, "status")?;
    let me = me(status);
    let mine = |drive: &&Value| drive["server"].as_str().is_some_and(|server| server.starts_with(&me));
    let drives: Vec<&Value> = body["drives"].as_array().into_iter().flatten().filter(mine).collect();
    let offline = drives.iter().any(|drive| !matches!(drive["state"].as_str(), Some("ok" | "")));
    let healing = drives.iter().find(|drive| drive.get("healed").is_some());
    let progress = healing.map(|drive| {
        let number = |key: &str| drive[key].as_u64().unwrap_or(0);
        match number("total") {
            0 => "healing".to_owned(),
            total => format!("healing ({}%)", (number("healed") * 10 / total).min(9) * 10),
        }
    });
    Some((progress, offline))
}
