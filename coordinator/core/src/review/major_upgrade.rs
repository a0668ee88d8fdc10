//! Previews a major upgrade, for its command and for the plan of a spec that changes `version`.

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::MajorUpgradeView;

use crate::facts::kind_of;
use crate::facts::upgrade::{self, UpgradePath};
use crate::kind::Problem;
use crate::kind::settings::Fields;
use crate::kinds;
use crate::spec::engine_pins::versions_of;
use crate::state::{Service, State};

/// Allowance for stopping the old members and starting the new ones.
const RESTART_SECONDS: u64 = 40;
/// The assumed speed of copying data on a host, without a rehearsal.
const COPY_BYTES_PER_SECOND: u64 = 100 << 20;
/// The assumed time for the upgrade of the copy, without a rehearsal.
const UPGRADE_SECONDS: u64 = 20;

/// The upgrade of a service, or why it cannot start now.
pub fn preview(
    state: &State,
    (name, service): (&Name, &Service),
    to: &str,
    now: Timestamp,
) -> Result<MajorUpgradeView, Reason> {
    let path = upgrade::checked_path(state, name, service, to)?;
    upgrade::is_settled(state, name, now)?;
    let helpers =
        kinds::backup::sidecar(name, &path.spec).into_iter().chain([path.worker(name, &service.spec, None)]);
    let helpers = helpers.map(|child| crate::facts::backups::with_image(state, name, child));
    let mut images = vec![path.to.image.to_owned()];
    images.extend(helpers.filter_map(|child| child.spec.image().map(str::to_owned)));
    images.dedup();
    let configurable = kind_of(service).and_then(|kind| kind.configurable());
    Ok(MajorUpgradeView {
        service: name.clone(),
        engine: path.engine.to_owned(),
        from: path.from.name.to_owned(),
        to: path.to.name.to_owned(),
        preview: path.to.preview,
        rolling: path.is_rolling(),
        pause: pause(state, name, service, &path),
        images,
        warnings: configurable.map(|kind| kind.upgrade_warnings(&service.spec)).unwrap_or_default(),
    })
}

/// The interruption to expect, and what the figure is based on.
fn pause(state: &State, name: &Name, service: &Service, path: &UpgradePath) -> String {
    if path.is_rolling() {
        return match state.members_of(name).len() {
            1 => "one restart of the only member".to_owned(),
            _ => "one switchover of each primary".to_owned(),
        };
    }
    let bytes = state.backups.get(name).and_then(|row| row.last.as_ref()).map(|backup| backup.bytes);
    let (seconds, basis) = match (upgrade::rehearsal(service, path.to.name), bytes) {
        (Some(rehearsal), _) => {
            let growth = bytes.unwrap_or_default().saturating_sub(rehearsal.bytes);
            (rehearsal.upgrade_ms.div_ceil(1000) + growth / COPY_BYTES_PER_SECOND, "from the last rehearsal")
        }
        (None, Some(bytes)) => {
            (UPGRADE_SECONDS + bytes / COPY_BYTES_PER_SECOND, "estimated from the size of the last backup")
        }
        (None, None) => return "unknown until there is a backup or a rehearsal".to_owned(),
    };
    match RESTART_SECONDS + seconds {
        total @ ..120 => format!("about {total}s, {basis}"),
        total => format!("about {}, {basis}", Millis::seconds(total.next_multiple_of(60))),
    }
}

/// Says how to continue if the refused change is one between two of Muster's major versions.
pub(crate) fn explain(
    state: &State,
    (name, service): (&Name, &Service),
    written: &ServiceSpec,
    problem: Problem,
) -> Problem {
    let versions = versions_of(written).filter(|it| versions_of(&service.spec) == Some(*it));
    let ours = |spec: &ServiceSpec| {
        let engine = versions?.read(&mut Fields::new(&spec.settings));
        engine.version.filter(|_| engine.is_ours).map(|version| version.name)
    };
    let change = ours(&service.spec).zip(ours(written)).filter(|(from, to)| from != to);
    let Some((from, to)) = change.filter(|_| matches!(problem.path.as_str(), "image" | "version")) else {
        return problem;
    };
    let help = match upgrade::path(name, &service.spec, to) {
        Ok(path) => format!(
            "run `muster service upgrade {name} --to {to}`, then apply this file; expected pause: {}",
            pause(state, name, service, &path)
        ),
        Err(_) if upgrade::path(name, written, from).is_ok() => {
            let edit = if written.image().is_some() { "replace `image` with" } else { "write" };
            format!(
                "`{name}` runs version {from}: {edit} `version: {from}`; to undo an upgrade, see docs/guides/major-upgrades.md"
            )
        }
        Err(_) => return problem,
    };
    Problem { help, ..problem }
}
