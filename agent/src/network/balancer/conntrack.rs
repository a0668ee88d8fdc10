//! Lists and deletes the kernel's records of connections to virtual addresses, over netlink. Blocks.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::Duration;

use muster_model::plan::VIRTUAL_ADDRESSES;
use rustix::io::Errno;
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

// From linux/netlink.h and linux/netfilter/nfnetlink_conntrack.h.
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const CT_GET: u16 = 0x0101;
const CT_DELETE: u16 = 0x0102;
const REQUEST_DUMP: u16 = 0x0301;
const REQUEST_ACK: u16 = 0x0005;
const NESTED: u16 = 0x8000;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const SEEN_REPLY: u32 = 2;
/// Lengths of `nlmsghdr`, `nfgenmsg` and `nlattr`.
const MESSAGE_HEADER: usize = 16;
const FAMILY_HEADER: usize = 4;
const ATTRIBUTE_HEADER: usize = 4;

/// One connection to a virtual address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    /// The member's end.
    pub client: SocketAddrV4,
    /// The virtual address and its port.
    pub server: SocketAddrV4,
    /// The target that it was translated to.
    pub target: Ipv4Addr,
    /// The target has sent something.
    pub answered: bool,
    /// The original tuple as the kernel sent it.
    key: Vec<u8>,
}

/// All connections to virtual addresses.
pub fn list() -> io::Result<Vec<Flow>> {
    let mut flows = Vec::new();
    exchange(&socket()?, &request(CT_GET, REQUEST_DUMP, &[]), |attributes| {
        flows.extend(flow(attributes).filter(|flow| VIRTUAL_ADDRESSES.contains(flow.server.ip())));
    })?;
    Ok(flows)
}

/// Deletes their records, so that their next packet is translated again.
pub fn delete(flows: &[Flow]) -> io::Result<()> {
    let socket = socket()?;
    for flow in flows {
        // Safety: a request without a tuple would delete every record of the host.
        let length = u16::try_from(ATTRIBUTE_HEADER + flow.key.len()).map_err(io::Error::other)?;
        let tuple = [&length.to_ne_bytes()[..], &(TUPLE_ORIGINAL | NESTED).to_ne_bytes(), &flow.key].concat();
        match exchange(&socket, &request(CT_DELETE, REQUEST_ACK, &tuple), |_| {}) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn socket() -> io::Result<OwnedFd> {
    let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::NETFILTER));
    let socket = rustix::net::socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    sockopt::set_socket_timeout(&socket, Timeout::Recv, Some(Duration::from_secs(2)))?;
    Ok(socket)
}

fn request(kind: u16, flags: u16, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(MESSAGE_HEADER + FAMILY_HEADER + attributes.len()).unwrap_or(u32::MAX);
    let (sequence_and_port, ipv4) = ([0; 8], [2, 0, 0, 0]);
    [
        &length.to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &flags.to_ne_bytes(),
        &sequence_and_port,
        &ipv4,
        attributes,
    ]
    .concat()
}

/// Sends a request, and passes the attributes of each record of the response to `each`.
fn exchange(socket: &OwnedFd, request: &[u8], mut each: impl FnMut(&[u8])) -> io::Result<()> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed netlink message");
    rustix::net::send(socket, request, SendFlags::empty())?;
    let mut buffer = vec![0_u8; 1 << 16];
    loop {
        let (length, _) = match rustix::net::recv(socket, &mut buffer[..], RecvFlags::empty()) {
            Err(Errno::INTR) => continue,
            received => received?,
        };
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let length = u32::from_ne_bytes(*rest.first_chunk().ok_or_else(malformed)?) as usize;
            let body = rest.get(MESSAGE_HEADER..length).ok_or_else(malformed)?;
            if matches!(u16::from_ne_bytes([rest[4], rest[5]]), NLMSG_ERROR | NLMSG_DONE) {
                let code = body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
            }
            each(body.get(FAMILY_HEADER..).ok_or_else(malformed)?);
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn flow(attributes: &[u8]) -> Option<Flow> {
    let original = attribute(attributes, TUPLE_ORIGINAL)?;
    let (client, server) = ends(original)?;
    let (target, _) = ends(attribute(attributes, TUPLE_REPLY)?)?;
    let status = u32::from_be_bytes(*attribute(attributes, STATUS)?.first_chunk()?);
    Some(Flow {
        client,
        server,
        target: *target.ip(),
        answered: status & SEEN_REPLY != 0,
        key: original.to_vec(),
    })
}

/// Source and destination of a tuple. Its attribute 1 holds the addresses as 1 and 2, its attribute 2 the ports as 2 and 3.
fn ends(tuple: &[u8]) -> Option<(SocketAddrV4, SocketAddrV4)> {
    let (addresses, ports) = (attribute(tuple, 1)?, attribute(tuple, 2)?);
    let end = |address, port| {
        let address = Ipv4Addr::from(*attribute(addresses, address)?.first_chunk::<4>()?);
        Some(SocketAddrV4::new(address, u16::from_be_bytes(*attribute(ports, port)?.first_chunk()?)))
    };
    Some((end(1, 2)?, end(2, 3)?))
}

/// The value of the first attribute of this type.
fn attribute(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let [a, b, c, d] = *rest.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = rest.get(ATTRIBUTE_HEADER..length)?;
        if u16::from_ne_bytes([c, d]) & !NESTED == wanted {
            return Some(value);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}
