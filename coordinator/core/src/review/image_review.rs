//! The image part of `muster plan`: new content under a tag, missing images, and agents that are too old.

use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::image::pin::{Content, ImageProblem, PINS_FEATURE};
use muster_model::image::query::{ImagePlan, Pin};
use muster_model::image::reference::Reference;
use muster_model::image::volumes;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::time::Timestamp;
use muster_model::view::ChangeView;
use muster_spec::Places;

use crate::images::pinning::running;
use crate::images::{Need, Survey, needs};
use crate::kinds::mounted_paths;
use crate::review::dry_run::trial;
use crate::state::State;

/// The only kind whose services follow their tag at an apply. Restarting a database is the operator's decision.
const FOLLOWS_TAG: &str = "app";

/// An image with the result of its lookup.
#[derive(Debug, Clone)]
pub struct Reviewed {
    pub need: Need,
    /// What its name stands for now.
    pub found: Result<Content, ImageProblem>,
}

/// The image of each service's newest revision after a spec is applied.
#[must_use]
pub fn needs_after(state: &State, spec: &Arc<PlatformSpec>, now: Timestamp) -> Vec<Need> {
    let after = trial(state, spec, now);
    let newest = |need: &Need| {
        let members = after.members_of(&need.service).into_values();
        let mut renderings =
            members.filter_map(|(_, member)| member.pending.as_ref().or(member.rendering.as_ref()));
        renderings.any(|rendering| rendering.rendered.image == need.image)
    };
    let mut found: Vec<Need> = Vec::new();
    for mut need in needs(&after).into_iter().filter(newest) {
        let Some(service) = after.services.get(&need.service).filter(|row| row.internal.is_none()) else {
            continue;
        };
        need.revision = service.revision;
        need.pinned = service.pins.get(&need.image, service.revision).cloned();
        if !found.contains(&need) {
            found.push(need);
        }
    }
    found
}

fn old_agents(state: &State) -> Option<String> {
    let old = state.hosts.values().filter(|host| !host.facts.supports(PINS_FEATURE));
    let names: Vec<&str> = old.filter(|host| host.boot.is_some()).map(|host| host.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Why new content under the same name cannot be rolled out: an older agent would take the member for unchanged.
#[must_use]
pub fn upgrade_refusal(state: &State, image: &str) -> Option<(String, &'static str)> {
    let message =
        format!("{image} has new content, which the agent on {} is too old to roll out", old_agents(state)?);
    Some((message, "upgrade it with `muster upgrade`, or give the image a new tag"))
}

/// Turns the lookups for a spec into pins, changes and warnings.
#[must_use]
pub fn review(
    state: &State,
    survey: &Survey,
    (spec, places): (&PlatformSpec, &Places),
    all: &[Reviewed],
) -> ImagePlan {
    let mut plan = ImagePlan { settings: spec.images.clone(), ..ImagePlan::default() };
    for Reviewed { need, found } in all {
        let Need { service, image, .. } = need;
        let pinned = need.pinned.as_ref().filter(|_| need.is_resolved());
        let pin =
            |content: &Content| (service.clone(), Pin { image: image.clone(), content: content.clone() });
        plan.warnings.extend(diverged(state, survey, need));
        match (pinned, found) {
            // The leader is about to adopt what its members run.
            (None, _) if running(state, survey, need).next().is_some() => {}
            (None, Ok(content)) => plan.pins.extend([pin(content)]),
            (None, Err(problem)) => drop(plan.missing.insert(image.clone(), problem.clone())),
            (Some(pinned), Err(problem)) if !problem.registry.is_empty() => {
                plan.unchecked.extend(needs_lookup(spec, need).then(|| service.clone()));
                plan.warnings.push(format!(
                    "{service}: {image} was not checked for new content and stays at {}: {problem}",
                    pinned.short()
                ));
            }
            (Some(Content::Local { fingerprint, .. }), Err(problem))
                if survey.content(fingerprint).is_none() =>
            {
                plan.missing.insert(image.clone(), problem.clone());
            }
            (Some(pinned), Ok(content)) if !survey.is_same(pinned, content) => {
                if !follows_tag(spec, service) || is_of_release(spec, image, content) {
                    plan.warnings.push(format!(
                        "{service}: {image} has new content; roll it out with `muster service update {service} --image {image}`"
                    ));
                } else if let Some((message, help)) = upgrade_refusal(state, image) {
                    plan.refusals.push(places.diagnostic(
                        &format!("services.{service}.image"),
                        message,
                        help,
                    ));
                } else {
                    plan.pins.extend([pin(content)]);
                    plan.changes.push(ChangeView {
                        mark: "+/-".to_owned(),
                        what: format!("service {service}: content of {image}"),
                        from: Some(pinned.short()),
                        to: Some(content.short()),
                    });
                }
            }
            (Some(_), _) => {}
        }
    }
    for one in all.iter().filter(|one| follows_tag(spec, &one.need.service)) {
        review_volumes(state, survey, spec, one, &mut plan);
    }
    plan.warnings.extend(plan.unmounted.clone());
    let pulls = all.iter().any(|one| matches!(one.found, Ok(Content::Registry { .. })));
    if let Some(hosts) = old_agents(state).filter(|_| pulls || !plan.missing.is_empty()) {
        plan.warnings.push(format!(
            "the agent on {hosts} cannot pull or copy images; upgrade it with `muster upgrade`"
        ));
    }
    plan
}

/// Names the `VOLUME` paths that an app is not going to mount, and those whose files its next container loses.
fn review_volumes(state: &State, survey: &Survey, spec: &PlatformSpec, one: &Reviewed, plan: &mut ImagePlan) {
    let name = &one.need.service;
    let unmounted = |spec: Option<&ServiceSpec>, content: Option<&Content>| {
        Some(volumes::unmounted(survey.volumes(content?)?, &mounted_paths(spec?)?))
    };
    let next = unmounted(spec.services.get(name), one.found.as_ref().ok().or(one.need.pinned.as_ref()));
    plan.has_unknown_volumes |= next.is_none();
    plan.unmounted.extend(next.iter().flatten().map(|path| volumes::warning(name, path)));
    let present =
        state.services.get(name).and_then(|row| unmounted(Some(&row.spec), row.content_at(row.revision)));
    for path in present.iter().flatten().filter(|path| next.as_ref().is_none_or(|next| !next.contains(path)))
    {
        plan.unmounted.push(format!(
            "{name}: the files at {path} are in no volume of the spec, so its new containers start without them; they go to \
             kept data (`muster data ls`), and `muster data restore` puts them into a volume at that path"
        ));
    }
}

/// Each release publishes new content, but upgrading Muster must restart nothing.
fn is_of_release(spec: &PlatformSpec, image: &str, content: &Content) -> bool {
    let is_own = Reference::parse(image).own_name().is_some();
    is_own && spec.images.registry.is_none() && matches!(content, Content::Registry { .. })
}

/// Whether an apply without a lookup could miss a new version of the operator's code.
#[must_use]
pub fn needs_lookup(spec: &PlatformSpec, need: &Need) -> bool {
    need.is_resolved() && follows_tag(spec, &need.service) && Reference::parse(&need.image).is_movable()
}

/// Whether an apply rolls out new content under the service's tag.
#[must_use]
pub fn follows_tag(spec: &PlatformSpec, service: &Name) -> bool {
    spec.services.get(service).is_some_and(|written| written.kind.as_str() == FOLLOWS_TAG)
}

/// Members that ran other content than their peers when the revision was pinned keep it until they are re-created.
fn diverged(state: &State, survey: &Survey, need: &Need) -> Vec<String> {
    let Some(Content::Local { fingerprint, architecture }) = &need.pinned else { return Vec::new() };
    let differs = running(state, survey, need).filter(|(member, runs)| {
        let fits = state.hosts.get(&member.host).is_some_and(|host| host.facts.architecture == *architecture);
        fits && runs != fingerprint && member.pending.is_none() && member.seen().is_some()
    });
    let warning = |slot| {
        format!(
            "{slot} runs different content of {} than its revision; fix it with `muster service restart {slot}`",
            need.image
        )
    };
    differs.map(|(member, _)| warning(&member.slot)).collect()
}
