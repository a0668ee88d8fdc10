//! Which containers use the agent's DNS server, and at which address. Pure.

use std::net::{Ipv4Addr, SocketAddrV4};

use muster_model::plan::MemberPlan;

/// Where a member finds us, beside Docker's own resolver at 127.0.0.11.
pub const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 12), 53);

/// In a plan, this file holds the path of the one with the member's names.
pub const POINTER: &str = "/muster/names";

/// The text of a member's names. Absent if it has none, or is a name server itself and needs the port.
pub fn file_of_names(member: &MemberPlan) -> Option<&str> {
    let rendered = &member.rendered;
    let text = |path: &str| Some(member.files().find(|file| file.path == path)?.content.as_str());
    let port_is_free = rendered.ports.iter().all(|port| port.port != ADDRESS.port());
    text(text(POINTER)?.trim_end()).filter(|_| port_is_free)
}
