//! Pending updates, old images and overdue packages. Before state format 5 they are only advice, because a coordinator of 0.3
//! would store their codes as `other`.

use std::collections::BTreeMap;

use muster_model::time::{Millis, Timestamp};
use muster_model::view::{ProblemType, Severity};

use super::check::{Found, Platform, checks};
use crate::state::Host;
use crate::state::format::FORMAT_5;
use crate::updates::patching::{build_of, is_permanent};

/// A weekly `muster patch` stays below this.
const PENDING_MAX: Millis = Millis::days(8);
const LISTS_AGE_MAX: Millis = Millis::days(30);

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

checks!(
    fn update(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        for update in view.updates.iter().filter(|update| update.severity != Severity::Normal) {
            let summary = format!("the update {} is pending ({})", update.name(), update.severity.label());
            found
                .problem(ProblemType::UpdatePending, update.name(), summary, update.command())
                .only_advice(state.format < FORMAT_5)
                .details([update.reason.clone(), format!("cost: {}", update.terms())]);
        }
    }

    fn joint_reboot(platform: &Platform<'_>, found: &mut Found) {
        let mut hosts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for host in platform.state.hosts.values() {
            if let Some(time) = host.facts.packages.as_ref().and_then(|it| it.reboot_time.as_deref()) {
                hosts.entry(time).or_default().push(host.name.as_str());
            }
        }
        for (time, names) in hosts.iter().filter(|(_, names)| names.len() > 1) {
            let summary =
                format!("unattended-upgrades reboots hosts {} together, at {time}", names.join(", "));
            found.advice(names[0], summary, "muster patch").details([
                "services are down until they return; give each host its own `Unattended-Upgrade::Automatic-Reboot-Time` in \
                 /etc/apt/apt.conf.d/50unattended-upgrades, or turn `Automatic-Reboot` off and run `muster patch` weekly",
            ]);
        }
    }

    fn patch(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        let members = state.members.values().filter(|member| member.started && member.is_planned());
        let images = members.filter_map(|member| {
            let rendering =
                member.rendering.as_ref().filter(|_| is_permanent(state, &member.slot.service))?;
            let (image, build) = (&rendering.rendered.image, build_of(state, member, rendering)?);
            build.is_old(now).then(|| {
                (image.as_str(), format!("{image} was built {} days ago", now.since(build.at).in_days()))
            })
        });
        let hosts = state.hosts.values().filter_map(|host| Some((host.name.as_str(), overdue(host, now)?)));
        for (about, summary) in BTreeMap::from_iter(images.chain(hosts)) {
            found
                .problem(ProblemType::PatchDue, about, summary, "muster patch")
                .only_advice(state.format < FORMAT_5);
        }
    }
);
