//! The backup settings: what they add to a spec, their spellings, and their errors.

use muster_core::spec::spec_file::Options;
use muster_core::spec::validate::{validate_spec, validate_spec_with};
use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceBackup};

const REPOSITORY: &str = "backup: {repository: https://s3.example.com/backups}\n";
const DB: &str = "services:\n  db: {kind: postgres}\n";

fn file(body: &str) -> String {
    format!("muster: 1\nplatform: shop\n{body}")
}

fn stored(body: &str) -> PlatformSpec {
    validate_spec(&file(body)).unwrap_or_else(|found| panic!("{body}: {found:?}")).spec
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a valid name")
}

#[test]
fn every_service_with_a_method_is_covered_unless_it_opts_out() {
    let spec = stored(&format!(
        "{REPOSITORY}{DB}  cache: {{kind: redis, backup: off}}\n  bus: {{kind: nats}}\n  web: {{kind: app, image: a}}\n  \
         wiki: {{kind: app, image: a, volumes: [\"data:/data\"]}}\n"
    ));
    let covered = spec.services.iter().filter(|(_, it)| it.is_backed_up()).map(|(name, _)| name.as_str());
    assert_eq!(covered.collect::<Vec<_>>(), ["db", "wiki"]);
    assert_eq!(spec.services[&name("cache")].backup, Some(ServiceBackup::Enabled(false)));
    assert_eq!(spec.services[&name("muster-backup")].kind.as_str(), "backup");
    let external = spec.secrets.iter().filter(|(_, it)| it.external).map(|(name, _)| name.as_str());
    assert_eq!(external.collect::<Vec<_>>(), ["backup-access-key", "backup-passphrase", "backup-secret-key"]);
}

#[test]
fn a_spec_without_the_section_gets_nothing() {
    let spec = stored(DB);
    assert_eq!((spec.services.len(), spec.secrets.len(), spec.networks.len()), (1, 0, 0));
    assert_eq!(spec.services[&name("db")].backup, None);
}

#[test]
fn the_platforms_settings_are_in_no_services_spec() {
    let other =
        "backup: {repository: https://other.example.com/more, schedule: \"0 * * * *\", retention: 1d}\n";
    assert_eq!(stored(&format!("{REPOSITORY}{DB}")).services, stored(&format!("{other}{DB}")).services);
}

#[test]
fn spellings_give_the_same_spec() {
    let with =
        |fields: &str| stored(&format!("backup: {{repository: https://s3.example.com/backups, {fields}}}\n"));
    assert_eq!(with("retention: 2w, verify: off"), with("retention: 14 days, verify: never"));
    assert_eq!(with("verify: false, schedule: Daily"), with("verify: never, schedule: \"@daily\""));
    assert_eq!(stored("backup: https://s3.example.com/backups\n"), stored(REPOSITORY));
}

#[test]
fn the_network_avoids_other_subnets_and_keeps_its_own() {
    let subnet = |spec: &PlatformSpec| spec.networks[&name("muster-backup")].subnet.to_string();
    assert_eq!(subnet(&stored(REPOSITORY)), "172.31.60.0/22");
    let present = stored(&format!("{REPOSITORY}networks:\n  own: {{subnet: 172.31.61.0/24}}\n"));
    assert_eq!(subnet(&present), "172.29.60.0/22");
    for body in [REPOSITORY, ""] {
        let options = Options { present: Some(&present), ..Options::default() };
        assert_eq!(
            subnet(&validate_spec_with(&file(body), &options).unwrap().spec),
            "172.29.60.0/22",
            "{body}"
        );
    }
}

/// The first error of a file has this path and line, and says this.
fn assert_refused(body: &str, path: &str, line: u64, says: &str) {
    let found = validate_spec(&file(body)).err().unwrap_or_else(|| panic!("accepted: {body}")).remove(0);
    assert_eq!((found.path.as_str(), found.line), (path, line), "{body}: {found:?}");
    let text = format!("{} {}", found.message, found.help);
    assert!(text.contains(says) && !text.contains("hunter2"), "{body}: {text}");
}

#[test]
fn an_error_in_the_section_names_its_field() {
    for (url, says) in
        [("s3://backups", "https://ENDPOINT"), ("https://me:hunter2@s3.example.com/b", "secret set")]
    {
        assert_refused(&format!("backup:\n  repository: {url}\n"), "backup.repository", 4, says);
    }
    for (field, value, says) in [
        ("schedule", "\"0 3 * *\"", "five fields"),
        ("schedule", "never", "five fields"),
        ("verify", "\"61 3 * * *\"", "invalid schedule"),
        ("timezone", "Mars/Olympus", "unknown time zone"),
        ("retention", "5m", "1h to 3650d"),
        ("region", "\"eu west\"", "invalid region"),
        ("ca", "/etc/ssl/ca.pem", "PEM"),
        ("secret_key", "hunter2", "muster secret set backup-secret-key"),
        ("retension", "3d", "retention"),
    ] {
        let body = format!("backup:\n  repository: https://s3.example.com/backups\n  {field}: {value}\n");
        assert_refused(&body, &format!("backup.{field}"), 5, says);
    }
}

#[test]
fn an_error_in_a_service_names_its_field() {
    for (fields, below, says) in [
        ("kind: postgres, backup: maybe", ".backup", "true, false or a mapping"),
        ("kind: postgres, backup: {shedule: daily}", ".backup.shedule", "schedule"),
        ("kind: postgres, backup: {retention: soon}", ".backup.retention", "duration"),
        ("kind: postgres, backup: {repository: x}", ".backup.repository", "top-level"),
        ("kind: postgres, backup: {live: true}", ".backup.live", "only to the volumes"),
        ("kind: redis, backup: {binary_log: true}", ".backup.binary_log", "only to MariaDB"),
        ("kind: redis, backups: false", ".backups", "`backup`"),
        ("kind: nats, backup: true", ".backup", "no backup method"),
        ("kind: app, image: a, backup: true", ".backup", "no data"),
        ("kind: app, image: a, networks: [muster-backup]", ".networks", "reserved"),
        ("kind: backup", ".kind", "top level"),
    ] {
        let body = format!("{REPOSITORY}services:\n  it: {{{fields}}}\n");
        assert_refused(&body, &format!("services.it{below}"), 5, says);
    }
    assert_refused(
        "services:\n  it: {kind: redis, backup: true}\n",
        "services.it.backup",
        4,
        "no backup repository",
    );
}

#[test]
fn the_names_of_backup_containers_must_be_free() {
    let app = |name: &str| format!("{REPOSITORY}{DB}  {name}: {{kind: app, image: a}}\n");
    assert_refused(&app("muster-backup"), "services.muster-backup", 6, "reserved");
    for role in ["backup", "verify", "restore"] {
        assert_refused(&app(&format!("db-{role}")), "services.db", 5, "rename");
    }
    for (name, says) in [("muster".to_owned(), "`muster-backup`"), ("a".repeat(56), "at most 55")] {
        let body = format!("{REPOSITORY}services:\n  {name}: {{kind: redis}}\n");
        assert_refused(&body, &format!("services.{name}"), 5, says);
    }
    stored(&format!("{DB}  db-backup: {{kind: app, image: a}}\n  muster-backup: {{kind: app, image: a}}\n"));
}

#[test]
fn a_mask_without_its_database_is_refused() {
    let with =
        |mask: &str| format!("{REPOSITORY}{DB}  staging: {{kind: postgres, copy_of: db, mask: {mask}}}\n");
    for mask in
        ["\"UPDATE people SET email=NULL\"", "[\"UPDATE people SET email = NULL\"]", "TRUNCATE people"]
    {
        assert_refused(&with(mask), "services.staging.mask", 6, "database");
    }
    stored(&with("{app: \"UPDATE people SET email=NULL\"}"));
}
