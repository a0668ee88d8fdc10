//! Pending updates: the fixes of this version that an existing service gets only when its owner takes them (ADR 41).
//!
//! Each is derived from what members run, so it stays listed until its rollout has ended, and nothing records progress.

mod corrections;
mod images;
mod manifests;
pub mod patching;
mod settings;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{Cost, Diagnostic, PlanView, Severity, Topic, UpdateView};
use muster_spec::{Parsed, Places};

use crate::facts::{jobs, policy_of};
use crate::kinds::backup::is_backup;
use crate::reconcile::starts_first;
use crate::spec::newer_settings;
use crate::state::{Member, Rendering, State};

const CORRECTIONS: Topic = ("corrections", "Pending updates; take them with `muster update`");
const DEFAULTS: Topic =
    ("newer-defaults", "Pending updates of defaults; take them with `muster update NAME`");
const MANIFESTS: Topic = ("newer-manifests", "Pending updates of manifests; take them with `muster update`");

struct Update {
    view: UpdateView,
    change: Change,
}

/// How an update changes the stored spec.
enum Change {
    Correction,
    Setting(&'static newer_settings::Setting),
    Image(String),
    Manifest,
    /// It does not: the client builds an image, and pins it.
    Rebuild,
}

/// A service of the spec with its children, or the backup containers of one.
struct Subject<'a> {
    state: &'a State,
    name: &'a Name,
    /// The oldest revision that a member runs.
    spec: &'a ServiceSpec,
    /// Rollouts count as complete.
    is_plan: bool,
}

impl Subject<'_> {
    fn rendering<'m>(&self, member: &'m Member) -> Option<&'m Rendering> {
        let next = member.pending.as_ref().filter(|_| self.is_plan);
        next.or(member.rendering.as_ref()).filter(|_| member.is_planned())
    }

    fn update(&self, code: &str, severity: Severity, cost: Cost, reason: &str, change: Change) -> Update {
        let (service, code, reason) = (Some(self.name.clone()), code.to_owned(), reason.to_owned());
        Update {
            view: UpdateView { service, code, reason, severity, cost, irreversible: false, rebuild: None },
            change,
        }
    }
}

fn all(state: &State, is_plan: bool) -> Vec<Update> {
    let Some(platform) = state.spec().filter(|_| state.pins_images()) else { return Vec::new() };
    let mut found = Vec::from_iter(images::writer(state));
    for (name, row) in state.services.iter().filter(|(name, _)| platform.services.contains_key(*name)) {
        let running = state.members.of(name).filter(|(_, member)| !is_plan && member.is_planned());
        let oldest = running.filter_map(|(_, member)| Some(member.rendering.as_ref()?.revision)).min();
        let spec = oldest.and_then(|revision| row.spec_at(revision)).unwrap_or(&row.spec);
        let subject = Subject { state, name, spec, is_plan };
        found.extend(corrections::of(&subject));
        found.extend(settings::of(&subject, platform));
        found.extend(manifests::of(&subject).or_else(|| images::advisory(&subject)));
        found.extend(images::backups(&subject).into_iter().chain(images::rebuilds(&subject)));
        for (name, row) in state.children(name) {
            if is_backup(&row.spec) && patching::is_permanent(state, name) {
                found.extend(images::rebuilds(&Subject { state, name, spec: &row.spec, is_plan }));
            }
        }
    }
    found.sort_by_key(|update| update.view.severity);
    found
}

/// The pending updates, the most serious first.
#[must_use]
pub fn pending(state: &State) -> Vec<UpdateView> {
    all(state, false).into_iter().map(|update| update.view).collect()
}

/// Adds those to a plan that remain in its resulting state.
pub(crate) fn review(after: &State, plan: &mut PlanView) {
    for Update { view, change } in all(after, true) {
        let topic = match change {
            Change::Manifest => MANIFESTS,
            _ if view.code == newer_settings::DEFAULTS => DEFAULTS,
            _ => CORRECTIONS,
        };
        plan.warnings.extend(security_warning(&view));
        plan.note(
            topic,
            format!("{} ({}, {}): {}", view.name(), view.severity.label(), view.terms(), view.reason),
        );
    }
}

/// For the warnings of a plan, which are all that clients of Muster 0.3 read.
fn security_warning(update: &UpdateView) -> Option<String> {
    let service = update.service.as_ref().filter(|_| update.severity == Severity::Security)?;
    Some(format!("security: {service}: {}; update it with `{}`", update.reason, update.command()))
}

/// Whether `CODE` or `SERVICE/CODE` names an update, pending or not.
#[must_use]
pub fn exists(state: &State, name: &str) -> bool {
    let (service, code) = name.split_once('/').map_or((None, name), |(service, code)| (Some(service), code));
    let is_named = |it: &Name| service.is_none_or(|own| own == it.as_str() || own == state.root(it).as_str());
    let mut rows = state.services.iter().filter(|(it, _)| is_named(it));
    rows.any(|(_, row)| {
        let corrections = crate::kinds::corrections(&row.spec).iter().map(|it| it.code);
        corrections
            .chain(newer_settings::codes())
            .chain(images::codes())
            .chain([manifests::CODE])
            .any(|it| it == code)
    })
}

/// The stored spec with the pending updates of these names.
///
/// # Errors
/// A new manifest does not accept a service's settings.
pub fn take(state: &State, present: &PlatformSpec, names: &[String]) -> Result<Parsed, Vec<Diagnostic>> {
    let mut spec = present.clone();
    for Update { view, change } in all(state, false).into_iter().filter(|it| names.contains(&it.view.name()))
    {
        let Some(name) = &view.service else { continue };
        match change {
            Change::Correction => {
                spec.services
                    .entry(name.clone())
                    .and_modify(|service| service.corrections.extend([view.code]));
            }
            Change::Setting(setting) => setting.take(&mut spec, name),
            Change::Image(image) => spec = images::with_image(spec, name, image)?,
            Change::Manifest => spec = manifests::upgraded(state, &spec, name)?,
            Change::Rebuild => {}
        }
    }
    Ok(Parsed { spec, places: Places::default() })
}

/// What new containers cost the clients of a service.
fn restart_cost(state: &State, name: &Name) -> Cost {
    let has_clients = state.services.get(name).is_some_and(|row| {
        let policy = policy_of(row);
        !(policy.sidecar || policy.auxiliary || row.stopped) && jobs::policy(row).is_none()
    });
    match Vec::from_iter(state.members_of(name).into_values())[..] {
        [(only, _)] if has_clients && !starts_first(state, only) => Cost::Outage,
        _ => Cost::RollingRestart,
    }
}

/// What another image costs the clients of a service.
#[must_use]
pub fn image_cost(state: &State, name: &Name) -> Cost {
    match state.services.get(name) {
        Some(row) if policy_of(row).needs_one_image => Cost::Outage,
        _ => restart_cost(state, name),
    }
}
