//! A mock upstream DNS server with one record. It runs as a subprocess in the network between the hosts.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::Result;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Packet, PacketFlag, RCODE, ResourceRecord, TYPE};

/// The hidden subcommand that runs it.
pub const SUBCOMMAND: &str = "resolves";
/// The name and address of its record.
pub const NAME: &str = "outside.example";
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);

/// Listens, prints `up`, and responds until it is killed.
///
/// # Errors
/// The port is taken.
pub fn serve() -> Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 53))?;
    println!("up");
    let mut bytes = [0; 1500];
    loop {
        let (length, from) = socket.recv_from(&mut bytes)?;
        if let Some(reply) = reply(&bytes[..length]) {
            socket.send_to(&reply, from)?;
        }
    }
}

fn reply(question: &[u8]) -> Option<Vec<u8>> {
    let mut reply = Packet::parse(question).ok()?.into_reply();
    reply.set_flags(PacketFlag::RECURSION_AVAILABLE);
    let question = reply.questions.first()?.clone();
    if question.qname.to_string() != NAME {
        *reply.rcode_mut() = RCODE::NameError;
    } else if question.qtype == TYPE::A.into() {
        reply.answers.push(ResourceRecord::new(question.qname, CLASS::IN, 60, RData::A(ADDRESS.into())));
    }
    reply.build_bytes_vec().ok()
}
