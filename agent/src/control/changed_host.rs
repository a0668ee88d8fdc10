//! Compares the host with what the leader knows of it: its disk stamp, its clock and its address.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};

use muster_model::ids::HostId;
use muster_model::observed::Condition;
use muster_model::time::{Millis, Timestamp};
use muster_proto::agents::Ack;
use muster_runtime::simulated;

use crate::shared::Shared;

/// As many as fit into the stamp, with the host's own.
const STAMPS_MAX: usize = 9;
/// Heartbeats between two checks of the clock and the address: ten seconds.
const CHECK_EVERY: u64 = 20;
const CLOCK_ERROR_MAX: Millis = Millis::seconds(120);

/// To be called with the acknowledgement of each heartbeat.
pub fn compare(shared: &Shared, ack: &Ack) {
    let counts = ack.disk_stamps.iter().take(STAMPS_MAX);
    let counts =
        counts.filter_map(|(host, count)| Some((HostId::new(host.as_str()).ok()?, *count))).collect();
    let mut state = shared.state();
    if state.host.disk.is_pending() {
        shared.wake.notify_one();
    }
    state.host.disk.acknowledged(&shared.host, counts, Timestamp(ack.clock_ms), shared.clock.now());
    drop(state);
    if ack.sequence % CHECK_EVERY == 1 {
        let clock = wrong_clock(shared.clock.system(), Timestamp(ack.clock_ms));
        shared.say("changed-host", clock.into_iter().chain(changed_address(shared, &ack.address)).collect());
    }
}

/// The text has no exact difference, because each change of it is an event.
fn wrong_clock(own: Timestamp, leader: Timestamp) -> Option<Condition> {
    let (error, side) = (Millis(own.0.abs_diff(leader.0)), if own > leader { "ahead of" } else { "behind" });
    (leader.0 > 0 && error > CLOCK_ERROR_MAX).then(|| Condition {
        code: "wrong-clock".to_owned(),
        text: format!("its clock is more than two minutes {side} the leader's; check `timedatectl` on both"),
    })
}

/// Behind NAT the registered address never was on an interface, so a change of it is not seen.
fn changed_address(shared: &Shared, registered: &str) -> Option<Condition> {
    let address: IpAddr = registered.parse().ok().filter(|_| simulated::world().is_none())?;
    let bound = UdpSocket::bind((address, 0)).map_err(|error| error.kind());
    let state = &mut *shared.state();
    let known = &mut state.host.ledger.local_address;
    if bound.is_ok() && known.replace(address) != Some(address) {
        state.is_saved = false;
    }
    (*known == Some(address) && bound.err() == Some(ErrorKind::AddrNotAvailable)).then(|| Condition {
        code: "address-changed".to_owned(),
        text: format!(
            "it is registered with the address {address}, which it no longer has; give it that address again, or join it \
             with its new one: docs/guides/hosts.md#changing-the-address-zone-or-labels"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn an_address_has_changed_only_if_the_host_had_it() {
        let dir = tempfile::tempdir().unwrap();
        let shared = fixtures::agent(dir.path());
        assert_eq!(
            ["203.0.113.2", "127.0.0.1"].map(|address| changed_address(&shared, address)),
            [None, None]
        );
        assert_eq!(shared.state().host.ledger.local_address, Some([127, 0, 0, 1].into()));
        shared.state().host.ledger.local_address = Some([203, 0, 113, 2].into());
        assert_eq!(changed_address(&shared, "203.0.113.2").unwrap().code, "address-changed");
    }
}
