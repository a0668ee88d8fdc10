//! What a plan says about the objects that leave a manifest's `setup`, such as Keycloak's users and their memberships.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::plan::{SetupAsk, SetupStep};
use muster_model::spec::PlatformSpec;
use muster_model::view::PlanView;
use muster_spec::Places;

use crate::kinds::catalog::preview;
use crate::model::program;
use crate::state::State;
use crate::state::format::FORMAT_4;

pub(crate) fn review(state: &State, spec: &PlatformSpec, places: &Places, view: &mut PlanView) {
    let Some(present) = state.spec() else { return };
    for (name, _) in spec.services.iter().filter(|(name, new)| present.services.get(*name) != Some(*new)) {
        let Some(new) = setup(spec, name) else { continue };
        if new.ledger.is_some() && state.format < FORMAT_4 {
            let message =
                format!("the manifest of `{name}` needs Muster 0.3.0 or later on every coordinator");
            let help = "finish the upgrade first; `muster upgrade` lists the steps";
            view.refusals.push(places.diagnostic(&format!("services.{name}"), message, help));
        }
        let lines = setup(present, name).map(|old| warnings(&old, &new)).unwrap_or_default();
        view.warnings.extend(lines.iter().map(|line| format!("{name}: {line}")));
    }
}

fn setup(platform: &PlatformSpec, name: &Name) -> Option<SetupAsk> {
    let spec = platform.services.get(name).filter(|spec| program::of(spec).is_some_and(|it| it.setup))?;
    preview(name, spec, platform).ok()?.first()?.setup().cloned()
}

fn revokes(setup: &SetupAsk) -> bool {
    setup.ledger.as_ref().is_some_and(|ledger| ledger.revoke)
}

fn warnings(old: &SetupAsk, new: &SetupAsk) -> Vec<String> {
    let listed: BTreeSet<&String> = new.steps.iter().map(|step| &step.name).collect();
    let removed = old.steps.iter().filter(|step| step.create.is_some() && !listed.contains(&step.name));
    let mut lines: Vec<String> =
        removed.map(|step| format!("{} leaves the spec{}", step.name, consequence(step, old, new))).collect();
    if revokes(new) && !revokes(old) && old.ledger.is_some() {
        lines.push(
            "`revoke` also revokes what Muster created and an earlier apply removed from the spec".to_owned(),
        );
    }
    if old.ledger.is_none() && new.ledger.as_ref().is_some_and(|ledger| !ledger.adopt) {
        let line = "the previous manifest did not record what Muster created, so `revoke` does not cover what exists \
                    already; to include everything that the spec lists, apply once with `adopt: true`";
        lines.push(line.to_owned());
    }
    lines
}

fn consequence(step: &SetupStep, old: &SetupAsk, new: &SetupAsk) -> &'static str {
    match old.ledger.as_ref().filter(|_| !step.record.is_empty() && new.ledger.is_some()) {
        None => ", but keeps its access; delete or disable it in the program's console",
        Some(_) if !revokes(new) => {
            ", but keeps its access; set `revoke: true`, or remove it in the program's console"
        }
        Some(ledger) if ledger.adopt => " and will be revoked",
        Some(_) => {
            " and will be revoked, unless an administrator or Muster 0.2 created it and it was never adopted"
        }
    }
}
