//! Upgrades the packages of one host at a time, in maintenance, and reboots it if required.

use anyhow::{Context as _, Result};
use futures::future::join_all;
use muster_model::ids::Name;
use muster_model::packages::{PackageChange, SIMULATE_UPGRADE, Upgrade, upstream};
use muster_model::view::HostView;
use tokio::time::Instant;

use super::Patch;
use super::report::{Item, Outcome, Report};
use crate::client::WATCH_RETRY;
use crate::commands::{host_state, maintenance};
use crate::exit::{self, Exit, Failure};
use crate::pages;
use crate::provision::machines::{self, Machine};
use crate::provision::{self, checks};

const ENGINES: [&str; 3] = ["docker.io", "docker-ce", "moby-engine"];

impl Patch<'_> {
    /// Returns the hosts with something to do, each with its position in the report.
    pub(super) async fn survey_hosts(
        &self,
        hosts: &[HostView],
        report: &mut Report,
    ) -> Result<Vec<(usize, Machine)>> {
        let (console, ssh) =
            (&self.app.console, (self.args.ssh.as_slice(), self.args.connection.ssh_config.as_deref()));
        let wants_all = self.args.only.is_empty() || self.args.only.iter().any(|name| name == "hosts");
        let coordinators = if wants_all { self.client.group().await?.coordinators } else { Vec::new() };
        let mut machines = machines::connect(self.app, &self.client, ssh, hosts, &coordinators).await?;
        machines.retain(|machine| wants_all || hosts.iter().any(|host| host.name == machine.name));
        let found = provision::all(join_all(machines.iter().map(refresh)).await)?;
        let mut found = Vec::from_iter(machines.into_iter().zip(found));
        // A package that has failed on one host must succeed there before another gets it.
        found.sort_by_key(|(_, upgrade)| !upgrade.as_ref().is_some_and(|it| it.unfinished));
        let mut due = Vec::new();
        for (machine, upgrade) in found {
            let obstacle = match hosts.iter().find(|host| host.name == machine.name) {
                Some(host) => maintenance::is_this_machine(host)
                    .then_some("this command runs on it; patch it from another machine"),
                None => {
                    Some("it runs only a coordinator; upgrade it manually while the others are reachable")
                }
            };
            let item = item(&machine.name, upgrade, obstacle);
            if !item.packages.is_empty() {
                console.note(pages::package_changes(
                    &format!("Host {}", item.name),
                    &item.packages,
                    console.err_paint,
                ));
            }
            due.extend((item.result == Outcome::Pending).then_some((report.hosts.len(), machine)));
            report.hosts.push(item);
        }
        report.hosts.iter().try_for_each(|item| require_supported_docker(&item.name, &item.packages))?;
        Ok(due)
    }

    pub(super) async fn patch_host(&self, machine: &Machine, item: &mut Item) -> Result<()> {
        let (client, name) = (&self.client, &machine.name);
        // After an interrupted dpkg, apt downloads nothing until the installation has repaired that.
        if !simulate(machine).await?.unfinished {
            apt(machine, "download", "download packages").await?;
        }
        let deadline = Instant::now() + self.timeout;
        maintenance::wait_before_maintenance(self.app, client, name, deadline, maintenance::LOW_DISK).await?;
        let was = host_state::find(&client.status(WATCH_RETRY).await?, name)?.scheduling;
        self.in_maintenance.set(Some((name.clone(), was)));
        match host_state::set(client, name, "maintenance", self.args.accept_outage).await {
            Err(refusal) if exit::of(&refusal) == Exit::Refused => {
                self.in_maintenance.take();
                item.set(Outcome::Skipped, exit::describe(&refusal));
                return Ok(());
            }
            other => other?,
        };
        item.result = Outcome::Failed;
        let upgraded = Box::pin(self.upgrade(machine)).await;
        self.end_maintenance().await?;
        let outcome = upgraded.map_err(|error| {
            Failure::new(Exit::Paused, exit::describe(&error))
                .code("host-upgrade-failed")
                .hint(format!("{name} has left maintenance, and no further host was changed; repair it, then run the command again"))
        })?;
        self.wait_until_healthy(name).await?;
        item.set(outcome, "");
        Ok(())
    }

    /// Also after a failure: in maintenance, members are neither restarted nor replaced, and nobody is notified.
    pub(super) async fn end_maintenance(&self) -> Result<()> {
        let Some((name, was)) = self.in_maintenance.take() else { return Ok(()) };
        let left = maintenance::leave(&self.client, &name, was).await;
        left.with_context(|| {
            format!("{name} stays in maintenance until you run `muster host uncordon {name}`")
        })
    }

    async fn upgrade(&self, machine: &Machine) -> Result<Outcome> {
        let (Self { app, client, .. }, Machine { name, remote, .. }) = (self, machine);
        maintenance::wait_until_stopped(app, client, name, Instant::now() + self.timeout).await?;
        // A timer can have refreshed the package lists since the survey.
        let changes = simulate(machine).await?.changes;
        require_supported_docker(name, &changes)?;
        app.console.note(format!("Upgrading the packages of {name}"));
        apt(machine, "install", "upgrade the packages").await?;
        if !simulate(machine).await?.summary.reboot {
            return Ok(Outcome::Updated);
        }
        app.console.note(format!("Rebooting {name}"));
        let view = client.status(WATCH_RETRY).await?;
        // The reboot can cut the connection.
        let failed = remote.run("reboot", "systemctl reboot").await.err();
        maintenance::wait_for_reboot(app, client, host_state::find(&view, name)?, self.timeout, failed)
            .await?;
        Ok(Outcome::Rebooted)
    }
}

fn item(name: &Name, upgrade: Option<Upgrade>, obstacle: Option<&str>) -> Item {
    let (result, detail) = match &upgrade {
        None => (
            Outcome::Skipped,
            format!("it has no apt; upgrade it manually during `muster host maintenance {name}`"),
        ),
        Some(it) if it.changes.is_empty() && !it.unfinished && !it.summary.reboot => {
            (Outcome::Current, String::new())
        }
        Some(_) if obstacle.is_some() => (Outcome::Skipped, obstacle.unwrap_or_default().to_owned()),
        Some(it) if it.unfinished => (Outcome::Pending, "an earlier upgrade did not finish".to_owned()),
        Some(Upgrade { summary, .. }) => {
            let reboot = if summary.reboot { "; a reboot is required" } else { "" };
            (Outcome::Pending, format!("security updates: {}{reboot}", summary.security))
        }
    };
    Item { name: name.clone(), image: None, result, detail, packages: upgrade.unwrap_or_default().changes }
}

async fn apt(machine: &Machine, step: &str, action: &str) -> Result<()> {
    machine.remote.run(action, &format!("set -- {step}\n{}", include_str!("apt.sh"))).await.map(drop)
}

/// Absent for a host without apt.
async fn refresh(machine: &Machine) -> Result<Option<Upgrade>> {
    if !machine.facts.tools.contains("apt-get") {
        return Ok(None);
    }
    apt(machine, "refresh", "refresh the package lists").await?;
    simulate(machine).await.map(Some)
}

async fn simulate(machine: &Machine) -> Result<Upgrade> {
    let output = machine.remote.run("list the pending packages", SIMULATE_UPGRADE).await?;
    Upgrade::parse(&output).with_context(|| format!("{} has no apt", machine.name))
}

fn require_supported_docker(host: &Name, changes: &[PackageChange]) -> Result<(), Failure> {
    for PackageChange { package, to, .. } in
        changes.iter().filter(|it| ENGINES.contains(&it.package.as_str()))
    {
        let version = to.as_deref().map(upstream).unwrap_or_default();
        if let Some((reason, fix)) = checks::unsupported_docker(version) {
            return Err(Failure::new(
                Exit::Refused,
                format!("{host} would get Docker {version}, which {reason}"),
            )
            .code("docker-unsupported")
            .hint(format!("run `apt-mark hold {package}` there, or {fix}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    #[test]
    fn a_host_that_cannot_be_patched_does_not_count_as_current() {
        let result = |output, is_here: bool| {
            item(&sample::name("h1"), Upgrade::parse(output), is_here.then_some("here")).result
        };
        assert!(
            result("", false) == Outcome::Skipped && result("Listed 0\nReboot", true) == Outcome::Skipped
        );
        assert!(
            result("Listed 0", true) == Outcome::Current
                && result("Listed 0\nConf a (1)", false) == Outcome::Pending
        );
    }

    #[test]
    fn the_version_of_dockers_own_package_is_understood() {
        let is_accepted = |version| {
            let upgrade = Upgrade::parse(&format!(
                "Listed 0\nInst docker-ce [5:27.5.1-1] (5:{version}-1~debian.12~bookworm Docker [amd64])"
            ));
            require_supported_docker(&sample::name("h1"), &upgrade.unwrap().changes).is_ok()
        };
        assert_eq!(["28.1.1", "28.2.0"].map(is_accepted), [false, true]);
    }
}
