//! Clients that are still connecting when the primary dies.

use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::suite::Scenario;
use crate::writer::connections;

pub const SCENARIO: Scenario = Scenario {
    name: "connect-in-failover",
    what: "every client that connects while the primary is killed gets a response or an error; none hangs",
    runs: 3,
    act: run,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(120);
/// Each client sends an `SSLRequest`, and waits for longer than a proxy may delay it.
const CLIENTS: &str = r#"
client() {
  exec 3<>"/dev/tcp/${0/://}" && printf '\0\0\0\10\4\322\26\57' >&3 && read -r -t 40 -N 1 <&3
  case $? in 0) echo served ;; 1) echo failed ;; *) echo hung ;; esac
}
for _ in $(seq 100); do client & sleep 0.05; done; wait"#;

fn run(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    platform.wait_healthy(service, SOON)?;
    let (primary, host) = platform.leader(service)?;
    let id = container(&host, &primary)?;
    let urls = connections(platform, "write")?;
    let proxy =
        urls[0].split_once('@').and_then(|(_, rest)| rest.split(['/', ',']).next()).context("no address")?;
    let results = scope(|scope| {
        let clients = scope.spawn(|| exec(&host, &["bash", "-c", CLIENTS, proxy]));
        sleep(Duration::from_secs(1));
        host.docker(&["kill", &id], SOON)?;
        clients.join().ok().context("the clients' thread panicked")?
    })?;
    let [served, failed, hung] = ["served", "failed", "hung"].map(|word| results.matches(word).count());
    ensure!(served > 0 && hung == 0, "{served} clients were served, {failed} failed, and {hung} hung");
    platform.wait_healthy(service, SOON)?;
    ensure!(platform.leader(service)?.0.slot != primary.slot, "there was no failover");
    Ok(json!({ "served": served, "failed": failed }))
}
