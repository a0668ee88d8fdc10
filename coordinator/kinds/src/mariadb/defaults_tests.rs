//! Tests of `defaults: 2`: rendering, rights, parameters and conditions.

use std::path::Path;

use muster_model::plan::{OnChange, Rendered, digest_of};
use muster_model::spec::Detection;
use muster_model::view::HealthWord;
use serde_json::{Value, json};

use super::Mariadb;
use super::render::DONOR;
use super::supervisor::{DIRECTORY, PACKAGE};
use super::tests::{UUID, cluster};
use crate::golden::{
    arbitrated, arbitrator_of, compare, name, owner_of, peer, problems, refused, running, spec,
};
use crate::kind::{Kind, ServiceFacts, correction, parts};

fn with(fields: &str) -> String {
    format!(r#"{{"kind":"mariadb","defaults":2,"version":"11.8"{fields}}}"#)
}

fn file(rendered: &Rendered, path: &str) -> String {
    rendered.files.iter().find(|file| file.path == path).unwrap().content.clone()
}

fn config(fields: &str) -> String {
    file(&owner_of(&with(fields)).render(0), "/muster/mariadb.cnf")
}

fn member_json(fields: &str) -> Value {
    serde_json::from_str(&file(&owner_of(&with(fields)).render(0), "/muster/member.json")).unwrap()
}

/// Replaces the supervisor's files by one that holds their digest.
fn with_digest(mut rendered: Rendered) -> Rendered {
    let first = rendered.files.iter().position(|file| file.path.starts_with(DIRECTORY)).unwrap();
    let scripts: Vec<_> = rendered.files.extract_if(.., |file| file.path.starts_with(DIRECTORY)).collect();
    let digest = format!("{}\n", digest_of(&scripts));
    rendered.files.insert(first, parts::file(DIRECTORY, digest, 0o444, OnChange::Restart));
    rendered
}

#[test]
fn every_module_of_the_supervisor_is_rendered() {
    let rendered = owner_of(&with("")).render(0);
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/mariadb/scripts/muster_mariadb");
    for entry in package.read_dir().unwrap().map(Result::unwrap).filter(|entry| entry.path().is_file()) {
        let path = format!("{DIRECTORY}/muster_mariadb/{}", entry.file_name().display());
        assert!(rendered.files.iter().any(|file| file.path == path), "add {path} to SCRIPTS");
    }
}

#[test]
fn a_member_with_the_earlier_scripts_keeps_its_container_when_a_peer_moves() {
    let mut scene = owner_of(&with(""));
    let mut stored = scene.render(0);
    stored.files.retain(|file| !file.path.starts_with(DIRECTORY));
    let script =
        |name| parts::file(&format!("{DIRECTORY}/{name}.py"), String::new(), 0o444, OnChange::Restart);
    stored.files.splice(2..2, ["supervisor", "image", "accounts", "events", "pressure", "zones"].map(script));

    scene.peers[1] = peer(2, 9, 36);
    let current = scene.render(0);
    assert!((PACKAGE.is_in)(&current) && !(PACKAGE.is_in)(&stored));
    assert!(
        (PACKAGE.is_in)(&owner_of(r#"{"kind":"mariadb"}"#).render(0)),
        "a member that leaves `defaults: 1` has no scripts to keep"
    );
    let kept = correction::withhold(&[&PACKAGE], &current, &stored);
    assert_eq!(kept.container_hash(), stored.container_hash());
    assert_ne!(current.container_hash(), stored.container_hash());
    assert!(file(&kept, "/muster/peers.cnf").contains("172.31.10.36"));
}

#[test]
fn the_donor_correction_only_reloads_the_tls_options() {
    let current = owner_of(&with("")).render(0);
    let stored = correction::withhold(&[&DONOR], &current, &current);
    assert_eq!(file(&stored, "/muster/tls.cnf"), "[mysqld]\nrequire-secure-transport=OFF\n");
    assert!(DONOR.is_added(&stored, &current));
    assert_eq!(current.container_hash(), stored.container_hash());
}

#[test]
fn the_second_generation_matches_its_golden_files() {
    compare("mariadb/defaults-2", &with_digest(owner_of(&with("")).render(0)));

    let two = with(r#","members":2"#);
    compare("mariadb/defaults-2-arbitrated", &with_digest(arbitrated(&two).render(0)));
    compare("mariadb/defaults-2-arbitrator", &arbitrator_of(&two).render(0));

    let mut single = owner_of(&with(r#","mode":"single""#));
    single.peers.truncate(1);
    single.children.clear();
    compare("mariadb/defaults-2-single", &with_digest(single.render(0)));
}

#[test]
fn members_and_the_arbitrator_restart_with_the_timers_of_another_preset() {
    let service = with(r#","members":2"#);
    let scenes =
        [(owner_of(&service), "/muster/mariadb.cnf"), (arbitrator_of(&service), "/muster/garbd.cnf")];
    for (mut scene, path) in scenes {
        let before = scene.render(0);
        scene.platform.detection = Detection::Lan;
        let after = scene.render(0);
        assert!(file(&before, path).contains("suspect_timeout=PT5S;"), "{path}");
        let timers = "suspect_timeout=PT2.5S;evs.inactive_timeout=PT10S;evs.keepalive_period=PT0.25S;";
        assert!(file(&after, path).contains(timers), "{path}");
        assert_ne!(before.container_hash(), after.container_hash(), "{path}");
    }
}

#[test]
fn limits_follow_the_memory_unless_the_owner_sets_them() {
    let large = config(r#","resources":{"memory":"16GiB"}"#);
    for line in ["innodb_buffer_pool_size=8192M", "innodb_log_file_size=2048M", "wsrep_max_ws_size=2047M"] {
        assert!(large.lines().any(|it| it == line), "{line}: {large}");
    }
    assert!(large.contains("wsrep_max_ws_rows=0\n") && config("").contains("wsrep_max_ws_rows=1024000\n"));
    let own = config(r#","parameters":{"wsrep_slave_threads":8,"innodb_snapshot_isolation":true}"#);
    let about = |word: &str| own.lines().filter(|line| line.contains(word)).collect::<Vec<_>>();
    assert_eq!(about("threads"), ["wsrep_slave_threads=8"]);
    assert_eq!(about("snapshot"), ["innodb_snapshot_isolation=ON"]);
    assert_eq!(member_json("")["gcache_grows"], true);
    assert_eq!(member_json(r#","gcache":"64MiB""#)["gcache_grows"], false);
}

#[test]
fn the_server_collation_fits_its_character_set() {
    assert!(!config(r#","parameters":{"character_set_server":"latin1"}"#).contains("collation"));
    assert!(
        config(r#","parameters":{"collation_server":"latin1_bin"}"#).contains("character_set_server=latin1")
    );
    assert!(config(r#","parameters":{"collation_server":"utf8mb4_bin"}"#).contains("=utf8mb4=utf8mb4_bin"));
}

#[test]
fn only_replicas_behind_haproxy_are_read_only() {
    assert!(config("").contains("read_only=ON"));
    assert!(!config(r#","mode":"single""#).contains("read_only"));
    assert!(!config(r#","router":"proxysql","proxy_image":"a:1""#).contains("read_only"));
}

#[test]
fn rights_and_the_key_requirement_change_without_a_restart() {
    let hash = |fields: &str| owner_of(&with(fields)).render(0).container_hash();
    let changed = r#","require_primary_key":true,"users":[{"name":"app","createdb":true}]"#;
    assert_eq!(hash(""), hash(changed));
    assert_eq!(member_json("")["require_primary_key"], false);
    assert_eq!(member_json(changed)["require_primary_key"], true);
}

#[test]
fn rights_become_grants_with_escaped_patterns() {
    let users = r#","users":[{"name":"a","createdb":["my_shop","t_*"]},{"name":"b","access":{"my_shop":"read"},"process":true}],
        "databases":[{"name":"my_shop"}]"#;
    assert_eq!(
        member_json(users)["grants"],
        json!([
            { "user": "a", "on": "t\\_%", "privileges": "ALL PRIVILEGES" },
            { "user": "b", "on": "my\\_shop", "privileges": "SELECT, SHOW VIEW" },
            { "user": "b", "on": "*", "privileges": "PROCESS" },
        ])
    );
}

#[test]
fn invalid_settings_are_refused() {
    let two = r#""databases":[{"name":"a"},{"name":"a_testing","owner":"b"}]"#;
    for (field, path) in [
        (r#""users":[{"name":"a","createdb":["*"]}]"#, "users.0.createdb"),
        (r#""users":[{"name":"a","createdb":["m*"]}]"#, "users.0.createdb"),
        (r#""users":[{"name":"a","createdb":["a`b"]}]"#, "users.0.createdb"),
        (r#""users":[{"name":"a","createdb":"yes"}]"#, "users.0.createdb"),
        (&format!(r#""users":[{{"name":"a","createdb":true}},{{"name":"b"}}],{two}"#), "users.0.createdb"),
        (r#""users":[{"name":"a","access":{"mysql":"read"}}]"#, "users.0.access.mysql"),
        (r#""users":[{"name":"a","access":{"a":"read"}}]"#, "users.0.access.a"),
        (r#""databases":[{"name":"a","collation":"x'y"}]"#, "databases.0.collation"),
        (
            r#""databases":[{"name":"a","charset":"latin1","collation":"utf8mb4_bin"}]"#,
            "databases.0.collation",
        ),
        (r#""parameters":{"wsrep_provider_options":"x"}"#, "parameters.wsrep_provider_options"),
        (r#""parameters":{"loose_wsrep_on":false}"#, "parameters.loose_wsrep_on"),
        (r#""parameters":{"skip_innodb_doublewrite":true}"#, "parameters.skip_innodb_doublewrite"),
        (r#""parameters":{"innodb_force_primary_key":true}"#, "parameters.innodb_force_primary_key"),
        (r#""mode":"single","require_primary_key":true"#, "require_primary_key"),
    ] {
        refused(&with(&format!(",{field}")), path);
    }
    for (field, path) in [
        (r#""require_primary_key":true"#, "require_primary_key"),
        (r#""users":[{"name":"a","process":true}]"#, "users.0.process"),
        (r#""databases":[{"name":"a","charset":"latin1"}]"#, "databases.0.charset"),
        (r#""parameters":{"wsrep_sync_wait":1}"#, "parameters.wsrep_sync_wait"),
    ] {
        refused(&format!(r#"{{"kind":"mariadb",{field}}}"#), path);
        assert_eq!(problems(&with(&format!(",{field}")), &[]), []);
    }
}

/// Reads a cluster of three ready members whose writer also reports `more`.
fn reporting<T>(more: &Value, read: impl FnOnce(&ServiceFacts<'_>) -> T) -> T {
    let (service, spec) = (name("orders"), spec(&with("")));
    let mut status = json!({ "synced": true, "writer": true, "writes": true, "uuid": UUID, "size": 3 });
    status.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let mut facts = cluster(&service, &spec, ["leader", "replica", "replica"]);
    facts.members[0].seen =
        Some(Mariadb.interpret(&spec, &running("orders", 1, 1, &[("status", true, status)])));
    read(&facts)
}

#[test]
fn health_is_no_better_than_what_the_writer_reports() {
    let all = json!({ "members": ["orders-1-1", "orders-2-2", "orders-3-3"], "max_connections": 200 });
    assert_eq!(reporting(&all, |facts| Mariadb.health(facts).word), HealthWord::Healthy);
    let partial = json!({ "members": ["orders-1-1", "orders-2-2"], "size": 2 });
    for (more, word, code) in [
        (
            &json!({ "full": true, "max_connections": 200 }),
            HealthWord::Degraded,
            "mariadb-connections-exhausted",
        ),
        (&json!({ "throttled": true }), HealthWord::Degraded, "mariadb-flow-control"),
        (&json!({ "unknown_collations": [["a", "b"]] }), HealthWord::Degraded, "mariadb-unknown-collations"),
        (&partial, HealthWord::Critical, "mariadb-not-in-writers-view"),
    ] {
        let health = reporting(more, |facts| Mariadb.health(facts));
        assert!(health.word == word && health.reasons.iter().any(|why| why.code() == code), "{health:?}");
    }
    let detail = reporting(&partial, |facts| Mariadb.detail(facts));
    assert_eq!(
        detail[..2],
        ["quorum: 2 of 3 votes, 2 needed", "synchronous: every acknowledged write is in slot 1, 2"]
    );
}

#[test]
fn differing_objects_are_reported_without_degrading_the_service() {
    let more = json!({ "other_collations": [["app", "x_ci", "y_ci"]], "keyless": ["app.log"] });
    let (word, detail) =
        reporting(&more, |facts| (Mariadb.health(facts).word, Mariadb.detail(facts).join("\n")));
    assert_eq!(word, HealthWord::Healthy);
    assert!(detail.contains("app has x_ci instead of y_ci") && detail.contains("app.log"), "{detail}");
}

#[test]
fn a_state_transfer_shows_its_progress() {
    let at = |gib: u64| {
        let transfer = json!({ "done": gib << 30, "total": 100_u64 << 30, "seconds": 600 });
        let status = json!({ "state": "Joining", "copying": true, "transfer": transfer });
        Mariadb.interpret(&spec(&with("")), &running("orders", 3, 3, &[("status", true, status)]))
    };
    assert_eq!(at(25).detail, "state transfer 25%, about 30 min left");
    assert_ne!(at(25).facts, at(26).facts);
}
