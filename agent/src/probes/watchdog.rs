//! Examines the members whose probes fail, and ends those that are hung. The worker then treats that as a crash: it
//! releases a primary's role, and starts the container again.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use muster_model::ids::MemberId;
use muster_model::observed::Condition;
use muster_model::plan::Watchdog;
use muster_model::time::{Millis, Timestamp};
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::container::activity::Activity;
use crate::container::freezer;
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::decide::watchdog::{Examination, STEP, Verdict, Watch};
use crate::shared::Shared;

const RESPOND_WITHIN: Duration = Duration::from_millis(800);
/// How long the host's condition mentions a restart. The event remains.
const SHOWN_FOR: Millis = Millis::seconds(30);

#[derive(Default)]
struct Watched {
    watch: Watch,
    /// The start time and the first process of its container.
    process: Option<(Timestamp, u32)>,
    restart: Option<(Timestamp, Condition)>,
}

/// A member with a failing probe.
struct Suspect {
    container: ContainerStatus,
    started: Timestamp,
    limits: Watchdog,
}

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(watch(&shared, &group)).await;
    Ok(())
}

async fn watch(shared: &Arc<Shared>, group: &TaskGroup) {
    let (mut members, mut ticks) = (BTreeMap::new(), interval(Duration::from_millis(STEP.0)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut suspects = suspects(shared, &mut members);
        let due = members.iter_mut().filter_map(|(id, member)| Some((member, suspects.remove(id)?)));
        let examinations: Vec<_> =
            due.map(|(member, suspect)| examine(shared, group, member, suspect)).collect();
        join_all(examinations).await;
        let restarts = members.values().filter_map(|member| member.restart.as_ref());
        let recent = restarts.filter(|(at, _)| shared.clock.now().since(*at) < SHOWN_FOR);
        shared.say("watchdog", recent.map(|(_, condition)| condition.clone()).collect());
    }
}

fn suspects(shared: &Shared, members: &mut BTreeMap<MemberId, Watched>) -> BTreeMap<MemberId, Suspect> {
    let (is_connected, state) = (shared.is_connected(), shared.state());
    members.retain(|id, _| state.host.member(*id).is_some());
    // A restart does not help against a drill's fault or a faulty disk.
    let is_host_sound = state.host.ledger.faults.is_empty() && state.disk.fault().is_none();
    let mut suspects = BTreeMap::new();
    for container in &state.seen {
        let id = container.member;
        let limits = state.host.member(id).and_then(|member| member.watchdog.as_ref());
        let (Some(limits), ContainerPhase::Running { since }) = (limits, &container.state) else { continue };
        let watch = &mut members.entry(id).or_default().watch;
        watch.follow(*since);
        let passes = limits.probes.iter().all(|(name, expected)| {
            let key = (id, name.clone());
            !state.missed.contains(&key)
                && state.probes.get(&key).is_some_and(|result| expected.holds(&result.answer))
        });
        let is_stopping =
            state.host.busy.contains(&id) && !state.host.memory.get(&id).is_some_and(|it| it.untouched);
        if passes {
            watch.responsive();
        } else if is_host_sound && !is_stopping && (watch.was_responsive() || limits.hung.is_some()) {
            let limits =
                Watchdog { unready: limits.unready.clone().filter(|_| is_connected), ..limits.clone() };
            suspects.insert(id, Suspect { container: container.clone(), started: *since, limits });
        }
    }
    drop(state);
    suspects
}

async fn examine(
    shared: &Arc<Shared>,
    group: &TaskGroup,
    member: &mut Watched,
    suspect: Suspect,
) -> Option<()> {
    let Suspect { container, started, limits } = suspect;
    if member.process.is_none_or(|(known, _)| known != started) {
        member.process = Some((started, shared.runtime.first_process(&container.id).await.ok()?));
    }
    let (_, process) = member.process?;
    let mut activity = simulated::blocking(move || Activity::of(process)).await.ok()?;
    activity.is_suspended |= freezer::is_frozen(process);
    let ignores_connections =
        match limits.hung.filter(|_| member.watch.was_responsive() && !activity.is_suspended) {
            Some(hung) => ignores_connection(shared.target(container.member).at(None, hung.port).ok()?).await,
            None => false,
        };
    let now = shared.clock.now();
    let (why, stop) =
        match member.watch.examined(&limits, Examination { activity, ignores_connections }, now)? {
            Verdict::Hung => ("it was hung", None),
            Verdict::Unready => ("its health check kept failing", limits.unready.map(|it| it.stop)),
        };
    tracing::warn!(member = %container.member, why, ?activity, "restarting");
    let text = format!("restarted {} because {why}", container.slot);
    member.restart = Some((now, Condition { code: "watchdog-restart".to_owned(), text }));
    let runtime = Arc::clone(&shared.runtime);
    group.spawn("restart", OnError::Log, async move {
        match stop {
            Some(stop) => runtime.stop(&container.id, Some(&stop)).await,
            None => runtime.signal(&container.id, "SIGKILL").await,
        }
    });
    Some(())
}

/// The kernel accepts connections for a hung server too. But any server that runs greets or closes one that ends without
/// a request, whatever its protocol, and needs no lock, disk or peer for that.
async fn ignores_connection(address: SocketAddr) -> bool {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.shutdown().await?;
        stream.read_u8().await
    };
    timeout(RESPOND_WITHIN, exchange).await.is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_listener_that_does_not_accept_ignores_a_connection() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (ignores, ()) =
            tokio::join!(ignores_connection(address), async { drop(listener.accept().await) });
        assert!(!ignores);
        assert!(ignores_connection(address).await);
    }
}
