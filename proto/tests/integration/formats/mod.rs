//! Wire compatibility: the current types must decode the committed bytes of every earlier message format without loss.

mod activity;
mod agents;
mod builds;
mod changed_hosts;
mod commands;
mod control;
mod deploys;
mod example;
mod identity;
mod images;
mod kept;
mod layers;
mod monitoring;
mod outages;
mod raft;
mod recovery_drills;
mod schema;
mod shutdown;
mod updates;

use std::collections::BTreeSet;
use std::path::Path;

use muster_property::committed;
use prost::Message;

use self::example::Example;
use self::schema::Schema;

/// The file of one format of a package.
#[derive(Clone, PartialEq, Message)]
struct Fixture {
    #[prost(message, repeated, tag = "1")]
    messages: Vec<StoredMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredMessage {
    /// The names of the encoded fields. Only they reveal that a field number was reused for another field of the same type.
    #[prost(string, repeated, tag = "1")]
    names: Vec<String>,
    #[prost(bytes = "vec", tag = "2")]
    bytes: Vec<u8>,
}

/// The examples of each package, oldest format first. A later format has only the messages that changed. In the examples of
/// earlier formats, new fields have their defaults.
fn packages() -> [(&'static str, Vec<Vec<Example>>); 17] {
    [
        ("agents", vec![agents::first(), agents::second(), agents::third()]),
        ("builds", vec![builds::first()]),
        ("changed-hosts", vec![changed_hosts::first()]),
        ("control", vec![control::first(), control::second(), control::third()]),
        ("deploys", vec![deploys::first(), deploys::second()]),
        ("identity", vec![identity::first(), identity::second()]),
        ("images", vec![images::first()]),
        ("kept", vec![kept::first()]),
        ("layers", vec![layers::first(), layers::second()]),
        ("monitoring", vec![monitoring::first()]),
        ("outages", vec![outages::first()]),
        ("raft", vec![raft::first(), raft::second(), raft::third()]),
        ("recovery-drills", vec![recovery_drills::first()]),
        ("shutdown", vec![shutdown::first()]),
        ("updates", vec![updates::first()]),
        ("activity", vec![activity::first()]),
        ("commands", vec![commands::first()]),
    ]
}

/// Compares examples with their fixture. `MUSTER_BLESS=1` writes missing fixtures, but never changes an existing one.
fn check_fixture(schema: &Schema, name: &str, examples: &[Example]) {
    let stored = |example: &Example| StoredMessage {
        names: schema.names_in(&example.message, &example.written),
        bytes: example.written.clone(),
    };
    let today = || Fixture { messages: examples.iter().map(stored).collect() };
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name);
    let bytes = committed(&file, || today().encode_to_vec());
    let fixture = Fixture::decode(&bytes[..]).expect("what was written once can be read");
    assert_eq!(fixture.messages.len(), examples.len(), "{name}: messages");
    for (stored, example) in fixture.messages.iter().zip(examples) {
        let message = &example.message;
        example.is_read_from(&stored.bytes);
        assert_eq!(schema.names_in(message, &stored.bytes), stored.names, "{name}: fields of {message}");
        assert!(example.written == stored.bytes, "{name}: {message} is not written as it was read");
    }
}

#[test]
fn messages_of_every_version_are_read_and_lose_nothing() {
    let schema = Schema::today();
    for (package, formats) in packages() {
        for (format, examples) in (1..).zip(&formats) {
            check_fixture(&schema, &format!("{package}-{format}.bin"), examples);
        }
    }
}

#[test]
fn every_field_of_every_message_is_in_a_format() {
    let schema = Schema::today();
    let examples = packages().into_iter().flat_map(|(_, formats)| formats).flatten();
    let shown: BTreeSet<String> =
        examples.flat_map(|example| schema.names_in(&example.message, &example.written)).collect();
    let missing: Vec<String> = schema.names().into_iter().filter(|name| !shown.contains(name)).collect();
    assert!(missing.is_empty(), "a new format has to show {missing:#?}");
}
