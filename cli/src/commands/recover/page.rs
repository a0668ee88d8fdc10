//! What `muster recover` prints before and after a recovery.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::BACKUP_SERVICE;
use muster_model::view::PlatformView;
use serde_json::{Value, json};

use super::data::Results;
use super::plan::{Data, Recovery};
use crate::age::utc;
use crate::exit;
use crate::output::{Paint, Table, Tone, clean};

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| clean(&item.to_string())).collect::<Vec<_>>().join(", ")
}

fn labels(labels: &BTreeMap<String, String>) -> String {
    list(labels.iter().map(|(key, value)| format!("{key}={value}")))
}

/// What the repository holds, and what the new hosts must provide.
pub fn found(recovery: &Recovery, paint: Paint) -> String {
    let Recovery { export, origin, data, .. } = recovery;
    let (name, snapshot, version) = (&export.spec.platform, clean(&origin.snapshot), clean(&export.version));
    let mut parts =
        vec![format!("Platform {name}: snapshot {snapshot} of {} (Muster {version})", utc(export.at))];
    let mut services = Table::new(&["SERVICE", "DATA"]);
    for (name, data) in data {
        let (tone, text) = match data {
            Data::Restore { time, .. } => (Tone::Plain, format!("restored to {}", utc(*time))),
            Data::Empty { reason } => (Tone::Warn, format!("starts empty ({reason})")),
            Data::Unusable { error } => {
                (Tone::Warn, format!("cannot be restored: {}", clean(&error.message)))
            }
        };
        services.row(tone, [name.as_str(), &text]);
    }
    parts.extend((!services.is_empty()).then(|| services.render(paint)));
    let others =
        export.spec.services.keys().filter(|it| !data.contains_key(*it) && it.as_str() != BACKUP_SERVICE);
    let others = list(others);
    parts.extend((!others.is_empty()).then(|| format!("Started without data: {others}")));

    let mut hosts = Table::new(&["LOST HOST", "ZONE", "MEMORY", "ARCHITECTURE", "LABELS"]);
    for (name, host) in &export.hosts {
        let (zone, memory) = (clean(&host.zone), format!("{} GiB", host.memory_gib));
        hosts.row(
            Tone::Plain,
            [name.to_string(), zone, memory, clean(&host.architecture), labels(&host.labels)],
        );
    }
    parts.push(hosts.render(paint));
    let needs = requirements(recovery);
    parts.extend((!needs.is_empty()).then(|| needs.join("\n")));
    parts.iter().map(|part| format!("{}\n", part.trim_end())).collect::<Vec<_>>().join("\n")
}

fn requirements(recovery: &Recovery) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, service) in &recovery.export.spec.services {
        let place = &service.place;
        if !place.hosts.is_empty() {
            lines.push(format!("{name} runs only on {}: write HOST,name=NAME.", list(&place.hosts)));
        }
        if !place.labels.is_empty() {
            let wanted = labels(&place.labels);
            lines.push(format!(
                "{name} needs the labels {wanted}: write HOST,name=NAME with a lost host's name."
            ));
        }
        if place.encrypted {
            lines.push(format!("{name} needs hosts with an encrypted data directory."));
        }
    }
    let pushed = list(recovery.pushed_images());
    if !pushed.is_empty() {
        lines.push(format!(
            "These images are in no registry or backup, and you must deploy or push them again when asked: {pushed}"
        ));
    }
    lines
}

/// What only the operator can do.
pub fn remaining_steps(recovery: &Recovery, view: &PlatformView) -> Vec<String> {
    if recovery.origin.read_only.is_some() {
        return vec!["This platform takes no backups. Delete its servers after the rehearsal.".to_owned()];
    }
    let addresses = list(view.hosts.iter().map(|host| &host.address));
    let mut steps = vec![
        format!("Point DNS records and clients to the new hosts: {addresses}."),
        "If a gateway has `entry.addresses`, write the new public addresses there.".to_owned(),
        "Give clients that verify the platform's CA the new certificate: `muster ca`.".to_owned(),
        "Add the other operators again: `muster operator add`.".to_owned(),
        format!(
            "Create new storage keys, store them with `muster secret set backup-access-key` and `muster secret set {}`, \
             and revoke the old ones.",
            muster_model::spec::BACKUP_SECRET_KEY
        ),
        "Check the first backups of the new platform: `muster backup ls`.".to_owned(),
    ];
    if recovery.is_moved {
        steps.push("Write the repository's new address in your spec, under `backup.repository`.".to_owned());
    }
    steps
}

fn outcome(name: &Name, data: &Data, results: &Results) -> (Tone, String) {
    match (results.get(name), data) {
        (Some(Err(error)), _) => (Tone::Warn, format!("NOT restored: {}", exit::describe(error))),
        (Some(Ok(())), Data::Restore { time, .. }) => (Tone::Plain, format!("restored to {}", utc(*time))),
        (None, Data::Restore { .. }) => {
            (Tone::Plain, "set up by an earlier run; see `muster op ls --all`".to_owned())
        }
        _ => (Tone::Warn, "started empty".to_owned()),
    }
}

/// Each service's recovery time, and the remaining steps.
pub fn finished(recovery: &Recovery, results: &Results, steps: &[String], paint: Paint) -> String {
    let mut table = Table::new(&["SERVICE", "DATA"]);
    for (name, data) in &recovery.data {
        let (tone, text) = outcome(name, data, results);
        table.row(tone, [name.as_str(), &text]);
    }
    let steps: Vec<String> = (1..).zip(steps).map(|(number, step)| format!("  {number}. {step}")).collect();
    format!(
        "\nPlatform {} has the spec and the secrets of {}.\n\n{}\n\nRemaining steps:\n{}",
        recovery.export.spec.platform,
        utc(recovery.export.at),
        table.render(paint).trim_end(),
        steps.join("\n")
    )
}

/// The same as JSON; `results` is absent after `--check`.
pub fn json(recovery: &Recovery, results: Option<&Results>, steps: &[String]) -> Value {
    let service = |(name, data): (&Name, &Data)| {
        let mut row = json!(data);
        row["result"] = match results.map(|results| results.get(name)) {
            None => Value::Null,
            Some(None) => "unchanged".into(),
            Some(Some(Ok(()))) => "done".into(),
            Some(Some(Err(error))) => json!({ "code": exit::code(error), "message": exit::describe(error) }),
        };
        (name.to_string(), row)
    };
    json!({
        "platform": recovery.export.spec.platform,
        "snapshot": { "id": recovery.origin.snapshot, "at": recovery.export.at, "version": recovery.export.version },
        "services": recovery.data.iter().map(service).collect::<serde_json::Map<_, _>>(),
        "lost_hosts": recovery.export.hosts,
        "pushed_images": recovery.pushed_images(),
        "remaining_steps": steps,
    })
}
