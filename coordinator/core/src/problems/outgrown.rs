//! The databases that have outgrown a disk.

use muster_model::view::ProblemType;

use super::check::{Found, Platform, checks};
use crate::facts::disk_space::outgrown_hosts;
use crate::facts::restriction;

checks!(
    /// It also covers the service's own entry, which says only that it is down.
    fn database_full(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for name in state.services.keys() {
            let hosts: Vec<String> =
                outgrown_hosts(state, name).iter().map(|it| state.host_name(it)).collect();
            if hosts.is_empty() {
                continue;
            }
            let hosts = hosts.join(", ");
            let kind = restriction::of_kind(state, name);
            let Some(refusing) = kind.filter(|_| restriction::limit(state, name).is_some()) else {
                let why = match kind {
                    Some(_) => {
                        "it keeps accepting writes, because its other members have space; free space on that host, or \
                                that member will fail"
                    }
                    None => "it cannot refuse writes; free space, delete its data, or lower its limit",
                };
                let summary = format!("{name} is about to fill the disk of {hosts}");
                found
                    .problem(ProblemType::DiskFull, name, summary, "muster data ls")
                    .urgent(true)
                    .details([why]);
                continue;
            };
            let summary = format!("{name} refuses writes, because the disk of {hosts} is nearly full");
            let entry =
                found.problem(ProblemType::DiskFull, name, summary, refusing.command(name)).urgent(true);
            entry.details([refusing.instructions(), "writes resume automatically when there is space"]);
            let (id, covered) = (entry.view.id.clone(), format!("service/{name}"));
            let alone =
                found.entries.iter_mut().filter(|it| it.view.id == covered && it.view.cause.is_none());
            for entry in alone {
                entry.cause(Some(id.clone()));
            }
        }
    }
);
