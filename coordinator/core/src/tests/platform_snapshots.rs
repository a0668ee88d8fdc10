//! Platform snapshots: when a key counts as saved, what a snapshot holds, and its import.

use std::sync::Arc;

use muster_model::backup::{BackupError, RecoveryOrigin};
use muster_model::time::Timestamp;

use super::{World, name};
use crate::model::backup::key_secret;
use crate::plan::certificates::gateway::unused;
use crate::review::platform_export;
use crate::spec::spec_file;
use crate::state::command::CommandKind;
use crate::state::platform_backup::{
    FOREIGN_REPOSITORY, Import, PlatformBackupChange, PlatformSnapshot, SecretDetails,
};
use crate::state::{CA_KEY, CertificateNote, RouteSecret, SecretRow};

const FIRST: &str = "https://s3.example.com/first";
const SECOND: &str = "https://s3.example.com/second";

fn use_repository(world: &mut World, repository: &str) {
    let yaml = format!("muster: 1\nplatform: demo\nbackup: {{repository: {repository}}}\n");
    world.apply_spec(&Arc::new(spec_file::parse(&yaml).unwrap().spec));
}

fn change(world: &mut World, change: PlatformBackupChange) -> bool {
    world.propose(CommandKind::PlatformBackup(Box::new(change))).is_ok()
}

fn saved(repository: &str) -> PlatformBackupChange {
    let snapshot = PlatformSnapshot { keys: [name("db")].into(), ..PlatformSnapshot::default() };
    let passphrase =
        SecretRow { sealed: "p".to_owned(), version: 1, changed: Timestamp(1), certificate: None };
    PlatformBackupChange::Saved { repository: repository.to_owned(), snapshot, passphrase }
}

fn failed(code: &str) -> PlatformBackupChange {
    let error = BackupError { code: code.to_owned(), ..BackupError::default() };
    PlatformBackupChange::Failed { repository: FIRST.to_owned(), error, requests: 0 }
}

fn put(world: &mut World, secret: &str, certificate: Option<CertificateNote>) {
    let (name, sealed) = (secret.to_owned(), "value".to_owned());
    let replaces = world.state.secrets.get(secret).map_or(0, |row| row.version);
    world.must(CommandKind::PutSecret { name, sealed: format!("{sealed}{replaces}"), replaces, certificate });
}

#[test]
fn a_key_counts_only_in_the_present_repository_and_until_another_platform_takes_over() {
    let mut world = World::for_apps(1);
    let has_key = |world: &World| world.state.platform_backup.has_key(&name("db"));
    use_repository(&mut world, FIRST);
    assert!(!has_key(&world) && change(&mut world, saved(FIRST)) && has_key(&world));
    assert!(change(&mut world, failed("repository-unreachable")) && has_key(&world));
    assert!(change(&mut world, failed(FOREIGN_REPOSITORY)) && !has_key(&world));
    assert!(change(&mut world, failed("repository-unreachable")) && !has_key(&world));
    assert!(change(&mut world, saved(FIRST)) && has_key(&world));
    use_repository(&mut world, SECOND);
    assert!(!change(&mut world, saved(FIRST)) && !has_key(&world));
}

#[test]
fn a_snapshot_follows_every_portable_secret_and_nothing_of_the_ca() {
    let mut world = World::for_apps(1);
    use_repository(&mut world, FIRST);
    let key = key_secret(&name("db"));
    put(&mut world, &key, None);
    let digest = platform_export::digest(&world.state);

    let note =
        CertificateNote { names: [].into(), renew: Timestamp(1), expires: Timestamp(2), ca: String::new() };
    put(&mut world, "db/tls", Some(note));
    put(&mut world, CA_KEY, None);
    put(&mut world, "db/admin@next", None);
    assert!(change(&mut world, saved(FIRST)));
    assert_eq!(platform_export::digest(&world.state), digest);
    let export = platform_export::outline(&world.state, Timestamp(1)).unwrap();
    assert_eq!(Vec::from_iter(export.secrets.keys()), [&key]);
    assert_eq!(platform_export::keys(&world.state), [name("db")].into());

    put(&mut world, &key, None);
    assert_ne!(platform_export::digest(&world.state), digest);
}

#[test]
fn an_import_needs_an_empty_platform_and_its_acme_account_waits_for_the_spec() {
    let details = SecretDetails { certificate: None, route: Some(RouteSecret::default()) };
    let import = PlatformBackupChange::Import(Import {
        origin: RecoveryOrigin::default(),
        secrets: [("edge/account".to_owned(), ("sealed".to_owned(), details))].into(),
        backups: [].into(),
    });
    let mut world = World::for_apps(1);
    assert!(change(&mut world, import.clone()) && change(&mut world, import.clone()));
    assert!(world.state.route_secrets.contains_key("edge/account"));
    assert!(unused(&world.state, world.state.at).is_empty());
    use_repository(&mut world, FIRST);
    assert!(!change(&mut world, import));
}
