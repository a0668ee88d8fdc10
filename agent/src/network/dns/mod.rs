//! Answers by DNS the names that a member has in its file of names (ADR 24).
//!
//! The sockets are on the loopback device of the member's own network namespace: nobody else can reach them, no packet filter
//! stands before them, and who asks is known. Nothing is forwarded: the engine's resolver goes on to the host's name servers when
//! we refuse, or are not there.
//!
//! | what | where it is decided |
//! |---|---|
//! | who has which names | `zone.rs` |
//! | the answer to a question | `answer.rs` |
//! | limits and deadlines | `server.rs` |
//! | the way into a container's network | `namespace.rs`, `sockets.rs` |

mod answer;
mod namespace;
#[cfg(test)]
mod properties;
mod server;
pub mod sockets;
mod zone;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use muster_model::ids::{MemberId, Slot};
use muster_model::observed::Condition;
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

pub(crate) use self::zone::file_of_names;

use self::namespace::Namespace;
use self::sockets::Sockets;
use self::zone::Zone;
use crate::state::shared::{Shared, pause};

/// Where a member finds us, beside Docker's own resolver at 127.0.0.11.
pub(crate) const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 12), 53);

/// Between two looks.
const PERIOD: Duration = Duration::from_secs(1);
/// The same while a container starts: its network is there a while before its program, which may ask at once.
const PERIOD_AT_START: Duration = Duration::from_millis(20);
/// Wait before sockets that could not be had are tried again.
const AGAIN: Duration = Duration::from_secs(10);

/// A container that has names, and runs or is about to.
struct Asker {
    member: MemberId,
    slot: Slot,
    starts: bool,
}

/// What is done for one container.
struct Post {
    namespace: Namespace,
    since: Instant,
    /// Its server, which ends with this; or why it has none.
    server: Result<DropGuard, Condition>,
}

/// The name servers of this host's members.
struct Posts {
    shared: Arc<Shared>,
    /// `PLATFORM.internal`.
    domain: String,
    group: TaskGroup,
    by_container: BTreeMap<String, Post>,
}

/// Runs until the group is cancelled. `platform` is the platform's name.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, platform: String, group: TaskGroup) -> Result<(), Infallible> {
    let token = group.token();
    let domain = format!("{platform}.internal");
    let mut posts = Posts { shared, domain, group, by_container: BTreeMap::new() };
    while let Some(period) = token.run_until_cancelled(posts.look()).await {
        token.run_until_cancelled(pause(period, &posts.shared.start_wake)).await;
    }
    Ok(())
}

impl Posts {
    /// Gives a server to every container that lacks one; when to look again.
    async fn look(&mut self) -> Duration {
        let askers = self.askers();
        self.by_container.retain(|id, post| {
            let again = post.server.is_err() && post.since.elapsed() >= AGAIN;
            // One that has just started is not known to run yet.
            !again && (askers.contains_key(id) || post.namespace.is_in_use())
        });
        for (id, asker) in &askers {
            if !self.by_container.get(id).is_some_and(|post| post.namespace.is_in_use()) {
                self.attend(id, asker).await;
            }
        }
        let failed = self.by_container.values().filter_map(|post| post.server.as_ref().err());
        self.shared.say("dns", failed.cloned().collect());
        if askers.values().any(|asker| asker.starts) { PERIOD_AT_START } else { PERIOD }
    }

    fn askers(&self) -> BTreeMap<String, Asker> {
        let state = self.shared.state();
        let running = state.seen.iter().filter(|seen| seen.running()).map(|seen| (&seen.id, &seen.member));
        let askers = running.chain(&state.starting).filter_map(|(id, &member)| {
            let slot = state.host.member(member).filter(|plan| file_of_names(plan).is_some())?.slot.clone();
            Some((id.clone(), Asker { member, slot, starts: state.starting.contains_key(id) }))
        });
        askers.collect()
    }

    async fn attend(&mut self, id: &str, asker: &Asker) {
        let (before, of) = (self.by_container.remove(id), id.to_owned());
        let Ok(Some(namespace)) = simulated::blocking(move || Namespace::of(&of)).await else { return };
        let server = match before.filter(|post| post.namespace == namespace) {
            // The process by which it was found has ended, and others are still in it.
            Some(post) => post.server,
            None => self.serve(&namespace, asker).await,
        };
        self.by_container.insert(id.to_owned(), Post { namespace, since: Instant::now(), server });
    }

    async fn serve(&self, namespace: &Namespace, asker: &Asker) -> Result<DropGuard, Condition> {
        let sockets = Sockets::inside(&namespace.path()).await.map_err(|error| Condition {
            code: "no-dns".to_owned(),
            text: format!("cannot start the DNS server of {}, so it resolves services only through /etc/hosts: {error:#}", asker.slot),
        })?;
        let (shared, domain, member) = (Arc::clone(&self.shared), self.domain.clone(), asker.member);
        let answer = move |question: &[u8], longest| {
            let plan = shared.state().host.ledger.plan.clone()?;
            answer::answer(&Zone::of(&plan, member, &domain), question, longest)
        };
        let token = self.group.token().child_token();
        let guard = token.clone().drop_guard();
        self.group.spawn("dns server", OnError::Log, async move {
            token.run_until_cancelled(server::serve(sockets, &answer)).await;
            Ok::<_, Infallible>(())
        });
        Ok(guard)
    }
}
