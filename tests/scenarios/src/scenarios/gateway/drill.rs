//! Drills of an app that is behind two gateways and uses a database.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::https::Client;
use super::{SOON, edge, remove_services};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::platform::refusal::refused;
use crate::scenarios::postgres::drills::{file_for, judge};
use crate::specs;

const NAME: &str = "shop.example.test";
const HEALTHY: Duration = Duration::from_secs(180);

pub fn run(platform: &Platform) -> Result<Value> {
    let (app, database) = (platform.settings.app.as_str(), platform.settings.service.as_str());
    step("an app behind two gateways, with a database", || create(platform))?;
    step("a path that no route serves is refused", || {
        let file = file_for(platform, app, "no-route", "fault: kill-container\npath: /elsewhere\n")?;
        let refusal = refused(&platform.cli, &["drill", "run", &file], "drill-path-not-routed")?;
        ensure!(refusal.exit == Some(3), "{refusal:?}");
        Ok(())
    })?;
    let sample = step("a gateway host is lost: the report has both services", || {
        let body = "fault: kill-gateway-host\nhold: 15s\nwarmup: 2s\nobserve: 150s\nthresholds: { rto: 45s, lost: 0 }\n";
        let file = file_for(platform, app, "kill-gateway-host", body)?;
        let report: Value = platform.cli.json(&["--yes", "drill", "run", &file])?;
        let gateways = report["writer"]["per_endpoint"].as_object().map_or(0, serde_json::Map::len);
        ensure!(gateways == 2, "the client did not move to the other gateway: {report}");
        let mut others = report["services"].as_array().into_iter().flatten();
        let other = others.find(|one| one["service"] == database);
        let other = other.with_context(|| format!("{database} was not measured: {report}"))?;
        ensure!(other["lost"] == 0 && other["rto_ms"].is_u64(), "{other}");
        Ok(json!({ "app": judge(&report, 45_000, 100)?, "database_rto_ms": other["rto_ms"] }))
    })?;
    remove_services(platform)?;
    platform.cli.run(&["--yes", "service", "remove", database, "--destroy-data"])?;
    Ok(sample)
}

fn create(platform: &Platform) -> Result<()> {
    let (settings, hosts) = (&platform.settings, platform.hosts()?);
    let gateways = hosts.get(..2).context("fewer than two hosts")?;
    let app = specs::app(settings, 3, "shop").replace("networks: [proxy]", "networks: [proxy, dbnet]")
        + &format!(
            "    uses: [{{ service: {} }}]\n    routes: [{{ host: {NAME}, path: /shop, strip_prefix: true }}]\n",
            settings.service
        );
    let database = specs::postgres(settings, specs::IMAGE, specs::ETCD);
    platform.apply(&specs::platform(settings, &[database, edge(gateways, ""), app]))?;
    for service in [settings.service.as_str(), "edge", settings.app.as_str()] {
        platform.wait_healthy(service, HEALTHY)?;
    }
    let (client, url) = (Client::of_platform(platform)?, format!("https://{NAME}/shop/"));
    for host in gateways {
        wait("the route", SOON, || client.expect(200, host.address(), &url, &[]))?;
    }
    Ok(())
}
