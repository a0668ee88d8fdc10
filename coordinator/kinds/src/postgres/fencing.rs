//! Promotes the synchronous standby of a fenced primary, without waiting for the leader key to expire (ADR 47).

use std::net::SocketAddr;

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, EtcdRelease, HttpAsk, Predicate, ProbeSpec, REVISIONS, Rendered, TaskKind};
use muster_model::reason::{MemberFlag, Reason};
use muster_state::state::command::TaskDraft;
use serde_json::{Value, json};

use super::observe::LEADER;
use super::settings::Settings;
use super::witness::{self, Witness};
use super::{Postgres, render};
use crate::etcd;
use crate::kind::{Fencing, HostLoss, MemberFacts, Promotion, parts};

/// The stored labels of the tasks, in their order.
const RELEASE: &str = "release";
const WAKE: &str = "wake";
const REVOKE: &str = "revoke";
/// Long enough for etcd to elect a leader with its slowest timers.
const RELEASE_MS: u64 = 6_000;
const CALL_MS: u64 = 2_000;

muster_model::reasons! {
    "postgres-fence-asynchronous" fn asynchronous() => "replication is asynchronous";
    "postgres-fence-paused" fn paused() => "Patroni's automatic failover is paused";
    "postgres-fence-no-standby" fn no_standby() =>
        "the primary had not confirmed a synchronous standby, or its agent is too old to report one";
    "postgres-fence-standby-down" fn standby_down(standby: &str) => "the synchronous standby {standby} is not running";
    "postgres-fence-refused" fn refused(why: &str) => "{why}";
    "postgres-fence-no-answer" fn no_answer() => "etcd did not confirm the release of the leader key";
}

impl Fencing for Postgres {
    fn needs_successor(&self, loss: &HostLoss<'_>, _old: &MemberFacts) -> bool {
        let members = &loss.service.members;
        let has_moved = members.iter().any(|it| it.host != *loss.host && parts::has_role(it, LEADER));
        members.len() > 1 && !has_moved
    }

    fn may_fence(&self, loss: &HostLoss<'_>, primaries: &[MemberId]) -> Result<(), Reason> {
        Succession::of(loss, primaries).map(drop)
    }

    fn promote(
        &self,
        loss: &HostLoss<'_>,
        primaries: &[MemberId],
        answers: &[(String, TaskOutcome)],
    ) -> Promotion {
        let Some((_, released)) = answers.first() else {
            return match Succession::of(loss, primaries) {
                Ok(succession) => task(RELEASE, succession.standby, succession.release(loss), RELEASE_MS),
                Err(reason) => Promotion::Refused(reason),
            };
        };
        let lease = match released {
            TaskOutcome::Done { answer } => answer.clone(),
            TaskOutcome::Refused { why } => return Promotion::Refused(refused(why)),
            _ => return Promotion::Uncertain(no_answer()),
        };
        let is_done = |label: &str| answers.iter().any(|(done, _)| done == label);
        let mut others = loss.service.members.iter().filter(|it| it.host != *loss.host);
        match others.find(|it| parts::has_role(it, LEADER)) {
            _ if is_done(REVOKE) => Promotion::Done,
            // Without its lease, the old primary must compare the leader key when it next renews it.
            Some(primary) => {
                let act = Act::EtcdRevoke { endpoints: endpoints(loss, primary), lease };
                task(REVOKE, primary, TaskKind::Act { act }, CALL_MS)
            }
            None => match Succession::of(loss, primaries) {
                Ok(succession) if !is_done(WAKE) => task(WAKE, succession.standby, wake(loss), CALL_MS),
                _ => Promotion::Wait,
            },
        }
    }

    fn probe(&self, rendered: &Rendered) -> Option<ProbeSpec> {
        witness::probe(rendered)
    }
}

fn task(label: &str, by: &MemberFacts, what: TaskKind, timeout_ms: u64) -> Promotion {
    let task = Box::new(TaskDraft { member: by.member, guard: None, what, timeout_ms });
    Promotion::Task { label: label.to_owned(), task }
}

/// A patch that changes nothing but starts Patroni's next cycle. A standby whose watch was on the lost host misses the deletion.
fn wake(loss: &HostLoss<'_>) -> TaskKind {
    let post =
        render::patroni_post(loss.service.name, "/config", Some(json!({ "muster_wake": null }).to_string()));
    TaskKind::Act { act: Act::Http(HttpAsk { method: "PATCH".to_owned(), ..post }) }
}

/// The surviving etcd members, starting with the one on the caller's host.
fn endpoints(loss: &HostLoss<'_>, caller: &MemberFacts) -> Vec<SocketAddr> {
    let network = Settings::of(loss.service.spec).network.clone();
    let etcd = loss.service.children.get(&parts::known_name("etcd"));
    let mut members: Vec<&MemberFacts> = etcd.iter().flat_map(|etcd| &etcd.members).collect();
    members.retain(|member| member.host != *loss.host);
    members.sort_by_key(|member| member.host != caller.host);
    let addresses = members.iter().filter_map(|member| member.addresses.get(&network));
    addresses.map(|address| SocketAddr::from((*address, etcd::CLIENT_PORT))).collect()
}

/// The lost primary, and the standby that has all of its acknowledged commits.
struct Succession<'a> {
    /// Its name in Patroni.
    primary: String,
    standby: &'a MemberFacts,
    witness: Witness,
}

impl<'a> Succession<'a> {
    fn of(loss: &HostLoss<'a>, primaries: &[MemberId]) -> Result<Self, Reason> {
        let service = loss.service;
        if !Settings::of(service.spec).synchronous {
            return Err(asynchronous());
        }
        let name = |member: &MemberFacts| parts::member_name(service.name, member.slot, member.member);
        let primary = service.members.iter().find(|it| primaries == [it.member]).ok_or_else(no_standby)?;
        let seen = loss.last_seen.get(&primary.member).ok_or_else(no_standby)?;
        if seen.has(MemberFlag::FailoverPaused) {
            return Err(paused());
        }
        let witness = Witness::of(seen).ok_or_else(no_standby)?;
        let standby = service.members.iter().find(|it| name(it) == witness.standby).ok_or_else(no_standby)?;
        if standby.host == *loss.host || !standby.seen.as_ref().is_some_and(|seen| seen.running) {
            return Err(standby_down(&parts::title(service, standby)));
        }
        Ok(Self { primary: name(primary), standby, witness })
    }

    fn release(&self, loss: &HostLoss<'_>) -> TaskKind {
        let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
        TaskKind::EtcdRelease(EtcdRelease {
            endpoints: endpoints(loss, self.standby),
            prefix: format!("/muster/{}/{}/", loss.platform_id, loss.service.name),
            checks: self.checks().map(|(name, check)| (name.to_owned(), check)).to_vec(),
            unchanged: keys(&["leader", "sync", "config", "failover"]),
            delete: "leader".to_owned(),
            // Safety: with its old revision, a primary that still reaches etcd could drop the standby and commit alone.
            rewrite: keys(&["sync"]),
        })
    }

    #[expect(clippy::cast_precision_loss, reason = "etcd's revisions stay far below 2^53")]
    fn checks(&self) -> [(&'static str, Predicate); 8] {
        let (primary, Witness { standby, sync_revision, revision }) = (&self.primary, &self.witness);
        let is = |pointer: String, value: Value| Predicate::Equals { pointer, value };
        let not = |check: Predicate| Predicate::Not(Box::new(check));
        let written_by =
            |key: &str, value: f64| Predicate::AtMost { pointer: format!("/{REVISIONS}/{key}"), value };
        let exists = |key: &str| written_by(key, f64::MAX);
        // `/` is written `~1` in a pointer.
        let (own_key, standby_key) = (format!("members~1{primary}"), format!("members~1{standby}"));
        let sync = vec![
            parts::equals("/sync/leader", primary),
            parts::equals("/sync/sync_standby", standby),
            is(format!("/{REVISIONS}/sync"), json!(sync_revision)),
        ];
        let can_lead = vec![
            parts::equals(format!("/{standby_key}/state"), "running"),
            not(is(format!("/{standby_key}/tags/nofailover"), json!(true))),
        ];
        let address = self.standby.addresses.values().map(|address| {
            parts::equals(
                format!("/failsafe/{standby}"),
                &format!("http://{address}:{}/patroni", super::REST_PORT),
            )
        });
        [
            ("the lost member has the leader key", parts::equals("/leader", primary)),
            ("the synchronous standby is the one that the primary last confirmed", Predicate::All(sync)),
            (
                "the primary has completed a cycle since its synchronous standby changed",
                Predicate::All(vec![exists(&own_key), not(written_by(&own_key, *revision as f64))]),
            ),
            ("Patroni is in synchronous mode", is("/config/synchronous_mode".to_owned(), json!(true))),
            ("Patroni is not paused", not(is("/config/pause".to_owned(), json!(true)))),
            (
                "no switchover is pending",
                Predicate::Any(vec![not(exists("failover")), is("/failover".to_owned(), json!({}))]),
            ),
            ("the synchronous standby is running and may be promoted", Predicate::All(can_lead)),
            ("the synchronous standby is in Patroni's failsafe list", Predicate::Any(address.collect())),
        ]
    }
}
