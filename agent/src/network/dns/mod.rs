//! Serves the names in a member's hosts file over DNS (ADR 24).
//!
//! The sockets are on the loopback device of the member's network namespace. So only that member can reach them, no firewall
//! rule applies, and the client is known. Nothing is forwarded: Docker's resolver falls back to the host's DNS servers when
//! the agent refuses a query or is not running.
//!
//! | Topic | File |
//! |---|---|
//! | each member's names | `zone.rs` |
//! | responses | `answer.rs` |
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
use crate::container::dns::hosts_file_of;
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
        hosts_file_of(member).is_some()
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
