//! Serves the gateways over IPv6 (ADR 51).
//!
//! Docker's proxy would hide the client's address. Each gateway container instead gets an IPv6 link to its host, and the
//! kernel translates the destination. That needs no new container, and continues while the agent is stopped.

pub mod addresses;
mod link;
mod rules;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::MemberId;
use muster_model::observed::Condition;
use muster_model::plan::IPV6_FAILED;
use muster_runtime::simulated;
use muster_runtime::tasks::TaskGroup;
use tokio::time::{Instant, sleep};

use self::rules::{Port, Rules};
use super::POLL;
use super::bridges::interface_exists;
use super::chain::uses_nftables;
use super::inside::Namespace;
use super::watch::Watch;
use crate::shared::Shared;

/// Between two checks for a restarted container, on a host with IPv6.
const PERIOD: Duration = Duration::from_millis(500);

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(Box::pin(keep(&shared))).await;
    Ok(())
}

/// Removes all links and rules.
pub(super) async fn forget() {
    link::keep_only(&[]).await;
    rules::remove().await;
}

/// The ports of the gateways that run, and their containers.
#[derive(Default, PartialEq)]
struct Wanted {
    ports: Vec<Port>,
    containers: BTreeMap<MemberId, String>,
}

/// Absent while Docker does not say which containers run.
fn wanted(shared: &Shared) -> Option<Wanted> {
    let (state, mut wanted) = (shared.state(), Wanted::default());
    let plan = state.listed_at_turn.and_then(|_| state.host.plan())?;
    let ports = plan.network.gateways.iter().filter_map(|it| Some((it.port, it.ipv6?)));
    for port @ (_, (member, _)) in ports.filter(|_| !state.facts.ipv6.is_empty()) {
        if let Some(container) = state.seen.iter().find(|it| it.member == member && it.running()) {
            wanted.ports.push(port);
            wanted.containers.insert(member, container.id.clone());
        }
    }
    Some(wanted)
}

async fn keep(shared: &Shared) {
    let (mut host, mut poll_at, mut has_failed) = (Host::default(), Instant::now(), false);
    let mut before = None;
    loop {
        let polls = Instant::now() >= poll_at;
        if polls {
            poll_at = Instant::now() + POLL;
            let found = addresses::public();
            if std::mem::replace(&mut shared.state().facts.ipv6, found.clone()) != found {
                shared.changed.notify_one();
            }
        }
        if let Some(wanted) = wanted(shared) {
            let may_differ =
                polls && !wanted.ports.is_empty() && (host.watch.has_changed() || !uses_nftables().await);
            let is_due = if has_failed { polls } else { may_differ || !host.has_links(&wanted) };
            if is_due || before.as_ref() != Some(&wanted) {
                let error = host.apply(&wanted).await.err();
                // One failure can come from a container that has just stopped.
                let lasting = error.iter().filter(|_| has_failed).map(|error| Condition {
                    code: IPV6_FAILED.to_owned(),
                    text: format!(
                        "its gateway is not served over IPv6: {error:#}; correct that, or set `ipv6: false`"
                    ),
                });
                shared.say("ipv6", lasting.collect());
                (has_failed, before) = (error.is_some(), Some(wanted));
            }
        }
        let is_idle = shared.state().facts.ipv6.is_empty();
        sleep(if is_idle { POLL } else { PERIOD }).await;
    }
}

/// What is configured.
#[derive(Default)]
struct Host {
    linked: BTreeMap<MemberId, Namespace>,
    rules: Rules,
    watch: Watch,
}

impl Host {
    fn has_link(&self, member: MemberId) -> bool {
        self.linked.get(&member).is_some_and(Namespace::is_in_use) && interface_exists(&link::name(member))
    }

    fn has_links(&self, wanted: &Wanted) -> bool {
        wanted.containers.keys().all(|member| self.has_link(*member))
    }

    // Safety of this order: no link exists without the rules that restrict it.
    async fn apply(&mut self, wanted: &Wanted) -> Result<()> {
        self.linked.retain(|member, _| wanted.containers.contains_key(member));
        link::keep_only(&Vec::from_iter(wanted.containers.keys().copied())).await;
        if wanted.ports.is_empty() {
            rules::remove().await;
            return Ok(());
        }
        self.watch.reset_nftables();
        self.rules.ensure(&wanted.ports).await?;
        for (member, container) in wanted.containers.clone() {
            if !self.has_link(member)
                && let Ok(Some(namespace)) = simulated::blocking(move || Namespace::of(&container)).await
            {
                link::connect(member, &namespace).await?;
                self.linked.insert(member, namespace);
            }
        }
        Ok(())
    }
}
