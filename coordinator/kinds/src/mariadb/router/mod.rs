//! ProxySQL and MaxScale as routers of a `mariadb` service. They are optional, run from an image that the
//! operator provides, and select the writer themselves.

pub mod choice;
mod render;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Rendered};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;

use self::choice::Router;
use crate::kind::settings::Fields;
use crate::kind::{
    Correction, Kind, Layout, Lifecycle, Problem, RenderContext, SecretNeed, ServiceFacts, Survivability,
    UpdateStep, parts,
};

/// The warning that `muster plan` shows for `read_write_split`.
pub const SPLIT_REMARK: &str = "`read_write_split` sends `SELECT`s outside transactions to the other members, where they can miss \
                                a write that was just committed; these rules were checked against the source of ProxySQL 2.7, \
                                which was not run";

/// The kinds `proxysql` and `maxscale`.
pub struct SqlRouter(Router);

/// The kind `proxysql`.
pub static PROXYSQL: SqlRouter = SqlRouter(Router::Proxysql);
/// The kind `maxscale`.
pub static MAXSCALE: SqlRouter = SqlRouter(Router::Maxscale);

struct Settings {
    replicas: u32,
    network: Name,
    image: String,
}

impl Settings {
    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let replicas = fields.number("replicas", 1, 9).unwrap_or(2) as u32;
        let network = parts::network(&mut fields, "dbnet", platform);
        let image = parts::image(&mut fields, "image", "registry.example/router:1");
        (Self { replicas, network, image }, fields.finish())
    }
}

/// The name of the secret for ProxySQL's admin interface, which is reachable only inside its container.
fn admin_secret(service: &Name) -> String {
    format!("{service}/admin")
}

impl Kind for SqlRouter {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn class(&self) -> Class {
        Class::Control
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 64 * parts::MIB));
        let instead = "set `router:` in a service of kind `mariadb` instead";
        problems.extend(parts::refuse_standalone(name, platform, self.0.name(), instead));
        problems
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.replicas,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits: parts::limits(spec, &render::LIMITS),
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: false,
            exclusive: false,
        }
    }

    fn secrets(&self, name: &Name, _spec: &ServiceSpec) -> Vec<SecretNeed> {
        match self.0 {
            Router::Proxysql => vec![SecretNeed { name: admin_secret(name) }],
            Router::Maxscale | Router::Haproxy => Vec::new(),
        }
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context, self.0, Settings::of(context.spec))
    }

    fn corrections(&self, _spec: &ServiceSpec) -> &'static [Correction] {
        match self.0 {
            Router::Proxysql => &[render::SERVER_VERSION],
            Router::Maxscale | Router::Haproxy => &[],
        }
    }

    /// Ready means that the router accepts connections. It does not imply that a backend is available.
    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        seen.ready = seen.running && parts::answer(status, "alive").is_some_and(|answer| answer.ok);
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

impl Lifecycle for SqlRouter {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        parts::others_ready(service, member)
    }
}
