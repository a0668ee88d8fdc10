//! `muster host replace`: a reinstalled and a new server take the places of lost hosts.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::Liveness;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::provision::{Operator, require_size, seeded_testbed, share_context};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::IMAGES;
use crate::scenarios::partial_failures::client::{Client, longest_gap};
use crate::scenarios::partial_failures::site::{self, ENGINES};
use crate::suite::{Effect, Scenario};

pub const REPLACE: Scenario = Scenario {
    name: "host-replace",
    what: "one command lets a reinstalled server, and then a new one, take the place of a lost host with its coordinator and four engines; it is refused while the host runs",
    images: IMAGES,
    effect: Effect::Creates,
    act: run,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(90);

fn run(platform: &Platform) -> Result<Value> {
    let (testbed, name) = (seeded_testbed(platform)?, &platform.settings.platform);
    let hosts = step("four empty hosts", || testbed.up(4))?;
    let operator = step("build and unpack the Debian package", || Operator::install(&testbed))?;
    let [a, b, c, spare] = [0, 1, 2, 3].map(|index| hosts[index].address());
    step("muster platform create", || {
        operator.run(&format!("platform create {name} root@{a} root@{b} root@{c}"))
    })?;
    let context = operator.home.join(format!(".config/muster/contexts/{name}.json"));
    share_context(&testbed, &context)?;
    site::create_for(platform, &ENGINES, &hosts[2..3], "")?;

    let refused = operator.run(&format!("--yes -o json host replace {} root@{spare}", hosts[1].name()));
    ensure!(refused.as_ref().is_err_and(|it| format!("{it:#}").contains("host-not-lost")), "{refused:?}");

    let replace = |lost: &Host, lose: &dyn Fn() -> Result<()>, server: &str, new_name: &str| {
        let start = |engine| Client::start(platform, engine, &hosts[2], None);
        let clients = ENGINES.into_iter().map(start).collect::<Result<Vec<_>>>()?;
        let all_write = || {
            let writes = |it: &Client| wait(it.engine.name, SOON, || longest_gap(&it.acknowledged()?, 0));
            clients.iter().map(writes).collect::<Result<Vec<_>>>()
        };
        all_write()?;
        lose()?;
        wait("the host is down", SOON, || {
            let row = platform.status()?.hosts.into_iter().find(|it| it.name.as_str() == lost.name());
            row.filter(|it| it.liveness == Liveness::Down).context("not yet")
        })?;
        let begin = Instant::now();
        operator.run(&format!("--yes host replace {} {server}", lost.name()))?;
        let took_s = begin.elapsed().as_secs();
        share_context(&testbed, &context)?;
        let status = site::settle(platform)?;
        require_size(&status, 3, 3)?;
        let host = status.hosts.iter().find(|it| it.name.as_str() == new_name).context("no such host")?;
        ensure!(host.members as usize >= ENGINES.len(), "{new_name} has {} members", host.members);
        let gaps = all_write()?;
        clients.into_iter().try_for_each(|client| client.verify().map(drop))?;
        Ok(json!({ "took_s": took_s, "gaps_ms": gaps }))
    };
    let reinstall = || testbed.remove(&hosts[1]).and_then(|()| testbed.up(4).map(drop));
    let reinstalled = step("a reinstalled server", || {
        replace(&hosts[1], &reinstall, &format!("root@{b}"), hosts[1].name())
    })?;
    let new = step("a new server with another name", || {
        replace(&hosts[0], &|| hosts[0].kill(), &format!("root@{spare},name=fourth"), "fourth")
    })?;
    step("the recorded SSH destinations are current", || operator.run("upgrade --ssh"))?;
    testbed.down(false, false)?;
    Ok(json!({ "reinstalled": reinstalled, "new": new }))
}
