//! When certificates expire, and when their renewal is due.

use std::collections::BTreeMap;

use muster_model::spec::RouteCertificate;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::CertificateView;

use crate::kind::tls;
use crate::plan::certificates::gateway;
use crate::state::State;

/// What the state does not contain.
#[derive(Debug, Clone, Copy)]
pub struct Outside {
    /// The leader's time.
    pub now: Timestamp,
    /// When the CA that signs expires.
    pub ca_expires: Option<Timestamp>,
    /// The lifetime of the certificates of hosts and coordinators.
    pub certificate_life: Millis,
}

/// The certificates in use.
#[must_use]
pub fn all(state: &State, outside: &Outside) -> Vec<CertificateView> {
    let mut all = Vec::new();
    let mut add = |what: &str, name: &str, expires: Timestamp, renews: Option<Timestamp>| {
        all.push(CertificateView { what: what.to_owned(), name: name.to_owned(), expires, renews });
    };
    if let Some((platform, expires)) = state.platform.as_ref().zip(outside.ca_expires) {
        add("ca", platform.name.as_str(), expires, None);
    }
    let newest = newest_by_holder(state);
    let hosts =
        state.hosts.iter().map(|(id, host)| ("host", ("agent", id.to_string()), host.name.to_string()));
    let coordinators = state
        .coordinators
        .iter()
        .map(|(node, name)| ("coordinator", ("coordinator", node.to_string()), format!("{name} ({node})")));
    for (what, (role, id), name) in hosts.chain(coordinators) {
        let Some(expires) = newest.get(&(role, id.as_str())) else { continue };
        // Holders renew after a third of the lifetime.
        let renew = Timestamp(expires.0.saturating_sub(outside.certificate_life.0 / 3 * 2));
        add(what, &name, *expires, Some(renew));
    }
    for (name, _) in state.services.iter().filter(|(_, service)| service.removing.is_none()) {
        let note = gateway::note(state, &tls::secret(name));
        let is_used = crate::facts::peers_of(state, name).iter().any(|peer| peer.tls);
        if let Some(note) = note.filter(|_| is_used) {
            add("service", name.as_str(), note.expires, Some(note.renew));
        }
    }
    for host in gateway::gateways(state).flat_map(|(name, _)| gateway::hosts(state, name)) {
        let Some(note) = gateway::note(state, &host.served(state)) else { continue };
        let is_supplied = matches!(host.source, RouteCertificate::Own { .. }) && host.is_obtained(state);
        add("route", host.name, note.expires, (!is_supplied).then_some(note.renew));
    }
    all
}

/// The latest expiry among the valid certificates of each role and id.
fn newest_by_holder(state: &State) -> BTreeMap<(&str, &str), Timestamp> {
    let mut newest = BTreeMap::new();
    for certificate in state.certificates.values().filter(|certificate| certificate.revoked.is_none()) {
        // muster://PLATFORM/ROLE/ID
        let mut parts = certificate.subject.rsplit('/');
        let Some((id, role)) = parts.next().zip(parts.next()) else { continue };
        let expires = newest.entry((role, id)).or_insert(certificate.expires);
        *expires = certificate.expires.max(*expires);
    }
    newest
}
