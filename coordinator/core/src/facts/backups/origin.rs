//! Which backups a service's present data descends from.
//!
//! This is a record of the service, so it shares the fate of the data: a removal or a swap ends it, a kept set brings it
//! back, and a recovered platform starts without it.

use muster_model::ids::{MemberId, Name};
use serde::{Deserialize, Serialize};

use crate::kinds::backup::{has_volumes_of, method};
use crate::model::backup::Method;
use crate::state::command::Act;
use crate::state::format::FORMAT_4;
use crate::state::{Service, State};

const RECORD: &str = "backup-origin";

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// See [`crate::state::Lineage::origin`].
    origin: String,
    /// The number of [`sole_holders`], and the newest of them. Ids only grow, so these two identify them all.
    holders: usize,
    newest: Option<MemberId>,
}

fn read(service: &Service) -> Option<Record> {
    serde_json::from_str(service.records.get(RECORD)?).ok()
}

/// The members whose replacements start empty. A new member of a database copies the data from the others.
fn sole_holders(state: &State, name: &Name) -> Vec<MemberId> {
    match state.services.get(name).and_then(|row| method(&row.spec)) {
        Some(Method::Volumes) => state.members_of(name).into_values().map(|(id, _)| id).collect(),
        _ => Vec::new(),
    }
}

/// The origin that was last recorded for a service, even if it has lost data since.
#[must_use]
pub fn recorded(service: &Service) -> Option<String> {
    read(service).map(|record| record.origin)
}

/// The origin of the service's data, unless a volume of that origin is gone.
#[must_use]
pub fn present(state: &State, name: &Name) -> Option<String> {
    let service = state.services.get(name)?;
    let Record { origin, holders, newest } = read(service)?;
    let left = sole_holders(state, name).into_iter().filter(|id| Some(*id) <= newest).count();
    let last = state.backups.get(name)?.lineages.iter().rfind(|lineage| lineage.origin() == origin);
    (left == holders && last.is_none_or(|last| has_volumes_of(name, &service.spec, &last.spec)))
        .then_some(origin)
}

/// Whether an app has lost a volume since its origin was recorded.
#[must_use]
pub fn is_broken(state: &State, name: &Name) -> bool {
    state.services.get(name).and_then(read).is_some() && present(state, name).is_none()
}

/// Records that the present members hold data of this origin; absent if that is known.
#[must_use]
pub fn record(state: &State, name: &Name, origin: &str) -> Option<Act> {
    let members = sole_holders(state, name);
    let record =
        Record { origin: origin.to_owned(), holders: members.len(), newest: members.into_iter().max() };
    let is_new = state.format >= FORMAT_4 && read(state.services.get(name)?).as_ref() != Some(&record);
    is_new.then(|| Act::Record { key: RECORD.to_owned(), value: serde_json::json!(record).to_string() })
}
