//! Determines which certificates, user lists and ACME accounts gateways need, and when. Obtains none.
//!
//! A gateway never reads a declared secret. The leader validates each version and stores a copy under the gateway's
//! name, so that invalid content cannot reach Traefik or its log.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::{CertificateIssuer, RouteCertificate, declared_secret};
use muster_model::time::{Millis, Timestamp};

use super::{CertificateNeed, is_present};
use crate::kinds::gateway::{Acme, Settings, has_loaded, routes};
use crate::state::{CertificateNote, RouteSecretFailure, Service, State, secret_is_of};

/// Seconds before each further attempt. Let's Encrypt allows five failed validations of a name in an hour.
const BACKOFF_S: [u64; 6] = [15, 120, 600, 1_200, 1_800, 3_600];
/// Let's Encrypt suspends a name that keeps failing for weeks, so attempts become rare after about two days.
const HOURLY_FAILURES_MAX: u32 = 48;
const RARE_BACKOFF_S: u64 = 12 * 3_600;
/// Longest error text that is stored.
const ERROR_LEN_MAX: usize = 400;

/// A host name that a gateway serves.
#[derive(Debug, Clone)]
pub struct Host<'a> {
    /// The gateway.
    pub gateway: &'a Name,
    /// The name, or a wildcard.
    pub name: &'a str,
    /// Where its certificate should come from.
    pub source: RouteCertificate,
}

impl Host<'_> {
    /// The secret with its certificate from ACME or from the operator.
    #[must_use]
    pub fn obtained(&self) -> String {
        format!("{}/certificate-{}", self.gateway, self.name)
    }

    /// Whether it needs such a certificate and has one. After a change of source, that is the previous source's.
    #[must_use]
    pub fn is_obtained(&self, state: &State) -> bool {
        !self.uses_platform() && state.secrets.contains_key(&self.obtained())
    }

    /// The secret that the gateway serves. Until another is obtained, it is signed by the platform's CA.
    #[must_use]
    pub fn served(&self, state: &State) -> String {
        if self.is_obtained(state) {
            self.obtained()
        } else {
            format!("{}/platform-{}", self.gateway, self.name)
        }
    }

    fn uses_platform(&self) -> bool {
        self.source == RouteCertificate::Managed(CertificateIssuer::Platform)
    }
}

/// The gateways that are not being removed.
pub fn gateways(state: &State) -> impl Iterator<Item = (&Name, &Service)> {
    state.services.iter().filter(|(_, row)| routes::is_gateway(&row.spec) && row.removing.is_none())
}

/// The host names of a gateway's routes.
#[must_use]
pub fn hosts<'a>(state: &'a State, gateway: &'a Name) -> Vec<Host<'a>> {
    let (Some(platform), Some(row)) = (state.spec(), state.services.get(gateway)) else { return Vec::new() };
    let all: Vec<_> = routes::served_by(platform, gateway).map(|(_, route)| route).collect();
    let names: BTreeSet<&str> = all.iter().map(|route| route.host.as_str()).collect();
    let source = |name| routes::certificate(Settings::of(&row.spec), name, all.iter().copied());
    names.into_iter().map(|name| Host { gateway, name, source: source(name) }).collect()
}

/// The secret with the certificate for names that have no route.
#[must_use]
pub fn default_certificate(gateway: &Name) -> String {
    format!("{gateway}/default-certificate")
}

/// The secret with the validated copy of a user list.
#[must_use]
pub fn users(gateway: &Name, declared: &Name) -> String {
    format!("{gateway}/users-{declared}")
}

/// The secret with the key of a gateway's ACME account.
#[must_use]
pub fn account(gateway: &Name) -> String {
    format!("{gateway}/acme-account")
}

/// The thumbprint of the gateway's ACME account, if it has one that matches its settings.
#[must_use]
pub fn thumbprint<'a>(state: &'a State, gateway: &Name) -> Option<&'a str> {
    let (acme, name) = (Settings::of(&state.services.get(gateway)?.spec).acme.as_ref()?, account(gateway));
    let row = state.route_secrets.get(&name).filter(|_| has(state, &name, &account_source(acme)))?;
    Some(&row.label)
}

fn account_source(acme: &Acme) -> String {
    format!("{} {}", acme.directory, acme.email.as_deref().unwrap_or_default())
}

/// Whether a secret exists and came from this source.
fn has(state: &State, secret: &str, source: &str) -> bool {
    state.secrets.contains_key(secret)
        && state.route_secrets.get(secret).is_some_and(|row| row.source == source)
}

/// The names and dates of a stored certificate.
#[must_use]
pub fn note<'a>(state: &'a State, secret: &str) -> Option<&'a CertificateNote> {
    state.secrets.get(secret)?.certificate.as_ref()
}

/// The secrets of a gateway that the platform's CA signs, each with the name that it is for.
pub(super) fn platform_signed(state: &State, gateway: &Name) -> Vec<(String, String)> {
    let hosts = hosts(state, gateway).into_iter().filter(|host| !host.is_obtained(state));
    let own = (default_certificate(gateway), gateway.to_string());
    hosts.map(|host| (host.served(state), host.name.to_owned())).chain([own]).collect()
}

/// Those that are missing, due for renewal, or signed by a previous CA.
pub(super) fn needed(state: &State, now: Timestamp) -> Vec<CertificateNeed> {
    let of_gateway = |(gateway, _): (&Name, &Service)| {
        let is_good = |secret: &str| {
            note(state, secret).is_some_and(|note| note.renew > now && is_present(state, note))
        };
        let due = platform_signed(state, gateway).into_iter().filter(|(secret, _)| !is_good(secret));
        let need = |(secret, name): (String, String)| CertificateNeed {
            replaces: state.secrets.get(&secret).map_or(0, |row| row.version),
            secret,
            service: gateway.clone(),
            names: BTreeSet::from([name]),
        };
        due.map(need).collect::<Vec<_>>()
    };
    gateways(state).flat_map(of_gateway).collect()
}

/// A secret that the leader must obtain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// The gateway that needs it.
    pub gateway: Name,
    /// The name under which it is stored.
    pub secret: String,
    /// See [`crate::state::RouteSecret::source`].
    pub source: String,
    /// How it is obtained.
    pub work: Work,
}

/// How a secret is obtained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Work {
    /// Validate the user list in this stored secret.
    CopyUsers(String),
    /// Validate the operator's certificate for a host.
    CopyCertificate {
        /// The stored secret with the key and chain.
        from: String,
        /// The name that it must cover.
        host: String,
    },
    /// Register an ACME account.
    Register(Acme),
    /// Order a certificate.
    Order {
        /// The server.
        acme: Acme,
        /// The name.
        host: String,
    },
}

/// The versions of declared secrets that have not been validated yet.
#[must_use]
pub fn copies(state: &State) -> Vec<Job> {
    let Some(platform) = state.spec() else { return Vec::new() };
    let mut jobs: Vec<Job> = Vec::new();
    for (gateway, _) in gateways(state) {
        let mut add = |secret: String, declared: &Name, work| {
            let Some(row) = state.secrets.get(&declared_secret(declared)) else { return };
            let source = format!("{declared} {} {}", row.version, row.changed.0);
            let failure = state.route_secrets.get(&secret).and_then(|row| row.failure.as_ref());
            let tried =
                failure.map_or_else(|| has(state, &secret, &source), |failure| failure.source == source);
            if !tried && jobs.iter().all(|job| job.secret != secret) {
                jobs.push(Job { gateway: gateway.clone(), secret, source, work });
            }
        };
        for auth in routes::served_by(platform, gateway).filter_map(|(_, route)| route.basic_auth.as_ref()) {
            add(users(gateway, &auth.secret), &auth.secret, Work::CopyUsers(declared_secret(&auth.secret)));
        }
        for host in hosts(state, gateway) {
            if let RouteCertificate::Own { secret } = &host.source {
                let work =
                    Work::CopyCertificate { from: declared_secret(secret), host: host.name.to_owned() };
                add(host.obtained(), secret, work);
            }
        }
    }
    jobs
}

/// The ACME requests that are due. A gateway without a route that needs ACME contacts no server.
#[must_use]
pub fn acme_jobs(state: &State, now: Timestamp) -> Vec<Job> {
    let mut jobs = Vec::new();
    for (gateway, row) in gateways(state).filter(|_| !state.is_drill_copy()) {
        let Some(acme) = &Settings::of(&row.spec).acme else { continue };
        let is_due = |host: &Host<'_>| {
            let fresh = note(state, &host.obtained()).is_some_and(|note| note.renew > now);
            host.source == RouteCertificate::Managed(CertificateIssuer::Acme)
                && !(fresh && has(state, &host.obtained(), &acme.directory))
        };
        let due: Vec<Host<'_>> = hosts(state, gateway).into_iter().filter(is_due).collect();
        let job = |secret, source, work| Job { gateway: gateway.clone(), secret, source, work };
        if thumbprint(state, gateway).is_some() {
            let order = |host: &Host<'_>| Work::Order { acme: acme.clone(), host: host.name.to_owned() };
            jobs.extend(due.iter().map(|host| job(host.obtained(), acme.directory.clone(), order(host))));
        } else if !due.is_empty() {
            jobs.push(job(account(gateway), account_source(acme), Work::Register(acme.clone())));
        }
    }
    jobs.retain(|job| {
        failure(state, &job.secret, &job.source).is_none_or(|failure| {
            let restarted = failure.restarts.is_some_and(|then| restarts(state, &job.gateway) > then);
            restarted || failure.retry.is_some_and(|retry| retry <= now)
        })
    });
    jobs
}

fn failure<'a>(state: &'a State, secret: &str, source: &str) -> Option<&'a RouteSecretFailure> {
    state.route_secrets.get(secret)?.failure.as_ref().filter(|failure| failure.source == source)
}

/// Grows with `muster service restart`, and when wrong DNS records are corrected.
fn restarts(state: &State, gateway: &Name) -> u64 {
    state.members_of(gateway).values().map(|(_, member)| member.restarts).max().unwrap_or_default()
        + state.services.get(gateway).map_or(0, |row| row.entry.corrections)
}

/// The record of a failed job. `retry_after` is the wait that the server demanded, if any.
#[must_use]
pub fn failed(
    state: &State,
    job: &Job,
    error: &str,
    retry_after: Option<Millis>,
    now: Timestamp,
) -> RouteSecretFailure {
    let count = failure(state, &job.secret, &job.source).map_or(0, |failure| failure.count).saturating_add(1);
    let step = BACKOFF_S[(count as usize).min(BACKOFF_S.len()) - 1];
    let backoff = Millis(1_000 * if count > HOURLY_FAILURES_MAX { RARE_BACKOFF_S } else { step });
    let is_remote = matches!(job.work, Work::Register(_) | Work::Order { .. });
    RouteSecretFailure {
        source: job.source.clone(),
        error: error.chars().map(|c| if c.is_control() { ' ' } else { c }).take(ERROR_LEN_MAX).collect(),
        count,
        retry: is_remote.then(|| now.after(retry_after.map_or(backoff, |wait| wait.max(backoff)))),
        restarts: (is_remote && retry_after.is_none()).then(|| restarts(state, &job.gateway)),
    }
}

/// How many members of a gateway answer challenges for its present account, and how many are on hosts that are up.
#[must_use]
pub fn responders(state: &State, gateway: &Name) -> (usize, usize) {
    let Some(thumbprint) = thumbprint(state, gateway) else { return (0, 0) };
    let members = state.members_of(gateway).into_values().map(|(_, member)| member);
    let up: Vec<_> =
        members.filter(|member| state.hosts.get(&member.host).is_some_and(|host| host.works())).collect();
    let responding = up.iter().filter(|member| {
        member.rendering.as_ref().zip(member.seen()).is_some_and(|(rendering, seen)| {
            let rendered = &rendering.rendered;
            has_loaded(rendered, seen) && rendered.files.iter().any(|file| file.content.contains(thumbprint))
        })
    });
    (responding.count(), up.len())
}

/// Secrets and rows that nothing needs any more. A certificate from ACME is kept until it expires, so that a route can
/// be removed and added again without another order.
#[must_use]
pub fn unused(state: &State, now: Timestamp) -> Vec<String> {
    if state.is_importing() {
        return Vec::new();
    }
    let mut known: BTreeSet<&String> = state.route_secrets.keys().collect();
    let mut wanted = BTreeSet::new();
    for (gateway, row) in gateways(state) {
        known.extend(state.secrets.keys().filter(|secret| secret_is_of(secret, gateway)));
        wanted.insert(default_certificate(gateway));
        wanted.extend(Settings::of(&row.spec).acme.as_ref().map(|_| account(gateway)));
        for host in hosts(state, gateway) {
            wanted.insert(host.served(state));
            wanted.extend((!host.uses_platform()).then(|| host.obtained()));
        }
        let routes = state.spec().into_iter().flat_map(|platform| routes::served_by(platform, gateway));
        wanted
            .extend(routes.filter_map(|(_, route)| Some(users(gateway, &route.basic_auth.as_ref()?.secret))));
    }
    let is_ours = |secret: &str| {
        let what = secret.split_once('/').map_or("", |(_, what)| what);
        state.route_secrets.contains_key(secret) || what.starts_with("platform-")
    };
    // Only certificates that are renewed have a renewal time before their expiry.
    let is_kept = |secret: &str| {
        let renewed = note(state, secret).is_some_and(|note| note.renew < note.expires && now < note.expires);
        renewed && state.route_secrets.contains_key(secret)
    };
    let unwanted = known.into_iter().filter(|secret| !wanted.contains(*secret) && is_ours(secret));
    unwanted.filter(|secret| !is_kept(secret) && !state.renders_secret(secret)).cloned().collect()
}
