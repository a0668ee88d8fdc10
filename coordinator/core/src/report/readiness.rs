//! `muster doctor`: what keeps a platform from being ready for production.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use muster_model::spec::{PlatformSpec, ReceiverKind, declared_secret};
use muster_model::time::Millis;
use muster_model::view::{FindingView, Handling, PlatformView, ProblemType, Severity};

use crate::describe::entry::list;
use crate::facts::{layout_of, receivers};
use crate::kind::clone::CloneSettings;
use crate::kinds::backup::{is_backup, method, why_no_method};
use crate::kinds::gateway::{Settings, routes};
use crate::model::program;
use crate::review::what_if;
use crate::state::{State, key_holders};

/// Twice the default interval of verifications, and a day for the backup.
const VERIFIED_AGE_MAX: Millis = Millis::days(15);
const DRILL_AGE_MAX: Millis = Millis::days(90);

struct Doctor<'a> {
    state: &'a State,
    spec: &'a PlatformSpec,
    view: &'a PlatformView,
    found: Vec<FindingView>,
}

/// The findings for `view`, which was built from `state` and has its problems.
#[must_use]
pub fn findings(state: &State, view: &PlatformView) -> Vec<FindingView> {
    let Some(spec) = state.spec() else { return Vec::new() };
    let mut doctor = Doctor { state, spec, view, found: Vec::new() };
    doctor.problems();
    doctor.host_losses();
    doctor.certificates();
    doctor.backups();
    doctor.receivers();
    doctor.precautions();
    doctor.found
}

impl Doctor<'_> {
    fn add(&mut self, code: &str, about: impl Display, text: impl Display, fix: impl Display) {
        let (about, text, fix) = (about.to_string(), text.to_string(), fix.to_string());
        self.found.push(FindingView { code: code.to_owned(), about, text, fix });
    }

    /// Adds the list of `muster status`, except planned work and failovers, which have ended.
    fn problems(&mut self) {
        let problems = self.view.problems.iter().map(|it| (it, "problem"));
        let advice =
            self.view.advice.iter().flatten().map(|it| (it, it.id.split('/').next().unwrap_or_default()));
        for (entry, code) in problems.chain(advice).filter(|(it, _)| it.handling != Handling::Planned) {
            let code = match entry.code {
                ProblemType::Failover => continue,
                ProblemType::UpdatePending => "pending-update",
                ProblemType::PatchDue => "patch-due",
                _ => code,
            };
            self.add(code, &entry.about, entry.description(), format!("run `{}`", entry.command));
        }
        // The more serious ones are problems.
        for update in self.view.updates.iter().filter(|update| update.severity == Severity::Normal) {
            self.add("pending-update", update.name(), &update.reason, format!("run `{}`", update.command()));
        }
    }

    fn host_losses(&mut self) {
        let mut stopped: BTreeMap<_, (Vec<&str>, String)> = BTreeMap::new();
        for (id, host) in self.state.hosts.iter().filter(|(_, host)| host.is_up()) {
            let losses = what_if::hosts_down(
                self.state,
                std::slice::from_ref(id),
                self.view.at,
                &self.view.coordinators,
            );
            for loss in losses.services.into_iter().filter(|it| it.copies > 0 && !(it.writes && it.reads)) {
                stopped
                    .entry(loss.service)
                    .or_insert_with(|| (Vec::new(), loss.why))
                    .0
                    .push(host.name.as_str());
            }
        }
        stopped.retain(|name, _| {
            self.spec.services.get(name).is_some_and(|it| !is_backup(it) && CloneSettings::of(it).is_none())
        });
        for (name, (hosts, why)) in stopped {
            let text = format!("the loss of host {} would stop it: {why}", hosts.join(" or "));
            let fix = "give it members on other hosts, or its volumes a `standby` with `failover: automatic`";
            self.add("host-loss", name, text, fix);
        }
        // With more hosts, the list of problems has this.
        if self.state.hosts.len() <= 1 && self.view.coordinators.iter().filter(|one| one.voter).count() <= 1 {
            let text = "the loss of one coordinator would stop all repairs";
            self.add(
                "coordinators",
                &self.view.platform,
                text,
                "run three: `muster host add --coordinator USER@HOST`",
            );
        }
    }

    /// Without `acme`, a route gets a certificate from the platform's CA. One that asks for that is left out.
    fn certificates(&mut self) {
        for (gateway, _) in routes::gateways(self.spec).filter(|(_, spec)| Settings::of(spec).acme.is_none())
        {
            let all = Vec::from_iter(routes::served_by(self.spec, gateway).map(|(_, route)| route));
            let is_chosen =
                |host: &str| all.iter().any(|route| route.host == host && route.certificate.is_some());
            let names = BTreeSet::from_iter(
                all.iter().map(|route| route.host.as_str()).filter(|host| !is_chosen(host)),
            );
            if !names.is_empty() {
                let text = format!(
                    "browsers do not trust the platform's CA, which signs the certificate of {}",
                    list(names)
                );
                let fix =
                    "set `acme` on the gateway, or `certificate` on each route; see docs/services/gateway.md";
                self.add("untrusted-certificate", gateway, text, fix);
            }
        }
    }

    fn backups(&mut self) {
        for service in &self.view.services {
            let name = &service.name;
            let Some((spec, row)) = self.spec.services.get(name).zip(self.state.services.get(name)) else {
                continue;
            };
            // A manifest opts out for data that is not worth a backup, such as metrics.
            let is_disposable = !spec.is_backed_up()
                && spec.backup.is_some()
                && program::of(spec).is_some_and(|it| !it.written.contains_key("backup"));
            if is_disposable
                || CloneSettings::of(spec).is_some()
                || layout_of(name, row).is_none_or(|layout| !layout.has_data)
            {
                continue;
            }
            let verified = service.backup.as_ref().and_then(|it| it.last_verified.as_ref());
            let verified = verified.map(|result| result.taken.unwrap_or(result.at));
            if !spec.is_backed_up() {
                let fix = match method(spec) {
                    None => why_no_method(name, spec),
                    Some(_) if self.spec.backup.is_none() => {
                        "add `backup:` to the spec; see docs/guides/backups.md".to_owned()
                    }
                    Some(_) => "remove its `backup: false`".to_owned(),
                };
                self.add("no-backup", name, "its data is not backed up", fix);
            } else if verified.is_none_or(|at| self.view.at.since(at) > VERIFIED_AGE_MAX) {
                let text = format!(
                    "no backup of the last {} days has passed a test restore",
                    VERIFIED_AGE_MAX.in_days()
                );
                self.add(
                    "backup-unverified",
                    name,
                    text,
                    format!("run `muster backup run {name}`, then `muster backup verify {name}`"),
                );
            }
        }
    }

    fn receivers(&mut self) {
        let all = Vec::from_iter(receivers(self.state).filter(|(_, it)| it.kind != ReceiverKind::Heartbeat));
        if all.is_empty() {
            let fix = "add a receiver under `notify:` in the spec; see docs/guides/notifications.md";
            self.add("no-receiver", &self.view.platform, "nobody is notified of problems", fix);
        }
        for (name, receiver) in all {
            let secret = self.state.secrets.get(&declared_secret(&receiver.secret));
            if secret
                .zip(self.state.notifications.accepted.get(name))
                .is_none_or(|(secret, at)| *at < secret.changed)
            {
                let text = "it has not accepted a message with its present secret";
                self.add("receiver-untested", name, text, format!("run `muster notify test {name}`"));
            }
        }
    }

    fn recovery_drills(&mut self) {
        let PlatformView { platform, at: now, backup: Some(backup), .. } = self.view else { return };
        let fix = "run `muster recover --drill`; see docs/troubleshooting/disaster-recovery.md";
        let age = backup.passed_drill.as_ref().map(|drill| now.since(drill.at));
        if let Some(why) = backup.failed_drill.as_ref().and_then(|drill| drill.failure.as_ref()) {
            let text = format!("the last recovery drill failed: {why}");
            self.add("recovery-drill-failed", platform, text, format!("remove the cause, and {fix}"));
        } else if age.is_none_or(|age| age > DRILL_AGE_MAX) {
            let text = format!("no recovery drill has passed in the last {} days", DRILL_AGE_MAX.in_days());
            self.add("no-recovery-drill", platform, text, fix);
        }
    }

    fn precautions(&mut self) {
        let PlatformView { platform, at: now, entry_points, .. } = self.view;
        for point in entry_points.iter().filter(|point| !point.managed) {
            let fix =
                "set `entry`, or use a load balancer with health checks; see docs/guides/entry-point.md";
            self.add("no-entry-point", &point.gateway, "visitors would still be sent to a lost host", fix);
        }
        if !self
            .state
            .drills
            .iter()
            .any(|it| it.report["passed"] == true && now.since(it.at) <= DRILL_AGE_MAX)
        {
            let text = format!("no drill has passed in the last {} days", DRILL_AGE_MAX.in_days());
            self.add(
                "no-drill",
                platform,
                text,
                "run `muster drill run kill-primary`, or schedule drills; see docs/guides/drills.md",
            );
        }
        self.recovery_drills();
        let keys = key_holders::operators(self.state).into_iter();
        if keys.filter(|key| key.role == "admin" && key.revoked.is_none() && key.expires > *now).count() < 2 {
            let fix = "run `muster operator add NAME --role admin --out FILE`, and keep that file on another machine";
            self.add("single-admin", platform, "only one admin key exists", fix);
        }
    }
}
