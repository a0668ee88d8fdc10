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
use muster_core::kinds::gateway::entry::{Dns, DnsProvider, FloatingProvider};
use muster_core::state::DnsChallenge;
use muster_model::ids::Name;

pub use self::api::RateLimited;

const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a floating address should be. Its JSON form is the body of a webhook request.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Assignment {
    /// The platform.
    pub platform: Name,
    /// The gateway.
    pub gateway: Name,
    /// The floating address.
    pub address: Ipv4Addr,
    /// The host that should get it.
    pub host: Name,
    /// That host's public address.
    pub host_address: IpAddr,
}

/// The A records of one gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Records {
    /// The text of the TXT record that marks a name as this gateway's.
    pub owner: String,
    /// The names to publish.
    pub names: BTreeSet<String>,
    /// Names whose records are deleted, if they are marked.
    pub obsolete: BTreeSet<String>,
    /// The addresses of every name; never empty.
    pub addresses: BTreeSet<Ipv4Addr>,
}

/// The name of the TXT record that marks a name.
#[must_use]
pub fn marker(name: &str) -> String {
    name.strip_prefix("*.")
        .map_or_else(|| format!("_muster.{name}"), |domain| format!("_muster-wildcard.{domain}"))
}

/// Brings a zone to these records. Returns the names that it left alone, because they have somebody else's.
///
/// # Errors
/// The provider cannot be reached, or refuses.
pub async fn publish(dns: &Dns, secret: &[u8], records: &Records) -> Result<Vec<String>> {
    anyhow::ensure!(!records.addresses.is_empty(), "there is no address to publish");
    match &dns.provider {
        DnsProvider::Rfc2136 { server } => rfc2136::Zone::new(dns, server, secret)?.publish(records).await,
        DnsProvider::Cloudflare { api, proxied } => {
            cloudflare::Zone::find(dns, api, secret).await?.publish(records, *proxied).await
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

#[cfg(test)]
mod tests;
