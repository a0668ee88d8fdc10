//! The settings that concern the host: `per_host`, `host_mounts` and `egress`.

use muster_model::host_mount::BUILT_IN;
use muster_model::ids::Name;
use muster_model::spec::{Egress, FailureDomain, PlatformSpec, ServiceSpec};
use muster_state::model::host_mounts;

use super::Settings;
use super::paths::{Mounts, PATH_HELP};
use crate::kind::Problem;
use crate::kind::settings::Fields;

const MOUNTS_MAX: usize = 16;

/// What is needed of these settings after validation. Mounts are resolved by [`host_mounts`].
#[derive(Debug, Clone, Copy)]
pub struct HostAccess {
    /// One member runs on every host that `place` allows.
    pub per_host: bool,
    /// Members may connect to the internet although their networks deny it.
    pub egress: bool,
}

pub fn read_host(
    fields: &mut Fields<'_>,
    mounts: &mut Mounts,
    platform: Option<&PlatformSpec>,
) -> HostAccess {
    let help = "write a list of {name, path}, with names from the top-level `host_mounts`";
    fields.list(host_mounts::KEY, MOUNTS_MAX, help, |mount| {
        let name: Name = mount.required("name", "write a name from the top-level `host_mounts`")?;
        let path: String = mount.required("path", PATH_HELP)?;
        mounts.take(mount, "path", &path);
        if let Some(platform) = platform.filter(|all| host_mounts::source(all, name.as_str()).is_none()) {
            mount.problem("name", format!("there is no host mount `{name}`"), grant_help(&name, platform));
        }
        Some(())
    });
    HostAccess {
        per_host: fields.get("per_host", "write true to run one member on every host") == Some(true),
        egress: fields.get("egress", "write true to allow connections to the internet") == Some(true),
    }
}

fn grant_help(name: &Name, platform: &PlatformSpec) -> String {
    let known = platform.host_mounts.keys().map(Name::as_str).chain(BUILT_IN.map(|(name, _)| name));
    match muster_spec::nearest(name.as_str(), known) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("grant it at the top level of the spec: `host_mounts: {{ {name}: /PATH }}`"),
    }
}

/// Checks the fields that contradict `per_host`, and an `egress: false` that would have no effect.
pub fn check_host(spec: &ServiceSpec, settings: &Settings, platform: &PlatformSpec) -> Vec<Problem> {
    let is_open = |name: &&Name| platform.network(name).is_some_and(|it| it.egress == Egress::Allow);
    let denied = spec.settings.get("egress") == Some(&false.into());
    let open = settings.networks.iter().find(is_open).filter(|_| denied).map(|network| {
        let message = format!("`egress: false` has no effect, because network `{network}` allows egress");
        Problem::new("egress", message, "remove this field, or join only networks with `egress: deny`")
    });
    let has_jobs = spec.settings.contains_key("jobs") && !settings.volumes.is_empty();
    let conflicts = [
        ("replicas", spec.settings.contains_key("replicas"), "remove it; `place` selects the hosts"),
        ("survive", spec.survive.is_some(), "remove it; each member serves only its own host"),
        (
            "replace_after",
            spec.replace_after.is_some(),
            "remove it; a member is never replaced on another host",
        ),
        ("place.spread", spec.place.spread != FailureDomain::Host, "remove it; `place.labels` selects hosts"),
        ("volumes", !settings.volume_owners().is_empty(), "remove `from`; a volume exists on one host only"),
        ("jobs", has_jobs, "a job would mount the volumes of one member only; move it to another service"),
    ];
    let conflicts = conflicts.into_iter().filter(|(_, found, _)| settings.host.per_host && *found);
    let problem = |(field, _, help)| {
        Problem::new(field, format!("`{field}`, as written here, cannot be combined with `per_host`"), help)
    };
    conflicts.map(problem).chain(open).collect()
}
