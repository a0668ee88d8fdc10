//! The kind `pgbouncer`: the connection pool of a `postgres` service. It connects to its owner by name, as an app does.

mod render;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Rendered, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{
    Kind, Layout, Lifecycle, Problem, RenderContext, ServiceFacts, Survivability, UpdateStep, parts, watchdog,
};

/// The image if the spec names none.
const IMAGE: &str = "muster/pgbouncer:1.24";
/// The port for clients.
pub const PORT: u16 = 6432;
/// The logins of clients.
pub const USERS_FILE: &str = "/muster/users.txt";
/// Seconds after which a paused pooler resumes, whoever paused it.
pub const PAUSE_LIMIT_SECONDS: u64 = 30;

/// When a server connection returns to the pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PoolMode {
    /// After each transaction.
    #[default]
    Transaction,
    /// When the client disconnects.
    Session,
}

/// The settings that the owner's spec can change.
#[derive(Debug, Clone)]
pub struct Pool {
    /// When a server connection returns to the pool.
    pub mode: PoolMode,
    /// Server connections of each pooler, for each user and database.
    pub size: u64,
    /// Client connections of each pooler.
    pub max_clients: u64,
    /// The poolers' image.
    pub image: String,
    /// Further startup parameters that are accepted and have no effect.
    pub ignore_parameters: Vec<String>,
}

impl Pool {
    /// Reads the settings.
    pub fn read(fields: &mut Fields<'_>, default_size: u64) -> Self {
        Self {
            mode: fields.get("mode", "use `transaction` or `session`").unwrap_or_default(),
            size: fields.number("size", 1, 1_000).unwrap_or(default_size),
            max_clients: fields.number("max_clients", 1, 20_000).unwrap_or(1_000),
            image: parts::image(fields, "image", IMAGE),
            ignore_parameters: read_ignored(fields),
        }
    }
}

fn read_ignored(fields: &mut Fields<'_>) -> Vec<String> {
    let (key, help) =
        ("ignore_parameters", "use a list of up to 32 parameter names, for example [search_path]");
    let names: Vec<String> = fields.get(key, help).unwrap_or_default();
    let is_name = |name: &String| {
        (1..=63).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.".contains(c))
    };
    if names.len() > 32 || !names.iter().all(is_name) {
        fields.problem(key, "invalid list of parameters", help);
    }
    names
}

struct Settings {
    /// The owner.
    server: Name,
    network: Name,
    replicas: u32,
    tls: Tls,
    users: Vec<String>,
    pool: Pool,
}

impl Settings {
    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let help = "set `pool` in a postgres service";
        let settings = Self {
            server: fields.get("server", help).unwrap_or_else(|| parts::known_name("postgres")),
            network: parts::network(&mut fields, "dbnet", platform),
            replicas: fields.number("replicas", 1, 9).unwrap_or(2) as u32,
            tls: tls::setting(&mut fields),
            users: fields.get("users", help).unwrap_or_default(),
            pool: Pool::read(&mut fields, 20),
        };
        (settings, fields.finish())
    }
}

/// The kind `pgbouncer`.
pub struct Pgbouncer;

impl Kind for Pgbouncer {
    fn name(&self) -> &'static str {
        "pgbouncer"
    }

    fn class(&self) -> Class {
        Class::Control
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 32 * parts::MIB));
        problems.extend(parts::refuse_standalone(
            name,
            platform,
            "pgbouncer",
            "set `pool: true` in a postgres service",
        ));
        problems
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.replicas,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits: render::limits(spec, settings),
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: false,
            exclusive: false,
        }
    }

    /// The owner has no such user, so the poolers get its address and no connection files.
    fn logins(&self, spec: &ServiceSpec) -> Vec<(Name, Option<String>)> {
        vec![(Settings::of(spec).server.clone(), Some(render::ADMIN.to_owned()))]
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context, Settings::of(context.spec))
    }

    fn watchdog(&self, rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_proxy(PORT, render::ALIVE, rendered))
    }

    /// Whether there is a primary behind it is part of its owner's health.
    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        seen.ready = parts::answer(status, render::ALIVE).is_some_and(|answer| answer.ok);
        seen.caught_up = seen.ready;
        seen
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        parts::stateless_health(service)
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        parts::stateless_survivability(service)
    }
}

impl Lifecycle for Pgbouncer {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        parts::others_ready(service, member)
    }
}
