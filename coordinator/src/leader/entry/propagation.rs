//! Waits until new DNS records can be seen from everywhere. A failed validation counts against the ACME server's limits.

use std::time::Duration;

use anyhow::Result;
use muster_core::facts::entry::EntryPoint;
use muster_model::ids::Name;
use tokio::time::{Instant, sleep};

use crate::entry::lookup::Resolver;
use crate::leader::Leader;

const PROPAGATION_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_secs(2);
/// One address can stand for many servers, of which only the nearest was checked.
const MARGIN: Duration = Duration::from_secs(10);

/// Waits for the TXT value of these names, or without one, their A records. The margin is three times as long if no server could be checked,
/// and again after a failed order.
pub async fn wait(
    resolver: &Resolver,
    zone: &str,
    (names, text): (&[String], Option<&str>),
    has_failed: bool,
) -> Result<()> {
    let (servers, deadline) = (resolver.authorities(zone).await, Instant::now() + PROPAGATION_MAX);
    for name in names {
        while let Err(error) = servers.check(name, text).await {
            if Instant::now() >= deadline {
                return Err(error);
            }
            sleep(POLL).await;
        }
    }
    sleep(MARGIN * 3_u32.pow(u32::from(servers.is_empty()) + u32::from(has_failed))).await;
    Ok(())
}

impl Leader {
    /// Waits for the A record of a name, if Muster manages it. If none appears, the order reports that.
    pub(in crate::leader) async fn await_address(&self, gateway: &Name, host: &str) {
        let managed = EntryPoint::of(&self.parts.replica.state(), gateway)
            .filter(|point| point.entry.names.contains(host) && point.entry.dns_problem.is_none())
            .and_then(|point| {
                Some((point.dns()?.zone.clone(), Resolver::new(point.settings.entry.resolver.as_deref())))
            });
        if let Some((zone, resolver)) = managed {
            wait(&resolver, &zone, (&[host.to_owned()], None), false).await.ok();
        }
    }
}
