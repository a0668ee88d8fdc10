//! A service's history, and the plan of a rollback.

use std::collections::BTreeSet;

use muster_model::ids::{Name, Revision};
use muster_model::time::Timestamp;
use muster_model::view::{ChangeView, HistoryView, RevisionView, RollbackView};

use crate::describe::changes;
use crate::facts::backends::serves;
use crate::facts::revisions::{differs, has_served, last_good};
use crate::facts::{served, service_facts, soak};
use crate::kind::reason::slots_unfilled;
use crate::kind::why_not_ready;
use crate::model::rollback::Scope;
use crate::placement::scheduler::not_allowed;
use crate::reconcile::rollback_of;
use crate::state::{Host, OperationKind, Service, State};

/// The revisions of a service that are recorded or stored.
#[must_use]
pub fn history(state: &State, name: &Name, row: &Service, now: Timestamp) -> HistoryView {
    let all: BTreeSet<Revision> =
        row.history.revisions().chain(row.previous.keys().copied()).chain([row.revision]).collect();
    let hosts =
        state.hosts.values().filter(|host| host.works() && not_allowed(&row.spec.place, host).is_none());
    HistoryView {
        revisions: all.into_iter().rev().map(|number| revision(row, number)).collect(),
        rolled_out: is_rolled_out(state, name, row),
        held: row.is_held(),
        deployable: row.spec.is_deployable(),
        hosts: hosts.map(|host| (host.name.clone(), host.facts.architecture.clone())).collect(),
        mounts: crate::kinds::mounted_paths(&row.spec),
        at: Some(now),
        unready: unready(state, name, row, now),
        cancelling: state.statements.get(name).is_some_and(|cleanup| cleanup.remaining.is_none()),
        abandoned: crate::describe::warnings::abandoned_statements(state, name).collect(),
    }
}

fn unready(state: &State, name: &Name, row: &Service, now: Timestamp) -> Vec<String> {
    let Some(facts) = service_facts(state, name, now).filter(|_| !row.stopped) else { return Vec::new() };
    let of_members = facts.members.iter().filter_map(|member| {
        let stored = state.members.get(&member.member)?;
        if !serves(state, stored) {
            return Some(why_not_ready(&facts, member).to_string());
        }
        soak::is_unstable(stored, now)
            .then(|| format!("{} exited less than {} ago", stored.slot, soak::AFTER_EXIT))
    });
    let (filled, slots) = (facts.members.len(), facts.slots);
    of_members.chain((filled < slots as usize).then(|| slots_unfilled(filled, slots).to_string())).collect()
}

fn revision(row: &Service, revision: Revision) -> RevisionView {
    let (record, spec) = (row.history.get(revision).cloned().unwrap_or_default(), row.spec_at(revision));
    let changed = row.spec_at(Revision(revision.0.saturating_sub(1))).zip(spec).map(|(old, new)| {
        let (old, new) = (changes::shown(old), changes::shown(new));
        old.keys()
            .chain(new.keys())
            .filter(|key| old.get(*key) != new.get(*key))
            .cloned()
            .collect::<BTreeSet<_>>()
    });
    RevisionView {
        revision,
        index: record.created.as_ref().map(|created| created.index),
        at: record.created.as_ref().map(|created| created.at),
        actor: record.created.map(|created| created.actor),
        cause: record.cause,
        image: record.image.or_else(|| spec?.image().map(str::to_owned)),
        commit: record.commit,
        served: has_served(row, revision),
        reverted: row.history.is_reverted(revision),
        restorable: row.previous.contains_key(&revision),
        changed: changed.into_iter().flatten().collect(),
    }
}

fn is_rolled_out(state: &State, name: &Name, row: &Service) -> bool {
    let is_current = |(name, row): (&Name, &Service)| {
        let members = state.members_of(name).into_values();
        let mut reachable =
            members.filter(|(_, member)| state.hosts.get(&member.host).is_some_and(Host::works));
        reachable.all(|(_, member)| member.rendering.as_ref().is_some_and(|it| it.revision == row.revision))
    };
    row.stopped
        || state.holder(name).is_none_or(|(_, operation)| !operation.kind.is_rollout())
            && served::revision(state, name) == Some(row.revision)
            && state.family(name).filter(|(_, row)| served::is_tracked(row)).all(is_current)
}

/// What a rollback would do, by default to the last revision that served.
///
/// # Errors
/// There is no such revision.
pub fn rollback(
    state: &State,
    name: &Name,
    row: &Service,
    to: Option<Revision>,
    scope: Scope,
) -> Result<RollbackView, String> {
    let mut view =
        RollbackView { from: row.revision, to: None, resumes: false, changes: Vec::new(), notes: Vec::new() };
    let usual = match rollback_of(state, name) {
        OperationKind::RollbackTo { revision, .. } => Some(revision),
        _ => row.previous.keys().next_back().copied(),
    };
    let to = match to {
        Some(to) => to,
        // A repeated command, or one after an automatic rollback, must not go further back.
        None if row.rolled_back == Some(row.revision) => {
            view.resumes = !is_rolled_out(state, name, row);
            let undo =
                served::revision(state, name).filter(|to| view.resumes && differs(state, name, *to, scope));
            let further = last_good(state, name, row.revision, scope);
            let advice = undo
                .map(|to| format!("; if it does not start, undo it with `--to {to}`"))
                .or_else(|| further.map(|to| format!("; to go further back, pass `--to {to}`")));
            view.notes.push(format!(
                "revision {} is already a rollback{}",
                row.revision,
                advice.unwrap_or_default()
            ));
            return Ok(view);
        }
        None => {
            let usual = usual.ok_or("it has no earlier revision")?;
            let to = last_good(state, name, usual, scope)
                .or_else(|| (!differs(state, name, usual, scope)).then_some(usual));
            to.ok_or_else(|| format!("no earlier revision has served; choose one from `muster service history {name}` with `--to`"))?
        }
    };
    let spec = state.restored(name, to, scope);
    let spec = spec.ok_or_else(|| {
        format!("{to} is not one of the earlier revisions that are kept; see `muster service history {name}`")
    })?;
    view.to = differs(state, name, to, scope).then_some(to);
    changes::fields(state, name, &row.spec, &spec, &mut view.changes);
    let [old, new] =
        [row.revision, to].map(|revision| row.content_at(revision).map(|content| content.short()));
    if spec.image() == row.spec.image() && old != new {
        view.changes.push(ChangeView {
            mark: String::new(),
            what: format!("service {name}: content of the image"),
            from: old,
            to: new,
        });
    }
    view.changes.iter_mut().for_each(|change| "~".clone_into(&mut change.mark));
    view.notes = notes(state, name, row, to, scope);
    view.notes.extend(crate::review::data_review::of_rollback(state, name, &spec));
    Ok(view)
}

fn notes(state: &State, name: &Name, row: &Service, to: Revision, scope: Scope) -> Vec<String> {
    let mut notes = Vec::new();
    if has_served(row, to) == Some(false) {
        notes.push(format!("revision {to} never served"));
    }
    if scope == Scope::Restricted && state.restored(name, to, scope) != state.restored(name, to, Scope::All) {
        notes.push(
            "the present access restrictions stay; an admin can pass `--remove-restrictions` to roll them back too"
                .to_owned(),
        );
    }
    if !differs(state, name, to, Scope::Image) {
        let other = last_good(state, name, to, Scope::Image);
        notes.extend(
            other.map(|other| format!("the image stays the same; for the previous one, pass `--to {other}`")),
        );
    }
    notes
}
