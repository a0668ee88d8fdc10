//! The tutorial's site with backups, a floating address and an app with an automatic standby, and its visitors.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::ProblemType;
use muster_testbed::Host;
use rustls::ClientConfig;

use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::https::{Client, connect_within};
use crate::scenarios::install::tutorial::{self, DOMAIN};
use crate::scenarios::partial_failures::site::settle;
use crate::scenarios::site::{SOON, place_of};

const WIKI_DOMAIN: &str = "wiki.example.test";
const INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(2);
/// `/cgi-bin/append?LINE` responds once the line is on the disk.
pub const WIKI: &str = r#"  wiki:
    kind: app
    image: muster/busybox:1.35
    networks: [proxy]
    command:
      - sh
      - -c
      - |
        mkdir -p /data/cgi-bin; cd /data; touch ready; cp /append cgi-bin; chmod 755 cgi-bin/append
        trap exit TERM; httpd -f -p 8080 -h /data & wait
    files:
      - path: /append
        content: |
          #!/bin/sh
          echo "$QUERY_STRING" | dd of=/data/lines oflag=append conv=notrunc,fsync 2>/dev/null && printf '\r\nsaved'
    volumes: ["data:/data"]
    standby: { failover: automatic }
    probe: { http: { port: 8080, path: /ready } }
    routes: [{ host: wiki.example.test, port: 8080 }]
"#;

/// It needs 20 s to stop, and does not start beside its own pid file.
const WORKER: &str = r#"  worker:
    kind: app
    image: muster/busybox:1.35
    per_host: true
    read_only: false
    user: root
    stop: { timeout: 30s }
    command:
      - sh
      - -c
      - |
        [ ! -e /worker.pid ] || { echo "already running"; exit 1; }
        echo 1 | dd of=/worker.pid conv=fsync 2>/dev/null; echo started
        trap 'sleep 20; rm /worker.pid; exit' TERM; sleep 9999999 & wait
"#;

/// Where a visitor's lines are stored.
#[derive(Clone, Copy)]
pub enum Store {
    /// The wiki's volume.
    Volume,
    /// PostgreSQL, through the tutorial's app.
    Database,
}

pub struct Site<'a> {
    pub platform: &'a Platform,
    address: Ipv4Addr,
    client: Client,
    tls: Arc<ClientConfig>,
}

impl<'a> Site<'a> {
    pub fn extend(site: &mut tutorial::Site<'a>) -> Result<Self> {
        let address = site.platform.hosts()?.iter().map(Host::join_segment).collect::<Result<Vec<_>>>()?[0];
        let file = site.reader.file("platform.yaml");
        let edge = format!(
            "\n{WIKI}{WORKER}  edge:\n    entry: {{ floating: {{ provider: arp, address: {address} }} }}\n"
        );
        fs::write(&file, fs::read_to_string(&file)?.replacen("\n  edge:\n", &edge, 1))?;
        site.reader.skip_to("Back up");
        site.back_up()?;
        Self::at(site.platform, address, site.pebble.client())
    }

    /// A site whose gateway has this address.
    pub fn at(platform: &'a Platform, address: Ipv4Addr, client: Client) -> Result<Self> {
        Ok(Self { platform, address, tls: client.tls()?, client })
    }

    pub fn app_host(&self) -> Result<Host> {
        Ok(place_of(self.platform, "wiki")?.0)
    }

    /// Waits until the standby could take over. Returns the app's host.
    pub fn prepare(&self) -> Result<Host> {
        self.settle()?;
        wait("an automatic standby", SOON, || {
            let standby = self.platform.service("wiki")?.standby.pop().context("there is none")?;
            ensure!(standby.automatic, "{standby:?}");
            Ok(())
        })?;
        self.app_host()
    }

    /// Waits until the platform is healthy, and both stores accept a line.
    pub fn settle(&self) -> Result<()> {
        settle(self.platform)?;
        wait("the site", SOON, || {
            self.append(Store::Volume).and_then(|_| self.append(Store::Database)).map(drop)
        })
    }

    /// Appends the present time.
    pub fn append(&self, store: Store) -> Result<u64> {
        let line = now_ms();
        let (name, path) = match store {
            Store::Volume => (WIKI_DOMAIN, format!("/cgi-bin/append?{line}")),
            Store::Database => (DOMAIN, "/".to_owned()),
        };
        let length = line.to_string().len();
        let request =
            format!("POST {path} HTTP/1.0\r\nHost: {name}\r\nContent-Length: {length}\r\n\r\n{line}");
        let (mut stream, mut response) =
            (connect_within(&self.tls, (self.address, 443).into(), name, TIMEOUT)?, String::new());
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)?;
        ensure!(response.trim_end().ends_with("\nsaved"), "{response}");
        Ok(line)
    }

    /// Appends five lines a second to each store, from ten seconds before `act` until its end. Returns the acknowledged
    /// lines of each.
    pub fn appending<const N: usize>(
        &self,
        stores: [Store; N],
        act: impl FnOnce() -> Result<()>,
    ) -> Result<[Vec<u64>; N]> {
        let is_over = AtomicBool::new(false);
        let visit = &|store| {
            let mut lines = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                sleep(INTERVAL - Duration::from_millis(now_ms() % 200));
                lines.extend(self.append(store).ok());
            }
            lines
        };
        std::thread::scope(|scope| {
            let clients = stores.map(|store| scope.spawn(move || visit(store)));
            sleep(Duration::from_secs(10));
            let result = act();
            is_over.store(true, Ordering::Relaxed);
            let lines =
                clients.map(|client| client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            result?;
            ensure!(
                lines.iter().all(|lines| lines.len() >= 10),
                "too few lines were acknowledged: {lines:?}"
            );
            Ok(lines)
        })
    }

    /// Appends to the volume during `act`, which must lose no acknowledged line. Returns their number.
    pub fn keeps_lines(&self, act: impl FnOnce() -> Result<()>) -> Result<usize> {
        wait("the wiki", SOON, || self.append(Store::Volume))?;
        let [acknowledged] = self.appending([Store::Volume], act)?;
        let stored = self.lines(Store::Volume)?;
        let lost = acknowledged.iter().filter(|line| !stored.contains(line)).count();
        ensure!(lost == 0, "{lost} of {} acknowledged lines are lost", acknowledged.len());
        Ok(acknowledged.len())
    }

    /// The lines that the site serves.
    pub fn lines(&self, store: Store) -> Result<BTreeSet<u64>> {
        let url = match store {
            Store::Volume => format!("https://{WIKI_DOMAIN}/lines"),
            Store::Database => format!("https://{DOMAIN}/"),
        };
        Ok(parse(&wait("the lines", SOON, || self.client.expect(200, self.address, &url, &[]))?.body))
    }

    /// If the status says that a takeover left writes behind, reads them with the command that it names, and dismisses them.
    pub fn take_kept_lines(&self) -> Result<Option<BTreeSet<u64>>> {
        wait("the kept lines", SOON, || {
            let mut problems = self.platform.status()?.problems.into_iter();
            let Some(problem) = problems.find(|it| it.code == ProblemType::WritesLeftBehind) else {
                return Ok(None);
            };
            let command = problem.command.split(' ').skip(1).chain(["data/lines", "--copy-to", "-"]);
            let lines = parse(&self.platform.cli.run(&Vec::from_iter(command))?);
            self.platform.cli.run(&["--yes", "data", "dismiss", "wiki"]).map(|_| Some(lines))
        })
    }
}

fn parse(text: &str) -> BTreeSet<u64> {
    text.lines().filter_map(|line| line.parse().ok()).collect()
}
