//! The veth pair between the host and a gateway's container. It ends with that container's network namespace.

use std::net::Ipv6Addr;

use muster_model::ids::MemberId;

use crate::network::command::{CommandError, run};
use crate::network::inside::Namespace;

/// Begins the name of the host's end.
pub const PREFIX: &str = "mu6-";
/// The arguments are the host's end, the namespace, and the addresses outside and inside. The route comes last, so a link that
/// has it is complete.
const CONNECT: &str = r#"inside="nsenter --net=$2"
if $inside ip -6 route show default | grep -q muster6 && ip -6 address show dev "$1" | grep -qF "$3"; then exit; fi
ip link delete "$1" 2>/dev/null || true
$inside ip link add muster6 type veth peer name "$1" netns $$
configure='cd "/proc/sys/net/ipv6/conf/$0"; echo 0 | tee accept_ra accept_dad disable_ipv6
    ip address add "$1/64" dev "$0" nodad; ip link set "$0" up'
sh -ec "$configure" "$1" "$3"
$inside sh -ec "$configure" muster6 "$4"
$inside ip -6 route replace default via "$3" dev muster6"#;

pub fn name(member: MemberId) -> String {
    format!("{PREFIX}{member}")
}

/// A unique local address, which never leaves the host.
const fn address(member: MemberId, end: u16) -> Ipv6Addr {
    Ipv6Addr::new(0xfd6d, 0x7573, (member.0 >> 16) as u16, member.0 as u16, 0, 0, 0, end)
}

/// The container's address.
pub const fn inner(member: MemberId) -> Ipv6Addr {
    address(member, 2)
}

/// Creates the link, unless it exists.
pub async fn connect(member: MemberId, namespace: &Namespace) -> Result<(), CommandError> {
    let (outer, inner) = (address(member, 1).to_string(), inner(member).to_string());
    run("sh", &["-es", &name(member), &namespace.path(), &outer, &inner], CONNECT).await.map(drop)
}

/// Deletes the links of all other members.
pub async fn keep_only(members: &[MemberId]) {
    let all = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    for link in Vec::from_iter(all.filter_map(|entry| entry.file_name().into_string().ok())) {
        if link.starts_with(PREFIX) && members.iter().all(|member| name(*member) != link) {
            // It may have ended with its container.
            run("ip", &["link", "delete", &link], "").await.ok();
        }
    }
}
