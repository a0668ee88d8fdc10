//! The state of one server of a modelled replicated Redis.

use std::net::Ipv4Addr;

use muster_model::ids::MemberId;

use super::rows::Row;

/// A server's persistent state.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    /// Its newest row, or `None` if it is empty.
    pub head: Option<Row>,
    /// The last row that was synced to disk, and so survives a power cut.
    pub synced: Option<Row>,
    /// When it was last in sync with its master.
    pub in_sync_at: u64,
    /// When other hosts could last reach it as a master.
    pub reached: u64,
    /// The times of its host's power cuts.
    pub cuts: Vec<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Master,
    Follows(Ipv4Addr),
}

/// The phase of a master's `FAILOVER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandOver {
    /// Writes are blocked until the target has caught up, or until the deadline.
    Waits { to: MemberId, until: u64 },
    /// It follows the target already, and repeats the request to take over until it gets a reply.
    Asks { to: MemberId },
}

/// A server's volatile state.
#[derive(Debug, Clone)]
pub struct Process {
    pub host: usize,
    pub at: Ipv4Addr,
    /// Its host's count of power cuts when it started.
    pub cuts: u32,
    pub role: Role,
    /// The start script has not given it a role yet.
    pub settles: bool,
    /// The role that the start script chose in the previous tick.
    pub resolved: Option<Role>,
    /// Its replication ID, the previous one with the offset at which they diverge, and its current offset.
    pub stream: u64,
    pub earlier: Option<(u64, u64)>,
    pub offset: u64,
    /// When the synchronization with its master completes. `None` while disconnected.
    pub link: Option<u64>,
    /// The row and offset in transit from its master.
    pub in_transit: Option<(Option<Row>, u64)>,
    /// When it last heard its master.
    pub heard: u64,
    /// `appendfsync always`.
    pub syncs: bool,
    pub hand_over: Option<HandOver>,
    /// Set from its promotion until its first write. True for a handover, which may lose nothing.
    pub promotion: Option<bool>,
    /// Another member became the master while this one was fenced.
    pub superseded: bool,
    /// A clean shutdown was requested.
    pub stopping: bool,
    /// Its clients run long scripts, and one is running.
    pub has_scripts: bool,
    pub busy: bool,
}

impl Process {
    /// A server starts as a replica of the loopback address, and so refuses writes.
    pub const fn new(host: usize, at: Ipv4Addr, cuts: u32, stream: u64) -> Self {
        Self {
            host,
            at,
            cuts,
            role: Role::Follows(Ipv4Addr::LOCALHOST),
            settles: true,
            resolved: None,
            stream,
            earlier: None,
            offset: 1,
            link: None,
            in_transit: None,
            heard: 0,
            syncs: false,
            hand_over: None,
            promotion: None,
            superseded: false,
            stopping: false,
            has_scripts: false,
            busy: false,
        }
    }

    pub fn leads(&self) -> bool {
        self.role == Role::Master
    }

    /// Whether a handover blocks its writes.
    pub const fn holds(&self) -> bool {
        matches!(self.hand_over, Some(HandOver::Waits { .. }))
    }

    pub fn linked(&self, now: u64) -> bool {
        !self.leads() && self.link.is_some_and(|until| until <= now)
    }

    /// Promotes it, with a new stream that continues the previous one.
    pub fn lead(&mut self, stream: u64, planned: bool) {
        self.earlier = Some((self.stream, self.offset));
        (self.role, self.stream, self.link, self.in_transit) = (Role::Master, stream, None, None);
        (self.settles, self.promotion, self.hand_over) = (false, Some(planned), None);
    }

    pub fn follow(&mut self, master: Ipv4Addr) {
        if self.role != Role::Follows(master) {
            (self.role, self.link, self.in_transit, self.promotion) =
                (Role::Follows(master), None, None, None);
        }
        self.superseded = false;
        self.settles &= master == Ipv4Addr::LOCALHOST;
    }

    /// Whether a replica at this position can resynchronize partially.
    pub fn can_continue(&self, stream: u64, offset: u64) -> bool {
        let in_own = stream == self.stream && offset <= self.offset;
        in_own || self.earlier.is_some_and(|(earlier, upto)| stream == earlier && offset <= upto)
    }
}
