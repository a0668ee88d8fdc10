//! Floating IPs against a fake of Hetzner Cloud.

use std::net::Ipv4Addr;

use anyhow::Result;
use muster_core::kinds::gateway::entry::FloatingProvider;
use serde_json::{Value, json};

use super::assignment;
use super::fake::{Fake, Fault, Provider, TOKEN, page};
use crate::entry::{self, Assignment};

#[derive(Default, PartialEq, Eq)]
enum Actions {
    /// They take effect when they are polled.
    #[default]
    Slow,
    Immediate,
    Failing,
    /// They report success, and change nothing.
    Ineffective,
}

/// Its servers are those of the contract.
#[derive(Default)]
struct Project {
    holder: Option<u64>,
    requested: Option<u64>,
    actions: Actions,
    /// An address must be unassigned first: the error `floating_ip_assigned`.
    refuses_reassignment: bool,
    /// The network zone of the address, if it is not that of the servers.
    zone: Option<&'static str>,
}

impl Provider for Project {
    const NAME: &'static str = "hetzner";

    fn handle(&mut self, operation: &str, request: &Value, examples: &Value) -> Result<Value, u16> {
        let mut floating = json!({ "id": 7, "ip": "192.0.2.50", "server": self.holder });
        let list = |key: &str, items: &[Value]| {
            let pagination = json!({ "page": request["page"], "per_page": 1, "last_page": items.len() });
            json!({ key: page(items, 1, request), "meta": { "pagination": pagination } })
        };
        Ok(match operation {
            "GET /servers" => list("servers", examples[0]["servers"].as_array().unwrap()),
            "GET /floating_ips" => {
                floating["home_location"] = json!({ "network_zone": self.zone.unwrap_or("eu-central") });
                list("floating_ips", &[examples[0]["floating_ips"][0].clone(), floating])
            }
            "PUT /floating_ips/7" => examples[0].clone(),
            "GET /floating_ips/7" => json!({ "floating_ip": floating }),
            "GET /actions/13" => {
                if self.actions == Actions::Slow {
                    self.holder = self.requested;
                }
                examples[usize::from(self.actions == Actions::Failing)].clone()
            }
            "POST /floating_ips/7/actions/assign" if self.refuses_reassignment && self.holder.is_some() => {
                return Err(422);
            }
            _ => {
                self.requested = request["server"].as_u64();
                if self.actions == Actions::Immediate {
                    self.holder = self.requested;
                }
                examples[0].clone()
            }
        })
    }
}

async fn assign(fake: &Fake<Project>, wanted: Assignment) -> Result<()> {
    fake.during(entry::assign(&FloatingProvider::Hetzner(fake.api.clone()), TOKEN, &wanted)).await
}

#[tokio::test]
async fn the_server_is_found_by_its_public_or_private_address() {
    let fake = Fake::start(Project::default()).await;
    for (address, server, writes) in [("192.0.2.1", 1, 1), ("192.0.2.1", 1, 1), ("10.1.0.2", 2, 2)] {
        assign(&fake, assignment(address)).await.unwrap();
        assert_eq!((fake.state.borrow().holder, fake.writes.get()), (Some(server), writes));
    }
}

#[tokio::test]
async fn an_unknown_or_ambiguous_address_changes_nothing() {
    let fake = Fake::start(Project::default()).await;
    let unknown = Assignment { address: Ipv4Addr::new(192, 0, 2, 51), ..assignment("192.0.2.1") };
    for wanted in [unknown, assignment("192.0.2.3"), assignment("10.0.0.9")] {
        assign(&fake, wanted).await.unwrap_err();
    }
    assert_eq!(fake.writes.get(), 0);
}

#[tokio::test]
async fn an_action_without_effect_is_an_error() {
    for actions in [Actions::Failing, Actions::Ineffective] {
        let fake = Fake::start(Project { actions, ..Project::default() }).await;
        assert!(entry::may_concern_host(&assign(&fake, assignment("192.0.2.1")).await.unwrap_err()));
        assert_eq!(fake.writes.get(), 1);
    }
}

#[tokio::test]
async fn a_retry_after_a_lost_reply_repeats_no_write() {
    let fake =
        Fake::start(Project { holder: Some(2), actions: Actions::Immediate, ..Project::default() }).await;
    fake.fault.set(Fault::LostReply(1));
    assert!(!entry::may_concern_host(&assign(&fake, assignment("192.0.2.1")).await.unwrap_err()));
    assign(&fake, assignment("192.0.2.1")).await.unwrap();
    assert_eq!((fake.state.borrow().holder, fake.writes.get()), (Some(1), 1));
}

#[tokio::test]
async fn refusals_are_reported() {
    let fake = Fake::start(Project::default()).await;
    fake.check_refusals(|| assign(&fake, assignment("192.0.2.1"))).await;
}

#[tokio::test]
async fn an_address_is_unassigned_first_if_the_provider_demands_it() {
    let fake =
        Fake::start(Project { holder: Some(2), refuses_reassignment: true, ..Project::default() }).await;
    assign(&fake, assignment("192.0.2.1")).await.unwrap();
    assert_eq!(fake.state.borrow().holder, Some(1));
}

#[tokio::test]
async fn what_would_stop_a_failover_is_found_without_moving_the_address() {
    let fake = Fake::start(Project { holder: Some(1), ..Project::default() }).await;
    let candidates = ["192.0.2.1", "10.1.0.2", "192.0.2.3"].map(assignment);
    let expect = async |words: [&str; 3]| {
        let found = fake.during(entry::obstacles(&fake.api, TOKEN, &candidates, true)).await.unwrap();
        assert!(
            words.iter().zip(&found).all(|(word, why)| why.as_deref().unwrap_or("fit").contains(word)),
            "{found:?}"
        );
    };
    expect(["fit", "primary IPv4", "no single server"]).await;
    fake.state.borrow_mut().zone = Some("us-east");
    expect(["network zone", "primary IPv4", "no single server"]).await;
    fake.fault.set(Fault::ReadOnly);
    expect(["rejected the token"; 3]).await;
    assert_eq!(fake.writes.get(), 0);
}
