//! Third-party applications, imported from Compose files and served over HTTPS with ACME certificates.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::pebble::Pebble;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "compose-apps",
    what: "Miniflux, WordPress and nginx run from imported Compose files behind HTTPS, also after their databases fail over",
    images: &["mariadb", "miniflux", "nginx", "postgres", "traefik", "wordpress"],
    runs: 3,
    act: run,
    ..Scenario::DEFAULT
}];

/// The first is the example of the README.
const FILES: [(&str, &str); 4] = [
    ("miniflux.yaml", include_str!("../../../../../../deploy/examples/compose/miniflux.yaml")),
    ("compose.yaml", include_str!("compose.yaml")),
    ("site.conf", include_str!("site.conf")),
    ("browser.py", include_str!("browser.py")),
];
const FEEDS: &str = "https://feeds.example.test";
const BLOG: &str = "https://blog.example.test";
const SITE: &str = "https://www.example.test";
const TITLE: &str = "Written through the gateway";
const SOON: Duration = Duration::from_secs(120);

fn run(platform: &Platform) -> Result<Value> {
    let dir = platform.testbed.config().dir.join("compose");
    fs::create_dir_all(&dir)?;
    FILES.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text))?;
    let first = platform.hosts()?.first().context("no host")?.address();
    let pebble = Pebble::start(platform, first, Duration::from_secs(90 * 86_400))?;
    let spec = step("import", || import(platform, &pebble, &dir))?;
    step("apply", || platform.apply(&spec))?;

    let status = platform.status()?;
    let edge =
        status.services.iter().find(|service| service.kind.as_str() == "gateway").context("no gateway")?;
    let hosts = platform.hosts()?;
    let runs_it = |name: &str| edge.members.iter().any(|member| member.host.as_str() == name);
    let gateways: Vec<Ipv4Addr> =
        hosts.iter().filter(|host| runs_it(host.name())).map(|host| host.address()).collect();
    let gateway = *gateways.first().context("no gateway member")?;
    pebble.resolve_to(gateway)?;
    let client = pebble.client();
    let shows = |url: &str, options: &[&str], text: &str| {
        gateways.iter().try_for_each(|gateway| {
            let body = wait(url, SOON, || client.expect(200, *gateway, url, options))?.body;
            ensure!(body.contains(text), "{url} does not show `{text}`: {body}");
            Ok(())
        })
    };
    step("nginx", || shows(SITE, &[], "nginx serves www.example.test over https"))?;
    step("WordPress is installed", || {
        shows(&format!("{BLOG}/wp-admin/install.php"), &[], "WordPress")?;
        let form = format!("weblog_title={TITLE}&user_name=admin&admin_email=ops@example.test&blog_public=0");
        client.expect(200, gateway, &format!("{BLOG}/wp-admin/install.php?step=2"), &["--data", &form])?;
        shows(BLOG, &[], TITLE)
    })?;
    step("Miniflux is used in Chromium", || {
        shows(FEEDS, &[], "Miniflux")?;
        fs::write(dir.join("password"), platform.cli.run(&["secret", "get", "admin-password"])?)?;
        browse(&pebble, gateway, &dir, "Before the failover")
    })?;

    for database in ["feeds-db", "blog-db"] {
        step(&format!("the primary of {database} is killed"), || {
            platform.wait_healthy(database, SOON)?;
            platform.cli.run(&["--yes", "drill", "run", "kill-primary", "--service", database])
        })?;
    }
    step("WordPress has its data", || shows(BLOG, &[], TITLE))?;
    let page = step("Miniflux has its data and accepts writes", || {
        browse(&pebble, gateway, &dir, "After the failover")
    })?;
    ensure!(page.contains("Before the failover"), "the first category is lost: {page}");

    for service in ["feeds", "blog", "site", "feeds-db", "blog-db", edge.name.as_str()] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({ "applications": 3, "gateways": gateways.len() }))
}

/// The imported spec. Its only edit is the address and CA of the test's ACME server.
fn import(platform: &Platform, pebble: &Pebble, dir: &Path) -> Result<String> {
    let mut command = platform.cli.command(&["import", "compose", "miniflux.yaml", "compose.yaml", "--ha"]);
    command.args(["--host", "feeds=feeds.example.test", "--host", "blog=blog.example.test"]);
    let output =
        command.args(["--acme-email", "ops@example.test", "--generate-secrets"]).current_dir(dir).output()?;
    ensure!(output.status.success(), "import: {}", String::from_utf8_lossy(&output.stderr));
    let spec = String::from_utf8(output.stdout)?;
    let acme = spec
        .lines()
        .find(|line| line.starts_with("    acme: {"))
        .with_context(|| format!("no ACME in {spec}"))?;
    Ok(spec.replace(acme, &format!("    acme: {}", pebble.acme()?)))
}

/// Logs in to Miniflux and adds a category. Returns the text of the page that lists them.
fn browse(pebble: &Pebble, gateway: Ipv4Addr, dir: &Path, category: &str) -> Result<String> {
    let mut command = Command::new("/usr/bin/python3");
    command.arg("browser.py").arg(gateway.to_string()).arg(pebble.root()).args([
        FEEDS,
        category,
        "miniflux.png",
    ]);
    let output = command.current_dir(dir).stdin(File::open(dir.join("password"))?).output()?;
    ensure!(output.status.success(), "browser: {}", String::from_utf8_lossy(&output.stderr));
    let page = String::from_utf8(output.stdout)?;
    ensure!(page.contains(category), "the page does not list `{category}`: {page}");
    Ok(page)
}
