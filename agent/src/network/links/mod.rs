//! Measures reachability, latency and path MTU to every other host through the mesh. The coordinator combines and evaluates
//! the results of all hosts.

mod round;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use muster_model::link::Links;
use muster_model::network::Mesh;
use muster_runtime::clock::SystemClock;
use muster_runtime::tasks::TaskGroup;
use tokio::time::{Instant, timeout_at};

use self::round::{Ping, Round};
use crate::network::command::run as command;
use crate::network::names::DEVICE;
use crate::network::reset::echo::Echo;
use crate::shared::Shared;

/// Between two rounds.
const PERIOD: Duration = Duration::from_secs(5);
/// Number of small pings per host and round, and the pause after each.
const SMALL: u32 = 5;
const PAUSE: Duration = Duration::from_millis(20);
/// Timeout for replies, applied twice per round.
const ANSWERS: Duration = Duration::from_secs(1);
/// How long the times of the handshakes are reused.
const HANDSHAKES_AGE_MAX: Duration = Duration::from_secs(30);
/// Number of full-size pings per round. A single one could be lost for a reason other than its size.
const FULL: usize = 2;

/// Measures until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(keep(&shared)).await;
    Ok(())
}

async fn keep(shared: &Shared) {
    let mut handshakes = Handshakes::default();
    let mut known = None;
    loop {
        let mesh = shared.state().host.plan().and_then(|plan| plan.network.mesh.clone());
        if known != mesh {
            (handshakes, known) = (Handshakes::default(), mesh);
        }
        if let Some(mesh) = &known {
            match measure(mesh).await {
                Ok(round) => publish(shared, mesh, &round, &mut handshakes).await,
                // `reset` uses the same kind of socket and reports the condition.
                Err(error) => tracing::debug!(%error, "cannot measure mesh connectivity"),
            }
        }
        tokio::time::sleep(PERIOD).await;
    }
}

/// Runs one round. Replies are matched to requests by sequence number.
async fn measure(mesh: &Mesh) -> io::Result<Round> {
    let mut echo = Echo::open()?;
    let mut round = Round::new(mesh.peers.iter().map(|peer| peer.address));
    for _ in 0..SMALL {
        for peer in &mesh.peers {
            let sequence = echo.ask(peer.address).await?;
            round.asked(peer.address, sequence, Ping::Small, Instant::now());
        }
        listen(&echo, &mut round, mesh.mtu, PAUSE).await?;
    }
    for _ in 0..FULL {
        for peer in &mesh.peers {
            ping_unfragmented(&mut echo, &mut round, peer.address, mesh.mtu).await?;
        }
    }
    listen(&echo, &mut round, mesh.mtu, ANSWERS).await?;
    let narrow = round.narrow(mesh.mtu);
    for size in sizes_below(mesh.mtu) {
        for address in &narrow {
            ping_unfragmented(&mut echo, &mut round, *address, size).await?;
        }
    }
    if !narrow.is_empty() {
        listen(&echo, &mut round, mesh.mtu, ANSWERS).await?;
    }
    Ok(round)
}

async fn ping_unfragmented(
    echo: &mut Echo,
    round: &mut Round,
    address: std::net::Ipv4Addr,
    size: u16,
) -> io::Result<()> {
    let sequence = echo.ping_unfragmented(address, size).await?;
    round.asked(address, sequence, Ping::Unfragmented(size), Instant::now());
    Ok(())
}

/// Receives replies until the round is complete or `span` has elapsed.
async fn listen(echo: &Echo, round: &mut Round, mtu: u16, span: Duration) -> io::Result<()> {
    let until = Instant::now() + span;
    while !round.is_complete(SMALL, mtu) {
        let Ok(answer) = timeout_at(until, echo.answer()).await else { return Ok(()) };
        let (address, sequence) = answer?;
        round.answered(address, sequence, Instant::now());
    }
    Ok(())
}

/// The sizes to try if a full packet is lost: fine steps near the MTU, for typical tunnel overheads, then coarse ones.
fn sizes_below(mtu: u16) -> Vec<u16> {
    let near = [8, 20, 28, 40, 60, 80, 100, 120].map(|less| mtu.saturating_sub(less));
    let mut sizes: Vec<u16> = near.into_iter().chain([1_280, 1_200, 1_000, 800, 576]).collect();
    sizes.retain(|size| (576..mtu).contains(size));
    sizes.sort_unstable();
    sizes.dedup();
    sizes
}

/// The last output of `wg show ... latest-handshakes`, and its time.
#[derive(Default)]
struct Handshakes(String, Option<Instant>);

impl Handshakes {
    /// They explain why a link fails, so `wg` runs rarely while all links work.
    async fn read(&mut self, links_work: bool) -> &str {
        if !links_work || self.1.is_none_or(|read| read.elapsed() >= HANDSHAKES_AGE_MAX) {
            let text = command("wg", &["show", DEVICE, "latest-handshakes"], "").await.unwrap_or_default();
            *self = Self(text, links_work.then(Instant::now));
        }
        &self.0
    }
}

async fn publish(shared: &Shared, mesh: &Mesh, round: &Round, handshakes: &mut Handshakes) {
    let handshakes = handshakes.read(round.is_complete(SMALL, mesh.mtu)).await;
    let now = shared.clock.now();
    let forwards = std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward");
    let links = Links {
        at: now,
        forwards: forwards.is_ok_and(|text| text.trim() == "1"),
        port: mesh.port,
        mtu: mesh.mtu,
        // Handshake times use the system clock. The agent's monotonic clock stops while the machine is suspended.
        links: round.links(mesh, handshakes, SystemClock::shared().now_ms() / 1_000),
    };
    let news = {
        let mut state = shared.state();
        let news = state.links.as_ref().is_none_or(|old| old.without_times() != links.without_times());
        state.links = Some(links);
        news
    };
    if news {
        shared.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_below_the_mtu_and_each_is_tried_once() {
        let sizes = sizes_below(1_300);
        assert_eq!(sizes.first(), Some(&576));
        assert_eq!(sizes.last(), Some(&1_292));
        assert_eq!(sizes.iter().filter(|size| **size == 1_280).count(), 1, "near and coarse meet");
        assert!(sizes_below(576).is_empty());
    }

    #[tokio::test]
    async fn a_host_that_answers_is_measured_and_one_that_is_not_there_is_silent() {
        let peer = |last: u8| muster_model::network::MeshPeer {
            host: muster_model::ids::HostId::new(format!("{last:016x}")).unwrap(),
            public_key: format!("K{last}"),
            endpoint: "192.0.2.1:51820".parse().unwrap(),
            address: [127, 0, 0, last].into(),
            blocks: Vec::new(),
        };
        // 192.0.2.0/24 is reserved for documentation, so no host replies.
        let mut silent = peer(3);
        silent.address = [192, 0, 2, 3].into();
        let mesh = Mesh {
            address: [127, 0, 0, 1].into(),
            subnet: "127.0.0.0/24".parse().unwrap(),
            port: 51_820,
            mtu: 1_370,
            peers: vec![peer(1), silent],
        };
        if Echo::open().is_err() {
            muster_property::skipped!("needs root");
            return;
        }
        let links = measure(&mesh).await.unwrap().links(&mesh, "K1\t90\n", 100);
        assert_eq!(
            (links[0].answered, links[0].packet, links[0].handshake_s),
            (SMALL, Some(1_370), Some(10))
        );
        assert!(links[0].round_trip_us.is_some());
        assert_eq!((links[1].answered, links[1].packet, links[1].handshake_s), (0, None, None));
    }
}
