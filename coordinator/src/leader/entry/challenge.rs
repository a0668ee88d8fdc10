//! Orders certificates with DNS-01 challenges. Their records are stored in Raft first, so that any leader can remove them.

use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};
use muster_core::facts::entry::EntryPoint;
use muster_core::kinds::gateway::Acme;
use muster_core::kinds::gateway::entry::Dns;
use muster_core::state::DnsChallenge;
use muster_model::ids::Name;
use muster_model::time::Millis;
use muster_runtime::secret::Secret;

use crate::entry::lookup::Resolver;
use crate::entry::set_challenge;
use crate::leader::Leader;
use crate::pki::acme::{self, Failure};

/// Longer than the propagation and the validation together.
const LIFETIME: Millis = Millis::seconds(480);

impl Leader {
    /// Orders a certificate. See [`acme::order`].
    pub(in crate::leader) async fn order_over_dns(
        &self,
        gateway: &Name,
        server: &Acme,
        credentials: &[u8],
        host: &str,
        has_failed: bool,
    ) -> Result<Secret<String>, Failure> {
        let (dns, resolver) = EntryPoint::of(&self.parts.replica.state(), gateway)
            .and_then(|point| Some((point.dns()?.clone(), point.settings.entry.resolver.clone())))
            .context("this platform may not change DNS")?;
        let (resolver, presented) = (Resolver::new(resolver.as_deref()), OnceLock::new());
        let name = challenge_name(&resolver, &dns, host).await?;
        let present = |value| -> futures::future::BoxFuture<'_, Result<()>> {
            let challenge = presented.get_or_init(|| DnsChallenge {
                name: name.clone(),
                value,
                expires: self.now().after(LIFETIME),
            });
            Box::pin(self.present(gateway, &dns, &resolver, challenge, has_failed))
        };
        let result = acme::order(server, credentials, host, Some(&present)).await;
        if let Some(challenge) = presented.get() {
            // If this fails, it is removed after it has expired.
            self.remove_challenge(gateway, &dns, challenge).await.ok();
        }
        result
    }

    /// Returns once the zone's servers have the record.
    async fn present(
        &self,
        gateway: &Name,
        dns: &Dns,
        resolver: &Resolver,
        challenge: &DnsChallenge,
        has_failed: bool,
    ) -> Result<()> {
        let secret = self.provider_secret(&dns.secret)?;
        self.record_entry(gateway, |entry| {
            // A server reuses a pending challenge.
            entry.challenges.retain(|other| other.value != challenge.value);
            entry.challenges.insert(challenge.clone());
        })
        .await?;
        set_challenge(dns, secret.expose(), challenge, true).await?;
        super::propagation::wait(
            resolver,
            &dns.zone,
            (std::slice::from_ref(&challenge.name), Some(&challenge.value)),
            has_failed,
        )
        .await
    }

    async fn remove_challenge(&self, gateway: &Name, dns: &Dns, challenge: &DnsChallenge) -> Result<()> {
        if dns.contains(&challenge.name) {
            set_challenge(dns, self.provider_secret(&dns.secret)?.expose(), challenge, false).await?;
        }
        self.record_entry(gateway, |entry| _ = entry.challenges.remove(challenge)).await
    }

    pub(super) async fn remove_expired_challenges(&self, gateway: &Name, dns: &Dns) -> Result<()> {
        let all = self.parts.replica.state().services.get(gateway).map(|row| row.entry.challenges.clone());
        for challenge in all.unwrap_or_default() {
            if challenge.expires <= self.now() {
                self.remove_challenge(gateway, dns, &challenge).await?;
            }
        }
        Ok(())
    }
}

/// A name outside the zone can delegate its challenges to it with a CNAME record.
async fn challenge_name(resolver: &Resolver, dns: &Dns, host: &str) -> Result<String> {
    let own = format!("_acme-challenge.{}", host.trim_start_matches("*."));
    let name = resolver.canonical(own.clone()).await?;
    // A wildcard CNAME record also matches, until the name has a record of its own.
    let name = if dns.contains(&name) { name } else { own };
    ensure!(
        dns.contains(&name),
        "{name} is not in the zone {}; add a CNAME record from it to a name in the zone",
        dns.zone
    );
    Ok(name)
}
