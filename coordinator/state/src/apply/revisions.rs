//! Deploys, rollbacks, and the history of revisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::ids::{LogIndex, Name, Revision};
use muster_model::image::query::Pin;
use muster_model::time::Timestamp;
use muster_model::view::RevisionCause;

use super::{PLATFORM, Refusal, claims, event, images, platform, reason, refusals, unfit, unknown};
use crate::model::rollback::Scope;
use crate::state::command::{Command, CommandKind, LogMeta, Rejected};
use crate::state::format::{FORMAT_4, FORMAT_5};
use crate::state::{Creation, RevisionRecord, State};

muster_model::reasons! {
    "deploy-outdated" fn outdated(app: &Name) =>
        "a deploy that started after this one has already updated {app}; nothing was changed: to replace it, deploy again";
}

/// Records the revisions that a command has created.
pub fn record(state: &mut State, command: &Command, meta: LogMeta) {
    let is_upgrade = matches!(command.what, CommandKind::RaiseFormat { .. });
    for row in state.services.values_mut() {
        let (cause, commit) = row.history.next.take().unwrap_or_default();
        let is_due =
            state.format >= FORMAT_4 && (is_upgrade || row.version == meta.index) && row.parent.is_none();
        if is_due && row.history.get(row.revision).is_none() {
            let actor = command.actor.as_deref().unwrap_or(PLATFORM).to_owned();
            let created = (!is_upgrade).then_some(Creation { index: meta.index, at: meta.at, actor });
            let image = row.spec.image().map(str::to_owned);
            row.history.push(row.revision, RevisionRecord { created, cause, image, commit, served: false });
        }
    }
}

/// An app that has the content already gets no new revision, but its cancelled update resumes.
pub fn deploy(
    state: &mut State,
    pins: &BTreeMap<Name, Pin>,
    commits: &BTreeMap<Name, String>,
    began: Option<Timestamp>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let mut spec = (**state.spec().ok_or(Rejected::NotInitialised)?).clone();
    let mut changed = BTreeMap::new();
    let began = (state.format >= FORMAT_5).then(|| began.unwrap_or(meta.at).min(meta.at));
    for (name, pin) in pins {
        if state.services.get(name).is_some_and(|row| row.history.deploy_began > began) {
            return Err(unfit(&outdated(name)));
        }
        let app = spec
            .services
            .get_mut(name)
            .filter(|app| app.is_deployable())
            .ok_or_else(|| unknown("app with `build`", name))?;
        if state.services.get(name).and_then(|row| row.content_at(row.revision)) != Some(&pin.content) {
            app.settings.insert("image".to_owned(), pin.image.as_str().into());
            changed.insert(name.clone(), pin.clone());
        }
    }
    images::apply_spec(state, (&Arc::new(spec), &Arc::from(""), None), &changed, meta)?;
    for (name, row) in state.services.iter_mut().filter(|(name, _)| pins.contains_key(*name)) {
        (row.held, row.version, row.history.deploy_began) = (None, meta.index, began);
        row.history.next = Some((RevisionCause::Deploy, commits.get(name).cloned()));
    }
    Ok(())
}

pub fn undo_deploy(
    state: &mut State,
    name: &Name,
    deploy: LogIndex,
    to: Revision,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let current = state.services.get(name).filter(|row| row.history.deploy(row.revision) == Some(deploy));
    let Some(since) = current.and_then(|row| Some(row.history.get(row.revision)?.created.as_ref()?.at))
    else {
        return Ok(());
    };
    super::statements::request(state, name, since);
    roll_back(state, name, Some(to), Scope::Image, meta)
}

/// Makes an earlier revision's spec the newest revision, also in the platform's spec; by default the previous one's.
pub fn roll_back(
    state: &mut State,
    name: &Name,
    to: Option<Revision>,
    scope: Scope,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let row = state.services.get(name).ok_or_else(|| unknown("service", name))?;
    let to = to.or_else(|| row.previous.keys().next_back().copied());
    let found = to.and_then(|to| Some((to, state.restored(name, to, scope)?)));
    let (to, spec) = found.ok_or_else(|| unfit(&refusals::no_such_earlier_revision(name)))?;
    let row = state.services.get_mut(name).ok_or_else(|| unknown("service", name))?;
    let served = row.served();
    if row.pins.restore(to, row.revision.next(), served.as_ref()) {
        platform::add_revision(row, &spec, meta.index);
    } else {
        platform::set_spec(row, &spec, meta.index);
    }
    let revision = row.revision;
    row.rolled_back = Some(revision);
    row.history.next = Some((RevisionCause::Rollback { to }, None));
    if let Some(platform) =
        state.platform.as_mut().filter(|platform| platform.spec.services.contains_key(name))
    {
        Arc::make_mut(&mut platform.spec).services.insert(name.clone(), spec);
        platform.spec_index = meta.index;
    }
    claims::refresh(state, meta);
    event(state, meta, name.as_str(), &reason::spec_rolled_back(revision));
    Ok(())
}
