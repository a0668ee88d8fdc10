//! What the temporary servers of a worker share with the members.

use muster_model::plan::Rendered;
use muster_state::model::backup::{VERIFY_ROLE, WorkerNeed};
use serde_json::{Value, json};

use super::{Backup, worker};
use crate::golden::{Scene, databases, name, owner_of};
use crate::kind::Kind;
use crate::kind::parts::MIB;

/// The worker's `engine` section, and the MiB that are reserved for it and that it may use.
fn verifier(spec: &Value) -> (Value, u64, u64) {
    let owner = owner_of(&spec.to_string());
    let (source, spec) = (owner.service.clone(), owner.spec.clone());
    let need =
        WorkerNeed { source: &source, spec: &spec, upgrade_from: None, mounts_slot: None, loads: false };
    let scene = Scene {
        service: name("orders-verify"),
        spec: worker(&source, VERIFY_ROLE, &need).spec,
        owner: Some((source, spec, databases())),
        ..owner
    };
    let Rendered { files, limits, .. } = scene.render(0);
    let file = files.iter().find(|file| file.path == "/muster/backup.json").unwrap();
    let mut config: Value = serde_json::from_str(&file.content).unwrap();
    let reserved = Backup.layout(&scene.service, &scene.spec).limits.memory_bytes;
    (config["engine"].take(), reserved / MIB, limits.memory_bytes / MIB)
}

#[test]
fn a_mariadb_worker_gets_the_parameters_that_affect_data_and_may_use_a_members_memory() {
    let shared = json!({ "old_mode": "", "innodb_ft_min_token_size": 2, "loose_lower_case_table_names": 1 });
    let mut spec =
        json!({ "kind": "mariadb", "defaults": 2, "parameters": shared, "resources": { "memory": "4GiB" } });
    spec["parameters"]["max_statement_time"] = json!(1);
    let (engine, reserved, limit) = verifier(&spec);
    assert_eq!((&engine["variables"], reserved, limit), (&shared, 512, 4_096));
}

#[test]
fn a_redis_worker_gets_all_parameters_and_may_hold_the_largest_key_twice() {
    let (engine, reserved, limit) = verifier(&json!({
        "kind": "redis", "defaults": 2, "maxmemory": "3GiB", "resources": { "memory": "4GiB" },
        "parameters": { "list-compress-depth": 1, "timeout": 30 },
    }));
    assert_eq!(engine["parameters"], json!({ "list-compress-depth": "1", "timeout": "30" }));
    assert_eq!((reserved, limit), (4_096 + 384, 2 * 3_072 + 256));
}
