//! The kind of every service that is run from a manifest. It is an application whose settings, command and files come
//! from templates, so it leaves all decisions to [`App`]. See [`muster_state::model::program`] for its stored form.

mod expand;
mod filters;
pub mod library;
mod preview;
mod render;
mod secrets;
mod templates;

pub use expand::{Expanded, Written};
pub use preview::preview;
pub use templates::problem as manifest_problem;

use std::collections::BTreeSet;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Rendered, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec, declared_secret};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use muster_state::model::{identity, program, roles};
use muster_state::state::secret_is_of;
use serde_json::{Value, json};

use super::app::App;
use super::app::settings::Settings;
use crate::kind::prerequisites::Prerequisites;
use crate::kind::routing::Routable;
use crate::kind::{
    Child, Configurable, Correction, Kind, Layout, Lifecycle, Policy, Problem, RenderContext, SecretNeed,
    SecretRotation, ServiceFacts, Survivability, UpdateStep, parts, setup,
};

/// The one setting that an application does not have. If it is false, each replica's volumes can be lost with its host.
const EXCLUSIVE: &str = "exclusive";
const REPLICAS: &str = "replicas";

muster_model::reasons! {
    "catalog-not-scalable" fn not_scalable(program: &Name) => "the manifest `{program}` has no setting `replicas`";
}

/// The kind of catalog services.
pub struct Catalog;

fn is_exclusive(spec: &ServiceSpec) -> bool {
    spec.settings.get(EXCLUSIVE) != Some(&Value::Bool(false))
}

fn has_setup(spec: &ServiceSpec) -> bool {
    program::of(spec).is_some_and(|program| program.setup)
}

/// Runs `with` on the settings that an application has too.
fn as_app<T>(spec: &mut ServiceSpec, with: impl FnOnce(&mut ServiceSpec) -> T) -> T {
    let own = [program::KEY, roles::KEY, EXCLUSIVE].map(|key| spec.settings.remove_entry(key));
    let result = with(spec);
    spec.settings.extend(own.into_iter().flatten());
    result
}

impl Kind for Catalog {
    fn name(&self) -> &'static str {
        program::KIND
    }

    fn class(&self) -> Class {
        Class::App
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = as_app(&mut spec.clone(), |app| App.validate(name, app, platform));
        if spec.settings.get(EXCLUSIVE).is_some_and(|value| !value.is_boolean()) {
            problems.push(Problem::new(EXCLUSIVE, "expected true or false", "correct the manifest"));
        }
        if problems.is_empty() {
            problems.extend(preview(name, spec, platform).err());
        }
        problems
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        // A manifest's templates can name the addresses of peers.
        Policy { changes_networks: false, ..App.policy(spec) }
    }

    fn layout(&self, name: &Name, spec: &ServiceSpec) -> Layout {
        let layout = App.layout(name, spec);
        // A single member has the only copy, whatever the manifest says.
        Layout { exclusive: layout.exclusive && (is_exclusive(spec) || layout.slots == 1), ..layout }
    }

    fn children(&self, name: &Name, spec: &ServiceSpec) -> Vec<Child> {
        App.children(name, spec)
    }

    fn secrets(&self, name: &Name, spec: &ServiceSpec) -> Vec<SecretNeed> {
        let Some(program) = program::of(spec) else { return Vec::new() };
        let own = program.secrets.iter().map(|secret| secrets::own_name(name, &secret.name));
        let clients = program.clients.iter().map(|client| identity::client_secret(name, client));
        own.chain(clients).map(|name| SecretNeed { name }).collect()
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        App.uses(spec)
    }

    fn startup_secrets(&self, spec: &ServiceSpec, platform: &PlatformSpec) -> BTreeSet<String> {
        let mut names = App.startup_secrets(spec, platform);
        let Some(program) = program::of(spec) else { return names };
        names.extend(program.declared.iter().map(declared_secret));
        let rotatable = program.secrets.iter().filter(|secret| secret.rotate == Some(true));
        names.extend(rotatable.map(|secret| secrets::own_name(&program.service, &secret.name)));
        if spec.settings.contains_key(identity::KEY) {
            names.extend(identity::client(platform, &program.service).map(|client| client.secret));
        }
        for using in &Settings::of(spec).uses {
            let parts = render::connection(using, platform).unwrap_or_default().parts;
            let passwords = parts.iter().flat_map(|(_, text)| secrets::named_in(text));
            names.extend(passwords.filter(|name| secret_is_of(name, &using.service)).map(str::to_owned));
        }
        names
    }

    fn live_secrets(&self, spec: &ServiceSpec, platform: &PlatformSpec) -> BTreeSet<String> {
        let programs = program::of(spec).filter(|program| program.declared_for_setup);
        let declared: BTreeSet<String> =
            programs.iter().flat_map(|program| &program.declared).map(declared_secret).collect();
        if declared.is_empty() { declared } else { &declared - &App.startup_secrets(spec, platform) }
    }

    fn volume_owners(&self, spec: &ServiceSpec) -> Vec<Name> {
        App.volume_owners(spec)
    }

    fn logins(&self, spec: &ServiceSpec) -> Vec<(Name, Option<String>)> {
        App.logins(spec)
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        self.try_render(context).unwrap_or_else(|| App.render(context))
    }

    fn try_render(&self, context: &RenderContext<'_>) -> Option<Rendered> {
        render::render(context).ok()
    }

    fn corrections(&self, spec: &ServiceSpec) -> &'static [Correction] {
        App.corrections(spec)
    }

    fn watchdog(&self, rendered: &Rendered) -> Option<Watchdog> {
        App.watchdog(rendered)
    }

    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = App.interpret(spec, status);
        setup::observe(&mut seen, status);
        seen
    }

    fn carry_over(&self, last: &Observed, seen: Observed) -> Observed {
        App.carry_over(last, seen)
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        let health = App.health(service);
        if has_setup(service.spec) { setup::health(service, health) } else { health }
    }

    fn detail(&self, service: &ServiceFacts<'_>) -> Vec<String> {
        Vec::from_iter(program::of(service.spec).map(|program| format!("manifest: {}", program.label())))
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        App.survivability(service)
    }

    fn secret_rotation(&self) -> Option<&dyn SecretRotation> {
        Some(self)
    }

    fn routable(&self) -> Option<&dyn Routable> {
        App.routable()
    }

    fn configurable(&self) -> Option<&dyn Configurable> {
        Some(self)
    }
}

impl Lifecycle for Catalog {
    /// Members with data are replaced only in a service that was formed.
    fn is_formed(&self, service: &ServiceFacts<'_>) -> bool {
        !is_exclusive(service.spec) && service.members.iter().any(parts::is_ready)
    }

    fn prerequisites<'a>(&self, spec: &'a ServiceSpec) -> Option<&'a Prerequisites> {
        App.prerequisites(spec)
    }

    fn has_accounts(&self, service: &ServiceFacts<'_>) -> bool {
        !has_setup(service.spec) || setup::is_done(service)
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        App.next_update(service)
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        App.may_stop(service, member)
    }
}

impl Configurable for Catalog {
    /// The schema of what a manifest's `service` produces. Operators' settings have the manifest's own.
    fn schema(&self) -> Value {
        let mut schema = App.schema();
        schema["properties"][EXCLUSIVE] = json!({ "type": "boolean" });
        schema
    }

    fn canonicalize(&self, spec: &mut ServiceSpec) {
        as_app(spec, |app| App.canonicalize(app));
    }

    fn may_become(&self, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Result<(), Problem> {
        App.may_become(name, present, written)
    }

    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        if App.policy(spec).per_host {
            return App.scaled(spec, count);
        }
        let entry = library::pinned(spec).and_then(Result::ok);
        if !entry.is_some_and(|entry| entry.manifest.settings.contains_key(REPLICAS)) {
            return Err(not_scalable(&program::kind_name(spec)));
        }
        if is_exclusive(spec) { App.scaled(spec, count) } else { Ok((REPLICAS, count.into())) }
    }

    fn warnings(&self, spec: &ServiceSpec) -> Vec<String> {
        let own = program::of(spec).into_iter().flat_map(|program| program.warnings.iter().cloned());
        own.chain(App.warnings(spec)).collect()
    }

    fn untested_program(&self, spec: &ServiceSpec) -> Option<String> {
        let entry = library::pinned(spec)?.ok()?;
        entry.manifest.not_run().map(|_| entry.manifest.name.to_string())
    }

    fn relaxations(&self, spec: &ServiceSpec) -> Vec<String> {
        App.relaxations(spec)
    }

    fn published_ports(&self, spec: &ServiceSpec) -> Vec<String> {
        App.published_ports(spec)
    }

    fn literal_secrets(&self, spec: &ServiceSpec) -> Vec<(String, String)> {
        let own = |name: &str| {
            program::of(spec)
                .is_some_and(|it| it.written.get("env").is_some_and(|env| env.get(name).is_some()))
        };
        // The operator cannot correct the manifest's variables.
        App.literal_secrets(spec)
            .into_iter()
            .filter(|(path, _)| path.strip_prefix("env.").is_some_and(own))
            .collect()
    }

    fn requires(&self, spec: &ServiceSpec) -> Vec<Name> {
        // Its files contain the passwords of the services that it logs in to.
        let logins = Settings::of(spec).uses.iter().filter(|using| using.user.is_some());
        logins.map(|using| using.service.clone()).chain(App.requires(spec)).collect()
    }
}
