//! Examines the members whose probes fail or are overdue, and ends those that are hung. The worker then treats that as a crash: it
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
use tokio::time::{sleep, timeout};

use crate::container::activity::{Activity, Programs};
use crate::container::freezer;
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::decide::watchdog::{Examination, Verdict, Watch};
use crate::shared::Shared;

const RESPOND_WITHIN: Duration = Duration::from_millis(800);
/// The interval at which probes and processes are checked for the first sign of a fault.
const TICK: Millis = Millis(250);
/// A server is examined when a probe has had no response for this long, without waiting for its timeout.
const OVERDUE: Millis = Millis(500);
/// How long the host's condition mentions a restart. The event remains.
const SHOWN_FOR: Millis = Millis::seconds(30);

#[derive(Default)]
struct Watched {
    watch: Watch,
    /// Those of a server. They are listed again after each failure of its probes.
    programs: Option<Programs>,
    suspended_since: Option<Timestamp>,
    restart: Option<(Timestamp, Condition)>,
}

/// A running member that needs attention.
struct Visit {
    container: ContainerStatus,
    /// Its limits and the first sign of its fault. Without a fault, its programs are listed.
    suspicion: Option<(Watchdog, Timestamp)>,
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
    let mut members = BTreeMap::<MemberId, Watched>::new();
    loop {
        let now = shared.clock.now();
        for member in members.values_mut() {
            let is_suspended = member.programs.as_ref().is_some_and(Programs::any_suspended);
            member.suspended_since = is_suspended.then(|| member.suspended_since.unwrap_or(now));
        }
        let mut visits = visits(shared, &mut members, now);
        let due = members.iter_mut().filter_map(|(id, member)| Some((member, visits.remove(id)?)));
        let visits: Vec<_> = due.map(|(member, it)| visit(shared, group, member, it)).collect();
        join_all(visits).await;
        let restarts = members.values().filter_map(|member| member.restart.as_ref());
        let recent = restarts.filter(|(at, _)| now.since(*at) < SHOWN_FOR);
        shared.say("watchdog", recent.map(|(_, condition)| condition.clone()).collect());
        let examinations = members.values().map(|member| member.watch.due()).filter(|due| *due > now);
        let next = examinations.fold(now.after(TICK), Timestamp::min);
        sleep(Duration::from_millis(next.since(shared.clock.now()).min(TICK).0)).await;
    }
}

fn visits(
    shared: &Shared,
    members: &mut BTreeMap<MemberId, Watched>,
    now: Timestamp,
) -> BTreeMap<MemberId, Visit> {
    let (is_connected, state) = (shared.is_connected(), shared.state());
    members.retain(|id, _| state.host.member(*id).is_some());
    // A restart does not help against a drill's fault or a faulty disk.
    let is_host_sound = state.host.ledger.faults.is_empty() && state.disk.fault().is_none();
    let mut visits = BTreeMap::new();
    for container in &state.seen {
        let id = container.member;
        let limits = state.host.member(id).and_then(|member| member.watchdog.as_ref());
        let (Some(limits), ContainerPhase::Running { since }) = (limits, &container.state) else { continue };
        let (member, is_server) = (members.entry(id).or_default(), limits.hung.is_some());
        member.watch.follow(*since);
        let keys = || limits.probes.iter().map(|(name, expected)| ((id, name.clone()), expected));
        let passes = keys().all(|(key, expected)| {
            !state.missed.contains(&key)
                && state.probes.get(&key).is_some_and(|result| expected.holds(&result.answer))
        });
        if !passes && member.suspended_since.is_none() {
            member.programs = None;
        }
        let unanswered = keys().filter_map(|(key, _)| state.unanswered.get(&key).copied()).min();
        let is_overdue = is_server && unanswered.is_some_and(|since| now.since(since) >= OVERDUE);
        let is_stopping =
            state.host.busy.contains(&id) && !state.host.memory.get(&id).is_some_and(|it| it.untouched);
        let visit = |suspicion| Visit { container: container.clone(), suspicion };
        if passes && !is_overdue {
            member.watch.responsive();
            visits.extend((is_server && member.programs.is_none()).then(|| (id, visit(None))));
        } else if is_host_sound
            && !is_stopping
            && (member.watch.was_responsive() || is_server)
            && member.watch.due() <= now
        {
            let limits =
                Watchdog { unready: limits.unready.clone().filter(|_| is_connected), ..limits.clone() };
            let first_sign = unanswered.into_iter().chain(member.suspended_since).fold(now, Timestamp::min);
            visits.insert(id, visit(Some((limits, first_sign))));
        }
    }
    drop(state);
    visits
}

async fn visit(shared: &Arc<Shared>, group: &TaskGroup, member: &mut Watched, visit: Visit) -> Option<()> {
    let (Visit { container, suspicion }, started) = (visit, shared.clock.now());
    if suspicion.is_none() {
        // It stays empty if Docker does not respond.
        member.programs = Some(Programs::default());
    }
    let process = shared.first_process(&container).await.ok()?;
    let Some((limits, first_sign)) = suspicion else {
        member.programs = Some(simulated::blocking(move || Programs::of(process)).await.ok()?);
        return Some(());
    };
    let mut activity = simulated::blocking(move || Activity::of(process)).await.ok()?;
    activity.is_suspended |= freezer::is_frozen(process);
    let ignores_connections =
        match limits.hung.filter(|_| member.watch.was_responsive() && !activity.is_suspended) {
            Some(hung) => ignores_connection(shared.target(container.member).at(None, hung.port).ok()?).await,
            None => false,
        };
    let (now, found) =
        (shared.clock.now(), Examination { started, first_sign, activity, ignores_connections });
    let (why, stop) = match member.watch.examined(&limits, found, now)? {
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
