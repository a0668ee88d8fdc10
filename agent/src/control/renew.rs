//! Renews the agent's certificate before it expires. An expired one is renewed too, with unlimited retries.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_proto::identity::RenewRequest;
use muster_proto::identity::identity_client::IdentityClient;
use muster_runtime::backoff::Backoff;
use muster_runtime::clock::{SharedClock, next_tick};
use muster_runtime::dial;
use muster_runtime::rpc;
use muster_runtime::tasks::TaskGroup;
use muster_runtime::tls::Credentials;

use crate::shared::handshake::hello;
use crate::state::identity_dir::{Coordinator, Link};

/// Interval of the expiry check. It polls because the wall clock can be set during a sleep.
const POLL: Duration = Duration::from_secs(1);
/// Maximum delay of the renewal after a CA rotation.
const STAGGER: Duration = Duration::from_secs(3);
/// Delays between renewal attempts.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(link: Arc<Link>, clock: SharedClock, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(keep_valid(&link, &clock)).await;
    Ok(())
}

async fn keep_valid(link: &Link, clock: &SharedClock) {
    let mut backoff = RETRY;
    loop {
        let due =
            link.tls.credentials().is_none_or(|ours| ours.certificate().renew_at_ms() <= clock.now_ms());
        let rotated = link.ca_changed();
        if rotated {
            // Spreads the hosts' requests over time.
            tokio::time::sleep(stagger(link)).await;
        }
        if !due && !rotated {
            backoff.reset();
            next_tick(POLL).await;
            continue;
        }
        match renew(link).await {
            Ok(()) => tracing::info!("certificate renewed"),
            Err(error) => tracing::warn!(%error, "cannot renew the certificate; will retry"),
        }
        // Also after a success: if this clock is ahead of the coordinators', the new certificate is due immediately.
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// A delay derived from the host's name.
fn stagger(link: &Link) -> Duration {
    let sum: u32 =
        link.name.as_str().bytes().fold(0, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    STAGGER * (sum % 16) / 16
}

async fn renew(link: &Link) -> anyhow::Result<()> {
    let key = link.dir.key()?;
    let channel = dial::channel(Arc::clone(&link.endpoints), link.tls.client_config()?);
    let mut client = IdentityClient::new(channel).max_decoding_message_size(rpc::MESSAGE_MAX);
    rpc::within(rpc::CALL, client.hello(hello())).await?;
    let request = RenewRequest { csr_pem: key.csr(&link.name)? };
    let reply = rpc::within(rpc::CALL, client.renew(request)).await?.into_inner();
    let credentials = Credentials::new(&key, &reply.certificate_pem, &reply.ca_pem)?;
    link.tls.trust().replace(&[&reply.ca_pem])?;
    link.dir.store_certificate(&reply.certificate_pem, &reply.ca_pem)?;
    link.tls.rotate(credentials);
    let coordinators = reply.coordinators.into_iter();
    link.learn(
        coordinators
            .map(|endpoint| Coordinator { address: endpoint.address, key: endpoint.key_digest.parse().ok() })
            .collect(),
    )?;
    Ok(())
}
