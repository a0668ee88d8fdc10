//! A program that is not in the catalog runs from the manifest in docs/guides/catalog.md.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "catalog",
    what: "an operator's manifest runs, reloads its files without a restart, and is rolled back, scaled, stopped and removed",
    act: catalog,
    ..Scenario::DEFAULT
}];

const MANIFEST: &str = include_str!("../../../../../deploy/examples/catalog/noticeboard/manifest.yaml");
const PAGE: &str = include_str!("../../../../../deploy/examples/catalog/noticeboard/index.html");
const SOON: Duration = Duration::from_secs(60);

fn apply(platform: &Platform, settings: &str) -> Result<String> {
    let service = format!("  board: {{ kind: noticeboard, image: 'muster/busybox:1.35', {settings} }}\n");
    platform
        .apply(&format!("{}catalog: [noticeboard.yaml]\n", specs::platform(&platform.settings, &[service])))
}

fn inside(platform: &Platform, script: &str) -> Result<String> {
    platform.cli.run(&["exec", "board/1", "--", "sh", "-c", script])
}

fn serves(platform: &Platform, login: &str, expected: &str) -> Result<()> {
    wait("the page", SOON, || {
        let page = inside(platform, &format!("wget -qO- http://{login}127.0.0.1:8080/ 2>&1; true"))?;
        ensure!(page.contains(expected), "the response is `{page}`");
        Ok(())
    })
}

fn catalog(platform: &Platform) -> Result<Value> {
    platform.write_spec("noticeboard.yaml", MANIFEST)?;
    platform.write_spec("index.html", PAGE)?;
    step(
        "it starts under its own kind, prints the operator's text as text, and can write its volume",
        || {
            wait("the platform takes manifests", SOON, || apply(platform, "text: '<b>{{ 6 * 7 }}'"))?;
            ensure!(platform.service("board")?.kind.as_str() == "noticeboard");
            serves(platform, "", "<p>&#60;b&#62;{{ 6 * 7 }}</p>")?;
            // `/tmp` is emptied whenever the container starts.
            inside(platform, "test $(id -u) != 0 && touch /data/written /tmp/same-container").map(drop)
        },
    )?;
    step("a changed page and a reloaded configuration take effect in the same container", || {
        apply(platform, "text: second, private: yes")?;
        serves(platform, "", "401")?;
        let password = platform.cli.run(&["secret", "get", "board/reader"])?;
        ensure!(password.trim().len() == 20, "the password has {} characters", password.trim().len());
        serves(platform, &format!("reader:{}@", password.trim()), "<p>second</p>")?;
        inside(platform, "test -e /tmp/same-container").map(drop)
    })?;
    step("a rollback restores the earlier files, and `scale` adds a member", || {
        platform.cli.run(&["--yes", "service", "rollback", "board"])?;
        serves(platform, "", "6 * 7")?;
        platform.cli.run(&["--yes", "service", "scale", "board", "2"])?;
        ensure!(platform.wait_healthy("board", SOON)?.members.len() == 2);
        inside(platform, "test -e /tmp/same-container").map(drop)
    })?;
    step("it keeps its volume through a stop, and can be removed", || {
        platform.cli.run(&["--yes", "service", "stop", "board"])?;
        platform.cli.run(&["service", "start", "board"])?;
        inside(platform, "test -e /data/written && test ! -e /tmp/same-container")?;
        platform.cli.run(&["--yes", "service", "remove", "board", "--destroy-data"]).map(drop)
    })?;
    Ok(json!({}))
}
