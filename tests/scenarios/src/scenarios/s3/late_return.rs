//! A server of S3 that was replaced comes back with its host while no coordinator is in reach: it runs as before, and stores
//! nothing.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;

use super::cluster::name;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::writer::connections_of;

/// Its entrypoint says after 20 s that it may be given requests, whatever it can do.
const LASTS: Duration = Duration::from_secs(40);

/// Starts the host, tries to store objects through its old server, then lets the coordinators reach it. What was answered.
pub fn comes_back(platform: &Platform, lost: &MemberView, host: &Host) -> Result<BTreeSet<String>> {
    let (address, port) = (host.address(), platform.settings.port);
    for end in ["saddr", "daddr"] {
        platform.testbed.filter(&format!("ip {end} {address} tcp dport {port}"))?;
    }
    platform.testbed.start(host.name())?;
    let answers = tries(platform, lost, host);
    platform.testbed.heal()?;
    answers
}

fn tries(platform: &Platform, lost: &MemberView, host: &Host) -> Result<BTreeSet<String>> {
    wait("the old server", Duration::from_secs(60), || container(host, lost))?;
    let server = lost.addresses.values().next().context("no address")?;
    let urls = connections_of(platform, name(platform), "write")?;
    let login = urls[0].split_once("://").and_then(|(_, rest)| rest.split_once('@')).context("no login")?.0;
    let script = format!(
        "echo late | curl -s -m 5 -o /dev/null -w '%{{http_code}}' --aws-sigv4 aws:amz:us-east-1:s3 -u '{login}' \
         -T - http://{server}:9000/app/late || true"
    );
    let begin = Instant::now();
    let mut answers = BTreeSet::new();
    while begin.elapsed() < LASTS {
        answers.insert(exec(host, &["sh", "-c", &script])?.trim().to_owned());
        sleep(Duration::from_secs(1));
    }
    ensure!(!answers.contains("200"), "the replaced server took an object: {answers:?}");
    container(host, lost).context("the old server did not run all the while")?;
    Ok(answers)
}
