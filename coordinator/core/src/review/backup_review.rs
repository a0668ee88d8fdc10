//! What a plan says about backups: data without them, apps that they stop, and a repository that shares the data's fate.

use std::net::Ipv4Addr;
use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::plan::hash_of;
use muster_model::spec::{
    BackupSpec, DEFAULT_NETWORKS, PlatformSpec, Repository, ServiceBackup, ServiceSpec,
};
use muster_model::view::{CoordinatorView, PlanSection, PlanView};
use muster_spec::Places;
use serde_json::{Map, Value};

use crate::facts::backups::retained_lineages;
use crate::kind::parts::known_name;
use crate::kinds::backup::images::Generation;
use crate::kinds::backup::{method, why_no_method};
use crate::kinds::catalog::{Written, library};
use crate::kinds::gateway::routes::covers;
use crate::kinds::kind;
use crate::model::backup::Method;
use crate::model::program;
use crate::state::State;
use crate::state::format::FORMAT_5;

/// The fields of `backup:` as a plan compares them.
pub(crate) fn shown(backup: Option<&BackupSpec>) -> Map<String, Value> {
    let brief = |ca: &String| format!("certificate-{}", hash_of(ca));
    let backup = backup.map(|backup| BackupSpec { ca: backup.ca.as_ref().map(brief), ..backup.clone() });
    serde_json::to_value(backup).ok().and_then(|value| serde_json::from_value(value).ok()).unwrap_or_default()
}

pub(crate) fn review(
    state: &State,
    (spec, places): (&PlatformSpec, &Places),
    coordinators: &[CoordinatorView],
    view: &mut PlanView,
) {
    coverage(spec, view);
    view.warnings.extend(spec.services.keys().filter_map(|name| existing_backups(state, spec, name)));
    if state.format < FORMAT_5 && Generation::of(spec) == Some(Generation::Current) {
        let message = "this version's backup images require that all coordinators run this version";
        view.refusals.push(places.diagnostic("backup", message, "run `muster upgrade` first"));
    }
    let address = |spec: &PlatformSpec| Repository::parse(&spec.backup.as_ref()?.repository).ok();
    let repository = address(spec);
    match (state.spec().map(Arc::as_ref).and_then(address), &repository) {
        (Some(_), None) => view.warnings.push(
            "backups will stop; the repository is not changed, and the keys of its backups are kept".to_owned(),
        ),
        (Some(old), Some(new)) if old != *new => view.warnings.push(
            "the backup repository changes: every service starts with a full backup, and the backups in the old \
             repository are neither copied nor deleted"
                .to_owned(),
        ),
        _ => {}
    }
    if let Some(repository) = repository {
        location(state, (spec, places), coordinators, &repository.host, view);
    }
}

/// The warning for a service that is about to be created empty, although there are backups under its name.
fn existing_backups(state: &State, spec: &PlatformSpec, name: &Name) -> Option<String> {
    let is_new = !state.services.contains_key(name) && !state.held.contains(name);
    // A recovery has imported the history, and plans its spec before it holds the services.
    let is_recovering = state.platform_backup.recovered.is_some() && state.services.is_empty();
    let repository = &spec.backup.as_ref().filter(|_| is_new && !is_recovering)?.repository;
    let newest = &retained_lineages(state, name, repository).pop()?.id;
    Some(format!(
        "{name} will start empty, but the repository has backups of an earlier `{name}` (`muster backup ls {name}`), which are \
         kept; to get that data back, run `muster restore {name} --lineage {newest}` before or after this apply"
    ))
}

fn coverage(spec: &PlatformSpec, view: &mut PlanView) {
    let has_data = |(name, service): &(&Name, &ServiceSpec)| {
        kind(service.kind.as_str()).is_some_and(|kind| kind.layout(name, service).has_data)
    };
    let mut without_repository = Vec::new();
    for (name, service) in spec.services.iter().filter(has_data) {
        match method(service) {
            None => {
                view.note(PlanSection::NOT_BACKED_UP, format!("{name}: {}", why_no_method(name, service)));
            }
            Some(_) if spec.backup.is_none() => without_repository.push(name.as_str()),
            Some(_) if !service.is_backed_up() => {
                let is_default = program::of(service).is_some_and(|it| !it.written.contains_key("backup"));
                let why = if is_default {
                    "its manifest opts out; `backup: true` overrides that"
                } else {
                    "it has `backup: false`"
                };
                view.note(PlanSection::NOT_BACKED_UP, format!("{name}: {why}"));
            }
            Some(Method::Volumes) if !service.backup_overrides().is_some_and(|own| own.live) => view.note(
                PlanSection::STOPPED_FOR_BACKUP,
                format!("{name}: one member at a time; {}", without_stop(name, service, spec)),
            ),
            Some(_) => {}
        }
    }
    if !without_repository.is_empty() {
        let names = without_repository.join(", ");
        let line = format!("{names}: the spec has no `backup:`; see docs/guides/backups.md");
        view.note(PlanSection::NOT_BACKED_UP, line);
    }
}

/// How to avoid the stop. A catalog service keeps its manifest, although the built-in one may need none.
fn without_stop(name: &Name, service: &ServiceSpec, platform: &PlatformSpec) -> &'static str {
    let upgraded = program::of(service).filter(|it| it.origin.is_none()).and_then(|program| {
        let entry = library::built_in(program.name.as_str())?.ok()?;
        Written { name: name.clone(), entry, fields: program.written.clone() }
            .expand(platform, &|_, _| None)
            .ok()
    });
    match upgraded.and_then(|it| it.spec.backup) {
        Some(ServiceBackup::Enabled(false)) => "after `muster update`, it is neither stopped nor backed up",
        Some(ServiceBackup::Custom(own)) if own.live => {
            "after `muster update`, its volumes are copied while it runs"
        }
        _ => "`backup: { live: true }` copies its volumes while it runs",
    }
}

/// Names are not resolved, so a DNS name of a host that the spec does not mention is not recognized.
fn location(
    state: &State,
    (spec, places): (&PlatformSpec, &Places),
    coordinators: &[CoordinatorView],
    host: &str,
    view: &mut PlanView,
) {
    let mut refuse = |message: String, help: String| {
        view.refusals.push(places.diagnostic("backup.repository", message, help));
    };
    let routed = spec.services.iter().find(|(_, it)| it.routes.iter().any(|route| covers(&route.host, host)));
    if let Some((name, _)) = routed.filter(|(_, it)| it.is_backed_up() && method(it) == Some(Method::S3)) {
        let help = format!("use a repository outside the platform, or write `backup: false` in `{name}`");
        return refuse(format!("`{name}` would be backed up into itself"), help);
    }
    if let Some(network) = host.parse().ok().and_then(|address| network_of(spec, address)) {
        let help = "use an address outside Muster's networks, or change that subnet under `networks:`";
        return refuse(
            format!("backup containers cannot reach {host} in network `{network}`"),
            help.to_owned(),
        );
    }
    let is_coordinator =
        |it: &&CoordinatorView| it.endpoint.rsplit_once(':').is_some_and(|(at, _)| at == host);
    let own = state.hosts.values().find(|it| it.address.to_string() == host || it.name.as_str() == host);
    let place = routed
        .map(|(name, _)| format!("served by `{name}`"))
        .or_else(|| own.map(|own| format!("on host {}", own.name)))
        .or_else(|| coordinators.iter().find(is_coordinator).map(|_| "on a coordinator's host".to_owned()));
    view.warnings.extend(place.map(|place| {
        format!("the backup repository is {place}, so it can be lost with the data; use storage outside this platform")
    }));
    if spec.services.keys().any(|name| name.as_str() == host) {
        view.warnings.push(format!(
            "backup containers cannot reach the service `{host}` by its name; use storage outside this platform"
        ));
    }
}

fn network_of(spec: &PlatformSpec, address: Ipv4Addr) -> Option<Name> {
    let mut names =
        DEFAULT_NETWORKS.iter().map(|(name, ..)| known_name(name)).chain(spec.networks.keys().cloned());
    names.find(|name| spec.network(name).is_some_and(|network| network.subnet.contains(&address)))
}
