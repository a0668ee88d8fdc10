//! A Compose project that is imported with `--ha` and given an entry point loses each host in turn, without an operator.

mod clients;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use self::clients::{BLOG, Clients, NOTES};
use super::bind::{Bind, SECRET};
use super::visitor::{Entrance, Visitor};
use super::{SOON, fresh_standby, place_of, remove};
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::https::Client;

const FILES: [(&str, &str); 3] = [
    ("compose.yaml", include_str!("compose.yaml")),
    ("notes.php", include_str!("notes.php")),
    ("browser.py", include_str!("../../apps/real/browser.py")),
];
const NAMES: [&str; 2] = ["blog.example.test", "notes.example.test"];
const SERVICES: [&str; 4] = ["blog", "notes", "db", "edge"];
/// What an automatic standby may lose, in milliseconds.
const MAX_LOSS: u64 = 5_000;
/// A partitioned member serves until its lease expires.
const LEASE: u64 = 8_000;

pub fn on_floating_address(platform: &Platform) -> Result<Value> {
    let bind = Bind::start(platform)?;
    let address = platform.hosts()?.iter().map(Host::join_segment).collect::<Result<Vec<_>>>()?[0];
    let entry =
        format!("{{ resolver: \"{}\", floating: {{ provider: arp, address: {address} }} }}", bind.address);
    run(platform, Entrance::Floating(address), &entry)
}

pub fn by_dns(platform: &Platform) -> Result<Value> {
    let bind = Bind::start(platform)?;
    run(platform, Entrance::Dns(&bind), &bind.entry())
}

fn run(platform: &Platform, entrance: Entrance<'_>, entry: &str) -> Result<Value> {
    let dir = platform.testbed.config().dir.join("site");
    step("import and apply", || platform.apply(&import(platform, &dir, entry)?))?;
    let (client, address) =
        (Client::of_platform(platform)?, || entrance.addresses(NAMES[0]).map(|all| all[0]));
    for url in [NOTES, &format!("{BLOG}/wp-admin/install.php")] {
        wait(url, SOON, || client.expect(200, address()?, url, &[]))?;
    }
    let clients =
        step("log in", || Clients::log_in(client, address()?, dir.join("cookies").display().to_string()))?;
    let site = Site { platform, entrance, clients };
    let mut rounds = Vec::new();
    for host in platform.hosts()? {
        rounds.push(step(&format!("{} loses power", host.name()), || {
            site.round(&host, || host.kill(), || host.start())
        })?);
    }
    let host = place_of(platform, "notes")?.0;
    rounds.push(step("a partition heals", || {
        site.round(&host, || platform.testbed.isolate(&host), || platform.testbed.heal())
    })?);
    step("Chromium shows the blog and its first upload", || {
        let (content, url) = site.clients.first_upload().context("no upload is left")?;
        let script = "import browser, sys; browser.show(*sys.argv[1:])";
        let output = Command::new("/usr/bin/python3")
            .args(["-c", script, &address()?.to_string(), "../platform-ca.pem", &url, BLOG])
            .current_dir(&dir)
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(text.contains(&content) && text.contains("Hello world"), "{output:?}");
        Ok(())
    })?;
    remove(platform, &SERVICES)?;
    let longest = rounds
        .iter()
        .flat_map(|it| [&it["blog_gap_s"], &it["notes_gap_s"]])
        .filter_map(Value::as_f64)
        .fold(0.0, f64::max);
    Ok(json!({ "longest_gap_s": longest, "rounds": rounds }))
}

fn import(platform: &Platform, dir: &Path, entry: &str) -> Result<String> {
    fs::create_dir_all(dir)?;
    FILES.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text))?;
    let mut command =
        platform.cli.command(&["import", "compose", "compose.yaml", "--ha", "--generate-secrets"]);
    let output = command
        .args(["--host", "blog=blog.example.test", "--host", "notes=notes.example.test"])
        .current_dir(dir)
        .output()?;
    ensure!(output.status.success(), "import: {}", String::from_utf8_lossy(&output.stderr));
    let spec = String::from_utf8(output.stdout)?;
    ensure!(!spec.contains("\n    acme:"), "the gateway would contact a public CA: {spec}");
    Ok(spec.replace("    kind: gateway", &format!("    entry: {entry}\n    kind: gateway"))
        + "secrets:\n"
        + SECRET)
}

struct Site<'a> {
    platform: &'a Platform,
    entrance: Entrance<'a>,
    clients: Clients,
}

impl Site<'_> {
    /// The fault lasts until both apps serve from other hosts. The clients write before it, and until the host is back.
    fn round(
        &self,
        host: &Host,
        fault: impl FnOnce() -> Result<()>,
        repair: impl FnOnce() -> Result<()>,
    ) -> Result<Value> {
        let (platform, entrance, began) = (self.platform, self.entrance, now_ms());
        let blog = Visitor { entrance, name: NAMES[0], request: &|address| self.clients.upload(address) };
        let notes = Visitor { entrance, name: NAMES[1], request: &|address| self.clients.insert(address) };
        let outage = || {
            self.prepare(host)?;
            let at = now_ms();
            fault()?;
            wait("both apps serve without the host", SOON, || {
                for app in &SERVICES[..2] {
                    ensure!(place_of(platform, app)?.0.name() != host.name(), "{app} has not moved");
                }
                entrance
                    .addresses(NAMES[0])?
                    .into_iter()
                    .try_for_each(|it| self.clients.upload(it).and_then(|()| self.clients.insert(it)))
            })?;
            repair()?;
            SERVICES.iter().try_for_each(|name| platform.wait_healthy(name, SOON).map(drop))?;
            Ok(at)
        };
        let ((at, notes), blog) = blog.during(|| notes.during(outage))?;
        self.clients.check_order(began)?;
        let lost = self.clients.lost(entrance.addresses(NAMES[0])?[0])?;
        ensure!(
            lost.iter().all(|it| (at - MAX_LOSS..at + LEASE).contains(it)),
            "fault at {at}, lost {lost:?}"
        );
        let result = json!({
            "blog_gap_s": blog.longest_gap.as_secs_f64(), "notes_gap_s": notes.longest_gap.as_secs_f64(),
            "lost_ms": lost.iter().min().map(|first| at.saturating_sub(*first)),
        });
        println!("   {result}");
        Ok(result)
    }

    /// Waits until clients are sent to this host, and both standbys could take over.
    fn prepare(&self, host: &Host) -> Result<()> {
        match self.entrance {
            Entrance::Floating(_) => drop(self.platform.cli.run(&["--yes", "entry", "move", host.name()])?),
            Entrance::Dns(bind) => wait("the host is published", SOON, || {
                bind.resolve(NAMES[0])?.get(&host.address()).map(drop).context("it is not")
            })?,
        }
        SERVICES[..2].iter().try_for_each(|app| {
            wait("the standby", SOON, || {
                fresh_standby(self.platform, app)?.automatic.then_some(()).context("it is not automatic")
            })
        })
    }
}
