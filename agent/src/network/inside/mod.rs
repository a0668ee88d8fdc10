//! Runs servers of the agent on the loopback devices of containers, where only that container can reach them.

mod namespace;
pub(crate) mod sockets;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::BoxFuture;
use muster_model::ids::{MemberId, Slot};
use muster_model::observed::Condition;
use muster_model::plan::{HostPlan, MemberPlan};
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

pub(crate) use self::namespace::Namespace;
use crate::shared::{Shared, pause};

/// Between two checks.
const PERIOD: Duration = Duration::from_secs(1);
/// The same while a container starts: its network exists shortly before its program, which may connect at once.
const PERIOD_AT_START: Duration = Duration::from_millis(20);
/// Wait before sockets that could not be opened are tried again.
const AGAIN: Duration = Duration::from_secs(10);

/// Serves one container.
pub(crate) type Serving = BoxFuture<'static, ()>;

/// A server of which each container that wants it gets its own instance.
pub(crate) trait Server {
    /// Names its tasks and its conditions.
    const NAME: &'static str;

    /// Whether this member's container gets one.
    fn is_wanted(plan: &HostPlan, member: &MemberPlan) -> bool;

    /// Opens the sockets; the result serves them until it is dropped.
    fn open(
        &self,
        namespace: &Namespace,
        client: &Client,
    ) -> impl Future<Output = Result<Serving, Condition>> + Send;
}

/// A container that wants a server, and runs or is about to.
pub(crate) struct Client {
    pub member: MemberId,
    pub slot: Slot,
    starts: bool,
}

/// The server of one container.
struct Instance {
    namespace: Namespace,
    since: Instant,
    /// Ends the server when it is dropped; or why there is none.
    server: Result<DropGuard, Condition>,
}

struct Instances<'a, S> {
    shared: &'a Shared,
    server: S,
    group: &'a TaskGroup,
    by_container: BTreeMap<String, Instance>,
}

/// Keeps a server in every container that wants one, until the future is dropped. `start` is notified when a container starts.
pub(crate) async fn keep<S: Server>(shared: &Shared, server: S, start: &Notify, group: &TaskGroup) {
    let mut instances = Instances { shared, server, group, by_container: BTreeMap::new() };
    loop {
        let period = instances.check().await;
        pause(period, start).await;
    }
}

impl<S: Server> Instances<'_, S> {
    /// Gives a server to every container that lacks one; returns when to check again.
    async fn check(&mut self) -> Duration {
        let clients = self.clients();
        self.by_container.retain(|id, instance| {
            let again = instance.server.is_err() && instance.since.elapsed() >= AGAIN;
            // A container that has just started is not yet listed as running.
            !again && (clients.contains_key(id) || instance.namespace.is_in_use())
        });
        for (id, client) in &clients {
            if !self.by_container.get(id).is_some_and(|instance| instance.namespace.is_in_use()) {
                self.attend(id, client).await;
            }
        }
        let failed = self.by_container.values().filter_map(|instance| instance.server.as_ref().err());
        self.shared.say(S::NAME, failed.cloned().collect());
        if clients.values().any(|client| client.starts) { PERIOD_AT_START } else { PERIOD }
    }

    fn clients(&self) -> BTreeMap<String, Client> {
        let state = self.shared.state();
        let running = state.seen.iter().filter(|seen| seen.running()).map(|seen| (&seen.id, &seen.member));
        let clients = running.chain(&state.starting).filter_map(|(id, &member)| {
            let plan = state.host.plan()?;
            let slot = state.host.member(member).filter(|member| S::is_wanted(plan, member))?.slot.clone();
            Some((id.clone(), Client { member, slot, starts: state.starting.contains_key(id) }))
        });
        clients.collect()
    }

    async fn attend(&mut self, id: &str, client: &Client) {
        let (before, of) = (self.by_container.remove(id), id.to_owned());
        let Ok(Some(namespace)) = simulated::blocking(move || Namespace::of(&of)).await else { return };
        let server = match before.filter(|instance| instance.namespace == namespace) {
            // The namespace is the same; only the process through which it was found has exited.
            Some(instance) => instance.server,
            None => self.server.open(&namespace, client).await.map(|serve| spawn(self.group, S::NAME, serve)),
        };
        self.by_container.insert(id.to_owned(), Instance { namespace, since: Instant::now(), server });
    }
}

fn spawn(group: &TaskGroup, name: &'static str, serve: Serving) -> DropGuard {
    let token = group.token().child_token();
    let guard = token.clone().drop_guard();
    group.spawn(name, OnError::Log, async move {
        token.run_until_cancelled(serve).await;
        Ok::<_, Infallible>(())
    });
    guard
}
