//! The guards that agents check before they stop a member, and the releases after one has stopped. Both see the engines'
//! current state.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_agent::decide::diff::{Step, StepKind};
use muster_model::ids::MemberId;
use muster_model::plan::{Act, Ask, Guard, HttpAsk};
use serde_json::{Map, Value};

use super::{EngineKind, EngineResponse, Engines, Moment, answer, engine_of, reach, yes};
use crate::host::FakeHost;

/// The engines' responses to a host's due steps.
#[derive(Debug, Default)]
pub struct Replies {
    /// Members whose stop is refused, each with the name of the failed guard.
    pub refused: BTreeMap<MemberId, String>,
    /// Stopped members for which a failover was requested, and whether the request succeeded.
    pub released: BTreeMap<MemberId, bool>,
}

impl Engines {
    /// Evaluates the guards and releases of a host's due steps.
    pub fn reply(&mut self, moment: &mut Moment<'_>, at: usize) -> Replies {
        Replies { refused: self.refusals(moment.hosts, at, moment.now), released: self.releases(moment, at) }
    }

    /// Runs the releases of crashed Redis cluster members. The guard and the request both go to another member.
    fn releases(&mut self, moment: &mut Moment<'_>, at: usize) -> BTreeMap<MemberId, bool> {
        let host = &moment.hosts[at];
        let due = host.steps.iter().filter(|(end, _)| *end <= moment.now).map(|(_, step)| step);
        let releases = due.filter(|step| matches!(step.kind, StepKind::Release { .. }));
        let redis = |member: &MemberId| {
            host.agent.member(*member).is_some_and(|plan| engine_of(&plan.slot.service) == EngineKind::Redis)
        };
        let stopped: Vec<MemberId> = releases.map(|step| step.member).filter(redis).collect();
        let mut done = BTreeMap::new();
        for member in stopped {
            let plan = moment.hosts[at].agent.member(member);
            let Some(release) = plan.and_then(|plan| plan.rendered.release.clone()) else { continue };
            let (Ask::Resp(ask), Act::Resp(act)) = (&release.guard.probe.ask, &release.act) else { continue };
            let response = answer(self.redis.ask(moment.hosts, at, member, ask, moment.now));
            let released =
                release.guard.accept.holds(&response) && self.redis.act(moment, at, member, act).is_ok();
            done.insert(member, released);
        }
        done
    }

    /// The members whose due stop fails its guard, each with the guard's name.
    fn refusals(&self, hosts: &[FakeHost], at: usize, now: u64) -> BTreeMap<MemberId, String> {
        let due = hosts[at].steps.iter().filter(|(end, _)| *end <= now).map(|(_, step)| step);
        let stops = due.filter(|step| matches!(step.kind, StepKind::Stop { .. }));
        let refused = |step: &Step| {
            let guard = hosts[at].agent.member(step.member)?.asked()?;
            self.refused(hosts, at, step.member, guard, now)?;
            Some((step.member, guard.name.clone()))
        };
        stops.filter_map(refused).collect()
    }

    /// Why a guard fails, or `None` if it passes.
    pub(super) fn refused(
        &self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
        guard: &Guard,
        now: u64,
    ) -> Option<String> {
        let service = hosts[at].containers.get(&member).map(|c| engine_of(&c.seen.slot.service));
        if service == Some(EngineKind::Postgres) && matches!(guard.probe.ask, Ask::Http(_)) {
            // These guard a switchover or a change of etcd's membership, which the models check themselves.
            return None;
        }
        let seen = answer(self.ask(hosts, at, member, &guard.probe.ask, now));
        (!guard.accept.holds(&seen))
            .then(|| format!("guard `{}` failed; response: {}", guard.name, seen.body))
    }

    /// Sends one request to each address, and returns the successful responses by name.
    pub(super) fn ask_each(
        &self,
        hosts: &[FakeHost],
        from: usize,
        ask: &HttpAsk,
        at: &BTreeMap<String, Ipv4Addr>,
        now: u64,
    ) -> EngineResponse {
        let ask = Ask::Http(ask.clone());
        let one = |(name, address): (&String, &Ipv4Addr)| {
            let there = |host: &FakeHost| {
                let mut here = host.containers.iter().filter(|(_, c)| c.seen.running());
                here.find(|(_, c)| c.seen.addresses.values().any(|own| own == address)).map(|(id, _)| *id)
            };
            let near = hosts.iter().enumerate().filter(|(_, host)| reach(&hosts[from], host, now));
            let (host, member) = near.filter_map(|(at, host)| Some((at, there(host)?))).next()?;
            let response = self.ask(hosts, host, member, &ask, now).ok()?;
            Some((name.clone(), serde_json::from_str(&response).unwrap_or(Value::String(response))))
        };
        yes(Value::Object(at.iter().filter_map(one).collect::<Map<_, _>>()).to_string())
    }
}
