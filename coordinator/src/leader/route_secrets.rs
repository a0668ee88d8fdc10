//! Obtains the certificates, user lists and ACME accounts of gateways. It runs beside the reconcilers, so a slow ACME
//! server delays nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use muster_core::facts::entry::EntryPoint;
use muster_core::plan::certificates::gateway::{self as needs, Job, Work};
use muster_core::state::command::CommandKind;
use muster_core::state::{CertificateNote, RouteSecretChange, State};
use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_runtime::clock::next_tick;
use tokio::time::Instant;

use super::{Leader, TICK};
use crate::pki::acme::{self, Failure};
use crate::pki::supplied::{self, ServerCertificate};

const CONCURRENT_JOBS_MAX: usize = 4;
/// How long an order waits for the remaining members of a gateway, any of which the ACME server may ask.
const MEMBERS_WAIT: Duration = Duration::from_secs(60);
/// Attempts to store a result. A lost certificate would count against the server's rate limit.
const STORE_ATTEMPTS: usize = 20;

impl Leader {
    pub(super) async fn obtain_route_secrets(&self) {
        let mut running = FuturesUnordered::new();
        let mut busy: BTreeSet<String> = BTreeSet::new();
        let mut incomplete: BTreeMap<Name, Instant> = BTreeMap::new();
        loop {
            let (state, now) = (self.parts.replica.state(), self.parts.authority.now());
            let mut requests = needs::acme_jobs(&state, now);
            incomplete.retain(|gateway, _| requests.iter().any(|job| job.gateway == *gateway));
            requests.retain(|job| {
                !matches!(&job.work, Work::Order { acme, host } if !acme.uses_dns(host))
                    || can_respond(&state, &job.gateway, &mut incomplete)
            });
            requests.retain(|job| !busy.contains(&job.secret));
            requests.truncate(CONCURRENT_JOBS_MAX.saturating_sub(busy.len()));
            let jobs =
                needs::copies(&state).into_iter().chain(requests).map(|job| (job.secret.clone(), Some(job)));
            for (secret, job) in
                jobs.chain(needs::unused(&state, now).into_iter().map(|secret| (secret, None)))
            {
                if busy.insert(secret.clone()) {
                    running.push(Box::pin(self.update_route_secret(secret, job)));
                }
            }
            drop(state);
            let mut tick = std::pin::pin!(next_tick(TICK));
            loop {
                tokio::select! {
                    Some(secret) = running.next() => drop(busy.remove(&secret)),
                    () = &mut tick => break,
                }
            }
        }
    }

    /// Runs a job and stores its outcome; without a job, removes the secret. Returns the secret's name.
    async fn update_route_secret(&self, secret: String, job: Option<Job>) -> String {
        let Some(job) = job else {
            self.change_route_secret(&secret, RouteSecretChange::Remove).await;
            return secret;
        };
        let change = match Box::pin(self.obtain(&job)).await {
            Ok(change) => change,
            Err(Failure { error, retry_after, account_unknown }) => {
                let (state, now) = (self.parts.replica.state(), self.parts.authority.now());
                let failure = needs::failed(&state, &job, &error, retry_after, now);
                tracing::warn!(secret, error = failure.error, "cannot obtain a secret of a gateway");
                if account_unknown {
                    self.change_route_secret(&needs::account(&job.gateway), RouteSecretChange::Remove).await;
                }
                RouteSecretChange::Fail(failure)
            }
        };
        for _ in 0..STORE_ATTEMPTS {
            if self.change_route_secret(&secret, change.clone()).await {
                break;
            }
            tokio::time::sleep(TICK * 4).await;
        }
        secret
    }

    async fn change_route_secret(&self, name: &str, change: RouteSecretChange) -> bool {
        self.propose(CommandKind::RouteSecret { name: name.to_owned(), change: Box::new(change) }).await
    }

    async fn obtain(&self, job: &Job) -> Result<RouteSecretChange, Failure> {
        let authority = &self.parts.authority;
        let open = |name: &str| authority.open(&self.parts.replica.state(), name);
        let store = |plain: &[u8], certificate, label| {
            let sealed = authority.sealed(&job.secret, plain)?;
            Ok::<_, Failure>(RouteSecretChange::Store {
                sealed,
                certificate,
                source: job.source.clone(),
                label,
            })
        };
        let store_certificate = |found: ServerCertificate, host: &str, renew| {
            let names = BTreeSet::from([host.to_owned()]);
            let note = CertificateNote { names, renew, expires: found.expires, ca: String::new() };
            store(found.pem.expose().as_bytes(), Some(note), found.issuer.clone())
        };
        match &job.work {
            Work::CopyUsers(from) => {
                store(supplied::users(open(from)?.expose())?.expose().as_bytes(), None, String::new())
            }
            Work::CopyCertificate { from, host } => {
                let found = supplied::certificate(open(from)?.expose(), host, authority.now())?;
                let never = found.expires;
                store_certificate(found, host, never)
            }
            Work::Register(server) => {
                let account = acme::register(server).await?;
                store(account.credentials.expose(), None, account.thumbprint.clone())
            }
            Work::Order { acme: server, host } => {
                let credentials = open(&needs::account(&job.gateway))?;
                let pem = match server.uses_dns(host) {
                    true => {
                        let has_failed = self
                            .parts
                            .replica
                            .state()
                            .route_secrets
                            .get(&job.secret)
                            .is_some_and(|it| it.failure.is_some());
                        Box::pin(self.order_over_dns(
                            &job.gateway,
                            server,
                            credentials.expose(),
                            host,
                            has_failed,
                        ))
                        .await?
                    }
                    false => {
                        Box::pin(self.await_address(&job.gateway, host)).await;
                        acme::order(server, credentials.expose(), host, None).await?
                    }
                };
                let found = supplied::certificate(pem.expose().as_bytes(), host, authority.now())?;
                let renew = renewal_time(found.starts, found.expires, authority.now());
                store_certificate(found, host, renew)
            }
        }
    }
}

/// Whether all members answer challenges, or some have done so for [`MEMBERS_WAIT`].
fn can_respond(state: &State, gateway: &Name, incomplete: &mut BTreeMap<Name, Instant>) -> bool {
    let is_published = EntryPoint::of(state, gateway).is_none_or(|point| point.is_published());
    match if is_published { needs::responders(state, gateway) } else { (0, 0) } {
        (0, _) => {
            incomplete.remove(gateway);
            false
        }
        (responding, all) if responding == all => true,
        _ => incomplete.entry(gateway.clone()).or_insert_with(Instant::now).elapsed() >= MEMBERS_WAIT,
    }
}

/// After two thirds of the validity period. A backdated certificate is still used for half of its remaining time.
fn renewal_time(starts: Timestamp, expires: Timestamp, now: Timestamp) -> Timestamp {
    let margin = (expires.since(starts).0 / 3).min(expires.since(now).0 / 2);
    Timestamp(expires.0 - margin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_due_after_two_thirds_but_never_at_once() {
        assert_eq!(renewal_time(Timestamp(0), Timestamp(900), Timestamp(1)), Timestamp(600));
        assert_eq!(renewal_time(Timestamp(0), Timestamp(900), Timestamp(800)), Timestamp(850));
    }
}
