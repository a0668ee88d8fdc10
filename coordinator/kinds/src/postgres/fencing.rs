//! Promotes a synchronous standby of a fenced primary, without waiting for the leader key to expire (ADR 47 and 69).

use std::net::SocketAddr;

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, EtcdRelease, HttpAsk, Predicate, ProbeSpec, REVISIONS, Rendered, TaskKind};
use muster_model::reason::{MemberFlag, Reason};
use muster_state::state::command::TaskDraft;
use serde_json::{Value, json};

use super::observe::{LEADER, QUORUM_COMMIT, SYNC_STANDBY};
use super::package::QUORUM_CORRECTION;
use super::release::standbys_are_among;
use super::settings::Settings;
use super::witness::{self, Witness};
use super::{Postgres, confirm, render};
use crate::etcd;
use crate::kind::{Fencing, HostLoss, MemberFacts, Promotion, parts};

/// The stored labels of the tasks, in their order.
const RELEASE: &str = "release";
const WAKE: [&str; 2] = ["wake", "wake the second standby"];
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
                Ok(succession) => {
                    task(RELEASE, succession.standbys[0].1, succession.release(loss), RELEASE_MS)
                }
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
            None => {
                let standbys = Succession::of(loss, primaries).map(|it| it.standbys).unwrap_or_default();
                let next = WAKE.into_iter().zip(standbys).find(|(label, _)| !is_done(label));
                next.map_or(Promotion::Wait, |(label, (_, standby))| {
                    task(label, standby, wake(loss), CALL_MS)
                })
            }
        }
    }

    fn probe(&self, rendered: &Rendered) -> Option<ProbeSpec> {
        // An operator's own image may have a version of Patroni that the launcher does not extend.
        let needs_none = (QUORUM_CORRECTION.is_in)(rendered) && rendered.image.starts_with("muster/");
        witness::probe(rendered).filter(|_| !needs_none)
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

/// The lost primary, and the standbys that have its acknowledged commits.
struct Succession<'a> {
    /// Its name in Patroni.
    primary: String,
    /// With their names in Patroni. Not empty.
    standbys: Vec<(String, &'a MemberFacts)>,
    /// A primary with quorum commit needs none: it writes `/sync` again whenever it is unsure of its value.
    witness: Option<Witness>,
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
        let witness = match seen.facts.contains_key(QUORUM_COMMIT) {
            true => None,
            false => Some(Witness::of(seen).ok_or_else(no_standby)?),
        };
        // Either report can be outdated. The release checks `/sync` itself.
        let is_standby = |(name, member): &(String, &MemberFacts)| match &witness {
            Some(witness) => *name == witness.standby,
            None => confirm::was_synchronous(seen, name) || parts::has_role(member, SYNC_STANDBY),
        };
        let runs = |(_, member): &(String, &MemberFacts)| {
            member.host != *loss.host && member.seen.as_ref().is_some_and(|seen| seen.running)
        };
        let (standbys, down): (Vec<_>, Vec<_>) =
            service.members.iter().map(|it| (name(it), it)).filter(is_standby).partition(runs);
        if standbys.is_empty() {
            return Err(down
                .first()
                .map_or_else(no_standby, |(_, it)| standby_down(&parts::title(service, it))));
        }
        Ok(Self { primary: name(primary), standbys, witness })
    }

    fn release(&self, loss: &HostLoss<'_>) -> TaskKind {
        let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
        let checks =
            self.checks().into_iter().chain(self.witness.iter().flat_map(|it| self.witness_checks(it)));
        TaskKind::EtcdRelease(EtcdRelease {
            endpoints: endpoints(loss, self.standbys[0].1),
            prefix: format!("/muster/{}/{}/", loss.platform_id, loss.service.name),
            checks: checks.map(|(name, check)| (name.to_owned(), check)).collect(),
            unchanged: keys(&["leader", "sync", "config", "failover"]),
            delete: "leader".to_owned(),
            // Safety: with its old revision, a primary that still reaches etcd could drop the standby and commit alone.
            rewrite: keys(&["sync"]),
        })
    }

    fn checks(&self) -> [(&'static str, Predicate); 7] {
        let names = Vec::from_iter(self.standbys.iter().map(|(name, _)| name.clone()));
        let each = |checks: &dyn Fn(&str) -> Vec<Predicate>| {
            standbys_are_among(&names, self.witness.is_none(), checks)
        };
        // `/` is written `~1` in a pointer.
        let can_lead = |name: &str| {
            vec![
                parts::equals(format!("/members~1{name}/state"), "running"),
                not(is(format!("/members~1{name}/tags/nofailover"), json!(true))),
            ]
        };
        let is_listed = |name: &str| {
            let own =
                self.standbys.iter().filter(|(own, _)| own == name).flat_map(|(_, it)| it.addresses.values());
            let urls = own.map(|address| format!("http://{address}:{}/patroni", super::REST_PORT));
            vec![Predicate::Any(urls.map(|url| parts::equals(format!("/failsafe/{name}"), &url)).collect())]
        };
        [
            ("the lost member has the leader key", parts::equals("/leader", &self.primary)),
            (
                "the synchronous standby is the one that the primary last confirmed",
                Predicate::All(vec![parts::equals("/sync/leader", &self.primary), each(&|_| Vec::new())]),
            ),
            ("Patroni is in synchronous mode", is("/config/synchronous_mode".to_owned(), json!(true))),
            ("Patroni is not paused", not(is("/config/pause".to_owned(), json!(true)))),
            (
                "no switchover is pending",
                Predicate::Any(vec![
                    not(written_by("failover", f64::MAX)),
                    is("/failover".to_owned(), json!({})),
                ]),
            ),
            ("the synchronous standby is running and may be promoted", each(&can_lead)),
            ("the synchronous standby is in Patroni's failsafe list", each(&is_listed)),
        ]
    }

    #[expect(clippy::cast_precision_loss, reason = "etcd's revisions stay far below 2^53")]
    fn witness_checks(&self, witness: &Witness) -> [(&'static str, Predicate); 2] {
        let own_key = format!("members~1{}", self.primary);
        let is_newer = not(written_by(&own_key, witness.revision as f64));
        [
            (
                "the synchronous standby is the one that the primary last confirmed",
                is(format!("/{REVISIONS}/sync"), json!(witness.sync_revision)),
            ),
            (
                "the primary has completed a cycle since its synchronous standby changed",
                Predicate::All(vec![written_by(&own_key, f64::MAX), is_newer]),
            ),
        ]
    }
}

const fn is(pointer: String, value: Value) -> Predicate {
    Predicate::Equals { pointer, value }
}

fn not(check: Predicate) -> Predicate {
    Predicate::Not(Box::new(check))
}

/// The key exists, and was last written at this revision or before.
fn written_by(key: &str, value: f64) -> Predicate {
    Predicate::AtMost { pointer: format!("/{REVISIONS}/{key}"), value }
}
