//! Names the earlier changes that a spec would revert, as when it is applied from an outdated copy of the file.

use muster_model::ids::{Name, Revision};
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::time::Timestamp;
use muster_model::view::{ChangeView, PlanView};

use crate::describe::changes::{differences, shown};
use crate::state::{Service, State};

pub fn review(state: &State, spec: &PlatformSpec, now: Timestamp, view: &mut PlanView) {
    let warning = |(name, written)| last_reverted(name, state.services.get(name)?, written, now);
    view.warnings.extend(spec.services.iter().filter_map(warning));
}

/// Its values are not hidden, so only their paths may be shown.
fn changes(old: &ServiceSpec, new: &ServiceSpec) -> Vec<ChangeView> {
    let mut found = Vec::new();
    differences(("~", &[]), "", &shown(old), &shown(new), &mut found);
    found
}

fn last_reverted(name: &Name, row: &Service, written: &ServiceSpec, now: Timestamp) -> Option<String> {
    if *row.spec == *written {
        return None;
    }
    let planned = changes(&row.spec, written);
    row.previous.iter().rev().find_map(|(before, old)| {
        let revision: Revision = before.next();
        let made = changes(old, row.spec_at(revision)?);
        let is_reverted = |made: &&ChangeView| {
            planned.iter().any(|it| (&it.what, &it.from, &it.to) == (&made.what, &made.to, &made.from))
        };
        let fields = Vec::from_iter(made.iter().filter(is_reverted).map(|it| format!("`{}`", it.what)));
        let created = row.history.get(revision)?.created.as_ref().filter(|_| !fields.is_empty())?;
        let (fields, actor, age) = (fields.join(", "), &created.actor, now.since(created.at));
        Some(format!(
            "{name}: this reverts the change of {fields} that {actor} made {age} ago, in revision {revision}"
        ))
    })
}
