//! What the agents of a [`World`] do for gateways and jobs, and helpers for tests of apps.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{MemberId, OperationId};
use muster_model::plan::MemberPlan;
use muster_model::time::Timestamp;
use muster_model::view::ServiceView;
use serde_json::Value;

use super::{World, name, spec};
use crate::kinds::JOB_EXIT;
use crate::model::observed::Observed;
use crate::state::command::{CommandKind, Verb};
use crate::state::format::STATE_FORMAT;
use crate::state::{Member, NeedsOperator, OperationKind, State};
use crate::status::view::{self, Local};

/// The programs in gateways and jobs.
#[derive(Default)]
pub struct Programs {
    /// Gateways report the configuration that they have loaded.
    pub gateways_report: bool,
    /// Gateway members that load no new configuration.
    pub frozen: BTreeSet<MemberId>,
    /// What each gateway member has loaded: the id and the text of all files.
    pub loaded: BTreeMap<MemberId, (String, String)>,
    /// The code that running jobs exit with; absent = they keep running.
    pub exit: Option<i64>,
    /// Every run that started: its member, service and image.
    pub runs: Vec<(MemberId, String, String)>,
    /// Members whose containers have exited so often, and whether they are running again.
    pub exits: BTreeMap<MemberId, (u32, bool)>,
    /// The backup containers.
    pub backups: super::backup_reports::Containers,
}

impl Programs {
    /// Completes what an agent sees of a member that is to run.
    pub fn see(&mut self, member: &MemberPlan, mut seen: Observed) -> Observed {
        self.backups.see(member, &mut seen);
        if let Some(&(restarts, running)) = self.exits.get(&member.member) {
            let started_at = running.then(|| Timestamp(1 + u64::from(restarts)));
            seen = Observed { restarts, running, ready: running, started_at, ..seen };
        }
        let files = &member.rendered.files;
        if let Some(id) =
            files.iter().find(|file| self.gateways_report && file.path == "/muster/configuration-id")
        {
            if !self.frozen.contains(&member.member) {
                let text = files.iter().map(|file| file.content.as_str()).collect();
                self.loaded.insert(member.member, (id.content.clone(), text));
            }
            seen.facts.insert("configuration".to_owned(), self.loaded[&member.member].0.clone());
        }
        if !member.rendered.options.run_once || !seen.running {
            return seen;
        }
        (seen.ready, seen.caught_up) = (false, false);
        if self.runs.iter().all(|(id, ..)| *id != member.member) {
            self.runs.push((member.member, member.slot.service.to_string(), member.rendered.image.clone()));
        } else if let Some(code) = self.exit {
            (seen.running, seen.stopped) = (false, true);
            seen.facts.insert(JOB_EXIT.to_owned(), code.to_string());
        }
        seen
    }
}

/// A value with further fields.
pub fn with(mut value: Value, more: &Value) -> Value {
    value.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    value
}

/// The active members of a service, by slot.
pub fn members<'a>(state: &'a State, service: &str) -> Vec<&'a Member> {
    state.members_of(&name(service)).into_values().map(|(_, member)| member).collect()
}

/// The images of the members of a service that are planned to run.
pub fn images(state: &State, service: &str) -> Vec<String> {
    let running =
        state.members.values().filter(|row| row.is_of(&name(service)) && row.is_planned() && row.started);
    running.map(|row| row.rendering.as_ref().unwrap().rendered.image.clone()).collect()
}

/// Whether a service has exactly `count` members, all ready with this image, and no operation.
pub fn is_at(state: &State, service: &str, image: &str, count: usize) -> bool {
    let is_ready =
        |member: &&Member| member.pending.is_none() && member.seen().is_some_and(|seen| seen.ready);
    state.holder(&name(service)).is_none()
        && images(state, service) == vec![image; count]
        && members(state, service).iter().filter(|member| is_ready(member)).count() == count
}

/// Whether the operation of a service is paused.
pub fn is_paused(state: &State, service: &str) -> bool {
    state.holder(&name(service)).is_some_and(|(_, operation)| operation.needs_operator.is_some())
}

impl World {
    /// A platform in the newest format, whose jobs succeed.
    pub fn for_apps(hosts: usize) -> Self {
        let mut world = Self::new(hosts);
        world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
        (world.programs.gateways_report, world.programs.exit) = (true, Some(0));
        world
    }

    /// Applies these services as the RPC does: paused updates go on.
    pub fn apply_services(&mut self, services: Value) {
        let before = self.state.clone();
        self.apply_spec(&spec(services));
        for command in crate::reconcile::woken(&before, &self.state, self.now) {
            self.command(&command).unwrap();
        }
    }

    pub fn request(&mut self, service: &str, kind: OperationKind) -> OperationId {
        self.must(CommandKind::StartOperation { service: name(service), kind, seen: None }).operation.unwrap()
    }

    pub fn steer_holder(&mut self, service: &str, verb: Verb) {
        let (operation, _) = self.state.holder(&name(service)).unwrap();
        self.must(CommandKind::SteerOperation { operation, verb });
    }

    /// Runs until the operation of a service pauses.
    pub fn await_pause(&mut self, service: &str) -> NeedsOperator {
        self.run_until("it pauses", |state| is_paused(state, service));
        self.state.holder(&name(service)).unwrap().1.needs_operator.clone().unwrap()
    }

    /// Runs this many rounds of 500 ms.
    pub fn rounds(&mut self, count: usize) {
        (0..count).for_each(|_| self.round());
    }

    pub fn shown(&self, service: &str) -> ServiceView {
        view::service(&self.state, &Local { now: self.now, ..Local::default() }, &name(service)).unwrap()
    }

    pub fn shown_notices(&self) -> Vec<String> {
        super::health::status_at(&self.state, self.now).notices
    }

    /// The number of the host of a service's first member.
    pub fn host_of_first(&self, service: &str) -> usize {
        let host = &members(&self.state, service)[0].host;
        (1..=self.state.hosts.len()).find(|number| super::host_id(*number) == *host).unwrap()
    }
}
