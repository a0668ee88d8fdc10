//! Which backups may be deleted from the repository.

use muster_model::ids::Name;
use muster_model::time::Timestamp;

use super::{is_being_restored, origin, policy, writable_lineage};
use crate::state::{Lineage, ServiceBackups, State};

/// The closed lineages that may be deleted from the repository, as (service, lineage).
#[must_use]
pub fn expired_lineages(state: &State, now: Timestamp) -> Vec<(Name, String)> {
    let expired = state.backups.iter().flat_map(|(name, row)| {
        let is_expired = move |lineage: &&Lineage| {
            (lineage.discarded || is_obsolete(state, name, row, lineage, now))
                && !is_being_restored(state, name, &lineage.id)
        };
        row.lineages.iter().filter(is_expired).map(move |lineage| (name.clone(), lineage.id.clone()))
    });
    expired.collect()
}

/// Whether later backups of the same data cover the whole retention, and the open lineage has a verified backup or,
/// without verification, any backup.
fn is_obsolete(state: &State, name: &Name, row: &ServiceBackups, lineage: &Lineage, now: Timestamp) -> bool {
    let Some((policy, open)) = policy(state, name).zip(writable_lineage(state, name)) else { return false };
    let is_old = |at: Timestamp| now.since(at) > policy.retention;
    let mut later = row.lineages.iter().filter(|it| it.id > lineage.id && it.origin() == lineage.origin());
    let is_proven = row.last_verified().is_some_and(|verified| verified.lineage == open.id)
        || policy.verify.is_none() && open.oldest.is_some();
    open.origin() == lineage.origin()
        && is_proven
        && lineage.closed.is_some_and(is_old)
        && later.any(|it| it.oldest.is_some_and(is_old))
        && protected_backups(row, &lineage.id).next().is_none()
}

/// The closed lineages in `repository` that have backups of data which the service no longer has, oldest first.
#[must_use]
pub fn retained_lineages<'a>(state: &'a State, name: &Name, repository: &str) -> Vec<&'a Lineage> {
    let present = origin::present(state, name);
    let all = state.backups.get(name).into_iter().flat_map(|row| &row.lineages);
    all.filter(|it| it.closed.is_some() && it.oldest.is_some() && !it.discarded && it.is_in(repository))
        .filter(|it| Some(it.origin()) != present.as_deref())
        .collect()
}

/// The ids of a lineage's backups that must not expire: the last verified one, and those being verified.
pub fn protected_backups<'a>(row: &'a ServiceBackups, lineage: &'a str) -> impl Iterator<Item = &'a String> {
    let verified = row.last_verified().map(|result| (&result.lineage, &result.backup));
    let running =
        row.verify_run.as_ref().and_then(|run| Some((&run.source.lineage, run.source.backup.as_ref()?)));
    let queued =
        row.verify_request.as_ref().and_then(|it| it.backup.as_ref()).map(|it| (&it.lineage, &it.id));
    [verified, running, queued].into_iter().flatten().filter(move |(of, _)| *of == lineage).map(|(_, id)| id)
}
