//! Plain Patroni with its example configuration, plus a synchronous standby as in Muster, or with its fastest. It uses the same images, host
//! networking and Docker's restart policy. Clients get the addresses of all three servers.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use muster_testbed::{Host, Testbed};
use serde_json::{Value, json};

use super::databases::Database;
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::specs;

const CALL: Duration = Duration::from_secs(60);
const LONGEST: Duration = Duration::from_secs(180);
const CONFIG: &str = "/var/lib/muster/patroni.yml";
/// Not a secret: the database exists only during the benchmark.
const PASSWORD: &str = "beside";

/// The timers of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tuning {
    Example,
    /// The lowest values that Patroni accepts, and quorum commit.
    Fastest,
}

pub struct Patroni {
    pub testbed: Testbed,
    hosts: Vec<Host>,
}

impl Patroni {
    /// # Errors
    /// It does not come up.
    pub fn up(platform: &Platform) -> Result<Self> {
        let testbed = super::another_testbed(platform, 'p')?;
        let hosts = testbed.up(3)?;
        for host in &hosts {
            host.add_own_disks()?;
            exec(host, &["install", "-d", "-m", "777", "/var/lib/muster/etcd", "/var/lib/muster/postgres"])?;
        }
        let plain = Self { testbed, hosts };
        step("a PostgreSQL of plain Patroni", || {
            (0..3).try_for_each(|at| plain.start_etcd(at, specs::ETCD))?;
            (0..3).try_for_each(|at| plain.start_patroni(at))?;
            plain.wait_whole()?;
            // An early power loss would otherwise take the configuration files with it.
            plain.hosts.iter().try_for_each(|host| {
                exec(host, &["sync", "--file-system", "/var/lib/muster", "/var/lib/docker"]).map(drop)
            })
        })?;
        Ok(plain)
    }

    /// Each host's address, with this prefix and port.
    fn addresses(&self, before: &str, port: u16) -> Vec<String> {
        self.hosts.iter().map(|host| format!("{before}{}:{port}", host.address())).collect()
    }

    fn start_etcd(&self, at: usize, image: &str) -> Result<()> {
        let address = self.hosts[at].address();
        let name = format!("e{at}");
        let peers: Vec<String> = self
            .addresses("http://", 2380)
            .iter()
            .enumerate()
            .map(|(n, url)| format!("e{n}={url}"))
            .collect();
        let (client, peer) = (format!("http://{address}:2379"), format!("http://{address}:2380"));
        let mut words = run("etcd", "/var/lib/muster/etcd:/data");
        words.extend([image, "/usr/local/bin/etcd", "--data-dir", "/data/etcd", "--name", &name]);
        words.extend(["--listen-client-urls", "http://0.0.0.0:2379", "--advertise-client-urls", &client]);
        words.extend(["--listen-peer-urls", "http://0.0.0.0:2380", "--initial-advertise-peer-urls", &peer]);
        let all = peers.join(",");
        words.extend(["--initial-cluster", &all]);
        self.hosts[at].docker(&words, CALL).map(drop)
    }

    fn start_patroni(&self, at: usize) -> Result<()> {
        let (host, address) = (&self.hosts[at], self.hosts[at].address());
        let config = format!(
            "scope: plain
name: p{at}
restapi: {{ listen: '0.0.0.0:8008', connect_address: '{address}:8008' }}
etcd3: {{ hosts: '{}' }}
bootstrap:
  dcs:
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    maximum_lag_on_failover: 1048576
    synchronous_mode: true
    postgresql: {{ use_pg_rewind: true }}
  initdb: [encoding: UTF8, data-checksums]
postgresql:
  listen: 0.0.0.0:5432
  connect_address: {address}:5432
  data_dir: /data/pgdata
  pgpass: /tmp/pgpass
  authentication:
    superuser: {{ username: postgres, password: {PASSWORD} }}
    replication: {{ username: replicator, password: {PASSWORD} }}
    rewind: {{ username: rewind, password: {PASSWORD} }}
  parameters: {{ unix_socket_directories: /tmp }}
  pg_hba: ['local all all trust', 'host all all 0.0.0.0/0 md5', 'host replication replicator 0.0.0.0/0 md5']
",
            self.addresses("", 2379).join(",")
        );
        let write = format!("mkdir -p /var/lib/muster && cat > {CONFIG} <<'END'\n{config}END");
        exec(host, &["sh", "-c", &write])?;
        let mount = format!("{CONFIG}:/patroni.yml:ro");
        let mut words = run("postgres", "/var/lib/muster/postgres:/data");
        words.extend(["--shm-size", "256m", "-v", &mount, specs::IMAGE, "patroni", "/patroni.yml"]);
        host.docker(&words, CALL).map(drop)
    }

    fn members(&self) -> Result<Vec<Value>> {
        for url in self.addresses("http://", 8008) {
            let out = self
                .hosts
                .iter()
                .find_map(|host| exec(host, &["curl", "-fsS", "-m", "2", &format!("{url}/cluster")]).ok());
            if let Some(cluster) = out.and_then(|text| serde_json::from_str::<Value>(&text).ok()) {
                return Ok(cluster["members"].as_array().cloned().unwrap_or_default());
            }
        }
        anyhow::bail!("no Patroni answers")
    }

    /// Changes the configuration, and waits until the members have the roles that follow from it.
    pub fn tune(&self, tuning: Tuning) -> Result<()> {
        let (ttl, loop_wait, retry_timeout, start_timeout, mode, role) = match tuning {
            Tuning::Example => (30, 10, 10, 300, json!(true), "sync_standby"),
            Tuning::Fastest => (20, 1, 3, 0, json!("quorum"), "quorum_standby"),
        };
        let body = json!({
            "ttl": ttl, "loop_wait": loop_wait, "retry_timeout": retry_timeout,
            "primary_start_timeout": start_timeout, "synchronous_mode": mode,
        });
        self.wait_whole()?;
        let leader = &self.hosts[self.leader()?];
        exec(
            leader,
            &["curl", "-fsS", "-m", "10", "-XPATCH", "-d", &body.to_string(), "localhost:8008/config"],
        )?;
        wait(role, LONGEST, || self.with_role(role)).map(drop)
    }

    /// The index of a host whose member commits wait for.
    pub fn standby(&self) -> Result<usize> {
        self.with_role("sync_standby").or_else(|_| self.with_role("quorum_standby"))
    }

    /// The index of the host whose member has this role.
    fn with_role(&self, role: &str) -> Result<usize> {
        let members = self.members()?;
        let found = members.iter().find(|member| member["role"] == role).context("no such member")?;
        let address = found["host"].as_str().unwrap_or_default();
        self.hosts.iter().position(|host| host.address().to_string() == address).context("an unknown host")
    }

    /// Removes its hosts.
    ///
    /// # Errors
    /// They cannot be removed.
    pub fn down(&self) -> Result<()> {
        self.testbed.down(false, true)
    }
}

/// The common arguments of `docker run`.
fn run<'a>(name: &'a str, volume: &'static str) -> Vec<&'a str> {
    vec!["run", "-d", "--name", name, "--restart", "always", "--network", "host", "-v", volume]
}

impl Database for Patroni {
    const NAME: &str = "patroni";

    fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    fn leader(&self) -> Result<usize> {
        self.with_role("leader")
    }

    fn endpoints(&self) -> Result<Vec<String>> {
        let servers = self.addresses("", 5432).join(",");
        let options = "target_session_attrs=read-write&connect_timeout=2";
        Ok(vec![format!("postgresql://postgres:{PASSWORD}@{servers}/postgres?{options}")])
    }

    fn wait_whole(&self) -> Result<()> {
        wait("all members of Patroni", LONGEST, || {
            let members = self.members()?;
            let is = |key: &str, word: &str| members.iter().filter(|member| member[key] == word).count();
            let standbys = is("role", "sync_standby") + is("role", "quorum_standby");
            let good = is("role", "leader") == 1 && standbys >= 1 && is("state", "streaming") == 2;
            ensure!(good, "{members:?}");
            Ok(())
        })
    }
}
