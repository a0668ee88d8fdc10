//! Galera's arbitrator (`garbd`): the third vote of a cluster of two members. It holds no data.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::network::Audience;
use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, Class, Guard, Limits, OnChange, Rendered, StopSpec, UserIds};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use muster_state::state::ChildOrder;
use serde_json::json;

use super::settings::{self, Settings as Owner};
use super::{guard, reason, render};
use crate::kind::defaults::Defaults;
use crate::kind::settings::Fields;
use crate::kind::{
    Child, Kind, Layout, Lifecycle, Problem, RenderContext, ServiceFacts, Survivability, UpdateStep, parts,
};

/// The arbitrator's role among its owner's child services.
pub const ROLE: &str = "arbitrator";
const CONFIG: &str = "/muster/garbd.cnf";
const LIMITS: Limits =
    Limits { memory_bytes: 64 * parts::MIB, cpu_millis: 0, pids: 50, shm_bytes: 16 * parts::MIB };

/// The kind `garbd`.
pub struct Arbitrator;

/// The arbitrator's settings, which [`child`] generates.
struct Settings {
    network: Name,
    image: String,
    /// The `mariadb` service in whose cluster it votes.
    owner: Name,
    defaults: Defaults,
}

impl Settings {
    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let network = parts::network(&mut fields, "dbnet", platform);
        let image = parts::image(&mut fields, "image", settings::IMAGE);
        let owner = fields.get("owner", "use the name of a service of kind `mariadb`");
        let owner = owner.unwrap_or_else(|| parts::known_name("mariadb"));
        let defaults = Defaults::read(&mut fields);
        (Self { network, image, owner, defaults }, fields.finish())
    }
}

/// Name of the arbitrator of a service.
pub fn name_of(owner: &Name) -> Name {
    parts::known_name(&format!("{owner}-{ROLE}"))
}

/// The arbitrator's child service, if the members alone would lose quorum when one of them fails.
pub fn child(name: &Name, spec: &ServiceSpec, settings: &Owner) -> Option<Child> {
    if settings.arbitrators() == 0 {
        return None;
    }
    let own = json!({ "network": settings.network, "image": settings.engine.image, "owner": name });
    let mut own = own.as_object().cloned().unwrap_or_default();
    settings.defaults.pass_to(&mut own);
    let spec = ServiceSpec {
        kind: parts::known_name("garbd"),
        place: spec.place.clone(),
        survive: None,
        resources: Default::default(),
        update: spec.update.clone(),
        replace_after: None,
        auto_repair: None,
        renamed_from: None,
        corrections: Default::default(),
        backup: None,
        settings: own.into(),
        routes: Vec::new(),
    };
    Some(Child { role: parts::known_name(ROLE), spec, order: ChildOrder::AfterOwner })
}

impl Kind for Arbitrator {
    fn name(&self) -> &'static str {
        "garbd"
    }

    fn class(&self) -> Class {
        Class::Control
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 32 * parts::MIB));
        let instead = "it is created automatically for a service of kind `mariadb` with `members: 2`";
        problems.extend(parts::refuse_standalone(name, platform, "garbd", instead));
        problems
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: 1,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits: parts::limits(spec, &LIMITS),
            one_per_host: true,
            never_with: vec![settings.owner.clone()],
            host_ports: Vec::new(),
            has_data: false,
            exclusive: false,
        }
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        let settings = Settings::of(context.spec);
        // A view change waits for the slowest voter, so new timers need a restart, which a change of the file does not cause.
        let timers = (!super::defaults_1::lacks_tuning(settings.defaults)).then(|| {
            ("MUSTER_TIMERS".to_owned(), render::timeouts(context.platform.detection, settings.defaults))
        });
        Rendered {
            image: settings.image.clone(),
            content: None,
            command: vec!["/usr/bin/garbd".to_owned(), "--cfg".to_owned(), CONFIG.to_owned()],
            first_command: None,
            env: timers.into_iter().collect(),
            user: UserIds { uid: 3306, gid: 3306 },
            // The file is read only at startup, so replacing a database member does not restart the
            // arbitrator.
            files: vec![parts::file(CONFIG, config(context, settings), 0o444, OnChange::None)],
            volumes: Vec::new(),
            tmpfs: Vec::new(),
            limits: parts::limits(context.spec, &LIMITS),
            capabilities: Vec::new(),
            stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 10_000 },
            ports: vec![parts::port(render::REPLICATION_PORT, Audience::Members)],
            probes: vec![parts::probe("listens", 2_000, 1_500, Ask::Tcp { port: render::REPLICATION_PORT })],
            actions: BTreeMap::new(),
            release: None,
            system_id: None,
            options: Default::default(),
        }
    }

    /// Ready means that it listens. The members' view size shows whether its vote counts.
    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        seen.ready = seen.running && parts::answer(status, "listens").is_some_and(|answer| answer.ok);
        seen.caught_up = seen.ready;
        seen
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        parts::stateless_health(service)
    }

    fn survivability(&self, _service: &ServiceFacts<'_>) -> Survivability {
        Survivability::default()
    }
}

impl Lifecycle for Arbitrator {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    /// Refuses while a database member is not ready, because the other one then needs this vote for quorum.
    fn may_stop(&self, service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        match service.owner_members.iter().find(|member| !parts::is_ready(member)) {
            Some(missing) => Err(reason::arbitrator_needed(missing.slot)),
            None => Ok(()),
        }
    }

    fn stop_guard(&self, context: &RenderContext<'_>) -> Option<Guard> {
        guard::of_arbitrator(context, &Settings::of(context.spec).network)
    }
}

fn config(context: &RenderContext<'_>, settings: &Settings) -> String {
    let (owner, members) = match context.owner {
        Some((owner, _, members)) => (owner, members),
        None => (&settings.owner, Default::default()),
    };
    let port = render::REPLICATION_PORT;
    let addresses: Vec<String> =
        members.iter().map(|peer| format!("{}:{port}", parts::address(peer, &settings.network))).collect();
    let me = parts::address(context.me, &settings.network);
    format!(
        "address=gcomm://{}\ngroup={}\nname={}\noptions=pc.recovery=false;pc.wait_prim_timeout=P1D;gmcast.listen_addr=tcp://{me}:{port};{}\n",
        addresses.join(","),
        render::group(context.platform_id, owner),
        parts::member_name(context.service, context.me.slot, context.me.member),
        render::timeouts(context.platform.detection, settings.defaults),
    )
}
