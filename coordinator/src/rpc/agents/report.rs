//! Sanitizes an agent's report: limits its sizes and validates its mesh key. A compromised host must not be able to exhaust
//! the coordinators' memory or disconnect another host.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_core::state::State;
use muster_core::state::format::{FORMAT_5, FORMAT_6};
use muster_model::ids::HostId;
use muster_model::observed::{Condition, Report};
use muster_model::plan::ANSWER_LEN_MAX;
use serde_json::Value;

/// The most conditions per host, and the most characters in each.
const CONDITIONS_MAX: usize = 64;
const CONDITION_LEN_MAX: usize = 1_000;
/// The longest condition code or string among the facts, in bytes. These are names, and each change is written to the log.
const NAME_LEN_MAX: usize = 256;
/// The most entries accepted in each list of addresses.
const ADDRESSES_MAX: usize = 1_000;
/// The most images accepted per host.
const IMAGES_MAX: usize = 1_000;
/// Bytes of a WireGuard key.
const KEY_LEN: usize = 32;

/// Decodes and sanitizes a report from this host.
///
/// # Errors
/// The JSON is not a valid report.
pub fn read(json: &[u8], state: &State, host: &HostId) -> serde_json::Result<Report> {
    // The detour through `Value` is most of the cost of a report.
    let mut report: Report = if longest_string(json) > ANSWER_LEN_MAX {
        let mut value: Value = serde_json::from_slice(json)?;
        truncate_strings(&mut value, ANSWER_LEN_MAX);
        serde_json::from_slice(&serde_json::to_vec(&value)?)?
    } else {
        serde_json::from_slice(json)?
    };
    let mut facts = serde_json::to_value(&report.facts)?;
    truncate_strings(&mut facts, NAME_LEN_MAX);
    report.facts = serde_json::from_value(facts)?;
    report.facts.images.truncate(IMAGES_MAX);
    limit_inventory(&mut report, state);
    limit_kept_data(&mut report, state);
    report.facts.features.truncate(super::FEATURES_MAX);
    report.facts.shut_out.truncate(ADDRESSES_MAX);
    report.facts.floating.truncate(ADDRESSES_MAX);
    report.facts.ipv6.truncate(if state.format < FORMAT_5 { 0 } else { ADDRESSES_MAX });
    report.conditions.truncate(CONDITIONS_MAX);
    for condition in &mut report.conditions {
        condition.code.truncate(condition.code.floor_char_boundary(NAME_LEN_MAX));
        condition.text = condition.text.chars().take(CONDITION_LEN_MAX).collect();
    }
    validate_mesh_key(&mut report, state, host);
    Ok(report)
}

/// A coordinator of 0.3 would not store them, and an incomplete list would report images as lost.
fn limit_inventory(report: &mut Report, state: &State) {
    report.facts.fingerprints.take_if(|all| all.len() > IMAGES_MAX || state.format < FORMAT_5);
    report.facts.packages.take_if(|_| state.format < FORMAT_5);
    if let Some(packages) = report.facts.packages.as_mut().filter(|_| state.format < FORMAT_6) {
        packages.reboot_time = None;
    }
    let builds = std::mem::take(&mut report.facts.builds).into_iter();
    report.facts.builds = builds
        .filter(|(key, _)| key.len() <= NAME_LEN_MAX && state.format >= FORMAT_5)
        .take(IMAGES_MAX)
        .collect();
}

/// A coordinator of 0.3 would not store the volumes.
fn limit_kept_data(report: &mut Report, state: &State) {
    use muster_model::plan::{KEPT_VOLUMES_MAX, QUARANTINED_MAX};
    let is_stored = state.format >= FORMAT_5;
    report.facts.quarantine.truncate(QUARANTINED_MAX);
    report
        .facts
        .restored
        .take_if(|it| state.format < FORMAT_6 || it.held.len() + it.started.len() > ADDRESSES_MAX);
    report.facts.unverified &= state.format >= FORMAT_6;
    report.facts.unmounted.truncate(if is_stored { QUARANTINED_MAX } else { 0 });
    for found in &mut report.facts.quarantine {
        found.volumes.truncate(if is_stored { KEPT_VOLUMES_MAX } else { 0 });
        found.seal.take_if(|_| state.format < FORMAT_6);
    }
}

/// The bytes of the longest string literal, which is never shorter than its value.
fn longest_string(json: &[u8]) -> usize {
    let (mut longest, mut start, mut bytes) = (0, None, json.iter().enumerate());
    while let Some((at, byte)) = bytes.next() {
        match (byte, start) {
            (b'\\', _) => _ = bytes.next(),
            (b'"', None) => start = Some(at + 1),
            (b'"', Some(first)) => (longest, start) = (longest.max(at - first), None),
            _ => {}
        }
    }
    longest
}

/// Truncates every string to `length` bytes.
fn truncate_strings(value: &mut Value, length: usize) {
    match value {
        Value::String(text) => text.truncate(text.floor_char_boundary(length)),
        Value::Array(items) => items.iter_mut().for_each(|item| truncate_strings(item, length)),
        Value::Object(fields) => fields.values_mut().for_each(|field| truncate_strings(field, length)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Ignores a malformed or duplicate mesh key, since all other hosts would receive it. A duplicate diverts another host's
/// traffic, and a malformed key makes `wg` reject the whole configuration.
fn validate_mesh_key(report: &mut Report, state: &State, host: &HostId) {
    let known = state.hosts.get(host).map(|row| row.facts.mesh_key.as_str()).unwrap_or_default();
    let reported = report.facts.mesh_key.as_str();
    let others = state.hosts.iter().filter(|(id, _)| *id != host).map(|(_, row)| row.facts.mesh_key.as_str());
    if reported == known || is_free_key(reported, others) {
        return;
    }
    report.facts.mesh_key = known.to_owned();
    report.conditions.push(Condition {
        code: "mesh-key".to_owned(),
        text: "this host's mesh key is malformed or belongs to another host, and is ignored: run `rm \
             /var/lib/muster/agent/wg.key && systemctl restart muster-agent` on the host"
            .to_owned(),
    });
}

fn is_free_key<'a>(reported: &str, mut others: impl Iterator<Item = &'a str>) -> bool {
    STANDARD.decode(reported).is_ok_and(|key| key.len() == KEY_LEN) && others.all(|other| other != reported)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use muster_model::ids::{BootId, Generation};
    use muster_model::observed::{EngineStatus, HostFacts};
    use muster_model::time::Timestamp;

    use super::*;

    fn report_json(mesh_key: &str, conditions: Vec<Condition>) -> Vec<u8> {
        let report = Report {
            copies: Default::default(),
            disk: None,
            boot: BootId("b".to_owned()),
            generation: Generation::default(),
            engine: EngineStatus {
                answering: true,
                since: Timestamp(0),
                version: "é".repeat(ANSWER_LEN_MAX),
            },
            facts: HostFacts {
                agent_version: "é".repeat(ANSWER_LEN_MAX),
                mesh_key: mesh_key.to_owned(),
                shut_out: vec![Ipv4Addr::LOCALHOST; 2 * ADDRESSES_MAX],
                ..HostFacts::default()
            },
            members: Vec::new(),
            answers: Vec::new(),
            conditions,
            images: None,
            links: None,
        };
        serde_json::to_vec(&report).unwrap()
    }

    fn host() -> HostId {
        HostId::new("0123456789abcdef").unwrap()
    }

    #[test]
    fn long_strings_are_truncated() {
        let long = Condition { code: "x".repeat(2 * ANSWER_LEN_MAX), text: "é".repeat(9_000) };
        let report = read(&report_json("", vec![long; 100]), &State::default(), &host()).unwrap();
        assert_eq!(report.conditions.len(), CONDITIONS_MAX);
        assert_eq!(report.conditions[0].text.chars().count(), CONDITION_LEN_MAX);
        assert_eq!(report.engine.version.len(), ANSWER_LEN_MAX);
        let names = [report.conditions[0].code.len(), report.facts.agent_version.len()];
        assert_eq!((names, report.facts.shut_out.len()), ([NAME_LEN_MAX; 2], ADDRESSES_MAX));
    }

    #[test]
    fn an_escaped_quote_does_not_end_a_string() {
        assert_eq!(longest_string(br#"{"a":"12\"56\\","b":[1000000000000,"1"]}"#), 8);
    }

    #[test]
    fn a_mesh_key_must_be_valid_and_unique() {
        let (one, other) = (STANDARD.encode([1; KEY_LEN]), STANDARD.encode([2; KEY_LEN]));
        assert!(is_free_key(&one, [other.as_str(), ""].into_iter()));
        assert!(!is_free_key(&one, [other.as_str(), &one].into_iter()), "belongs to another host");
        for wrong in ["", "key", &one[1..], &format!("{one}\n"), &STANDARD.encode([1; KEY_LEN + 1])] {
            assert!(!is_free_key(wrong, std::iter::empty()), "{wrong}");
        }
        let report = read(&report_json("key", Vec::new()), &State::default(), &host()).unwrap();
        assert_eq!((report.facts.mesh_key.as_str(), report.conditions[0].code.as_str()), ("", "mesh-key"));
    }
}
