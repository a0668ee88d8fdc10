//! Which containers use the agent's DNS server, and at which address. Pure.

use std::net::{Ipv4Addr, SocketAddrV4};

use muster_model::plan::MemberPlan;

/// The address of the agent's DNS server inside a container. Docker's own resolver is at 127.0.0.11.
pub const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 12), 53);

/// The rendered file that contains the path of the member's hosts file.
pub const POINTER: &str = "/muster/names";

/// The content of the member's hosts file. `None` if it has none, or if the member itself uses port 53.
pub fn hosts_file_of(member: &MemberPlan) -> Option<&str> {
    let rendered = &member.rendered;
    let text = |path: &str| Some(member.files().find(|file| file.path == path)?.content.as_str());
    let port_is_free = rendered.ports.iter().all(|port| port.port != ADDRESS.port());
    text(text(POINTER)?.trim_end()).filter(|_| port_is_free)
}
