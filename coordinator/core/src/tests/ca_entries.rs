//! Log entries for the CA: size limits, key versions, and the end of a rotation.

use super::*;
use crate::state::CA_KEY;
use crate::state::command::NewCa;

/// The size limit of each certificate and key, in bytes.
const LONGEST: usize = 8 * 1024;

/// A CA whose certificates and key have these lengths.
fn new_ca(lengths: [usize; 4]) -> CommandKind {
    let [pem, vouched, former, sealed] = lengths.map(|length| "x".repeat(length));
    CommandKind::BeginCaRotation(Box::new(NewCa { pem, vouched, former, sealed }))
}

#[test]
fn a_ca_with_a_part_of_more_than_8_kib_is_refused() {
    let mut world = World::new(0);
    let long = LONGEST + 1;
    for lengths in [[long, 1, 1, 1], [1, long, 1, 1], [1, 1, long, 1], [1, 1, 1, long]] {
        let refused = world.propose(new_ca(lengths)).expect_err("a part is too long");
        assert!(refused.to_string().contains("longer than 8192 bytes"), "{refused}");
    }
    world.must(new_ca([LONGEST; 4]));
}

#[test]
fn the_key_of_a_new_ca_is_the_next_version_of_that_secret() {
    let mut world = World::new(0);
    let (name, sealed) = (CA_KEY.to_owned(), "key of A".to_owned());
    world.must(CommandKind::PutSecret { name, sealed, replaces: 0, certificate: None });
    world.must(new_ca([1; 4]));
    assert_eq!(world.state.secrets[CA_KEY].version, 2);
}

#[test]
fn a_rotation_is_ended_once_and_by_its_own_version_only() {
    let mut world = World::new(0);
    world.must(new_ca([1; 4]));
    for (version, ends) in [(1, false), (2, true), (3, false)] {
        let ended = world.propose(CommandKind::FinishCaRotation { version });
        assert_eq!(ended.is_ok(), ends, "version {version}: {ended:?}");
    }
}
