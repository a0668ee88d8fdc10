//! Builds the response to a DNS query, without I/O.

use simple_dns::rdata::RData;
use simple_dns::{
    CLASS, OPCODE, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, ResourceRecord, TYPE, header_buffer,
};

use super::zone::Zone;

/// The TTL in seconds. It is short because members move.
const TTL: u32 = 5;

/// The response, of at most `longest` bytes (512 or more). `None` if the packet is not a query.
pub fn answer(zone: &Zone<'_>, question: &[u8], longest: usize) -> Option<Vec<u8>> {
    if header_buffer::has_flags(question, PacketFlag::RESPONSE).ok()? {
        return None;
    }
    let mut reply = Packet::new_reply(header_buffer::id(question).ok()?);
    // Some clients take an empty answer without it for a referral.
    reply.set_flags(PacketFlag::RECURSION_AVAILABLE);
    if header_buffer::has_flags(question, PacketFlag::RECURSION_DESIRED).ok()? {
        reply.set_flags(PacketFlag::RECURSION_DESIRED);
    }
    *reply.rcode_mut() = match understood(question) {
        Some(question) => fill(&mut reply, zone, question),
        // The next server may understand it.
        None => RCODE::Refused,
    };
    let whole = reply.build_bytes_vec_compressed().ok()?;
    if whole.len() <= longest {
        return Some(whole);
    }
    reply.answers.clear();
    reply.set_flags(PacketFlag::TRUNCATION);
    reply.build_bytes_vec().ok()
}

fn understood(bytes: &[u8]) -> Option<Question<'_>> {
    let packet = Packet::parse(bytes).ok().filter(|packet| packet.opcode() == OPCODE::StandardQuery)?;
    let [question] = <[Question<'_>; 1]>::try_from(packet.questions).ok()?;
    Some(question)
}

fn fill<'a>(reply: &mut Packet<'a>, zone: &Zone<'_>, question: Question<'a>) -> RCODE {
    reply.questions.push(question.clone());
    let addresses = zone.addresses(&question.qname.to_string().to_ascii_lowercase());
    // On REFUSED, Docker's resolver queries the host's DNS servers, from the member's network and subject to its firewall.
    if question.qclass != QCLASS::CLASS(CLASS::IN) || (addresses.is_empty() && zone.leaves) {
        return RCODE::Refused;
    }
    reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    // Without egress, that fallback would only time out after several seconds.
    if addresses.is_empty() {
        return RCODE::NameError;
    }
    if matches!(question.qtype, QTYPE::TYPE(TYPE::A) | QTYPE::ANY) {
        let record = |data| ResourceRecord::new(question.qname.clone(), CLASS::IN, TTL, data);
        reply.answers.extend(addresses.into_iter().map(|address| record(RData::A(address.into()))));
    }
    RCODE::NoError
}

#[cfg(test)]
pub(super) mod tests {
    use std::net::Ipv4Addr;

    use simple_dns::Name;

    use super::*;

    pub const ZONE: Zone<'static> = Zone {
        lines: "127.0.0.1 localhost\n172.31.10.5 db\n172.31.10.20 db\n",
        domain: "shop.internal",
        leaves: true,
    };

    pub fn question(name: &str, kind: TYPE) -> Vec<u8> {
        let mut packet = Packet::new_query(7);
        packet.questions.push(Question::new(Name::new_unchecked(name), kind.into(), CLASS::IN.into(), false));
        packet.build_bytes_vec().unwrap()
    }

    fn ask(zone: &Zone<'_>, name: &str, kind: TYPE) -> (RCODE, Vec<String>) {
        let bytes = answer(zone, &question(name, kind), 512).unwrap();
        let reply = Packet::parse(&bytes).unwrap();
        assert_eq!((reply.id(), reply.questions[0].qname.to_string().as_str()), (7, name));
        let text = |record: &ResourceRecord<'_>| match &record.rdata {
            RData::A(a) => format!("{} {}", Ipv4Addr::from(a.address), record.ttl),
            other => panic!("{other:?}"),
        };
        (reply.rcode(), reply.answers.iter().map(text).collect())
    }

    #[test]
    fn every_spelling_of_a_name_resolves_to_all_its_addresses() {
        for name in ["db", "dB", "db.shop.internal", "DB.Shop.Internal"] {
            let (code, records) = ask(&ZONE, name, TYPE::A);
            assert_eq!(code, RCODE::NoError);
            assert_eq!(records, ["172.31.10.5 5", "172.31.10.20 5"]);
        }
    }

    /// "No such name" for AAAA would make clients forget the A records.
    #[test]
    fn other_record_types_get_an_empty_response() {
        for kind in [TYPE::AAAA, TYPE::MX, TYPE::SRV, TYPE::Unknown(65_280)] {
            assert_eq!(ask(&ZONE, "db", kind), (RCODE::NoError, vec![]));
        }
    }

    #[test]
    fn other_names_are_left_to_the_next_server_if_the_member_can_reach_one() {
        for name in ["cache", "db.example.org", "dbshop.internal", "shop.internal", "172.31.10.5", ""] {
            assert_eq!(ask(&ZONE, name, TYPE::A), (RCODE::Refused, vec![]));
            assert_eq!(ask(&Zone { leaves: false, ..ZONE }, name, TYPE::A), (RCODE::NameError, vec![]));
        }
    }

    #[test]
    fn an_oversized_response_is_truncated() {
        let lines: String = (0..40).map(|last| format!("10.0.0.{last} db\n")).collect();
        for (longest, cut, records) in [(512, true, 0), (65_535, false, 40)] {
            let bytes = answer(&Zone { lines: &lines, ..ZONE }, &question("db", TYPE::A), longest).unwrap();
            let reply = Packet::parse(&bytes).unwrap();
            assert_eq!((reply.has_flags(PacketFlag::TRUNCATION), reply.answers.len()), (cut, records));
        }
    }

    #[test]
    fn responses_are_ignored_and_unsupported_queries_refused() {
        let asked = question("db", TYPE::A);
        assert_eq!(answer(&ZONE, &answer(&ZONE, &asked, 512).unwrap(), 512), None);
        let points_at_itself = [&asked[..12], &[0xc0, 12, 0, 1, 0, 1]].concat();
        let reply = answer(&ZONE, &points_at_itself, 512).unwrap();
        assert_eq!(header_buffer::rcode(&reply).unwrap(), RCODE::Refused);
    }
}
