//! Certificates that do not arrive, are not renewed, or expire.

use muster_model::spec::{CertificateIssuer, RouteCertificate};
use muster_model::time::Millis;
use muster_model::view::{CertificateView, Handling, ProblemType};

use super::check::{Found, Platform, checks};
use super::gateways::record_id;
use crate::describe::certificates;
use crate::describe::routes::failure_of;
use crate::kinds::gateway::Settings;
use crate::plan::certificates::gateway::{Host, gateways, hosts};
use crate::state::State;

/// A first certificate may take this long, including the start of its gateway.
const FIRST_WITHIN: Millis = Millis::seconds(600);
/// For a certificate that an operator must replace.
const EXPIRY_NOTICE: Millis = Millis::days(14);
const EXPIRY_URGENT: Millis = Millis::days(2);

fn served_names(state: &State) -> impl Iterator<Item = Host<'_>> {
    gateways(state).flat_map(|(gateway, _)| hosts(state, gateway))
}

/// What the certificate authority needs in order to validate a name, and how to make Muster try again.
fn acme_hint(state: &State, Host { gateway, name, .. }: &Host<'_>) -> Option<String> {
    let needs = match Settings::of(&state.services.get(*gateway)?.spec).acme.as_ref()?.uses_dns(name) {
        true => format!("check the DNS provider of {name} and its secret"),
        false => format!("check that {name} points to {gateway}, and that port 80 is open to the internet"),
    };
    Some(format!("{needs}; to retry sooner, run `muster service restart {gateway}`"))
}

checks!(
    /// Until it arrives, browsers reject the temporary one of the platform's CA.
    fn first_certificate(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        let is_acme = |host: &Host<'_>| host.source == RouteCertificate::Managed(CertificateIssuer::Acme);
        for host in served_names(state).filter(|host| is_acme(host) && !host.is_obtained(state)) {
            let (name, gateway, failure) = (host.name, host.gateway, failure_of(state, &host, now));
            let since = state.secrets.get(&host.served(state)).map(|temporary| temporary.changed);
            let is_late = failure.is_some() || since.is_some_and(|since| now.since(since) > FIRST_WITHIN);
            let cause =
                found.get(&record_id(name)).filter(|wrong| wrong.urgent).map(|wrong| wrong.id.clone());
            let summary = format!("{name} has no trusted certificate{}", if is_late { "" } else { " yet" });
            found
                .problem(ProblemType::Certificate, gateway, summary, format!("muster status {gateway}"))
                .id(format!("first-certificate/{name}"))
                .only_advice(!is_late)
                .urgent(is_late)
                .since(since)
                .handling(if is_late { Handling::NeedsOperator } else { Handling::Repairing })
                .details(failure)
                .details(acme_hint(state, &host).filter(|_| is_late))
                .cause(cause);
        }
    }

    fn certificate(&Platform { state, outside, now, .. }: &Platform<'_>, found: &mut Found) {
        for CertificateView { what, name, expires, renews } in certificates::all(state, outside) {
            // An automatic renewal gets half of the remaining lifetime for its retries.
            let notice = renews.map_or(EXPIRY_NOTICE, |renews| Millis(expires.since(renews).0 / 2));
            let Some(left) = Some(expires.since(now)).filter(|left| *left <= notice) else { continue };
            let when =
                if left == Millis(0) { "has expired".to_owned() } else { format!("expires in {left}") };
            let route = served_names(state).find(|host| what == "route" && host.name == name);
            let (why, command) = match (renews, &route) {
                (None, Some(Host { source: RouteCertificate::Own { secret }, .. })) => {
                    ("it was supplied as a secret; store a new one", format!("muster secret set {secret}"))
                }
                (None, _) => ("a CA is not renewed automatically", "muster ca rotate".to_owned()),
                (Some(_), Some(host)) => {
                    ("its automatic renewal is overdue", format!("muster status {}", host.gateway))
                }
                (Some(_), None) if what == "coordinator" => {
                    ("its automatic renewal is overdue", "muster coordinator ls".to_owned())
                }
                (Some(_), None) => ("its automatic renewal is overdue", format!("muster explain {name}")),
            };
            found
                .problem(
                    ProblemType::Certificate,
                    &name,
                    format!("the certificate of {what} {name} {when}"),
                    command,
                )
                .id(format!("certificate/{what}/{name}"))
                .urgent(left < EXPIRY_URGENT)
                .details([why])
                .details(route.and_then(|host| failure_of(state, &host, now)));
        }
    }

    /// The present certificate still serves.
    fn certificate_renewal(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        for host in served_names(state).filter(|host| host.is_obtained(state)) {
            let (name, gateway) = (host.name, host.gateway);
            let failure = failure_of(state, &host, now)
                .filter(|_| found.get(&format!("certificate/route/{name}")).is_none());
            let Some(failure) = failure else { continue };
            found
                .advice(
                    gateway,
                    format!("the certificate of route {name} cannot be renewed"),
                    format!("muster status {gateway}"),
                )
                .id(format!("certificate-renewal/{name}"))
                .details([failure]);
        }
    }
);
