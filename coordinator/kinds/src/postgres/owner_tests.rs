//! Tests of users' rights, locales, extensions, parameters by version, memory, and the report of `converge.py`.

use muster_model::observed::TaskOutcome;
use muster_model::spec::ServiceSpec;
use muster_model::view::HealthWord;
use muster_state::model::procedure::OPERATOR_CONFIRMATION;
use serde_json::{Value, json};

use super::settings::Settings;
use super::tests::{parts, service, trio};
use super::{Postgres, scripts};
use crate::golden::{name, postgres_ha, problems, refused, running, spec};
use crate::kind::parts::MIB;
use crate::kind::{Configurable, Kind, Lifecycle, ProcedureStep, Procedures};

const OWN_IMAGE: &str = "registry.example/pg:stable";

/// A new service on PostgreSQL 17 with these fields.
fn with(fields: Value) -> String {
    let mut all = json!({ "kind": "postgres", "version": "17", "defaults": 2 });
    all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    all.to_string()
}

fn wanted(spec: &ServiceSpec) -> Value {
    scripts::wanted(Settings::of(spec))
}

#[test]
fn rights_that_lead_to_a_superuser_are_refused() {
    let user = |version: &str, mut fields: Value| {
        fields["name"] = json!("app");
        with(json!({ "version": version, "users": [fields] }))
    };
    let all =
        json!({ "createdb": true, "createrole": true, "bypassrls": true, "roles": ["pg_maintain", "anon"] });
    assert_eq!(problems(&user("17", all), &[]), []);
    refused(&user("15", json!({ "createrole": true })), "users.0.createrole");
    refused(&user("15", json!({ "roles": ["pg_maintain"] })), "users.0.roles.0");
    for role in ["postgres", "pg_execute_server_program", "muster_replication", "app", "a\"b", "pg_monitor"] {
        refused(&user("17", json!({ "roles": ["pg_monitor", role] })), "users.0.roles.1");
    }
    refused(&user("17", json!({ "superuser": true })), "users.0.superuser");
}

#[test]
fn the_first_generation_refuses_what_its_script_would_ignore() {
    for (mut fields, path) in [
        (json!({ "users": [{ "name": "app", "createdb": true }] }), "users.0.createdb"),
        (json!({ "databases": [{ "name": "app", "locale": "C" }] }), "databases.0.locale"),
        (json!({ "extensions": [{ "name": "vector" }] }), "extensions.0.name"),
    ] {
        assert_eq!(problems(&with(fields.clone()), &[]), []);
        fields["defaults"] = json!(1);
        refused(&with(fields), path);
    }
}

#[test]
fn our_lists_apply_only_to_our_images() {
    let extension =
        |name: &str| (json!({ "extensions": [{ "name": name }] }), "extensions.0.name".to_owned());
    let locale = |name: &str| {
        (json!({ "databases": [{ "name": "app", "locale": name }] }), "databases.0.locale".to_owned())
    };
    let parameter =
        |name: &str, value: &str| (json!({ "parameters": { name: value } }), format!("parameters.{name}"));
    for ((fields, path), accepted) in [
        (extension("postgis"), "17 18 own"),
        (extension("timescaledb"), "own"),
        (extension("../x"), ""),
        (locale("en_US.UTF-8"), "17 18 own"),
        (locale("is_IS.utf8"), "own"),
        (locale("C.UTF-8"), "15 17 18 own"),
        (locale("x'y"), ""),
        (parameter("lc_monetary", "de_DE.utf8"), "17 18 own"),
        (parameter("transaction_timeout", "1h"), "17 18 own"),
        (parameter("old_snapshot_threshold", "1h"), "15 own"),
        (parameter("io_workers", "4"), "18 own"),
        (parameter("io_method", "io_uring"), ""),
        (parameter("max_connections", "5"), ""),
        (parameter("FSYNC", "off"), ""),
    ] {
        for version in ["15", "17", "18", "own"] {
            let mut fields = fields.clone();
            let (key, value) = if version == "own" { ("image", OWN_IMAGE) } else { ("version", version) };
            fields[key] = json!(value);
            match accepted.contains(version) {
                true => assert_eq!(problems(&with(fields), &[]), [], "{version}"),
                false => refused(&with(fields), &path),
            }
        }
    }
}

#[test]
fn readers_join_a_group_and_only_some_extensions_are_trusted() {
    let fields = |reader: &str| {
        with(json!({
            "users": [{ "name": "app" }, { "name": "report", "roles": ["pg_monitor"] }],
            "databases": [{ "name": "shop", "readers": [reader] }],
            "extensions": [{ "name": "postgis" }, { "name": "dblink" }, { "name": "bloom", "trusted": true }],
        }))
    };
    refused(&fields("nobody"), "databases.0.readers.0");
    let wanted = wanted(&spec(&fields("report")));
    assert_eq!(wanted["roles"]["report"]["roles"], json!(["pg_monitor", "muster_read_shop"]));
    assert_eq!(wanted["databases"][0]["groups"], json!({ "read": "muster_read_shop" }));
    assert_eq!(wanted["trusted"], json!(["bloom", "pg_stat_statements", "postgis", "vector"]));
}

#[test]
fn a_database_keeps_its_locale() {
    let locale = |name: &str| spec(&with(json!({ "databases": [{ "name": "app", "locale": name }] })));
    let change = |to: &str| Postgres.may_become(&name("it"), &locale("en_US.utf8"), &locale(to));
    assert_eq!(change("en_US.UTF-8"), Ok(()));
    assert_eq!(change("de_DE.utf8").unwrap_err().path, "databases.0.locale");
}

#[test]
fn shared_memory_is_what_the_buffers_leave() {
    let shm = |fields: Value| postgres_ha(&with(fields)).render(0).limits.shm_bytes / MIB;
    let large = json!({ "memory": "8GiB" });
    assert_eq!(shm(json!({ "defaults": 1 })), 128);
    assert_eq!(shm(json!({})), 288);
    assert_eq!(shm(json!({ "resources": large })), 5 * 1024);
    assert_eq!(shm(json!({ "resources": large, "parameters": { "shared_buffers": "4GB" } })), 3 * 1024);
    assert_eq!(shm(json!({ "defaults": 1, "shm_size": "200MiB" })), 200);
    refused(&with(json!({ "shm_size": "1MiB" })), "shm_size");
}

#[test]
fn a_container_starts_with_the_buffers_of_its_own_memory_limit() {
    let config = |fields: Value| postgres_ha(&with(fields)).render(0).files.remove(0).content;
    assert!(config(json!({ "resources": { "memory": "2GiB" } })).contains("\n    shared_buffers: 512MB\n"));
    assert!(!config(json!({ "parameters": { "shared_buffers": "64MB" } })).contains("\n    shared_buffers:"));
}

#[test]
fn plan_warns_of_settings_that_do_not_fit_into_the_memory() {
    let warnings = |memory: &str, parameters: Value| {
        Postgres
            .warnings(&spec(&with(json!({ "resources": { "memory": memory }, "parameters": parameters }))))
            .concat()
    };
    assert_eq!(warnings("256MiB", json!({})), "");
    assert_eq!(warnings("1GiB", json!({ "max_connections": 200, "work_mem": "8MB" })), "");
    assert!(warnings("512MiB", json!({ "max_connections": 1000 })).contains("MiB, but 288 MiB"));
    assert!(warnings("512MiB", json!({ "work_mem": "1GB" })).contains("`work_mem`"));
    assert!(warnings("512MiB", json!({ "shared_buffers": "1GB" })).contains("`shared_buffers`"));
    assert!(warnings("512MiB", json!({ "maintenance_work_mem": 1_048_576 })).contains("1024 MiB"));
}

#[test]
fn what_the_server_refuses_degrades_the_service_and_pauses_once() {
    let mut parts = parts();
    parts.1 = spec(&with(json!({ "image": OWN_IMAGE, "extensions": [{ "name": "timescaledb" }] })));
    let id = wanted(&parts.1)["id"].clone();
    let reporting = |row: Value| {
        let patroni = json!({ "state": "running", "role": "primary" });
        let answers = [("patroni", true, patroni), ("write", true, json!(["1"])), ("declared", true, row)];
        let mut members = trio();
        members[0].seen.as_mut().unwrap().facts =
            Postgres.interpret(&parts.1, &running("it", 1, 1, &answers)).facts;
        service(&parts, members)
    };
    let codes = |row: Value| {
        Vec::from_iter(Postgres.health(&reporting(row)).reasons.iter().map(|it| it.code().to_owned()))
    };
    assert!(!codes(json!([id, ""])).iter().any(|code| code.starts_with("postgres-declare")));
    assert!(codes(json!(["older", "an old error"])).contains(&"postgres-declare-pending".to_owned()));

    let mut it = reporting(json!([id, "extension \"timescaledb\" is not available"]));
    assert_eq!((Postgres.health(&it).word, Postgres.has_accounts(&it)), (HealthWord::Degraded, false));
    let procedure = super::declared::due(&it).unwrap();
    let ProcedureStep::Record { key, value } = Postgres.proceed(&it, &procedure, &[]) else { panic!() };
    let records = [(key, value)].into();
    it.records = &records;
    assert_eq!(super::declared::due(&it), None);
    let ProcedureStep::NeedsOperator { reason, .. } = Postgres.proceed(&it, &procedure, &[]) else {
        panic!()
    };
    assert!(reason.to_string().contains("is not available"), "{reason}");
    let resumed = [(OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: String::new() })];
    assert!(matches!(Postgres.proceed(&it, &procedure, &resumed), ProcedureStep::Task { .. }));
    it.revision.0 += 1;
    assert!(matches!(Postgres.proceed(&it, &procedure, &[]), ProcedureStep::Done(_)));
}
