//! Images with known security defects, and the services that run them. The sources are in docs/reference/advisories.md.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::image::reference::Reference;
use muster_model::spec::ServiceSpec;

use crate::model::program;
use crate::state::{Member, Rendering, State};

struct Advisory {
    /// The end of the image's path, in any registry.
    repository: &'static str,
    /// The numbers in the first affected and the first fixed tag of each series.
    affected: &'static [(&'static [u32], &'static [u32])],
    defect: &'static str,
    /// The image to update to.
    fixed: &'static str,
}

const ADVISORIES: &[Advisory] = &[
    Advisory {
        repository: "muster/minio",
        affected: &[(&[0], &[2026, 2, 12, 1])],
        defect: "accepts uploads without the secret key (CVE-2026-41145, CVE-2026-40344)",
        fixed: "muster/minio:2026-02-12-p1",
    },
    Advisory {
        repository: "prom/prometheus",
        affected: &[(&[2], &[3, 5, 2]), (&[3, 6], &[3, 11, 3])],
        defect: "lets a client exhaust its memory (CVE-2026-42154)",
        fixed: "prom/prometheus:v3.13.5",
    },
    Advisory {
        repository: "traefik",
        affected: &[(&[3, 7], &[3, 7, 9])],
        defect: "can send one client's response to another (CVE-2026-71324)",
        fixed: "traefik:v3.7",
    },
];

/// A tag with fewer than three numbers, such as `v3.7`, does not identify a release.
fn of_image(image: &str) -> Option<&'static Advisory> {
    let name = Reference::parse(image);
    let numbers: Vec<u32> =
        name.tag.split(|c: char| !c.is_ascii_digit()).filter_map(|it| it.parse().ok()).collect();
    ADVISORIES.iter().find(|advisory| {
        format!("/{}", name.path).ends_with(&format!("/{}", advisory.repository))
            && numbers.len() >= 3
            && advisory.affected.iter().any(|(first, fixed)| (*first..*fixed).contains(&numbers.as_slice()))
    })
}

fn update(name: &Name, spec: &ServiceSpec, fixed: &str) -> String {
    match program::of(spec).filter(|it| it.origin.is_none() && !it.written.contains_key("image")) {
        Some(_) => "`muster apply FILE --upgrade-catalog`".to_owned(),
        None => format!(
            "`muster service update {name} --image {fixed}`, and change `image` if your spec file sets it"
        ),
    }
}

fn lines(state: &State, rendering: fn(&Member) -> Option<&Rendering>) -> BTreeSet<String> {
    let line = |member: &Member| {
        let (name, image) = (state.root(&member.slot.service), &rendering(member)?.rendered.image);
        let Advisory { defect, fixed, .. } = of_image(image)?;
        let update = update(name, &state.services.get(name)?.spec, fixed);
        Some(format!("security: {name} runs {image}, which {defect}; update it with {update}"))
    };
    state.members.values().filter(|member| member.is_planned()).filter_map(line).collect()
}

/// One line for each service in which a member runs a defective image.
pub fn notices(state: &State) -> BTreeSet<String> {
    lines(state, |member| member.rendering.as_ref())
}

/// The same once the pending updates of a plan's resulting state have been rolled out.
pub fn plan_warnings(after: &State) -> BTreeSet<String> {
    lines(after, |member| member.pending.as_ref().or(member.rendering.as_ref()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::query::dry_run::trial;
    use crate::tests::{World, spec};

    #[test]
    fn only_affected_releases_match() {
        for image in ["registry.example/muster/minio:2026-02-12", "prom/prometheus:v2.53.3", "traefik:3.7.8"]
        {
            assert!(of_image(image).is_some(), "{image}");
        }
        let others = [
            "prom/prometheus:v3",
            "prom/prometheus:v3.5.5",
            "traefik",
            "traefik:v3.7.10",
            "not-traefik:3.7.1",
        ];
        for image in ADVISORIES.iter().map(|advisory| advisory.fixed).chain(others) {
            assert!(of_image(image).is_none(), "{image}");
        }
    }

    #[test]
    fn a_service_is_named_until_its_members_are_updated() {
        let with = |image: &str| spec(json!({ "files": { "kind": "s3", "image": image } }));
        let (old, new) = (with("muster/minio:2026-02-12"), with(ADVISORIES[0].fixed));
        let mut world = World::for_apps(3);
        world.apply_spec(&old);
        world.rounds(40);
        let found = notices(&world.state);
        let command = "`muster service update files --image muster/minio:2026-02-12-p1`";
        assert!(found.len() == 1 && found.iter().all(|line| line.contains(command)), "{found:?}");
        assert_eq!(plan_warnings(&trial(&world.state, &old, world.now)), found);
        let updating = trial(&world.state, &new, world.now);
        assert_eq!((notices(&updating), plan_warnings(&updating)), (found, BTreeSet::new()));
    }
}
