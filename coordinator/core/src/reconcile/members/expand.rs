//! Creates and updates child services, and removes services that no longer have an owner.

use crate::facts::policy_of;
use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use crate::facts::{backups, jobs, kind_of};
use crate::kinds::{self, backup::is_backup};
use crate::reconcile::fenced;
use crate::state::command::{Act, Command, CommandKind};
use crate::state::{SERVED_IMAGE, Service, ServiceParent, State};

/// One command per child that is missing, differs, or is no longer wanted.
pub fn expand(state: &State) -> Vec<Command> {
    let mut commands = Vec::new();
    for (name, service) in &state.services {
        if service.parent.is_none() && service.removing.is_none() {
            children(state, name, &mut commands);
        }
        let drill_ended = service
            .internal
            .is_some_and(|id| state.operations.get(&id).is_none_or(|operation| operation.outcome.is_some()));
        if drill_ended && service.removing.is_none() {
            commands.extend(fenced(state, name, vec![Act::MarkRemoved { destroy: true }]));
        }
    }
    commands
}

fn children(state: &State, owner: &Name, commands: &mut Vec<Command>) {
    let Some(service) = state.services.get(owner) else { return };
    if kind_of(service).is_none() {
        return;
    }
    let mut wanted = Vec::new();
    for child in kinds::children(owner, &service.spec).into_iter().chain(backups::workers(state, owner)) {
        let child = backups::with_image(state, owner, child);
        let Ok(name) = Name::new(format!("{owner}-{}", child.role)) else { continue };
        let row = state.services.get(&name);
        // A job can have had the name of a backup container, or the reverse. It is removed first.
        if row.is_some_and(|row| is_backup(&row.spec) != is_backup(&child.spec)) {
            continue;
        }
        let spec = Arc::new(match row {
            Some(row) if jobs::policy(row).is_some() => {
                jobs::source(state, owner, &child.role).map_or(child.spec, |(_, spec)| spec)
            }
            Some(row) => effective_spec(state, &name, row, child.spec),
            None => child.spec,
        });
        let acts = match row {
            None => {
                let parent = ServiceParent { owner: owner.clone(), role: child.role, order: child.order };
                vec![Act::Create { spec, parent: Some(parent), internal: None }]
            }
            // Never overwrite a top-level service of the same name. The dry run refuses that conflict.
            Some(row) if row.parent.is_some() && *row.spec != *spec => vec![Act::SetSpec { spec }],
            Some(_) => Vec::new(),
        };
        let what = CommandKind::Service { service: name.clone(), seen: state.fence(owner), acts };
        if !matches!(&what, CommandKind::Service { acts, .. } if acts.is_empty()) {
            commands.push(Command::internal(what));
        }
        wanted.push(name);
    }
    for (name, row) in state.children(owner) {
        if !wanted.contains(name) && row.removing.is_none() && !jobs::is_one_off(row) {
            commands.extend(fenced(state, name, vec![Act::MarkRemoved { destroy: is_backup(&row.spec) }]));
        }
    }
}

/// The child's spec as its owner generates it, except for an image or member count that cannot be rolled back.
fn effective_spec(state: &State, name: &Name, part: &Service, mut written: ServiceSpec) -> ServiceSpec {
    if let Some((image, _)) = kept_image(part, &written) {
        written.settings.insert("image".to_owned(), image.into());
    }
    if let Some((setting, count)) = kept_members(state, name, part, &written) {
        written.settings.insert(setting.to_owned(), count.into());
    }
    written
}

/// The member count of a child that cannot shrink to what its owner's spec requests. With fewer slots than members, its
/// quorum would be miscalculated and a lost member would not be replaced. It can still shrink until it is formed.
fn kept_members(
    state: &State,
    name: &Name,
    part: &Service,
    written: &ServiceSpec,
) -> Option<(&'static str, u32)> {
    let highest = *state.members_of(name).last_key_value()?.0;
    let kind = kind_of(part).filter(|_| part.formed)?;
    (highest > kind.layout(name, written).slots).then(|| kind.keeps_members(highest)).flatten()
}

/// The image that a child keeps because the one in its owner's spec may not read its data, with the reason. This lets an
/// owner roll back after its child was upgraded.
#[must_use]
pub fn kept_image<'a>(part: &'a Service, written: &ServiceSpec) -> Option<(&'a str, String)> {
    let served = part.records.get(SERVED_IMAGE)?;
    let image = written.settings.get("image")?.as_str()?;
    let refused = policy_of(part).release_line?.check_images("image", served, image).err()?;
    Some((served.as_str(), refused.message))
}
