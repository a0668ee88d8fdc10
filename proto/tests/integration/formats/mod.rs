//! What programs of different versions send each other by gRPC, as committed bytes: today's types read each message
//! that ever landed, and lose nothing of it.

mod activity;
mod agents;
mod builds;
mod commands;
mod control;
mod deploys;
mod example;
mod identity;
mod kept;
mod layers;
mod monitoring;
mod outages;
mod raft;
mod schema;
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
    messages: Vec<Landed>,
}

#[derive(Clone, PartialEq, Message)]
struct Landed {
    /// Of what is in the bytes. A number that now belongs to another field of the same type is only seen by its name.
    #[prost(string, repeated, tag = "1")]
    names: Vec<String>,
    #[prost(bytes = "vec", tag = "2")]
    bytes: Vec<u8>,
}

/// Examples for each format of each package, the first format first. A later one has only messages with what is new;
/// in those of earlier formats a new field has its default.
fn packages() -> [(&'static str, Vec<Vec<Example>>); 13] {
    [
        ("agents", vec![agents::first(), agents::second(), agents::third()]),
        ("builds", vec![builds::first()]),
        ("control", vec![control::first(), control::second(), control::third()]),
        ("deploys", vec![deploys::first(), deploys::second()]),
        ("identity", vec![identity::first(), identity::second()]),
        ("kept", vec![kept::first()]),
        ("layers", vec![layers::first(), layers::second()]),
        ("monitoring", vec![monitoring::first()]),
        ("outages", vec![outages::first()]),
        ("raft", vec![raft::first(), raft::second()]),
        ("updates", vec![updates::first()]),
        ("activity", vec![activity::first()]),
        ("commands", vec![commands::first()]),
    ]
}

/// `MUSTER_BLESS=1` writes the bytes that are missing, never those of a format that has landed.
fn holds(schema: &Schema, name: &str, examples: &[Example]) {
    let landed = |example: &Example| Landed {
        names: schema.names_in(&example.message, &example.written),
        bytes: example.written.clone(),
    };
    let today = || Fixture { messages: examples.iter().map(landed).collect() };
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name);
    let bytes = committed(&file, || today().encode_to_vec());
    let fixture = Fixture::decode(&bytes[..]).expect("what was written once can be read");
    assert_eq!(fixture.messages.len(), examples.len(), "{name}: messages");
    for (landed, example) in fixture.messages.iter().zip(examples) {
        let message = &example.message;
        example.is_read_from(&landed.bytes);
        assert_eq!(schema.names_in(message, &landed.bytes), landed.names, "{name}: fields of {message}");
        assert!(example.written == landed.bytes, "{name}: {message} is not written as it was read");
    }
}

#[test]
fn messages_of_every_version_are_read_and_lose_nothing() {
    let schema = Schema::today();
    for (package, formats) in packages() {
        for (format, examples) in (1..).zip(&formats) {
            holds(&schema, &format!("{package}-{format}.bin"), examples);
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
