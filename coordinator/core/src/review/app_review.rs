//! The parts of a plan that concern applications: relaxed protection, secrets, shared volumes and jobs.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::plan::LINKS_FEATURE;
use muster_model::spec::{PlatformSpec, SecretSpec, ServiceSpec, declared_secret};
use muster_model::view::{PlanSection, PlanView};
use muster_spec::Places;

use crate::facts::kind_of;
use crate::facts::secrets::users_of;
use crate::kind::Configurable;
use crate::kinds::catalog::library;
use crate::kinds::kind;
use crate::model::roles;
use crate::placement::agents::{ignores_a_field, is_too_old, lacks};
use crate::placement::shared_volumes::separated;
use crate::state::State;

const APP_KIND: &str = "app";

fn configurable(spec: &ServiceSpec) -> Option<&'static dyn Configurable> {
    kind(spec.kind.as_str())?.configurable()
}

/// Adds to the plan; `after` is the state once the spec is applied and its members are placed.
pub fn review(state: &State, after: &State, (spec, places): (&PlatformSpec, &Places), view: &mut PlanView) {
    for (name, service) in &spec.services {
        let Some(kind) = configurable(service) else { continue };
        for line in kind.relaxations(service) {
            view.note(PlanSection::LESS_PROTECTED, format!("{name}: {line}"));
        }
        for line in kind.published_ports(service) {
            view.note(PlanSection::OPEN, format!("{name}: {line}"));
        }
        view.warnings.extend(kind.literal_secrets(service).into_iter().map(|(path, _)| {
            format!(
                "{name}: `{path}` appears to contain a secret, which the spec history and `docker inspect` would show; \
                 use `${{secret:NAME}}` or `${{uses:SERVICE.password}}`"
            )
        }));
        view.warnings.extend(kind.warnings(service).into_iter().map(|line| format!("{name}: {line}")));
        shared_volumes(state, after, name, places, view);
        old_agents(after, name, places, view);
    }
    secrets(state, spec, view);
    super::job_fit::review(state, after, places, view);
}

fn secrets(state: &State, spec: &PlatformSpec, view: &mut PlanView) {
    let has_value = |name: &Name| state.secrets.contains_key(&declared_secret(name));
    for (name, users) in users_of(spec) {
        if !has_value(&name) && spec.secrets.get(&name).is_some_and(|secret| secret.external) {
            let users = users.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
            let line = format!("{users}: secret `{name}` is not set; run `muster secret set {name}`");
            view.note(PlanSection::SECRETS_NOT_SET, line);
        }
    }
    let Some(present) = state.spec() else { return };
    let recipe = |secret: &SecretSpec| Some((secret.generate?, secret.format.unwrap_or_default()));
    for (name, secret) in spec.secrets.iter().filter(|(name, _)| has_value(name)) {
        if recipe(secret).is_some() && present.secrets.get(name).and_then(recipe) != recipe(secret) {
            view.warnings.push(format!(
                "secret `{name}` keeps its present value; for a new one, run `muster secret set {name} --generate`"
            ));
        }
    }
    for name in present.secrets.keys().filter(|name| has_value(name) && !spec.secrets.contains_key(*name)) {
        view.warnings
            .push(format!("the value of secret `{name}` is kept; delete it with `muster secret rm {name}`"));
    }
}

/// A change cannot bring together what has data on different hosts.
fn shared_volumes(state: &State, after: &State, name: &Name, places: &Places, view: &mut PlanView) {
    for (member, owner) in separated(after, name) {
        let host = after.host_name(&member.host);
        let message =
            format!("{} has its own volumes on host {host}, but {owner} runs on another host", member.slot);
        if separated(state, name).is_empty() {
            let help =
                format!("move its volumes to services.{owner}.volumes and copy the data, or remove `from`");
            view.refusals.push(places.diagnostic(&format!("services.{name}.volumes"), message, help));
        } else {
            view.warnings.push(message);
        }
    }
}

/// Refuses settings for which an agent lacks a required feature. It would ignore them, or get no host plan at all.
fn old_agents(after: &State, name: &Name, places: &Places, view: &mut PlanView) {
    let members = after.family(name).flat_map(|(name, _)| after.members_of(name).into_values());
    let row = after.services.get(name);
    let refers = row
        .and_then(|row| Some(kind_of(row)?.configurable()?.requires(&row.spec)))
        .is_some_and(|it| !it.is_empty());
    let old = members.filter_map(|(_, member)| {
        let spec = &after.services.get(&member.slot.service)?.spec;
        // `${uses:db.host}` and `.port` name an address that only a newer agent provides.
        after.hosts.get(&member.host).filter(|host| {
            is_too_old(host, member) || ignores_a_field(host, spec) || (refers && lacks(host, LINKS_FEATURE))
        })
    });
    for host in old.map(|host| &host.name).collect::<BTreeSet<_>>() {
        let message = format!("the settings of `{name}` need a newer agent on host {host}");
        let help = "upgrade that host first; `muster upgrade` lists the steps";
        view.refusals.push(places.diagnostic(&format!("services.{name}"), message, help));
    }
}

/// Whether the next apply configures this catalog program without a provider. A spec cannot turn its client off.
fn adapts_to_provider(spec: &ServiceSpec) -> bool {
    let entry = library::pinned(spec).and_then(Result::ok);
    roles::of(spec) != Some(roles::LOGIN)
        && entry.is_some_and(|entry| entry.manifest.wants.iter().any(|role| role.as_str() == roles::OIDC))
}

/// Why a service cannot be removed while others depend on it; `None` if it can.
#[must_use]
pub fn removal_refusal(state: &State, service: &Name) -> Option<String> {
    let is_provider = state.services.get(service).and_then(|row| roles::of(&row.spec)) == Some(roles::OIDC);
    let others = state.services.iter().filter(|(name, row)| *name != service && row.removing.is_none());
    let mut others = others.filter(|(_, row)| !(is_provider && adapts_to_provider(&row.spec)));
    let (other, row) = others.find(|(_, row)| {
        kind_of(row).is_some_and(|kind| {
            // A catalog program's `uses` also has optional services, which the next apply drops.
            let is_used = row.spec.kind.as_str() == APP_KIND && kind.uses(&row.spec).contains(service);
            is_used || kind.configurable().is_some_and(|kind| kind.requires(&row.spec).contains(service))
        })
    })?;
    if is_provider && roles::of(&row.spec) == Some(roles::LOGIN) {
        return Some(format!(
            "routes with `login` need it; remove their `login` and apply the spec, or remove `{other}` first, after which \
             they respond with 503"
        ));
    }
    Some(format!(
        "`{other}` mounts volumes of `{service}`, logs in to it, or names it in `uses`, `oidc` or `copy_from`; \
         change or remove `{other}` first"
    ))
}
