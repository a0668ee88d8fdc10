//! Pings the other hosts, and measures their silence for the leader. Connections to the members of a host that is down
//! and unreachable from here are rejected and closed, so that clients do not wait for it. Promotes nothing.

pub(crate) mod echo;
mod stalled;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use muster_model::ids::HostId;
use muster_model::observed::{Condition, Impairment};
use muster_runtime::tasks::TaskGroup;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use self::echo::Echo;
use crate::decide::outage::Outage;
use crate::decide::packet_loss::PacketLoss;
use crate::decide::silence::{Requests, Silences};
use crate::network::{balancer, dead};
use crate::shared::Shared;

/// Interval between pings to each host.
const PING_EVERY: Duration = Duration::from_millis(250);
/// Between two requests to a host that has missed one.
const PING_SUSPECTS_EVERY: Duration = Duration::from_millis(50);
/// Wait after the socket failed.
const RETRY: Duration = Duration::from_secs(1);
/// Longest time that closing connections delays the confirmation of a fence.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);
/// Renewal interval of the kernel's reject entries, which expire if the agent stops.
const RENEW_EVERY: Duration = Duration::from_secs(10);

/// Closes the members' connections to addresses that the firewall has just fenced off.
///
/// A failure is only logged: the firewall passes no packet of a connection that remains, and resets it when it is used.
pub async fn close_connections(shared: &Shared, addresses: &[Ipv4Addr]) {
    // Those of a lost or impaired host are being closed already, and its failover need not wait for that.
    let rejected = shared.resets().reset(shared.clock.now());
    let open: Vec<Ipv4Addr> = addresses.iter().filter(|it| !rejected.contains(*it)).copied().collect();
    if timeout(CLOSE_WITHIN, close(shared, &open)).await.is_err() {
        tracing::warn!(
            ?addresses,
            "closing connections to fenced addresses timed out; they are reset when used"
        );
    }
}

/// Pings the other hosts and resets connections to lost ones, until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(keep(&shared)).await;
    Ok(())
}

async fn keep(shared: &Shared) {
    let mut logged: Option<Instant> = None;
    loop {
        let (pinged, returned) = (Notify::new(), Notify::new());
        // Side by side: closing connections must not delay the pings that decide whether the host is lost.
        let ended = match Echo::open() {
            Ok(echo) => tokio::select! {
                error = ping(shared, echo, &pinged, &returned) => error,
                never = stalled::close_after(shared, &returned) => match never {},
                never = reset(shared, &pinged) => match never {},
            },
            Err(error) => error,
        };
        shared.resets().ping_failed();
        shared.peers.publish(Silences::new());
        publish_loss(shared, BTreeMap::new());
        if logged.is_none_or(|at| at.elapsed() >= RETRY * 60) {
            logged = Some(Instant::now());
            tracing::warn!(error = %ended, "cannot ping other hosts; connections to unreachable hosts will not be reset");
        }
        let text =
            format!("cannot ping other hosts ({ended}), so connections to unreachable hosts are not reset");
        // The firewall rules of a `kill-host` drill reject the pings on purpose.
        if !shared.emulates_power_loss() {
            shared.say("reset", vec![Condition { code: "no-echo".to_owned(), text }]);
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Pings until the socket fails, and returns the error. Notifies `pinged` after each round to all hosts, and `returned` when a
/// host responds after a long outage.
async fn ping(shared: &Shared, mut echo: Echo, pinged: &Notify, returned: &Notify) -> std::io::Error {
    let (mut requests, mut peers) = (Requests::default(), addresses(shared));
    let mut due = Instant::now();
    let mut all_due = due;
    let (mut loss, mut outage) = (PacketLoss::default(), Outage::new(shared.clock.now()));
    loop {
        tokio::select! {
            answer = echo.answer() => match answer {
                Ok((address, _)) => {
                    if let Some(host) = peers.get(&address) {
                        shared.resets().answer(host, shared.clock.now());
                        if requests.answered(host) >= stalled::OUTAGE {
                            returned.notify_one();
                        }
                        loss.answered(host);
                        outage.answered(host, shared.clock.now());
                    }
                }
                Err(error) => return error,
            },
            () = sleep_until(due) => {
                let all = due >= all_due;
                if all {
                    peers = addresses(shared);
                    let hosts = peers.values().cloned().collect();
                    requests.retain(&hosts);
                    shared.state().awaited = outage.awaited(&hosts, shared.clock.now());
                    all_due = due + PING_EVERY;
                    if let Some(percent) = loss.evaluate(&hosts, shared.clock.now()) {
                        publish_loss(shared, percent);
                    }
                }
                let suspects: BTreeSet<HostId> = requests.suspects().cloned().collect();
                let hosts: Vec<_> = peers.iter().filter(|(_, host)| all || suspects.contains(*host)).collect();
                for (address, host) in hosts {
                    if let Err(error) = echo.ask(*address).await {
                        return error;
                    }
                    requests.sent(host, shared.clock.now());
                    loss.sent(host);
                }
                if all {
                    pinged.notify_one();
                }
                let step = if requests.suspects().next().is_some() { PING_SUSPECTS_EVERY } else { PING_EVERY };
                // A late round still leaves its requests time for a response.
                due = (due + step).max(Instant::now() + step / 2);
            }
        }
        shared.peers.publish(requests.silences());
    }
}

fn publish_loss(shared: &Shared, percent: BTreeMap<HostId, u32>) {
    let condition = percent.values().any(|percent| *percent > 0).then(|| Condition {
        code: Impairment::LossyNetwork.code().to_owned(),
        text: "some of its links to other hosts keep losing packets; see `muster net check`".to_owned(),
    });
    shared.state().packet_loss = percent;
    shared.say("packet-loss", condition.into_iter().collect());
}

/// Rejects and closes connections to the hosts that are down and unreachable.
async fn reset(shared: &Shared, pinged: &Notify) -> Infallible {
    let mut kernel = Kernel::default();
    pinged.notified().await;
    loop {
        let hosts: BTreeSet<HostId> = addresses(shared).into_values().collect();
        let now = shared.clock.now();
        let (wanted, conditions) = {
            let mut resets = shared.resets();
            resets.pinging(&hosts, now);
            (resets.reset(now), resets.conditions(now))
        };
        shared.say("reset", conditions);
        kernel.bring_to(shared, wanted).await;
        tokio::select! {
            () = pinged.notified() => {}
            () = shared.down_wake.notified() => {}
        }
    }
}

/// The other hosts by their address in the mesh.
fn addresses(shared: &Shared) -> BTreeMap<Ipv4Addr, HostId> {
    let state = shared.state();
    let mesh = state.host.plan().and_then(|plan| plan.network.mesh.as_ref());
    mesh.into_iter().flat_map(|mesh| &mesh.peers).map(|peer| (peer.address, peer.host.clone())).collect()
}

/// The addresses that the kernel rejects, and when they were last loaded.
#[derive(Default)]
struct Kernel {
    refused: Option<BTreeSet<Ipv4Addr>>,
    loaded_at: Option<Instant>,
}

impl Kernel {
    /// Reject new connections before closing open ones, or clients would reconnect to the lost host and hang.
    async fn bring_to(&mut self, shared: &Shared, wanted: BTreeSet<Ipv4Addr>) {
        let same = self.refused.as_ref() == Some(&wanted);
        let fresh =
            wanted.is_empty() || self.loaded_at.is_some_and(|loaded_at| loaded_at.elapsed() < RENEW_EVERY);
        if same && fresh {
            return;
        }
        if let Err(error) = dead::refuse(&wanted).await {
            tracing::error!(%error, "cannot reject connections to unreachable hosts");
            self.refused = None;
            return;
        }
        self.loaded_at = Some(Instant::now());
        let before = self.refused.replace(wanted.clone()).unwrap_or_default();
        let new: Vec<Ipv4Addr> = wanted.difference(&before).copied().collect();
        if !new.is_empty() {
            tracing::warn!(addresses = ?new, "addresses unreachable; rejecting new connections and closing open ones in every member");
            let begin = Instant::now();
            close(shared, &new).await;
            tracing::info!(took_ms = begin.elapsed().as_millis(), "connections closed");
        }
        if before.difference(&wanted).next().is_some() {
            tracing::info!(addresses = ?wanted, "some addresses are no longer rejected; the listed ones still are");
        }
    }
}

/// Closes the members' connections to these addresses, both direct ones and those through a virtual address.
async fn close(shared: &Shared, addresses: &[Ipv4Addr]) {
    if !addresses.is_empty() {
        let targets = addresses.iter().copied().collect();
        tokio::join!(destroy(shared, addresses), balancer::connections::close_in_members(shared, &targets));
    }
}

/// Destroys connections to these addresses inside every member of this host.
async fn destroy(shared: &Shared, addresses: &[Ipv4Addr]) {
    let containers = Vec::from_iter(shared.state().seen.iter().filter(|seen| seen.running()).cloned());
    let inside = containers.iter().map(async |container| {
        let process = shared.first_process(container).await.map_err(|error| error.to_string())?;
        dead::destroy(process, addresses).await.map_err(|error| error.to_string())
    });
    for result in futures::future::join_all(inside).await {
        if let Err(error) = result {
            tracing::warn!(
                error,
                "cannot close a member's connections to unreachable hosts; they stay open until it uses them"
            );
        }
    }
}
