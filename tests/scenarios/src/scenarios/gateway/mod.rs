//! The gateway: routes, certificates from a real ACME server, and requests during updates and faults.

mod certificates;
mod drill;
pub mod https;
pub mod load;
pub mod pebble;

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::clock::wait;
use crate::platform::Platform;
use crate::specs;
use crate::suite::{Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "gateway",
        what: "all gateways serve one ACME certificate and its renewal; secrets and allow-lists guard routes; routes work without coordinators, also after a reboot",
        tier: Tier::Commit,
        images: &["traefik"],
        runs: 3,
        act: certificates::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "gateway-load",
        what: "under steady HTTPS load, an update fails no request, and a lost host fails none that began 3 s later",
        images: &["traefik"],
        runs: 5,
        act: load::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "drill-app",
        what: "a drill loses a gateway host, and measures both the app behind it and the app's database",
        images: &["traefik"],
        runs: 3,
        act: drill::run,
        ..Scenario::DEFAULT
    },
];

const SOON: Duration = Duration::from_secs(90);

/// A platform that accepts gateways, which a new one does a moment after its first host has joined. Each scenario
/// applies and removes its own services.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    // Hosts are ready some seconds before their mesh devices are.
    wait("the mesh", SOON, || platform.cli.run(&["net", "check"]))?;
    let spec = specs::platform(
        &platform.settings,
        &[edge(&platform.hosts()?, ""), specs::app(&platform.settings, 1, "")],
    );
    let path = platform.write_spec("gateway.yaml", &spec)?;
    wait("a plan with a gateway", SOON, || {
        let output = platform.cli.output(&["plan", &path.to_string_lossy()])?;
        // 2 = the plan has changes.
        ensure!(matches!(output.status.code(), Some(0 | 2)), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    })
}

/// A gateway named `edge` on these hosts. `more` is further fields, indented by four spaces.
pub fn edge(hosts: &[muster_testbed::Host], more: &str) -> String {
    let names: Vec<&str> = hosts.iter().map(muster_testbed::Host::name).collect();
    format!(
        "  edge:\n    kind: gateway\n    place: {{ hosts: [{}] }}\n    drain: {{ delay: 0s, timeout: 1s }}\n{more}",
        names.join(", ")
    )
}

fn remove_services(platform: &Platform) -> Result<()> {
    for service in [platform.settings.app.as_str(), "edge"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(())
}
