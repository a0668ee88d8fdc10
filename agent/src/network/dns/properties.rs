//! Property test: any input yields no response or a well-formed one of bounded size, and never a panic.

use muster_property::{Target as Property, bytes};
use simple_dns::{Packet, PacketFlag, TYPE};

use super::answer::answer;
use super::answer::tests::{ZONE, question};

/// The EDNS record with which a client accepts large responses.
const EDNS: [u8; 11] = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0];

#[test]
fn arbitrary_queries_are_handled() {
    let mut extended = [question("db", TYPE::A).as_slice(), &EDNS].concat();
    extended[11] = 1;
    let seeds = vec![extended, question("db.shop.internal", TYPE::AAAA), question("example.org", TYPE::MX)];
    Property::new("dns", env!("CARGO_MANIFEST_DIR")).holds(bytes::any_of(seeds), |asked| {
        let Some(bytes) = answer(&ZONE, &asked, 512) else { return };
        assert!(bytes.len() <= 512 && bytes[..2] == asked[..2]);
        assert!(Packet::parse(&bytes).unwrap().has_flags(PacketFlag::RESPONSE));
    });
}
