//! Databases on hosts with disks of their own, and an app on each host that uses them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{Liveness, MemberView, PlatformView};
use muster_testbed::Host;

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::whole;
use crate::specs;
use crate::writer::LAST_WRITES;

/// A service with default settings.
#[derive(Debug, Clone, Copy)]
pub struct Engine {
    pub name: &'static str,
    pub kind: &'static str,
    pub settings: &'static str,
    /// The name of its server process.
    pub program: &'static str,
    pub may_lose: u64,
}

pub const POSTGRES: Engine =
    Engine { name: "pg", kind: "postgres", settings: "", program: "postgres", may_lose: 0 };
pub const GALERA: Engine = Engine { name: "galera", kind: "mariadb", program: "mariadbd", ..POSTGRES };
pub const CLUSTER: Engine = Engine {
    name: "redis-cluster",
    kind: "redis",
    settings: "",
    program: "redis-server",
    may_lose: LAST_WRITES,
};
pub const REPLICATED: Engine =
    Engine { name: "redis-replicated", settings: ", mode: replicated, replicas: 2", ..CLUSTER };
pub const S3: Engine = Engine { name: "s3", kind: "s3", program: "minio", ..POSTGRES };
pub const ENGINES: [Engine; 5] = [POSTGRES, GALERA, CLUSTER, REPLICATED, S3];

/// A platform without services.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    step("each host gets a data disk", || {
        platform.hosts()?.iter().try_for_each(Host::add_own_disks)?;
        settle(platform).map(drop)
    })
}

/// The name of the app on this host.
pub fn app(host: &Host) -> String {
    format!("client-{}", host.name())
}

/// Creates the services and their apps. `others` is appended to the spec, which ends with `services`.
pub fn create(platform: &Platform, engines: &[Engine], others: &str) -> Result<()> {
    create_for(platform, engines, &platform.hosts()?, others)
}

/// The same with apps on these hosts only.
pub fn create_for(platform: &Platform, engines: &[Engine], homes: &[Host], others: &str) -> Result<()> {
    let service = |it: &Engine| format!("  {}: {{ kind: {}{} }}\n", it.name, it.kind, it.settings);
    let mut services: Vec<String> = engines.iter().map(service).collect();
    let uses = engines.iter().map(|engine| engine.name).collect::<Vec<_>>().join(", ");
    for host in homes {
        services.push(format!(
            "  {}: {{ kind: app, image: 'muster/writer:0.1.0', command: [sleep, infinity], uses: [{uses}], \
             networks: [dbnet, cachenet, stornet], place: {{ hosts: [{}] }}, replace_after: 1h }}\n",
            app(host),
            host.name()
        ));
    }
    services.push(others.to_owned());
    step("create the services", || platform.apply(&specs::platform(&platform.settings, &services)))?;
    settle(platform).map(drop)
}

/// Waits until all hosts are ready, all services are healthy, and no operation runs.
pub fn settle(platform: &Platform) -> Result<PlatformView> {
    wait("a healthy platform", Duration::from_secs(300), || {
        // Each status costs CPU time that the recovery needs.
        std::thread::sleep(Duration::from_millis(700));
        let status = whole(platform)?;
        ensure!(status.hosts.iter().all(|host| host.liveness == Liveness::Ready), "a host is not ready");
        Ok(status)
    })
}

/// Moves a service's primary to this host.
pub fn move_primary(platform: &Platform, service: &str, host: &Host) -> Result<()> {
    settle(platform)?;
    let mut members = platform.service(service)?.members;
    members.retain(|member| member.host.as_str() == host.name());
    if !members.iter().any(is_primary) {
        let slot = members.first().context("it has no member there")?.slot.index.to_string();
        platform.cli.run(&["--yes", "service", "switchover", service, "--to", &slot])?;
        settle(platform)?;
    }
    Ok(())
}

/// Every S3 server counts as a primary.
pub fn is_primary(member: &MemberView) -> bool {
    matches!(member.role.as_deref(), Some("leader" | "master") | None)
}

impl Engine {
    /// Its member on this host, preferably a primary.
    pub fn member_on<'a>(&self, status: &'a PlatformView, host: &Host) -> Result<&'a MemberView> {
        let members =
            status.services.iter().filter(|it| it.name.as_str() == self.name).flat_map(|it| &it.members);
        let here = members.filter(|member| member.host.as_str() == host.name());
        here.max_by_key(|member| is_primary(member))
            .with_context(|| format!("{} has no member there", self.name))
    }
}
