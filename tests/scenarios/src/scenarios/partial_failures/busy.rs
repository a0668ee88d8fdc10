//! Saturation and short stalls are no reason for a failover.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use muster_model::view::{EventView, PlatformView};
use serde_json::{Map, Value, json};

use super::client::Client;
use super::site::{self, ENGINES};
use crate::clock::now_ms;
use crate::platform::Platform;

const STALLS: u32 = 5;
const STALL: Duration = Duration::from_secs(3);
const DURATION: Duration = Duration::from_secs(600);

pub fn run(platform: &Platform) -> Result<Value> {
    site::create(platform, &ENGINES, "")?;
    let (before, begin, hosts) = (members(&site::settle(platform)?), now_ms(), platform.hosts()?);
    let homes = ENGINES.iter().zip(hosts.iter().cycle());
    let clients: Vec<Client> = homes
        .map(|(engine, host)| Client::start(platform, *engine, host, Some(u32::MAX)))
        .collect::<Result<_>>()?;
    for (_, host) in (0..STALLS).zip(hosts.iter().cycle()) {
        sleep(DURATION / STALLS / 2);
        host.stall_disk(true)?;
        sleep(STALL);
        host.stall_disk(false)?;
        sleep(DURATION / STALLS / 2);
        let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "2000"])?;
        let is_down = |event: &&EventView| {
            event.at.0 > begin && matches!(&*event.code, "host-impaired" | "host-went-down")
        };
        ensure!(!events.iter().any(|event| is_down(&event)), "{:?}", events.iter().find(is_down));
    }
    clients.iter().for_each(Client::stop);
    let mut samples = Map::new();
    for client in clients {
        let (name, summary) = (client.engine.name, client.verify()?);
        samples.insert(
            name.to_owned(),
            json!({ "load_bytes": summary["load_bytes"], "max_gap_ms": summary["max_gap_ms"] }),
        );
    }
    let changed: Vec<String> =
        members(&site::settle(platform)?).into_iter().filter(|it| !before.contains(it)).collect();
    ensure!(changed.is_empty(), "restarted, promoted or demoted: {changed:?}");
    Ok(Value::Object(samples))
}

/// Each member's start time, and whether it is a database's primary.
fn members(status: &PlatformView) -> Vec<String> {
    let members =
        status.services.iter().flat_map(|service| service.members.iter().map(move |it| (service, it)));
    members
        .map(|(service, it)| {
            format!("{} {:?} {}", it.slot, it.running_since, service.owner.is_none() && site::is_primary(it))
        })
        .collect()
}
