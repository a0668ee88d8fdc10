//! Volumes: the application's own, and those that it shares with another application.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use serde_json::{Map, Value};

use super::paths::{Mounts, PATH_HELP, trimmed};
use super::{Settings, mapping};
use crate::kind::Problem;
use crate::kind::settings::Fields;

const VOLUMES_MAX: usize = 16;
const HELP: &str = "write a list of NAME:PATH or {name, path}, for example data:/var/lib/app";

/// A data directory.
#[derive(Debug, Clone)]
pub struct AppVolume {
    pub name: Name,
    pub path: String,
    /// It gets its first content from the image.
    pub seeded: bool,
    /// The service that owns it, if that is another one.
    pub from: Option<Name>,
    pub read_only: bool,
}

pub fn read_volumes(fields: &mut Fields<'_>, mounts: &mut Mounts) -> Vec<AppVolume> {
    let mut names = BTreeSet::new();
    fields.short_list("volumes", VOLUMES_MAX, HELP, expand, |volume| {
        let name: Name = volume.required("name", "write a name, for example data")?;
        let path: String = volume.required("path", PATH_HELP)?;
        mounts.take(volume, "path", &path);
        let seeded = volume.get("nocopy", "write false to fill a new volume from the image") == Some(false);
        let from: Option<Name> = volume.get("from", "write the name of the application that has this volume");
        let read_only = volume.get("read_only", "write true or false") == Some(true);
        if seeded && from.is_some() {
            volume.problem(
                "nocopy",
                "only a volume's owner can fill it",
                "set `nocopy` in the owner's volume",
            );
        }
        if read_only && !volume.has("from") {
            let help = "write {name, path, from, read_only} to read another service's volume, or use `files`";
            volume.problem("read_only", "a service's own volume cannot be read-only", help);
        }
        if !names.insert((name.clone(), from.clone())) {
            volume.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        Some(AppVolume { name, path, seeded, from, read_only })
    })
}

/// Compose's `NAME:PATH[:OPTIONS]`.
fn expand(entry: &Value) -> Result<Map<String, Value>, String> {
    let mut parts = entry.as_str().ok_or("expected NAME:PATH or a mapping")?.splitn(3, ':');
    let (name, path, options) = (parts.next().unwrap_or_default(), parts.next(), parts.next());
    let Some(path) = path else { return Err("a volume needs a name and a path".to_owned()) };
    if name.ends_with("/docker.sock") {
        return Err(
            "the Docker socket cannot be mounted, because it gives full control of the host; to route \
            requests to containers, use `routes` and `kind: gateway`"
                .to_owned(),
        );
    }
    if name.starts_with(['/', '.', '~']) {
        return Err(
            "host paths cannot be mounted as volumes, because a member can run on any host; use a named volume \
            for data, `files` for configuration, or `host_mounts` to read a host path"
                .to_owned(),
        );
    }
    let mut volume = mapping([("name", name.into()), ("path", trimmed(path).into())]);
    for option in options.into_iter().flat_map(|options| options.split(',')) {
        match option {
            "ro" => drop(volume.insert("read_only".to_owned(), true.into())),
            "rw" | "nocopy" => {}
            _ => return Err("unsupported volume option; the options are `rw` and `nocopy`".to_owned()),
        }
    }
    Ok(volume)
}

/// Checks the volumes that the service `name` mounts from other services.
pub fn check_shared(name: &Name, settings: &Settings, platform: &PlatformSpec) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (index, volume) in settings.volumes.iter().enumerate() {
        let Some(owner) = &volume.from else { continue };
        if let Some((field, message, help)) = owner_problem(name, owner, &volume.name, platform) {
            problems.push(Problem::new(&format!("volumes.{index}.{field}"), message, help));
        }
    }
    if settings.replicas > 1 && !settings.volume_owners().is_empty() {
        let message = "a service that mounts another service's volume must have one replica";
        problems.push(Problem::new(
            "replicas",
            message,
            "write `replicas: 1`, or keep shared files in `kind: s3`",
        ));
    }
    problems
}

fn owner_problem(
    name: &Name,
    owner: &Name,
    volume: &Name,
    platform: &PlatformSpec,
) -> Option<(&'static str, String, String)> {
    let at_from = |message: String, help: &str| Some(("from", message, help.to_owned()));
    if owner == name {
        return at_from("a service cannot share a volume with itself".to_owned(), "remove `from`");
    }
    let Some(settings) = application(owner, platform) else {
        return at_from(
            format!("there is no application `{owner}`"),
            "name a service of `kind: app` in this spec",
        );
    };
    if settings.own_volumes().all(|own| own.name != *volume) {
        let help =
            match settings.volumes.iter().find(|other| other.name == *volume).and_then(|it| it.from.as_ref())
            {
                Some(first) => format!("write `from: {first}`, which owns it"),
                None => format!("add it to services.{owner}.volumes"),
            };
        return Some(("name", format!("`{owner}` has no volume `{volume}` of its own"), help));
    }
    if settings.host.per_host {
        let message = format!("`{owner}` has one member per host, each with its own `{volume}`");
        return at_from(message, "keep shared files in `kind: s3`");
    }
    if settings.replicas > 1 {
        let message = format!("`{owner}` has {} replicas, each with its own `{volume}`", settings.replicas);
        return at_from(message, "give it one replica, or keep shared files in `kind: s3`");
    }
    if mounts_from(owner, name, platform) {
        let message = format!("`{name}` and `{owner}` mount each other's volumes, directly or indirectly");
        return at_from(message, "declare all shared volumes in one of them");
    }
    None
}

pub(super) fn application<'a>(name: &Name, platform: &'a PlatformSpec) -> Option<&'a Settings> {
    platform.services.get(name).filter(|spec| spec.kind.as_str() == "app").map(Settings::of)
}

/// Whether `service` mounts a volume of `owner`, directly or through other services.
fn mounts_from(service: &Name, owner: &Name, platform: &PlatformSpec) -> bool {
    let (mut seen, mut open) = (BTreeSet::new(), vec![service.clone()]);
    while let Some(next) = open.pop() {
        let owners = application(&next, platform).map(Settings::volume_owners).unwrap_or_default();
        open.extend(owners.into_iter().filter(|owner| seen.insert(owner.clone())));
    }
    seen.contains(owner)
}
