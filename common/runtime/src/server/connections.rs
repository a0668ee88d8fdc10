//! Tracks a server's open connections, limits their number, and closes those that are no longer valid.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Peer;
use crate::access::Revocations;

/// A server's connection limits.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The total number of connections.
    pub connections: usize,
    /// Connections per client key, so that a compromised host cannot starve the others.
    pub per_key: usize,
    /// Connections without certificate.
    pub anonymous: usize,
    /// How long a connection without certificate may stay.
    pub anonymous_age: Duration,
    /// The total number of concurrent handshakes.
    pub handshakes: usize,
    /// Concurrent handshakes per IP address.
    pub handshakes_per_address: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 4096,
            per_key: 64,
            anonymous: 128,
            anonymous_age: Duration::from_secs(60),
            handshakes: 512,
            handshakes_per_address: 128,
        }
    }
}

/// The open connections.
#[derive(Debug)]
pub(super) struct Connections {
    limits: Limits,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    open: BTreeMap<u64, Entry>,
    handshakes: BTreeMap<IpAddr, usize>,
}

#[derive(Debug)]
struct Entry {
    peer: Peer,
    close: CancellationToken,
    opened: Duration,
    expired_when_opened: bool,
}

/// A connection's registration, which is removed on drop.
#[derive(Debug)]
pub(super) struct Registration {
    connections: Arc<Connections>,
    id: u64,
    /// Cancelled when the connection must be closed.
    pub close: CancellationToken,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.connections.state().open.remove(&self.id);
    }
}

/// A permit for one handshake, which is released on drop.
#[derive(Debug)]
pub(super) struct Handshake {
    connections: Arc<Connections>,
    address: IpAddr,
}

impl Drop for Handshake {
    fn drop(&mut self) {
        let mut state = self.connections.state();
        if let Some(count) = state.handshakes.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                state.handshakes.remove(&self.address);
            }
        }
    }
}

impl Connections {
    pub fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a handshake begin, unless there are too many.
    pub fn begin_handshake(self: &Arc<Self>, address: IpAddr) -> Option<Handshake> {
        let mut state = self.state();
        let all: usize = state.handshakes.values().sum();
        let here = state.handshakes.entry(address).or_default();
        if all >= self.limits.handshakes || *here >= self.limits.handshakes_per_address {
            if *here == 0 {
                state.handshakes.remove(&address);
            }
            return None;
        }
        *here += 1;
        Some(Handshake { connections: Arc::clone(self), address })
    }

    /// Registers a connection, or names the limit that it exceeds. Connections with the same key share their limits on large
    /// requests and unread responses. `now` is the wall time in Unix milliseconds and the monotonic time.
    pub fn admit(
        self: &Arc<Self>,
        peer: &mut Peer,
        now: (u64, Duration),
    ) -> Result<Registration, &'static str> {
        let mut state = self.state();
        if state.open.len() >= self.limits.connections {
            return Err("too many connections");
        }
        let key = peer.certificate.as_ref().map(|certificate| &certificate.key);
        let same = |entry: &&Entry| entry.peer.certificate.as_ref().map(|c| &c.key) == key;
        let alike = state.open.values().filter(same).count();
        if key.is_none() && alike >= self.limits.anonymous {
            return Err("too many connections without a certificate");
        }
        if key.is_some() && alike >= self.limits.per_key {
            return Err("too many connections with the same key");
        }
        if let Some(other) = state.open.values().find(same).filter(|_| key.is_some()) {
            peer.calls = Arc::clone(&other.peer.calls);
            peer.unread = Arc::clone(&other.peer.unread);
        }
        state.next += 1;
        let id = state.next;
        let close = CancellationToken::new();
        let entry = Entry {
            peer: peer.clone(),
            close: close.clone(),
            opened: now.1,
            expired_when_opened: peer.certificate.as_ref().is_some_and(|c| c.expired(now.0)),
        };
        state.open.insert(id, entry);
        Ok(Registration { connections: Arc::clone(self), id, close })
    }

    /// Closes connections that are revoked, have expired since they opened, or have been anonymous for too long. One that
    /// opened with an expired certificate stays: it may call only a few methods, such as renewal, which must not be
    /// interrupted.
    pub fn sweep(&self, revocations: &dyn Revocations, now: (u64, Duration)) {
        for entry in self.state().open.values() {
            let reason = match &entry.peer.certificate {
                None if now.1.saturating_sub(entry.opened) > self.limits.anonymous_age => {
                    "open for too long without a certificate"
                }
                Some(certificate) if revocations.is_revoked(certificate) => "revoked",
                Some(certificate) if certificate.expired(now.0) && !entry.expired_when_opened => "expired",
                _ => continue,
            };
            if !entry.close.is_cancelled() {
                tracing::info!(peer = %entry.peer, reason, "connection closed");
                entry.close.cancel();
            }
        }
    }

    /// Closes everything.
    pub fn close_all(&self) {
        for entry in self.state().open.values() {
            entry.close.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn anonymous(port: u16) -> Peer {
        Peer::new(([127, 0, 0, 1], port).into(), None)
    }

    #[derive(Debug)]
    struct Nothing;
    impl Revocations for Nothing {
        fn is_revoked(&self, _: &crate::certificate::PeerCertificate) -> bool {
            false
        }
    }

    #[test]
    fn anonymous_connections_are_few_and_short() {
        let connections = Connections::new(Limits { anonymous: 2, ..Limits::default() });
        let now = (0, Duration::from_secs(100));
        let first = connections.admit(&mut anonymous(1), now).unwrap();
        let second = connections.admit(&mut anonymous(2), now).unwrap();
        assert!(connections.admit(&mut anonymous(3), now).is_err());
        drop(second);
        let third = connections.admit(&mut anonymous(3), (0, Duration::from_secs(150))).unwrap();
        connections.sweep(&Nothing, (0, Duration::from_secs(161)));
        assert!(first.close.is_cancelled() && !third.close.is_cancelled());
    }

    #[test]
    fn a_connection_opened_with_an_expired_certificate_stays_open() {
        let name = |text| muster_model::ids::Name::new(text).unwrap();
        let identity = crate::identity::Identity {
            platform: name("shop"),
            role: crate::identity::Role::Agent,
            id: name("x1"),
            name: name("x1"),
        };
        let certificate = crate::certificate::PeerCertificate {
            identity,
            serial: "01".into(),
            key: crate::keys::Sha256Hex::of(b"key"),
            not_before: 0,
            not_after: 100,
            usage: crate::certificate::Usage { server: false, client: true },
            issuer: String::new(),
        };
        let mut peer = Peer { certificate: Some(Arc::new(certificate)), ..anonymous(1) };
        let connections = Connections::new(Limits::default());
        let early = connections.admit(&mut peer, (100_999, Duration::ZERO)).unwrap();
        let late = connections.admit(&mut peer, (101_000, Duration::ZERO)).unwrap();
        connections.sweep(&Nothing, (200_000, Duration::ZERO));
        assert!(early.close.is_cancelled() && !late.close.is_cancelled());
    }

    #[test]
    fn one_address_cannot_hold_all_handshakes() {
        let limits = Limits { handshakes: 3, handshakes_per_address: 2, ..Limits::default() };
        let connections = Connections::new(limits);
        let (a, b) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2]));
        let held: Vec<_> = (0..2).map(|_| connections.begin_handshake(a).unwrap()).collect();
        assert!(connections.begin_handshake(a).is_none());
        let _other = connections.begin_handshake(b).unwrap();
        assert!(connections.begin_handshake(b).is_none());
        drop(held);
        assert!(connections.begin_handshake(a).is_some());
    }
}
