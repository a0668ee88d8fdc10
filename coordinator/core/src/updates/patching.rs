//! What `muster patch` has to do: the age of Muster's images, and the hosts' pending packages.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::image::pin::{Content, tag_digits};
use muster_model::image::query::Build;
use muster_model::image::reference::Reference;
use muster_model::packages::Packages;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{BuildView, OwnImageView, ProblemType, ProblemView};

use crate::facts::jobs;
use crate::images::{Need, Survey, needs};
use crate::reconcile::turn_of;
use crate::state::{Host, Member, Rendering, State};
use crate::updates::image_cost;

/// A weekly `muster patch` stays below this.
const PENDING_MAX: Millis = Millis::days(8);
const LISTS_AGE_MAX: Millis = Millis::days(30);

/// The build that a member runs, if it is one of Muster's own images and its host has reported it.
pub(crate) fn build_of<'a>(state: &'a State, member: &Member, rendering: &Rendering) -> Option<&'a Build> {
    let image = &rendering.rendered.image;
    Reference::parse(image).own_name()?;
    let content = state.services.get(&member.slot.service)?.pins.get(image, rendering.revision)?;
    state.hosts.get(&member.host)?.facts.builds.get(&tag_digits(content.id()?))
}

pub(crate) fn problems(state: &State, now: Timestamp) -> Vec<ProblemView> {
    let images =
        state.members.values().filter(|member| member.started && member.is_planned()).filter_map(|member| {
            let rendering =
                member.rendering.as_ref().filter(|_| is_permanent(state, &member.slot.service))?;
            let (image, build) = (&rendering.rendered.image, build_of(state, member, rendering)?);
            build.is_old(now).then(|| {
                (image.as_str(), format!("{image} was built {} days ago", now.since(build.at).in_days()))
            })
        });
    let hosts = state.hosts.values().filter_map(|host| Some((host.name.as_str(), overdue(host, now)?)));
    let problem = |(about, summary)| {
        ProblemView::new(ProblemType::PatchDue, "patch", about, summary, "muster patch".to_owned())
    };
    BTreeMap::from_iter(images.chain(hosts)).into_iter().map(problem).collect()
}

fn overdue(host: &Host, now: Timestamp) -> Option<String> {
    let (name, packages) = (&host.name, host.facts.packages.as_ref()?);
    let days =
        packages.since.map(|since| now.since(since)).filter(|age| *age >= PENDING_MAX).map(Millis::in_days);
    Some(match (days, packages.security) {
        (Some(days), 0) => format!("host {name} has needed a reboot for {days} days"),
        (Some(days), count) => {
            format!("host {name} has had security updates pending for {days} days ({count} now)")
        }
        (None, _) if now.since(packages.listed) < LISTS_AGE_MAX => return None,
        (None, _) => format!(
            "the security updates of host {name} are unknown: apt fails there, or its lists are over 30 days old"
        ),
    })
}

/// A job follows the image of its app, and a drill's writer the latest build.
fn is_permanent(state: &State, service: &Name) -> bool {
    state.services.get(service).is_some_and(|row| row.internal.is_none() && jobs::policy(row).is_none())
}

/// The own image of each service at its newest revision, in the order of an update.
#[must_use]
pub fn own_images(state: &State) -> Vec<Need> {
    let mut found = needs(state);
    found.retain(|need| {
        let newest =
            state.services.get(&need.service).and_then(|row| row.pins.get(&need.image, row.revision));
        let is_own = Reference::parse(&need.image).own_name().is_some();
        is_own && need.is_resolved() && need.pinned.as_ref() == newest && is_permanent(state, &need.service)
    });
    found.sort_by_cached_key(|need| {
        (state.root(&need.service).clone(), state.services.get(&need.service).map(turn_of))
    });
    found
}

/// One of those, without packages. Absent if no host in the survey has its build.
#[must_use]
pub fn view(state: &State, survey: &Survey, need: &Need) -> Option<OwnImageView> {
    let describe = |content: Content| {
        let build = survey.holders(&content).next()?.1.build();
        Some(BuildView { content, build, packages: Packages::new() })
    };
    Some(OwnImageView {
        service: need.service.clone(),
        kind: state.services.get(&need.service)?.spec.kind.clone(),
        image: need.image.clone(),
        cost: image_cost(state, &need.service),
        pinned: describe(need.pinned.clone()?)?,
        latest: survey.named(&need.image).and_then(describe),
    })
}
