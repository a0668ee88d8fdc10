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
//! | the way into a container's network | `sockets.rs`, `../inside/` |

mod answer;
#[cfg(test)]
mod properties;
mod server;
pub mod sockets;
mod zone;

use std::convert::Infallible;
use std::sync::Arc;

use muster_model::observed::Condition;
use muster_model::plan::{HostPlan, MemberPlan};
use muster_runtime::tasks::TaskGroup;

use self::sockets::Sockets;
use self::zone::Zone;
use super::inside::{self, Client, Namespace, Serving};
use crate::container::dns::file_of_names;
use crate::shared::Shared;

/// The name server of each member that has names.
struct Dns {
    shared: Arc<Shared>,
    /// `PLATFORM.internal`.
    domain: String,
}

/// Runs until the group is cancelled. `platform` is the platform's name.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, platform: String, group: TaskGroup) -> Result<(), Infallible> {
    let dns = Dns { shared: Arc::clone(&shared), domain: format!("{platform}.internal") };
    group.token().run_until_cancelled(inside::keep(&shared, dns, &shared.start_wake, &group)).await;
    Ok(())
}

impl inside::Server for Dns {
    const NAME: &'static str = "dns";

    fn is_wanted(_: &HostPlan, member: &MemberPlan) -> bool {
        file_of_names(member).is_some()
    }

    async fn open(&self, namespace: &Namespace, client: &Client) -> Result<Serving, Condition> {
        let sockets = Sockets::inside(namespace).await.map_err(|error| Condition {
            code: "no-dns".to_owned(),
            text: format!("cannot start the DNS server of {}, so it resolves services only through /etc/hosts: {error:#}", client.slot),
        })?;
        let (shared, domain, member) = (Arc::clone(&self.shared), self.domain.clone(), client.member);
        let answer = move |question: &[u8], longest| {
            let plan = shared.state().host.ledger.plan.clone()?;
            answer::answer(&Zone::of(&plan, member, &domain), question, longest)
        };
        Ok(Box::pin(async move {
            server::serve(sockets, &answer).await;
        }))
    }
}
