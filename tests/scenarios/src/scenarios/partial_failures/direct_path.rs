//! The path from an app to PostgreSQL's primary.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::host_of;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::specs;

const SOON: Duration = Duration::from_secs(30);

pub fn run(platform: &Platform) -> Result<Value> {
    let services = format!(
        "  pg: {{ kind: postgres }}\n  shell: {{ kind: app, image: '{}', command: [sleep, infinity], replicas: 3, \
         networks: [dbnet], uses: [pg], replace_after: 1h }}\n",
        specs::IMAGE
    );
    platform.apply(&specs::platform(&platform.settings, &[services]))?;
    step("a switchover to a chosen replica", || {
        let replica = host_of(platform, "sync_standby")?;
        let slot = super::POSTGRES.member_on(&platform.status()?, &replica)?.slot.to_string();
        platform.cli.run(&["--yes", "service", "switchover", "pg", "--to", &slot])?;
        ensure!(host_of(platform, "leader")?.name() == replica.name());
        Ok(())
    })?;
    let (primary, proxies) = (host_of(platform, "leader")?, platform.service("pg-proxy")?.members);
    // If the other proxy were on the primary's host, cutting that link would leave the app without any path.
    let beside_primary = proxies.iter().any(|proxy| proxy.host.as_str() == primary.name());
    let apps = platform.wait_healthy("shell", SOON)?.members;
    let is_suitable = |host: &str| {
        host != primary.name() && beside_primary != proxies.iter().any(|it| it.host.as_str() == host)
    };
    let app = apps.iter().find(|app| is_suitable(app.host.as_str())).context("no suitable app")?;
    let home = platform.testbed.host(app.host.as_str())?;
    let id = container(&home, app)?;
    let expect = |direct: bool| {
        let script = "for i in $(seq 8); do PGCONNECT_TIMEOUT=2 psql \"$(cat /muster/pg/url)\" -Atc 'SELECT inet_client_addr()' || exit; done";
        let sources = home.docker(&["exec", &id, "sh", "-c", script], SOON)?;
        let is_own = |source: &str| app.addresses.values().any(|own| own == source);
        ensure!(
            sources.lines().filter(|source| is_own(source) == direct).count() == 8,
            "sessions come from {sources}"
        );
        Ok(())
    };
    step("sessions are direct", || wait("direct sessions", SOON, || expect(true)))?;
    step("without the agent, they use the proxies", || {
        home.unit_stop("muster-agent")?;
        sleep(Duration::from_millis(2_200));
        let result = expect(false);
        home.unit_start("muster-agent")?;
        result.and_then(|()| wait("direct sessions", SOON, || expect(true)))
    })?;
    step("without a link to the primary, they use the proxy that has one", || {
        platform.testbed.filter(&format!(
            "ip saddr {} ip daddr {} udp dport 51820",
            primary.address(),
            home.address()
        ))?;
        sleep(Duration::from_secs(4));
        let result = expect(false);
        platform.testbed.heal().and(result)
    })?;
    super::site::settle(platform).map(|_| json!({}))
}
