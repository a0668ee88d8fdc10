//! A site with default settings: a gateway on a floating address, PostgreSQL with backups, and an app with an automatic standby.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use muster_testbed::Host;

use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::partial_failures::site::settle;
use crate::scenarios::site::{SOON, place_of};
use crate::writer::{Writer, connections_of};

const URL: &str = "https://wiki.example.test";
const INTERVAL: Duration = Duration::from_millis(200);
const IMPATIENT: [&str; 4] = ["--connect-timeout", "1", "--max-time", "2"];
/// `/cgi-bin/append?LINE` responds once the line is on the disk.
const WIKI: &str = r#"  wiki:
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
          echo "$QUERY_STRING" | dd of=/data/lines oflag=append conv=notrunc,fsync 2>/dev/null && printf '\r\nstored'
    volumes: ["data:/data"]
    standby: { failover: automatic }
    probe: { http: { port: 8080, path: /ready } }
    routes: [{ host: wiki.example.test, port: 8080 }]
  db: { kind: postgres }
"#;

pub struct Site<'a> {
    pub platform: &'a Platform,
    address: Ipv4Addr,
    client: Client,
    _repository: Repository,
}

impl<'a> Site<'a> {
    pub fn create(platform: &'a Platform) -> Result<Self> {
        let address = platform.hosts()?.iter().map(Host::join_segment).collect::<Result<Vec<_>>>()?[0];
        let edge = format!(
            "  edge: {{ kind: gateway, replicas: 3, entry: {{ floating: {{ provider: arp, address: {address} }} }} }}\n"
        );
        let repository = Repository::start(platform)?;
        repository.apply(platform, &[], &[edge, WIKI.to_owned()])?;
        Ok(Self { platform, address, client: Client::of_platform(platform)?, _repository: repository })
    }

    pub fn remove(self) -> Result<()> {
        for name in ["wiki", "edge", "db"] {
            self.platform.cli.run(&["--yes", "service", "remove", name, "--destroy-data"])?;
        }
        Ok(())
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

    /// Waits until the platform is healthy and accepts a line.
    pub fn settle(&self) -> Result<()> {
        settle(self.platform)?;
        wait("the site", SOON, || self.append().map(drop))
    }

    /// A writer to PostgreSQL on another host than this one.
    pub fn database_writer(&self, avoided: &Host) -> Result<Writer> {
        let host =
            self.platform.hosts()?.into_iter().find(|it| it.name() != avoided.name()).context("one host")?;
        let writer = Writer::start(host, "db", &connections_of(self.platform, "db", "write")?, 18_090)?;
        writer.wait_steady().map(|()| writer)
    }

    /// Appends the present time.
    pub fn append(&self) -> Result<u64> {
        let line = now_ms();
        let response =
            self.client.expect(200, self.address, &format!("{URL}/cgi-bin/append?{line}"), &IMPATIENT)?;
        ensure!(response.body.trim() == "stored", "{response:?}");
        Ok(line)
    }

    /// Appends five lines a second, from ten seconds before `act` until its end. Returns the acknowledged ones.
    pub fn appending(&self, act: impl FnOnce() -> Result<()>) -> Result<Vec<u64>> {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let client = scope.spawn(|| {
                let mut lines = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    lines.extend(self.append().ok());
                    sleep(INTERVAL - Duration::from_millis(now_ms() % 200));
                }
                lines
            });
            sleep(Duration::from_secs(10));
            let result = act();
            is_over.store(true, Ordering::Relaxed);
            let lines = client.join().map_err(|_| anyhow!("the client panicked"))?;
            ensure!(lines.len() >= 10, "only {} lines were acknowledged", lines.len());
            result.map(|()| lines)
        })
    }

    /// The lines that the site serves.
    pub fn lines(&self) -> Result<BTreeSet<u64>> {
        let response =
            wait("the lines", SOON, || self.client.expect(200, self.address, &format!("{URL}/lines"), &[]))?;
        Ok(response.body.lines().filter_map(|line| line.parse().ok()).collect())
    }
}
