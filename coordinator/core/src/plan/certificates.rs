//! Decides which names the services' TLS certificates need, and when one is due. The coordinator issues them.

pub mod gateway;

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::plan::next_secret;
use muster_model::time::Timestamp;

use crate::facts::{child_peers, kind_of, peers_of};
use crate::kind::tls::{self, Tls};
use crate::kind::{Peer, rotate};
use crate::state::{CertificateNote, OperationKind, SecretRow, Service, State};

/// A certificate to issue, with a new key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateNeed {
    /// The name of the secret that stores it.
    pub secret: String,
    /// The service that it identifies.
    pub service: Name,
    /// Names and addresses that clients may use.
    pub names: BTreeSet<String>,
    /// The secret version that it replaces, or 0 for the first.
    pub replaces: u64,
}

/// The certificates that are missing, have outdated names, or are due for renewal.
#[must_use]
pub fn needed_certificates(state: &State, now: Timestamp) -> Vec<CertificateNeed> {
    let wanted = state.services.iter().filter(|(_, service)| service.removing.is_none());
    wanted
        .filter_map(|(name, service)| needed(state, name, service, now))
        .chain(gateway::needed(state, now))
        .collect()
}

/// Whether a secret, or its next value, is a certificate with its key.
#[must_use]
pub fn is_certificate(state: &State, secret: &str) -> bool {
    let name = secret.split('@').next().unwrap_or(secret);
    let of = |(service, row): (&Name, &Service)| shows_one(row) && tls::secret(service) == name;
    state.services.iter().any(of)
}

/// The services whose certificates were not signed by the current CA.
#[must_use]
pub fn signed_by_previous_ca(state: &State) -> Vec<Name> {
    let wanted =
        state.services.iter().filter(|(_, service)| service.removing.is_none() && shows_one(service));
    let old = |name: &Name| {
        let row = state.secrets.get(&tls::secret(name));
        row.and_then(|row| row.certificate.as_ref()).is_some_and(|note| !is_present(state, note))
    };
    // The certificate of a service without members is neither used nor renewed.
    let shown = |name: &Name| !state.members_of(name).is_empty();
    let has_old = |name: &&Name| {
        let signed = gateway::platform_signed(state, name);
        signed
            .iter()
            .filter_map(|(secret, _)| gateway::note(state, secret))
            .any(|note| !is_present(state, note))
    };
    let gateways = gateway::gateways(state).map(|(name, _)| name).filter(has_old);
    wanted.map(|(name, _)| name).filter(|name| old(name) && shown(name)).chain(gateways).cloned().collect()
}

fn is_present(state: &State, note: &CertificateNote) -> bool {
    state.ca.as_ref().is_none_or(|ca| ca.signer() == note.ca)
}

fn shows_one(service: &Service) -> bool {
    kind_of(service).is_some_and(|kind| kind.policy(&service.spec).tls != Tls::None)
}

fn needed(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<CertificateNeed> {
    let peers = peers_of(state, name);
    // The worker that loads data into a held service waits for all of that service's secrets.
    if !shows_one(service) || peers.is_empty() && !state.held.contains(name) {
        return None;
    }
    let (secret, names) = (tls::secret(name), names(state, name, &peers));
    let need = |secret: String, replaces| {
        Some(CertificateNeed { secret, service: name.clone(), names: names.clone(), replaces })
    };
    let Some(row) = state.secrets.get(&secret) else { return need(secret, 0) };
    let is_good = |row: &SecretRow| {
        let note = row.certificate.as_ref();
        note.is_some_and(|note| note.names == names && note.renew > now && is_present(state, note))
    };
    // A cancelled rotation leaves its pending certificate behind. That blocks nothing, but may be outdated by the next
    // rotation.
    let next = next_secret(&secret);
    let left = state.secrets.get(&next);
    if is_being_rotated(state, &secret, row.version) && !left.is_some_and(is_good) {
        return need(next, left.map_or(0, |row| row.version));
    }
    if is_good(row) { None } else { need(secret, row.version) }
}

/// Whether a running rotation is to replace this version of the secret.
fn is_being_rotated(state: &State, secret: &str, version: u64) -> bool {
    let running = state.operations.values().filter(|operation| operation.outcome.is_none());
    let mut asked = running.filter_map(|operation| match &operation.kind {
        OperationKind::Procedure(procedure) if procedure.name == rotate::NAME => {
            procedure.arguments.get(secret)
        }
        _ => None,
    });
    asked.any(|had| *had == version.to_string())
}

/// The names and addresses for a service's certificate. Only current ones are included, because addresses are reused.
fn names(state: &State, service: &Name, peers: &[Peer]) -> BTreeSet<String> {
    let mut names = BTreeSet::from([service.to_string()]);
    // A coordinator of 0.1 would replace a certificate that has this name.
    let read = crate::kind::connection::read_name(service).filter(|_| state.pins_images());
    names.extend(read.map(|name| name.to_string()));
    // For `muster tunnel`.
    names.extend(["localhost", "127.0.0.1"].map(str::to_owned).into_iter().filter(|_| state.pins_images()));
    let children = child_peers(state, service);
    let published =
        state.services.get(service).and_then(|row| kind_of(row)?.provider()?.published(&row.spec));
    names.extend(
        published.into_iter().flat_map(|port| crate::kind::publish::hosts(state, port, peers, &children)),
    );
    let mut add = |owner: &str, peers: &[Peer]| {
        for peer in peers {
            names.insert(format!("{owner}-{}", peer.slot));
            names.extend(peer.addresses.values().map(ToString::to_string));
        }
    };
    add(service.as_str(), peers);
    let proxies = children.iter().filter(|(role, _)| role.as_str() == "proxy");
    for (role, peers) in proxies {
        add(&format!("{service}-{role}"), peers);
    }
    names
}
