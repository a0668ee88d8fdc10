//! Checks against committed fixtures that this version reads every earlier JSON wire format without loss.

mod host_plan;
mod report;

use std::fmt::Debug;
use std::path::Path;

use muster_model::ids::Name;
use muster_property::committed;
use serde::Serialize;
use serde::de::DeserializeOwned;

fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

/// Compares one value per format, oldest first, with its fixture. `MUSTER_BLESS=1` writes missing fixtures but never changes
/// an existing one: cover a new field with a new value.
fn holds<T: Serialize + DeserializeOwned + PartialEq + Debug>(what: &str, formats: &[T]) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures");
    for (format, value) in (1..).zip(formats) {
        let file = folder.join(format!("{what}-{format}.json"));
        let written = serde_json::to_vec(value).expect("plain data always has a JSON form");
        let bytes = committed(&file, || written.clone());
        let read: T = serde_json::from_slice(&bytes).expect("what was written once can be read");
        assert_eq!(&read, value, "{what}-{format}.json");
        assert!(written == bytes, "{what}-{format}.json is not written as it was read");
    }
}

#[test]
fn reports_of_every_agent_are_read_and_lose_nothing() {
    holds("report", &[report::first(), report::present(), report::with_pins()]);
}

#[test]
fn setup_steps_with_a_ledger_are_read_and_lose_nothing() {
    let request = |method: &str| serde_json::json!({ "method": method, "path": "/users/{1}", "body": { "enabled": false } });
    let user =
        serde_json::json!({ "revoke": [request("POST"), request("DELETE")], "restore": [request("PUT")] });
    let ask = serde_json::json!({
        "id": "01", "port": 8080,
        "steps": [{ "name": "ledger", "find": "/ledger" }, { "name": "user bob", "find": "/bob", "record": ["user", "{id}"] }],
        "ledger": { "after": "ledger", "path": "/ledger", "revoke": true, "adopt": true, "types": { "user": user } },
    });
    holds::<muster_model::plan::SetupAsk>(
        "setup-ledger",
        &[serde_json::from_value(ask).expect("valid steps")],
    );
}

#[test]
fn host_plans_of_every_coordinator_are_read_and_lose_nothing() {
    holds("host-plan", &[host_plan::first(), host_plan::present(), host_plan::with_pins()]);
}
