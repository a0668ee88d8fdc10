//! A replaced S3 server returns while its host cannot reach the coordinators. It runs, but must store nothing.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;

use super::cluster::{Login, name, signed};
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;

/// Twice the 20 s after which its entrypoint reports it as ready regardless of its state.
const LASTS: Duration = Duration::from_secs(40);

/// Boots the host without access to the coordinators, and tries to write through its old server. Returns the HTTP statuses.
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
    let login = Login::of(platform, name(platform), "app")?.login;
    let url = format!("http://{server}:9000/app/late");
    let begin = Instant::now();
    let mut answers = BTreeSet::new();
    while begin.elapsed() < LASTS {
        let response = signed(host, &login, "PUT", &url, "late");
        answers.insert(response.map_or_else(|_| "no response".to_owned(), |(status, _)| status));
        sleep(Duration::from_secs(1));
    }
    ensure!(!answers.contains("200"), "the replaced server took an object: {answers:?}");
    container(host, lost).context("the old server did not run all the while")?;
    Ok(answers)
}
