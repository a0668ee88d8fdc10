//! The kind `etcd`, which holds another service's leader lock. Its members bootstrap together, and change one at a time.

mod alone;
mod defaults_1;
mod defragment;
#[cfg(test)]
mod defragment_tests;
mod join;
mod observe;
mod quorum_recovery;
mod reason;
mod render;
#[cfg(test)]
mod tests;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::{MemberStatus, TaskOutcome};
use muster_model::plan::{Act, Class, Guard, HttpAsk, Rendered, TaskKind, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{Health, HealthWord};
use muster_state::model::observed::Observed;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::json;

use super::exporter::relay::Page;
use crate::kind::defaults::Defaults;
use crate::kind::settings::Fields;
use crate::kind::versions::ReleaseLine;
use crate::kind::{
    Correction, Kind, Layout, Lifecycle, Policy, Problem, ProcedureStep, Procedures, RenderContext,
    ServiceFacts, Survivability, UpdateStep, parts, quorum, watchdog,
};

/// The default image.
pub const IMAGE: &str = "muster/etcd:3.6.16";
/// etcd raises its cluster version once all members are upgraded, and cannot be downgraded afterwards.
pub const LINE: ReleaseLine =
    ReleaseLine { engine: "etcd", fixed: 1, back: false, instead: "restore the previous image" };
/// The port of the gRPC API and its JSON gateway.
pub const CLIENT_PORT: u16 = 2379;

/// The role of a non-voting member that is still catching up.
const LEARNER: &str = "learner";
pub const LEADER: &str = "leader";

/// The metrics endpoint of a service's etcd. `None` if the child service's name would be invalid.
pub fn page(owner: &Name) -> Option<Page> {
    Page::of_child(owner, "etcd", "etcd", CLIENT_PORT)
}

/// The timeout of a leadership transfer.
const MOVE_MS: u64 = 10_000;

/// Transfers the leadership to the etcd member ID `to`. etcd rejects it if `from` is not the leader or `to` is unavailable.
pub fn hand_over(from: MemberId, to: &str) -> TaskDraft {
    let http = parts::http("POST", CLIENT_PORT, "/v3/maintenance/transfer-leadership");
    let act = Act::Http(HttpAsk { body: Some(json!({ "targetID": to }).to_string()), ..http });
    TaskDraft { member: from, guard: None, what: TaskKind::Act { act }, timeout_ms: MOVE_MS }
}

/// The kind `etcd`.
pub struct Etcd;

struct Settings {
    members: u32,
    network: Name,
    image: String,
    defaults: Defaults,
}

impl Settings {
    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let members = fields.number("members", 1, 7).unwrap_or(3) as u32;
        if members.is_multiple_of(2) {
            fields.problem("members", "the number of members must be odd", "use 1, 3, 5 or 7");
        }
        let network = parts::network(&mut fields, "dbnet", platform);
        let image = parts::image(&mut fields, "image", IMAGE);
        let defaults = Defaults::read(&mut fields);
        (Self { members, network, image, defaults }, fields.finish())
    }
}

impl Kind for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn class(&self) -> Class {
        Class::Control
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 64 * parts::MIB));
        // The client port has no authentication, so applications must never connect to it.
        problems.extend(parts::refuse_standalone(
            name,
            platform,
            "etcd",
            "remove it: a `postgres` service creates its own etcd",
        ));
        problems
    }

    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        // File revision 1: the timers of `vps`, which apply from a member's next start.
        Policy { release_line: Some(LINE), elects_leader: true, file_revision: 1, ..Policy::DEFAULT }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.members,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits: render::limits(spec, settings),
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: true,
            // A lost member is removed from the member list before its replacement is added, so it is harmless if it still
            // runs.
            exclusive: false,
        }
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context, Settings::of(context.spec))
    }

    fn corrections(&self, spec: &ServiceSpec) -> &'static [Correction] {
        if defaults_1::lacks_heap_limit(Settings::of(spec).defaults) {
            &[]
        } else {
            &[render::CORRECTION, render::SIZE_CORRECTION]
        }
    }

    fn watchdog(&self, _rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_server(CLIENT_PORT, &["health"]))
    }

    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        observe::interpret(status)
    }

    /// A ready member proves a quorum, even if most slots are empty: the cluster is smaller after a quorum recovery.
    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        let health = quorum::health(service);
        let fewer = service.members.len() < service.slots as usize;
        match fewer && service.members.iter().any(parts::is_ready) {
            true => parts::health(health.word.min(HealthWord::Critical), health.reasons),
            false => health,
        }
    }

    fn detail(&self, service: &ServiceFacts<'_>) -> Vec<String> {
        observe::largest(service).into_iter().collect()
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        quorum::survivability(service)
    }

    fn procedures(&self) -> Option<&dyn Procedures> {
        Some(self)
    }
}

impl Lifecycle for Etcd {
    fn can_rebuild(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        service.peers_with_data(member).count() >= parts::majority(service.members.len())
    }

    /// A synced majority proves that the member list is stored, even if an alarm blocks writes.
    fn is_formed(&self, service: &ServiceFacts<'_>) -> bool {
        let synced = service.members.iter().filter(|member| observe::is_synced(member)).count();
        synced >= parts::majority(service.slots as usize)
    }

    fn may_place(&self, service: &ServiceFacts<'_>) -> Result<(), Reason> {
        join::may_place(service)
    }

    /// The initial members start once all are placed, because their first start stores the member list. A later member
    /// starts once it has been added to that list.
    fn may_start(&self, service: &ServiceFacts<'_>, slot: u32) -> Result<(), Reason> {
        let unlisted = |m: &&crate::kind::MemberFacts| m.slot == slot && join::is_unlisted(service, m);
        let others = alone::successor(service).is_none() || alone::awaits_stop(service);
        if service.formed && others && service.members.iter().any(|m| unlisted(&m)) {
            return Err(reason::not_added(service.name));
        }
        quorum::all_placed(service)
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        parts::others_ready(service, member)
    }

    fn stop_guard(&self, context: &RenderContext<'_>) -> Option<Guard> {
        quorum::stop_guard(context, &Settings::of(context.spec).network, CLIENT_PORT, "/health")
    }

    /// Scaling down is refused: a stopped member would still count towards the quorum size.
    fn may_retire(&self, service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Err(reason::cannot_shrink(service.name))
    }

    /// Rounds up to an odd number, because two members lose their quorum if either fails.
    fn keeps_members(&self, highest: u32) -> Option<(&'static str, u32)> {
        Some(("members", highest | 1))
    }

    /// Membership changes need a quorum, and are made one at a time.
    fn may_replace(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        if alone::is_alone(service) {
            return alone::may_replace(service, member);
        }
        let others = || service.members.iter().filter(|m| m.member != member);
        if let Some(other) = others().find(|m| m.host_up && !observe::is_synced(m)) {
            return Err(parts::why_not_ready(service, other));
        }
        // Replacing a non-voter cannot lose the quorum, and keeping it would block the next join.
        let votes = service.members.iter().any(|m| m.member == member && join::has_vote(service, m));
        if !votes && others().any(observe::is_synced) {
            return Ok(());
        }
        let (ready, need) =
            (others().filter(|m| observe::is_synced(m)).count(), parts::majority(service.slots as usize));
        if ready < need {
            return Err(reason::no_quorum_for_change(service.name, ready, need));
        }
        Ok(())
    }
}

impl Procedures for Etcd {
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure> {
        let joins = || alone::due(service).or_else(|| join::due(service));
        quorum_recovery::due(service).or_else(joins).or_else(|| defragment::due(service))
    }

    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep {
        match procedure.name.as_str() {
            alone::NAME => alone::proceed(service),
            quorum_recovery::NAME => quorum_recovery::proceed(service, answers),
            defragment::NAME => defragment::proceed(service, procedure, answers),
            _ => join::proceed(service, procedure, answers),
        }
    }

    /// A paused quorum recovery ends if the lost hosts return, and a paused join continues once the new member runs.
    fn resumes_automatically(&self, service: &ServiceFacts<'_>, procedure: &Procedure) -> bool {
        match procedure.name.as_str() {
            quorum_recovery::NAME => true,
            join::JOIN => join::can_resume(service, procedure),
            _ => false,
        }
    }
}
