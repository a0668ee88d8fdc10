//! Which apps the watchdog restarts.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fault::Fault;
use super::site;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;

const APPS: [(&str, &str); 4] = [
    ("hung", ""),
    ("opted-out", ", auto_repair: false"),
    ("dependent", ", uses: [store]"),
    ("pair", ", replicas: 2"),
];
const MEMBERS: [&str; 5] = ["hung/1", "opted-out/1", "dependent/1", "pair/1", "pair/2"];

pub fn run(platform: &Platform) -> Result<Value> {
    // A restart does not make the probe pass again.
    let app = |(name, more): (&str, &str)| {
        format!(
            "  {name}: {{ kind: app, image: 'muster/busybox:1.35', networks: [dbnet], volumes: [{{ name: data, path: /data }}], \
         command: [sh, -c, 'mkdir /data/ran && touch /data/ready; exec httpd -f -p 8080 -h /data'], \
         probe: {{ http: {{ port: 8080, path: /ready }} }}, place: {{ hosts: [h1, h2] }}{more} }}\n"
        )
    };
    let mut services = APPS.map(app).to_vec();
    services.push("  store: { kind: postgres, mode: single, place: { hosts: [h3] } }\n".to_owned());
    platform.apply(&specs::platform(&platform.settings, &services))?;
    site::settle(platform)?;
    let store_host = platform.testbed.host("h3")?;
    Fault::PowerLoss.inject(&platform.testbed, &store_host, &[])?;
    for member in MEMBERS {
        platform.cli.run(&["exec", member, "--", "rm", "/data/ready"])?;
    }
    let restarts = |name: &str| Ok(platform.service(name)?.members.iter().map(|it| it.restarts).sum::<u32>());
    let expect = |expected: [u32; 4]| {
        let restarts = APPS.iter().map(|(name, _)| restarts(name)).collect::<Result<Vec<_>>>()?;
        ensure!(restarts == expected, "restarts: {restarts:?}");
        Ok(())
    };
    step("one member of each app without another cause restarts", || {
        wait("a restart", Duration::from_secs(120), || expect([1, 0, 0, 1]))?;
        sleep(Duration::from_secs(10));
        expect([1, 0, 0, 1])
    })?;
    step("the dependent one follows when its database is back", || {
        Fault::PowerLoss.end(&platform.testbed, &store_host)?;
        wait("a restart", Duration::from_secs(120), || expect([1, 0, 1, 1]))
    })?;
    for member in MEMBERS {
        platform.cli.run(&["exec", member, "--", "touch", "/data/ready"])?;
    }
    site::settle(platform).map(|_| json!({}))
}
