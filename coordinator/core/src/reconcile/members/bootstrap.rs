//! Records two permanent facts: that a cluster was formed, and that a member has data. Also records the revision and image
//! with which a service has served, because an older image may not read its data.

use crate::facts::policy_of;
use muster_model::ids::Name;
use muster_model::time::Timestamp;

use crate::facts::{kind_of, layout_of, prerequisites, served, service_facts};
use crate::kind::versions::ReleaseLine;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::format::FORMAT_4;
use crate::state::{Member, SERVED_IMAGE, SERVED_REVISION, Service, State, UPGRADE_IMAGE};

/// One command per service with something to record.
pub fn bootstrap(state: &State, now: Timestamp) -> Vec<Command> {
    let commands = state.services.iter().filter_map(|(name, service)| {
        let mut acts = has_data(state, name, service);
        acts.extend(formed(state, name, service, now));
        acts.extend(served_image(state, name, service));
        acts.extend(served_revision(state, name, service, now));
        acts.extend(cleared(state, name, service));
        fenced(state, name, acts)
    });
    commands.collect()
}

fn has_data(state: &State, name: &Name, service: &Service) -> Vec<Act> {
    if !layout_of(name, service).is_some_and(|layout| layout.has_data) {
        return Vec::new();
    }
    let with_data = state.members_of(name).into_values().filter(|(_, member)| {
        let seen = member.seen().filter(|seen| seen.running);
        !member.has_data && seen.is_some_and(|seen| seen.system_id.is_some() || seen.ready)
    });
    with_data.map(|(member, _)| Act::HasData { member }).collect()
}

/// A revision that its members have shows that it met its prerequisites; the record outlives those members.
fn cleared(state: &State, name: &Name, service: &Service) -> Option<Act> {
    prerequisites::of(service)?;
    let revision = prerequisites::cleared_revision(state, name)?;
    (!service.cleared.contains(&revision)).then_some(Act::Clear { revision })
}

/// A coordinator of 0.2 would not keep the spec of the recorded revision.
fn served_revision(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<Act> {
    let known = service.served().map(|served| served.revision);
    let value = if !served::is_tracked(service) {
        known.map(|_| String::new())?
    } else if state.format >= FORMAT_4 && known != Some(service.revision) {
        let newer = served::serving(state, name, now).filter(|it| Some(it.revision) > known)?;
        format!("{} {}", newer.revision.0, newer.rendered.image)
    } else {
        return None;
    };
    service
        .can_record(SERVED_REVISION, &value)
        .then(|| Act::Record { key: SERVED_REVISION.to_owned(), value })
}

fn formed(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<Act> {
    if service.formed {
        return None;
    }
    let facts = service_facts(state, name, now)?;
    kind_of(service)?.is_formed(&facts).then_some(Act::Formed)
}

/// Records an image once all members serve with it, or once the first does if it cannot be downgraded. The latter does not
/// apply to child services: etcd writes its new format only after all members are upgraded.
fn served_image(state: &State, name: &Name, service: &Service) -> Option<Act> {
    let line = policy_of(service).release_line?;
    let known = service.records.get(SERVED_IMAGE).map(String::as_str);
    let members = state.members_of(name);
    let images: Vec<Option<&str>> = members.values().map(|(_, member)| serves_with(member)).collect();
    let first = *images.first()?;
    let of_all = first.filter(|_| images.iter().all(|image| *image == first));
    let newer =
        |image: &&str| service.parent.is_none() && known.is_none_or(|known| is_one_way(&line, known, image));
    let upgraded = |image: &&str| service.records.get(UPGRADE_IMAGE).is_some_and(|it| it == image);
    let image = of_all.or_else(|| images.iter().copied().flatten().find(|it| newer(it) || upgraded(it)))?;
    (known != Some(image)).then(|| Act::Record { key: SERVED_IMAGE.to_owned(), value: image.to_owned() })
}

/// Whether the update is allowed but the reverse is not.
fn is_one_way(line: &ReleaseLine, from: &str, to: &str) -> bool {
    line.check_images("image", from, to).is_ok() && line.check_images("image", to, from).is_err()
}

/// The member's image, if it is ready and its container matches its rendering.
fn serves_with(member: &Member) -> Option<&str> {
    let rendering = member.rendering.as_ref()?;
    let seen = member.observed.as_ref()?;
    let serves = seen.ready && seen.container_hash == rendering.container_hash;
    serves.then_some(rendering.rendered.image.as_str())
}
