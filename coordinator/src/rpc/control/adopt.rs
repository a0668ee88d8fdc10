//! `service adopt`: adopts a running service that the recovered state lacks, using the hosts' recovery bundles (ADR 27).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use muster_core::facts::secrets_of;
use muster_core::recovery::adoption;
use muster_core::recovery::state_copy::StateCopy;
use muster_core::state::command::{Adoption, CommandKind};
use muster_core::state::secret_is_of;
use muster_core::state::{SecretRow, State};
use muster_model::ids::{HostId, Name};
use muster_model::spec::declared_secret;
use muster_proto::agents::{LogChunk, LogRequest};
use muster_proto::control as pb;
use muster_runtime::host_bundle::{HostBundle, Kept};
use muster_runtime::rpc::MESSAGE_MAX;
use muster_runtime::secret::Secret;
use tokio::sync::mpsc;
use tonic::{Response, Status};

use super::{Controls, name};
use crate::cluster::group;
use crate::rpc::errors;

/// Timeout for a host's bundle. The client waits ten seconds in total.
const BUNDLE: Duration = Duration::from_secs(5);
/// The largest bundle, in bytes. Its plan and its recovery copy each fitted in one message.
const BUNDLE_MAX: usize = 4 * MESSAGE_MAX;

impl Controls {
    pub(super) async fn adopt(
        &self,
        actor: String,
        request: pb::AdoptServiceRequest,
    ) -> Result<Response<pb::Adopted>, Status> {
        // Only the leader has sessions with agents.
        if !self.parts.consensus.watch_leadership().borrow().am_leader {
            return Err(errors::not_leader(group::leader_endpoint(&self.parts.consensus).as_deref()));
        }
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(Response::new(pb::Adopted { index: reply.index.0, made_anew: Vec::new() }));
        }
        let service = name("service", &request.service)?;
        let bundles = self.bundles(&state).await;
        let before = state_before_recovery(&state, &bundles, &service)
            .ok_or_else(|| Status::failed_precondition(nothing_found(&state, &service)))?;
        let mut found = adoption::of(&state, &before, &service)
            .map_err(|why| errors::refused_as("adoption-refused", why))?;
        let sealed = self.seal_found(&state, &mut found, &bundles);
        let made_anew = sealed.map_err(|error| errors::internal(&error))?;
        let reply = self.propose(actor, request.caller, CommandKind::AdoptService(Box::new(found))).await?;
        Ok(Response::new(pb::Adopted { index: reply.index.0, made_anew }))
    }

    /// Fetches the bundles of the hosts that are not settled after a recovery, skipping those that fail.
    async fn bundles(&self, state: &State) -> Vec<HostBundle> {
        let unsettled = state.hosts.iter().filter(|(_, host)| host.inventory.is_some());
        let (ids, asked): (Vec<_>, Vec<_>) = unsettled.map(|(id, _)| (id, self.bundle(id))).unzip();
        let mut bundles = Vec::new();
        for (host, answer) in ids.into_iter().zip(join_all(asked).await) {
            match answer {
                Ok(bundle) => bundles.push(bundle),
                Err(error) => {
                    tracing::warn!(%host, error = format!("{error:#}"), "cannot fetch a host's recovery bundle");
                }
            }
        }
        bundles
    }

    /// Fetches a bundle and checks that it describes the agent's own host.
    async fn bundle(&self, host: &HostId) -> anyhow::Result<HostBundle> {
        let request = LogRequest { bundle: true, ..LogRequest::default() };
        let asked = self.parts.sessions.logs(host, request);
        let (number, from) = asked.context("its agent is not connected")?;
        let file = tokio::time::timeout(BUNDLE, collect_chunks(from)).await;
        self.parts.sessions.end_logs(number);
        let bundle = HostBundle::decode(file.context("its agent timed out")??.expose())?;
        let plan = bundle.plan.as_ref();
        anyhow::ensure!(
            bundle.host == *host && plan.is_none_or(|plan| plan.host == *host),
            "its agent sent another host's bundle"
        );
        Ok(bundle)
    }

    /// Encrypts the hosts' values of the service's secrets into `found`. Returns the required secrets that no host has.
    fn seal_found(
        &self,
        state: &State,
        found: &mut Adoption,
        bundles: &[HostBundle],
    ) -> anyhow::Result<Vec<String>> {
        let mut known = std::mem::take(&mut found.secrets);
        for (name, value) in reported_secrets(found, bundles) {
            let ours =
                known.contains_key(name) || found.services.keys().any(|service| secret_is_of(name, service));
            if !ours || found.secrets.contains_key(name) {
                continue;
            }
            let plain = STANDARD.decode(value).with_context(|| format!("secret {name} is not base64"))?;
            let sealed = self.parts.authority.sealed(name, Secret::new(plain).expose())?;
            let row = match known.remove(name) {
                Some(row) => SecretRow { sealed, ..row },
                None => SecretRow { sealed, version: 1, changed: state.at, certificate: None },
            };
            found.secrets.insert(name.clone(), row);
        }
        let needed = found.services.iter().flat_map(|(name, service)| secrets_of(name, service));
        let declared = found.declared.keys().map(declared_secret);
        Ok(needed.chain(declared).filter(|name| known.contains_key(name)).collect())
    }
}

/// The secrets in the bundles. The service's own hosts come first, because other hosts' values may be stale or forged.
fn reported_secrets<'a>(
    found: &Adoption,
    bundles: &'a [HostBundle],
) -> impl Iterator<Item = (&'a String, &'a String)> + use<'a> {
    let runs = |bundle: &&HostBundle| found.members.values().any(|row| row.host == bundle.host);
    let (own, others): (Vec<&HostBundle>, Vec<&HostBundle>) = bundles.iter().partition(runs);
    own.into_iter().chain(others).flat_map(|bundle| &bundle.secrets)
}

/// Concatenates an agent's chunks up to the final one.
async fn collect_chunks(mut from: mpsc::Receiver<LogChunk>) -> anyhow::Result<Secret<Vec<u8>>> {
    let mut file = Vec::new();
    loop {
        let chunk = from.recv().await.context("its session ended")?;
        anyhow::ensure!(chunk.error.is_empty(), "{}", chunk.error);
        anyhow::ensure!(
            file.len() + chunk.data.len() <= BUNDLE_MAX,
            "the bundle is larger than {BUNDLE_MAX} bytes"
        );
        file.extend_from_slice(&chunk.data);
        if chunk.end {
            return Ok(Secret::new(file));
        }
    }
}

/// Reconstructs the state before the recovery from the hosts' plans and the newest recovery copy that contains the service.
fn state_before_recovery(state: &State, bundles: &[HostBundle], service: &Name) -> Option<State> {
    let platform = state.platform.as_ref()?;
    let kept = bundles.iter().filter_map(|bundle| bundle.kept.as_ref());
    let mut kept: Vec<&Kept> = kept.filter(|kept| kept.incarnation < platform.incarnation).collect();
    kept.sort_by_key(|kept| Reverse(kept.age()));
    kept.dedup();
    let mut read = kept.into_iter().filter_map(|kept| StateCopy::decode(kept.body.as_bytes()).ok());
    // A host may have belonged to another platform.
    let ours = |before: &State| before.platform.as_ref().is_some_and(|before| before.id == platform.id);
    let state_copy = read.find(|kept| ours(&kept.state) && kept.state.services.contains_key(service))?;
    let plans = bundles.iter().filter_map(|bundle| Some((bundle.host.clone(), bundle.plan.clone()?)));
    Some(state_copy.rebuild(&plans.collect::<BTreeMap<_, _>>()).state)
}

fn nothing_found(state: &State, service: &Name) -> String {
    if state.services.contains_key(service) {
        return format!(
            "`{service}` already exists and no host has another service of that name: there is nothing to \
             adopt"
        );
    }
    format!(
        "no host has an unknown service `{service}` to adopt: `muster status` lists those that were found"
    )
}

#[cfg(test)]
mod tests {
    use muster_core::state::Member;
    use muster_model::ids::MemberId;
    use muster_model::time::Timestamp;

    use super::*;

    fn bundle(host: &str, password: &str) -> HostBundle {
        HostBundle {
            host: HostId::new(host).unwrap(),
            name: Name::new("h").unwrap(),
            platform_id: String::new(),
            platform: Name::new("shop").unwrap(),
            ca_pem: String::new(),
            kept: None,
            plan: None,
            secrets: BTreeMap::from([("pg/app".to_owned(), password.to_owned())]),
        }
    }

    #[test]
    fn secrets_from_a_services_own_hosts_take_precedence() {
        let bundles = [bundle("0000000000000001", "other"), bundle("0000000000000002", "own")];
        let member = Member::placed("pg/1".parse().unwrap(), bundles[1].host.clone(), false, Timestamp(0));
        let found = Adoption {
            service: Name::new("pg").unwrap(),
            services: BTreeMap::new(),
            networks: BTreeMap::new(),
            blocks: Vec::new(),
            members: BTreeMap::from([(MemberId(1), member)]),
            declared: BTreeMap::new(),
            secrets: BTreeMap::new(),
        };
        let reported: Vec<&String> = reported_secrets(&found, &bundles).map(|(_, value)| value).collect();
        assert_eq!(reported, ["own", "other"]);
    }

    #[tokio::test]
    async fn an_oversized_bundle_is_rejected() {
        let (to, from) = mpsc::channel(5);
        for _ in 0..5 {
            let data = vec![0; MESSAGE_MAX].into();
            to.try_send(LogChunk { data, ..LogChunk::default() }).unwrap();
        }
        drop(to);
        let Err(why) = collect_chunks(from).await else { panic!("it never ends") };
        assert!(why.to_string().contains("larger than"), "{why}");
    }
}
