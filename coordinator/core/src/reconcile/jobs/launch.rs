//! Places, renders and starts the member of a run in one command, so that it belongs to exactly one revision.

use std::sync::Arc;

use muster_model::ids::{LogIndex, Name, Revision};
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::plan::SharedVolume;
use muster_model::reason::Reason;
use muster_model::time::Timestamp;

use super::reason;
use crate::apply::apply;
use crate::facts::{has_secrets, jobs, layout_of};
use crate::images::honours_pins;
use crate::kinds::Rehearsal;
use crate::placement::scheduler::choose;
use crate::plan::draft::Source;
use crate::reconcile::reason::unplaceable;
use crate::state::command::{Act, Command, CommandKind, LogMeta};
use crate::state::{JobChange, Rendering, Service, State};

/// The slot of every run.
const SLOT: u32 = 1;

/// The acts that start the requested run, or why it cannot start yet.
pub fn launch(state: &State, name: &Name, now: Timestamp) -> Result<Vec<Act>, Reason> {
    let unready = reason::awaiting_configuration;
    let service = state.services.get(name).ok_or_else(unready)?;
    let (parent, policy) = service.parent.as_ref().zip(jobs::policy(service)).ok_or_else(unready)?;
    let owner = state.services.get(&parent.owner).ok_or_else(unready)?;
    let source = jobs::source(state, &parent.owner, &parent.role).filter(|(_, spec)| *spec == *service.spec);
    let revision = policy.one_off.or_else(|| Some(source?.0)).ok_or_else(unready)?;
    if !has_secrets(state, name) {
        return Err(reason::awaiting_secrets(&parent.owner));
    }
    let pin = policy.inherited_image.as_deref().map(|image| match Rehearsal::of(&service.spec) {
        Some(rehearsal) => Ok(Some(rehearsal.pin.clone())),
        None => pin_of(state, owner, image, revision),
    });
    let pin = pin.transpose()?.flatten();
    let layout = layout_of(name, service).ok_or_else(unready)?;
    let choice = choose(state, name, &layout, SLOT).map_err(|why| unplaceable(name, why))?;

    let member = state.next_member;
    let release = policy.before_rollout.then(|| jobs::release(owner, &service.spec));
    let earlier = state.members_of(name).into_values();
    let mut acts: Vec<Act> = earlier.map(|(old, _)| super::retire(old, "the next run starts")).collect();
    let (host, addresses, blocks) = (choice.host, choice.addresses, choice.blocks);
    acts.push(Act::Place { slot: SLOT, member, host, addresses, blocks, joins_existing: false });
    acts.push(Act::Job(JobChange::Launch { member, revision, release, pin }));

    let mut placed = state.clone();
    let what = CommandKind::Service { service: name.clone(), seen: LogIndex(u64::MAX), acts: acts.clone() };
    let applied = apply(&mut placed, &Command::internal(what), LogMeta { index: state.index, at: now });
    applied.map_err(|why| unplaceable(name, why))?;
    let source = Source::new(&placed, name, service.revision)
        .ok_or_else(|| reason::awaiting_secrets(&parent.owner))?;
    let draft = placed.members.get(&member).and_then(|row| source.draft(member, row)).ok_or_else(unready)?;
    let rendering = with_existing_volumes(state, draft.render(draft.inputs()).ok_or_else(unready)?);
    acts.extend([Act::Render { member, rendering }, Act::Start { member }]);
    Ok(acts)
}

/// The owner's pin of the image, so that a job runs exactly the content that the members get.
fn pin_of(state: &State, owner: &Service, image: &str, revision: Revision) -> Result<Option<Pin>, Reason> {
    let is_pinned = state.pins_images() && state.hosts.keys().any(|host| honours_pins(state, host));
    match owner.pins.get(image, revision) {
        Some(Content::Unresolved { problem: Some(problem) }) => Err(reason::awaiting_image(image, problem)),
        Some(content) if content.id().is_some() => {
            Ok(Some(Pin { image: image.to_owned(), content: content.clone() }))
        }
        _ if is_pinned => Err(reason::awaiting_image(image, "resolving")),
        _ => Ok(None),
    }
}

/// A volume that the new revision adds exists only after the rollout, so a job before the rollout cannot wait for it.
fn with_existing_volumes(state: &State, mut rendering: Rendering) -> Rendering {
    let exists = |shared: &SharedVolume| {
        let owner = state.members.get(&shared.owner).filter(|owner| owner.pending.is_some());
        let present = owner.and_then(|owner| owner.rendering.as_ref());
        present
            .is_none_or(|present| present.rendered.volumes.iter().any(|volume| volume.name == shared.volume))
    };
    Arc::make_mut(&mut rendering.rendered).options.shared_volumes.retain(exists);
    rendering.container_hash = rendering.rendered.container_hash();
    rendering.hash = Rendering::hash(&rendering.rendered, rendering.guard.as_deref());
    rendering
}
