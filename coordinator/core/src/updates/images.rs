//! The updates that replace an image. The sources of the advisories are in docs/reference/advisories.md.

use muster_model::ids::Name;
use muster_model::image::reference::Reference;
use muster_model::spec::PlatformSpec;
use muster_model::view::{Cost, Diagnostic, Severity, UpdateView};

use super::{Change, Subject, Update, image_cost};
use crate::kinds::WRITER_IMAGE;
use crate::kinds::backup::images::Generation;
use crate::kinds::backup::is_backup;
use crate::spec::spec_file;
use crate::state::State;
use crate::updates::patching;

const ADVISORY: &str = "image";
const BACKUPS: &str = "backup-images";
const WRITER: &str = "drill-writer";

/// A change to a recipe whose images keep their names.
struct Rebuild {
    code: &'static str,
    images: &'static [&'static str],
    /// The first value of the label `muster.recipe` with the change.
    recipe: u32,
    reason: &'static str,
}

const REBUILDS: &[Rebuild] = &[
    Rebuild {
        code: "postgres-packages",
        images: &["muster/postgres:17", "muster/postgres:18"],
        recipe: 2,
        reason: "pg_cron, pg_partman and HypoPG are available, and time zone aliases such as US/Eastern work",
    },
    Rebuild {
        code: "backup-masks",
        images: &[
            "muster/backup:3-postgres-15",
            "muster/backup:3-postgres-17",
            "muster/backup:3-postgres-18",
            "muster/backup:3-mariadb-10.11",
            "muster/backup:3-mariadb-11.8",
        ],
        recipe: 1,
        reason: "the present backup image can leave unmasked data in a masked clone; refresh such clones after this update",
    },
];

/// The label `muster.recipe` of the current drill writer.
const WRITER_RECIPE: u32 = 1;

struct Advisory {
    /// The end of the image's path, in any registry.
    repository: &'static str,
    /// The numbers in the first affected and the first fixed tag of each series.
    affected: &'static [(&'static [u32], &'static [u32])],
    defect: &'static str,
    /// The tag to update to.
    fixed: &'static str,
}

const ADVISORIES: &[Advisory] = &[
    Advisory {
        repository: "muster/minio",
        affected: &[(&[0], &[2026, 2, 12, 1])],
        defect: "accepts uploads without the secret key (CVE-2026-41145, CVE-2026-40344)",
        fixed: "2026-02-12-p2",
    },
    Advisory {
        repository: "muster/minio",
        affected: &[(&[2026, 2, 12, 1], &[2026, 2, 12, 2])],
        defect: "lets clients override the conditions of a policy, and read old versions in a public bucket",
        fixed: "2026-02-12-p2",
    },
    Advisory {
        repository: "prom/prometheus",
        affected: &[(&[2], &[3, 5, 2]), (&[3, 6], &[3, 11, 3])],
        defect: "lets a client exhaust its memory (CVE-2026-42154)",
        fixed: "v3.13.5",
    },
    Advisory {
        repository: "traefik",
        affected: &[(&[3, 7], &[3, 7, 9])],
        defect: "can send one client's response to another (CVE-2026-71324)",
        fixed: "v3.7",
    },
];

pub(super) fn codes() -> impl Iterator<Item = &'static str> {
    REBUILDS.iter().map(|it| it.code).chain([ADVISORY, BACKUPS, WRITER])
}

/// A tag with fewer than three numbers, such as `v3.7`, does not identify a release.
fn of_image(image: &str) -> Option<&'static Advisory> {
    let (name, numbers) = (Reference::parse(image), numbers(image));
    ADVISORIES.iter().find(|advisory| {
        format!("/{}", name.path).ends_with(&format!("/{}", advisory.repository))
            && numbers.len() >= 3
            && advisory.affected.iter().any(|(first, fixed)| (*first..*fixed).contains(&numbers.as_slice()))
    })
}

fn numbers(image: &str) -> Vec<u32> {
    Reference::parse(image)
        .tag
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|it| it.parse().ok())
        .collect()
}

/// Whether more than the patch level differs. The new release may then migrate its data.
pub(super) fn changes_series(from: &str, to: &str) -> bool {
    numbers(from).iter().take(2).ne(numbers(to).iter().take(2))
}

pub(super) fn advisory(subject: &Subject<'_>) -> Option<Update> {
    subject.state.members.of(subject.name).find_map(|(_, member)| {
        let image = &subject.rendering(member)?.rendered.image;
        let Advisory { defect, fixed, .. } = of_image(image)?;
        let Reference { registry, path, .. } = Reference::parse(image);
        let to = format!("{}{path}:{fixed}", registry.map(|host| format!("{host}/")).unwrap_or_default());
        let (reason, irreversible) = (format!("{image} {defect}; {to} does not"), changes_series(image, &to));
        let cost = image_cost(subject.state, subject.name);
        let mut update = subject.update(ADVISORY, Severity::Security, cost, &reason, Change::Image(to));
        update.view.irreversible = irreversible;
        Some(update)
    })
}

pub(super) fn backups(subject: &Subject<'_>) -> Option<Update> {
    let (severity, reason) = match Generation::of_service(subject.spec)? {
        Generation::First => {
            (Severity::DataLoss, "the backup containers of Muster 0.2 cannot restore every backup")
        }
        Generation::Second => {
            (Severity::Normal, "the backup containers save deployed images, and archive partial WAL segments")
        }
        Generation::Current => return None,
    };
    let change = Change::Image(Generation::Current.image().to_owned());
    Some(subject.update(BACKUPS, severity, Cost::RollingRestart, reason, change))
}

pub(super) fn rebuilds(subject: &Subject<'_>) -> impl Iterator<Item = Update> {
    REBUILDS.iter().filter_map(|Rebuild { code, images, recipe, reason }| {
        let image = subject.state.members.of(subject.name).find_map(|(_, member)| {
            let rendering =
                subject.rendering(member).filter(|it| images.contains(&it.rendered.image.as_str()))?;
            (patching::build_of(subject.state, member, rendering)?.recipe < Some(*recipe))
                .then_some(&rendering.rendered.image)
        })?;
        let cost = image_cost(subject.state, subject.name);
        let mut update = subject.update(code, Severity::Normal, cost, reason, Change::Rebuild);
        update.view.rebuild = Some(image.clone());
        Some(update)
    })
}

/// A drill uses the latest build that any host has.
pub(super) fn writer(state: &State) -> Option<Update> {
    let newest =
        state.hosts.values().filter_map(|host| Some(host.facts.builds.get(WRITER_IMAGE)?.recipe)).max()?;
    let view = UpdateView {
        service: None,
        code: WRITER.to_owned(),
        reason: "drills run the writer of this version".to_owned(),
        severity: Severity::Normal,
        cost: Cost::Reload,
        irreversible: false,
        rebuild: Some(WRITER_IMAGE.to_owned()),
    };
    (newest < Some(WRITER_RECIPE)).then_some(Update { view, change: Change::Rebuild })
}

/// Unlike an operator, an update may also set the image of the backup service.
pub(super) fn with_image(
    mut spec: PlatformSpec,
    name: &Name,
    image: String,
) -> Result<PlatformSpec, Vec<Diagnostic>> {
    match spec.services.get_mut(name).filter(|service| is_backup(service)) {
        Some(service) => drop(service.settings.insert("image".to_owned(), image.into())),
        None => spec = spec_file::with_setting(&spec, name, "image", image.into())?.spec,
    }
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        for image in ADVISORIES
            .iter()
            .map(|it| format!("{}:{}", it.repository, it.fixed))
            .chain(others.map(str::to_owned))
        {
            assert!(of_image(&image).is_none(), "{image}");
        }
    }
}
