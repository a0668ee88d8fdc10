//! Clients for the providers of DNS zones and floating addresses (ADR 51).
//!
//! Every call states the wanted result and reads the present one first, so it can be repeated after a lost reply.

mod api;
mod cloudflare;
mod hetzner;
pub mod lookup;
mod rfc2136;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::Result;
use hickory_proto::rr::RecordType;
use muster_core::kinds::gateway::entry::{Dns, DnsProvider, FloatingProvider};
use muster_core::state::DnsChallenge;
use muster_model::ids::Name;

pub use self::api::RateLimited;
pub use self::hetzner::obstacles;

const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a floating address should be. Its JSON form is the body of a webhook request.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Assignment {
    pub platform: Name,
    pub gateway: Name,
    /// The floating address.
    pub address: Ipv4Addr,
    /// The host that should get it.
    pub host: Name,
    /// That host's public address.
    pub host_address: IpAddr,
}

/// The address records of one gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Records {
    /// The text of the TXT record that marks a name as this gateway's.
    pub owner: String,
    /// The names to publish.
    pub names: BTreeSet<String>,
    /// Names whose records are deleted, if they are marked.
    pub obsolete: BTreeSet<String>,
    /// The addresses of every name, at least one of them IPv4.
    pub addresses: BTreeSet<IpAddr>,
    /// The AAAA records of the names are the gateway's too.
    pub owns_ipv6: bool,
}

impl Records {
    /// The record types that the gateway owns, each with its addresses.
    fn sets(&self) -> impl Iterator<Item = (RecordType, Vec<IpAddr>)> {
        let (four, six) = self.addresses.iter().partition(|address| address.is_ipv4());
        [(RecordType::A, four)].into_iter().chain(self.owns_ipv6.then_some((RecordType::AAAA, six)))
    }
}

/// A name that needs its owner's decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Conflict {
    /// It has somebody else's records, and was left unchanged.
    Foreign(String),
    /// It passes Cloudflare's proxy, which the spec does not mention, and continues to.
    Proxied(String),
}

/// The name of the TXT record that marks a name.
#[must_use]
pub fn marker(name: &str) -> String {
    name.strip_prefix("*.")
        .map_or_else(|| format!("_muster.{name}"), |domain| format!("_muster-wildcard.{domain}"))
}

/// Brings a zone to these records. With `must_write`, a zone that has them is written to anyway, which tests the secret.
///
/// # Errors
/// The provider cannot be reached, or refuses.
pub async fn publish(dns: &Dns, secret: &[u8], records: &Records, must_write: bool) -> Result<Vec<Conflict>> {
    anyhow::ensure!(records.addresses.iter().any(IpAddr::is_ipv4), "there is no address to publish");
    match &dns.provider {
        DnsProvider::Rfc2136 { server } => rfc2136::Zone::new(dns, server, secret)?.publish(records).await,
        DnsProvider::Cloudflare { api, proxied } => {
            cloudflare::Zone::find(dns, api, secret).await?.publish(records, *proxied, must_write).await
        }
    }
}

/// Adds or removes one TXT value, and keeps the others of its name.
///
/// # Errors
/// The provider cannot be reached, or refuses.
pub async fn set_challenge(
    dns: &Dns,
    secret: &[u8],
    challenge: &DnsChallenge,
    is_wanted: bool,
) -> Result<()> {
    match &dns.provider {
        DnsProvider::Rfc2136 { server } => {
            rfc2136::Zone::new(dns, server, secret)?.set_challenge(challenge, is_wanted).await
        }
        DnsProvider::Cloudflare { api, .. } => {
            cloudflare::Zone::find(dns, api, secret).await?.set_challenge(challenge, is_wanted).await
        }
    }
}

/// Has the provider route a floating address to a host.
///
/// # Errors
/// The provider cannot be reached, or refuses.
pub async fn assign(provider: &FloatingProvider, token: &[u8], wanted: &Assignment) -> Result<()> {
    match provider {
        FloatingProvider::Arp { .. } => Ok(()),
        FloatingProvider::Hetzner(api) => hetzner::assign(api, token, wanted).await,
        FloatingProvider::Webhook(api) => api::Session::new(api, token, WEBHOOK_TIMEOUT)?
            .call("", Some(&serde_json::json!(wanted)))
            .await
            .map(drop),
    }
}

/// Whether the provider could accept another host after this error of [`assign`].
#[must_use]
pub fn may_concern_host(error: &anyhow::Error) -> bool {
    !(error.is::<RateLimited>() || error.is::<api::TokenRejected>() || error.is::<std::io::Error>())
}

#[cfg(test)]
mod tests;
