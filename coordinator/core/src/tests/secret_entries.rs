//! Entries about secrets, join tokens and certificates: limits, how long they are kept, the audit log.

use muster_model::plan::next_secret;

use super::*;
use crate::state::command::Act;
use crate::state::{CertificateNote, SecretRow, TokenRole};

fn put(secret: &str, sealed: &str, replaces: u64) -> CommandKind {
    CommandKind::PutSecret { name: secret.to_owned(), sealed: sealed.to_owned(), replaces, certificate: None }
}

#[test]
fn a_sealed_secret_has_at_most_64_kib() {
    let mut world = World::new(1);
    let longest = "x".repeat(64 * 1024);
    world.must(put("a/longest", &longest, 0));
    assert!(world.propose(put("a/longer", &format!("{longest}x"), 0)).is_err());
    assert!(!world.state.secrets.contains_key("a/longer"));
}

#[test]
fn among_ten_thousand_secrets_one_may_change_and_none_is_added() {
    let mut world = World::new(1);
    let row = SecretRow { sealed: String::new(), version: 1, changed: Timestamp(1), certificate: None };
    world.state.secrets.extend((0..10_000).map(|at| (format!("a/{at}"), row.clone())));
    assert!(world.propose(put("a/new", "eA==", 0)).is_err());
    world.must(put("a/1", "eA==", 1));
    assert_eq!(world.state.secrets["a/1"].version, 2);
}

#[test]
fn a_certificate_is_for_at_most_a_thousand_names() {
    let mut world = World::new(1);
    let certificate = |secret: &str, names: usize| {
        let note = CertificateNote {
            names: (0..names).map(|at| format!("name-{at}")).collect(),
            renew: Timestamp(1),
            expires: Timestamp(2),
            ca: String::new(),
        };
        let (name, sealed) = (secret.to_owned(), "eA==".to_owned());
        CommandKind::PutSecret { name, sealed, replaces: 0, certificate: Some(note) }
    };
    world.must(certificate("a/tls", 1_000));
    assert!(world.propose(certificate("b/tls", 1_001)).is_err());
}

#[test]
fn a_secret_is_as_old_as_its_change_and_not_as_the_making_of_its_value() {
    let mut world = World::new(1);
    let service = name("web");
    world.apply_spec(&spec(serde_json::json!({ "web": { "kind": "app", "image": "demo/web:1" } })));
    world.must(put("web/key", "old", 0));
    world.must(put(&next_secret("web/key"), "new", 0));
    world.now = world.now.after(Millis::seconds(60));
    let acts = vec![Act::PromoteSecrets { names: vec!["web/key".to_owned()] }];
    let seen = world.state.fence(&service);
    world.must(CommandKind::Service { service, seen, acts });
    let row = &world.state.secrets["web/key"];
    assert_eq!((row.sealed.as_str(), row.version, row.changed), ("new", 2, world.now));
}

#[test]
fn a_join_token_is_forgotten_from_the_moment_at_which_it_expires() {
    let mut world = World::new(1);
    let (role, expires) = (TokenRole::Host, world.now.after(Millis::seconds(900)));
    world.must(CommandKind::CreateToken { hash: "aa".to_owned(), role, expires });
    world.now = expires;
    let expires = expires.after(Millis::seconds(900));
    world.must(CommandKind::CreateToken { hash: "bb".to_owned(), role, expires });
    assert_eq!(world.state.tokens.keys().collect::<Vec<_>>(), ["bb"]);
}

#[test]
fn a_certificate_is_forgotten_a_year_after_its_end_and_a_revoked_one_never() {
    let mut world = World::new(1);
    let record = |serial: &str, expires| CommandKind::RecordCertificate {
        serial: serial.to_owned(),
        subject: "muster://demo/admin/eve".to_owned(),
        key_digest: "k".to_owned(),
        expires,
    };
    let end = world.now.after(Millis::seconds(900));
    let forgotten = end.after(Millis::seconds(365 * 86_400));
    world.must(record("01", end));
    world.must(record("02", end));
    world.must(CommandKind::RevokeCertificate { serial: "02".to_owned(), why: "lost".to_owned() });
    world.now = Timestamp(forgotten.0 - 1);
    world.must(record("03", forgotten));
    assert_eq!(world.state.certificates.keys().collect::<Vec<_>>(), ["01", "02", "03"]);
    world.now = forgotten;
    world.must(record("04", forgotten));
    assert_eq!(world.state.certificates.keys().collect::<Vec<_>>(), ["02", "03", "04"]);
}

#[test]
fn the_audit_log_records_the_request_but_never_the_secret() {
    let mut world = World::new(1);
    let call = Command::from_actor("admin", None, put("a/b", "c2VjcmV0", 0));
    assert!(world.command(&call).is_ok());
    assert!(world.command(&call).is_err(), "it has a version by now");
    let lines: Vec<&str> = world.state.audit.entries.iter().map(|entry| entry.action.as_str()).collect();
    assert_eq!(lines, ["put secret a/b", "put secret a/b: refused, secret `a/b` has version 1, not 0"]);
}
