//! A site with backups, whose primary, floating address and volume are on the virtual machine.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::{PATIENCE, TIMINGS, drills, machine, move_primary, patch, print_events, reboot, script};
use crate::cases;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::{end, writers};
use crate::scenarios::backups::commands;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::partial_failures::site::settle;
use crate::scenarios::site::{SOON, fresh_standby, remove, shell};
use crate::scenarios::waiting::site::{Site, Store, WIKI};

struct Trial<'a> {
    platform: &'a Platform,
    host: Host,
    address: Ipv4Addr,
    site: Site<'a>,
    spec: String,
}

pub fn run(platform: &Platform) -> Result<Value> {
    let (repository, host) = (Repository::start(platform)?, machine(platform)?);
    let address = host.join_segment()?;
    let services = format!(
        "{WIKI}  db: {{ kind: postgres }}\n  edge: {{ kind: gateway, replicas: 3, entry: {{ floating: {{ provider: arp, address: {address} }} }} }}\n"
    );
    let spec = repository.spec(platform, &[], &[services])? + TIMINGS;
    repository.set_secrets(platform)?;
    // Three hosts remain, so each service has a member on the virtual machine.
    platform.cli.run(&["host", "cordon", platform.hosts()?[2].name()])?;
    step("apply", || platform.apply(&spec))?;
    let site = Site::at(platform, address, Client::of_platform(platform)?)?;
    let trial = Trial { platform, host, address, site, spec };
    let all: [(&str, &dyn Fn() -> Result<Value>); 14] = [
        ("backup", &|| trial.backup()),
        ("memory-limit", &|| trial.memory_limit()),
        ("blocked-log", &|| trial.blocked_log()),
        ("networkd", &|| trial.networkd()),
        ("apparmor", &|| trial.apparmor()),
        ("reboot", &|| trial.reboot()),
        ("power-cut", &|| trial.power_cut()),
        ("slow-disk", &|| drills::slow_disk(platform)),
        ("hang-process", &|| drills::run(platform, "db", "hang-process", 20)),
        ("stop-docker", &|| drills::run(platform, "db", "stop-docker", 20)),
        ("stop-agent", &|| drills::run(platform, "db", "stop-agent", 20)),
        ("patch", &|| trial.gather().and_then(|()| patch::installs(platform, &trial.site, &trial.spec))),
        ("patch-build-fails", &|| patch::without_images(platform, &trial.spec)),
        ("patch-broken", &|| patch::stops(platform, &trial.site, &trial.spec)),
    ];
    cases::run(&all)
}

impl Trial<'_> {
    fn muster(&self, line: &str) -> Result<String> {
        self.platform.cli.run(&Vec::from_iter(["--yes"].into_iter().chain(line.split(' '))))
    }

    /// Moves the app, the floating address and the primary to the virtual machine.
    fn gather(&self) -> Result<()> {
        settle(self.platform)?;
        // A move goes to the standby, and the next standby to the only open host.
        for _ in 0..3 {
            if self.site.app_host()?.has_own_kernel() {
                break;
            }
            let others = &self.platform.hosts()?[..2];
            let each = |verb| {
                others.iter().try_for_each(|it| self.muster(&format!("host {verb} {}", it.name())).map(drop))
            };
            let moved = each("cordon")
                .and_then(|()| self.muster("service replace wiki/1"))
                .and_then(|_| self.site.app_host())
                .and_then(|host| {
                    if host.has_own_kernel() {
                        Ok(())
                    } else {
                        fresh_standby(self.platform, "wiki").map(drop)
                    }
                });
            each("uncordon").and(moved)?;
        }
        move_primary(self.platform, "db")?;
        self.muster(&format!("entry move {}", self.host.name()))?;
        ensure!(self.site.app_host()?.has_own_kernel(), "the app has not moved");
        fresh_standby(self.platform, "wiki").map(drop)
    }

    /// Also reports the memory that the host uses outside its members.
    fn backup(&self) -> Result<Value> {
        const OWN_USE: &str = "awk '/^MemTotal/ { m += $2 } /^MemAvailable/ { m -= $2 } /^(anon|shmem) / { m -= $2 / 1024 } \
            END { print int(m / 1024) }' /proc/meminfo /sys/fs/cgroup/system.slice/docker-*.scope/memory.stat";
        self.gather()?;
        commands::wait_for(self.platform, "db", "last")?;
        commands::back_up(self.platform, "db")?;
        commands::verify(self.platform, "db")?;
        Ok(json!({ "kernel": script(&self.host, "uname -r")?, "system_mib": script(&self.host, OWN_USE)? }))
    }

    /// Runs `act` beside an app `probe` on the virtual machine, which has this stop timeout.
    fn with_app(&self, command: &str, stop: &str, act: impl FnOnce() -> Result<Value>) -> Result<Value> {
        let app = json!({
            "kind": "app", "image": "muster/busybox:1.35", "command": ["sh", "-c", command], "stop": { "timeout": stop },
            "place": { "hosts": [self.host.name()] }, "resources": { "memory": "32MiB" },
        });
        self.platform.apply(&self.spec.replacen(
            "services:\n",
            &format!("services:\n  probe: {app}\n"),
            1,
        ))?;
        let sample = act();
        remove(self.platform, &["probe"]).and(sample)
    }

    fn memory_limit(&self) -> Result<Value> {
        self.with_app("until rm /tmp/grow 2>/dev/null; do sleep 1; done; exec tail /dev/zero", "1s", || {
            shell(self.platform, "probe", "touch /tmp/grow")?;
            wait("a report of the limit", SOON / 3, || {
                sleep(Duration::from_millis(300));
                let text = self.muster("status probe").unwrap_or_else(|error| error.to_string())
                    + &self.muster("events")?;
                text.lines()
                    .find(|line| line.contains("probe/1") && line.contains("memory"))
                    .map(Value::from)
                    .context("none")
            })
            .and_then(|line| self.platform.wait_healthy("probe", SOON).map(|_| line))
        })
    }

    /// An app that logs keeps working while Docker cannot write to the root disk.
    fn blocked_log(&self) -> Result<Value> {
        const STALL: &str = "rounds=/proc/$(pgrep -of 'printf %0[1]6000d')/root/dev/shm/rounds; trap 'fsfreeze -u /' EXIT; \
            fsfreeze -f /; sleep 6; before=$(wc -l <$rounds); sleep 3; echo $(($(wc -l <$rounds) - before))";
        self.with_app(
            "while sleep 0.2; do printf %016000d 0; echo; echo >>/dev/shm/rounds; done",
            "1s",
            || {
                let rounds: u32 = script(&self.host, STALL)?.parse()?;
                ensure!(rounds > 0, "the app is blocked by its log");
                Ok(Value::Null)
            },
        )
    }

    /// systemd-networkd removes the addresses that it has not configured.
    fn networkd(&self) -> Result<Value> {
        self.gather()?;
        let has_address = format!("ip -o address show | grep -F ' {}/'", self.address);
        let mut longest = Duration::ZERO;
        for _ in 0..4 {
            script(&self.host, "systemctl restart systemd-networkd")?;
            let start = Instant::now();
            sleep(Duration::from_millis(500));
            wait("the floating address", SOON, || script(&self.host, &has_address))?;
            longest = longest.max(start.elapsed());
        }
        self.muster("net check")?;
        ensure!(longest < Duration::from_millis(3_500), "the address was missing for {longest:?}");
        Ok(json!({ "missing_ms": longest.as_millis() }))
    }

    /// Docker's profile stops admitting signals, as on some kernels of Ubuntu.
    fn apparmor(&self) -> Result<Value> {
        let load = |signals: &str| {
            let profile = format!(
                "profile docker-default flags=(attach_disconnected,mediate_deleted) {{ file, network, capability, ptrace, {signals} }}"
            );
            script(
                &self.host,
                &format!(
                    "echo '{profile}' | apparmor_parser --replace --skip-cache; systemctl restart docker"
                ),
            )
        };
        let is_reported = |expected: bool| {
            wait("the host's condition", SOON, || {
                sleep(Duration::from_secs(1));
                let notices = self.platform.status()?.notices;
                ensure!(notices.iter().any(|it| it.contains("AppArmor")) == expected, "{notices:?}");
                Ok(())
            })
        };
        load("signal, deny signal set=(kill) peer=docker-default,")?;
        let doctor = self.host.exec(&["muster-agent", "doctor"])?;
        let reported = is_reported(true);
        load("signal,").and(reported)?;
        ensure!(!doctor.success() && doctor.stdout.contains("AppArmor"), "{}", doctor.stdout);
        is_reported(false).map(|()| Value::Null)
    }

    /// The volume moves with all its writes and PostgreSQL shuts down cleanly, although another app needs 20 s to stop.
    fn reboot(&self) -> Result<Value> {
        let since = script(&self.host, "date +%s")?;
        let slow = "trap 'sleep 20; exit' TERM; sleep 9999999 & wait";
        let sample = self.with_app(slow, "30s", || self.outage(|| reboot(&self.host)))?;
        ensure!(sample["left_behind"] == 0, "the standby took over: {sample}");
        let log = format!(
            "docker logs --since {since} $(docker ps -qf 'name=db-[0-9]') 2>&1 | grep -m1 'Database cluster state' | grep 'shut down'"
        );
        script(&self.host, &log).map(|_| sample)
    }

    fn power_cut(&self) -> Result<Value> {
        self.outage(|| {
            self.host.kill()?;
            let served = wait("the site", PATIENCE, || self.site.append(Store::Volume));
            self.host.start().and(served).map(drop)
        })
    }

    /// If the standby takes over, the lines that it lacks are in the kept data. Prints the events of the site's longest pause.
    fn outage(&self, act: impl FnOnce() -> Result<()>) -> Result<Value> {
        self.gather()?;
        let writers = writers(self.platform, &self.platform.hosts()?[0])?;
        let [mut lines] =
            self.site.appending([Store::Volume], || act().and_then(|()| settle(self.platform).map(drop)))?;
        let (stored, kept) =
            (self.site.lines(Store::Volume)?, self.site.take_kept_lines()?.unwrap_or_default());
        let gap = lines.windows(2).map(|pair| (pair[1] - pair[0], pair[0])).max();
        let (gap, start) = gap.context("the site has not served")?;
        print_events(self.platform, start, gap)?;
        lines.retain(|line| !stored.contains(line));
        ensure!(lines.iter().all(|line| kept.contains(line)), "lines are lost: {lines:?}");
        Ok(json!({ "left_behind": lines.len(), "site_gap_ms": gap, "engines": end(writers, &[])? }))
    }
}
