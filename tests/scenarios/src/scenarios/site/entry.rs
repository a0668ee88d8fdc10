//! Managed DNS records, DNS-01 and the options of routes.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::bind::{Bind, FOREIGN, SECRET};
use super::visitor::{Entrance, Visitor};
use super::{SOON, remove, shell};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::gateway::pebble::Pebble;
use crate::specs;

const NAME: &str = "shop.example.test";
const URL: &str = "https://shop.example.test/";
const APPS: &str = r#"  shop:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "hostname -i >/tmp/index.html; seq 9999 >/tmp/long.txt; exec httpd -f -p 8080 -h /tmp"]
    replicas: 3
    networks: [proxy, dbnet]
    ports: [{ port: 8080 }]
    stop: { timeout: 1s }
    routes:
      - { host: shop.example.test, port: 8080, sticky: true, compress: true, redirect_https: false }
      - { host: "*.tenants.example.test", port: 8080 }
      - { host: www.example.test, port: 8080, redirect: shop.example.test }
  closed:
    kind: app
    image: muster/busybox:1.35
    command: [sleep, inf]
    networks: [dbnet]
    uses: [{ service: shop }]
    stop: { timeout: 1s }
    env: { SHOP: "http://shop.example.test/" }
"#;

pub fn run(platform: &Platform) -> Result<Value> {
    let (bind, hosts) = (Bind::start(platform)?, platform.hosts()?);
    let pebble = Pebble::with_name_server(platform, bind.address)?;
    let acme = pebble.acme()?.replacen('{', "{challenge: dns, ", 1);
    let edge = format!(
        "  edge:\n    kind: gateway\n    replicas: 3\n    entry: {}\n    acme: {acme}\n",
        bind.entry()
    );
    let spec = specs::platform(&platform.settings, &[edge, APPS.to_owned()]) + "secrets:\n" + SECRET;
    step("apply", || platform.apply(&spec))?;
    let (client, all) = (pebble.client(), hosts.iter().map(Host::address).collect::<Vec<_>>());
    step("records and certificates", || {
        bind.wait_for(NAME, &all)?;
        bind.wait_for("a.tenants.example.test", &all)?;
        [URL, "https://a.tenants.example.test/"]
            .iter()
            .try_for_each(|url| wait(url, SOON, || client.expect(200, all[0], url, &[]).map(drop)))
    })?;
    step("route options", || route_options(platform, &client, &all))?;
    step("apps reach the public addresses", || {
        for address in &all {
            let script = format!("timeout 10 wget -qO- --header 'Host: {NAME}' http://{address}/");
            ["shop", "closed"].iter().try_for_each(|app| shell(platform, app, &script).map(drop))?;
        }
        shell(platform, "closed", "timeout 10 wget -qO- $SHOP")
    })?;
    let visitor = Visitor {
        entrance: Entrance::Dns(&bind),
        name: NAME,
        request: &|address| client.expect(200, address, URL, &["--max-time", "5"]).map(drop),
    };
    let planned = step("a restart fails no request", || {
        visitor.during(|| platform.cli.run(&["--yes", "service", "restart", "edge"]))
    })?
    .1;
    ensure!(planned.errors.is_empty(), "{:?}", planned.errors);
    step("a rejected key is reported, and a corrected one is used", || {
        bind.wait_for(NAME, &all)?;
        bind.store_key(platform, "unknown")?;
        hosts[2].kill()?;
        await_failure(platform)?;
        ensure!(bind.resolve(NAME)?.len() == 3, "the server accepted an unknown key");
        bind.store_key(platform, "muster")?;
        bind.wait_for(NAME, &all[..2])?;
        hosts[2].start()?;
        bind.wait_for(NAME, &all)
    })?;
    step("a foreign record is reported and kept", || {
        platform.apply(&spec.replace("www.example.test", FOREIGN.0))?;
        await_failure(platform)?;
        bind.wait_for("www.example.test", &[])?;
        bind.wait_for(FOREIGN.0, &[FOREIGN.1])
    })?;
    remove(platform, &["shop", "closed", "edge"])?;
    super::unreachable::run(platform, &bind, &pebble)?;
    Ok(json!({ "restart_gap_s": planned.longest_gap.as_secs_f64() }))
}

fn await_failure(platform: &Platform) -> Result<()> {
    wait("status reports the provider", SOON, || {
        let status = platform.status()?;
        status
            .notices
            .iter()
            .find(|it| it.contains("cannot update DNS"))
            .map(drop)
            .with_context(|| format!("{:?}", status.notices))
    })
}

fn route_options(platform: &Platform, client: &Client, gateways: &[Ipv4Addr]) -> Result<()> {
    let members = |options: &[&str]| -> Result<usize> {
        let bodies =
            gateways.repeat(3).into_iter().map(|gateway| Ok(client.expect(200, gateway, URL, options)?.body));
        Ok(bodies.collect::<Result<BTreeSet<_>>>()?.len())
    };
    ensure!(wait("all gateways", SOON, || members(&[]))? > 1, "requests without a cookie are not spread");
    let jar = platform.testbed.config().dir.join("cookies").display().to_string();
    ensure!(members(&["--cookie", &jar, "--cookie-jar", &jar])? == 1, "a session reached several members");
    let long =
        client.expect(200, gateways[0], &format!("{URL}long.txt"), &["--compressed", "--include"])?.body;
    ensure!(long.to_lowercase().contains("content-encoding:") && long.ends_with("9999\n"), "not compressed");
    let moved =
        wait("the redirect", SOON, || client.request(gateways[0], "https://www.example.test/a?b=c", &[]))?;
    ensure!(moved.location == format!("{URL}a?b=c"), "{moved:?}");
    Ok(())
}
