//! A model of etcd: membership, quorum, leadership and database size. It checks that there is only one cluster, that only a
//! majority changes the membership, and that a member is defragmented only while all others serve.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::plan::HttpAsk;
use serde_json::{Value, json};

use super::{ETCD, links, serves};
use crate::host::{Container, FakeHost};

/// An entry of the member list.
#[derive(Debug, Clone)]
struct Row {
    id: u64,
    /// Empty until it has started.
    name: String,
    url: String,
    learner: bool,
}

/// The size in MiB of a database with only Patroni's keys.
const KEYS: u64 = 2;
/// Accidental bulk writes, as time and resulting size in MiB. The first is deleted again; the second exhausts the quota.
const SPILLS: [(u64, u64); 2] = [(25_000, 200), (50_000, QUOTA)];
const QUOTA: u64 = 512;
/// How long a member is unresponsive during defragmentation.
const DEFRAGMENTATION: u64 = 1_500;

/// A member's database file.
#[derive(Debug, Clone, Copy)]
struct File {
    /// In MiB, including free pages.
    on_disk: u64,
    in_use: u64,
    blocked_until: u64,
}

/// The committed member list and the leader.
#[derive(Debug, Default)]
pub struct EtcdCluster {
    rows: Vec<Row>,
    next: u64,
    leader: Option<u64>,
    /// How long the next election takes, and when the latest one ends.
    election: u64,
    elected_at: u64,
    files: BTreeMap<MemberId, File>,
    spilled: usize,
    /// The `NOSPACE` alarm, which blocks all writes.
    pub full: bool,
    /// A broken invariant, which the next tick returns.
    violation: Option<String>,
}

pub fn is_etcd(container: &Container) -> bool {
    container.seen.slot.service.as_str().ends_with("-etcd")
}

/// Whether etcd's traffic passes between two hosts.
fn connects(a: &FakeHost, b: &FakeHost, now: u64) -> bool {
    let leaks = a.leaks_until.max(b.leaks_until) > now && a.awake(now) && b.awake(now);
    leaks || links(a, b, ETCD, now)
}

fn name_of(container: &Container) -> String {
    let slot = &container.seen.slot;
    format!("{}-{}-{}", slot.service, slot.index, container.seen.member)
}

/// The value of a key in the member's configuration.
fn config<'a>(container: &'a Container, key: &str) -> &'a str {
    let files = &container.created_from.rendered.files;
    let text = files.iter().find(|file| file.path.ends_with("etcd.yaml")).map_or("", |file| &file.content);
    let line = text.lines().find_map(|line| line.strip_prefix(key));
    line.map_or("", |rest| rest.trim_start_matches(':').trim())
}

impl EtcdCluster {
    fn row(&self, container: &Container) -> Option<&Row> {
        let name = name_of(container);
        self.rows.iter().find(|row| row.name == name)
    }

    /// Whether a member is about to form a new cluster, and no host that can return has data of this one.
    pub fn is_succeeded(&self, hosts: &[FakeHost], now: u64) -> bool {
        let members = || {
            let all = hosts.iter().filter(|host| !host.removed);
            all.flat_map(|host| {
                host.containers.iter().filter(|(_, it)| is_etcd(it)).map(move |it| (host, it))
            })
        };
        let is_new =
            |it| serves(it, now) && config(it, "initial-cluster-state") == "new" && self.row(it).is_none();
        !self.rows.is_empty()
            && members().any(|(_, (_, it))| is_new(it))
            && members().all(|(host, (id, _))| host.volumes.get(id).is_none_or(|volume| !volume.data))
    }

    /// Starts a member without data, and returns whether it joined. Initial members create the member list; later ones must
    /// already be in it.
    pub fn start(&mut self, container: &Container) -> Result<bool, String> {
        let pairs: Vec<(&str, &str)> =
            config(container, "initial-cluster").split(',').filter_map(|pair| pair.split_once('=')).collect();
        let name = name_of(container);
        if config(container, "initial-cluster-state") == "new" {
            if self.rows.is_empty() {
                for (name, url) in pairs {
                    self.next += 1;
                    let (name, url) = (name.to_owned(), url.to_owned());
                    self.rows.push(Row { id: self.next, name, url, learner: false });
                }
            }
            return match self.row(container) {
                Some(_) => Ok(true),
                None => Err(format!("etcd member {name} would form a second cluster")),
            };
        }
        let same = pairs.len() == self.rows.len()
            && self.rows.iter().all(|row| pairs.iter().any(|(_, url)| *url == row.url));
        let Some((_, url)) = pairs.iter().find(|(own, _)| *own == name).filter(|_| same) else {
            return Ok(false);
        };
        match self.rows.iter_mut().find(|row| row.url == *url) {
            Some(row) => row.name = name,
            None => return Ok(false),
        }
        Ok(true)
    }

    /// The voters and learners that run on a host. Removed members do not count.
    fn alive<'a>(&'a self, host: &'a FakeHost, now: u64) -> impl Iterator<Item = &'a Row> {
        let here = host.containers.iter().filter(move |(id, c)| {
            is_etcd(c) && serves(c, now) && host.volumes.get(id).is_some_and(|volume| volume.data)
        });
        here.filter_map(|(_, container)| self.row(container))
    }

    /// Whether a host reaches a majority of the voters, and no election is in progress.
    pub fn quorum(&self, hosts: &[FakeHost], from: &FakeHost, now: u64) -> bool {
        let near = hosts.iter().filter(|host| host.on(now) && connects(from, host, now));
        let alive = near.flat_map(|host| self.alive(host, now)).filter(|row| !row.learner).count();
        let voters = self.rows.iter().filter(|row| !row.learner).count();
        voters > 0 && alive > voters / 2 && self.elected_at <= now
    }

    /// Makes the member on this host the leader. The next election takes `election` milliseconds.
    pub fn lead_from(&mut self, host: &FakeHost, election: u64) {
        if let Some(id) = host.containers.values().find_map(|container| Some(self.row(container)?.id)) {
            (self.leader, self.election) = (Some(id), election);
        }
    }

    /// Nothing fills the files in this run.
    pub const fn skip_spills(&mut self) {
        self.spilled = SPILLS.len();
    }

    /// The members that are up to date. `quorum` says for each host whether it reaches a majority.
    pub fn up_to_date(&self, hosts: &[FakeHost], quorum: &[bool], now: u64) -> Vec<MemberId> {
        let near = hosts.iter().zip(quorum).filter(|(host, quorum)| host.on(now) && **quorum);
        let here = near.flat_map(|(host, _)| {
            let with_data = |id: &MemberId| host.volumes.get(id).is_some_and(|volume| volume.data);
            host.containers.iter().filter(move |(id, c)| is_etcd(c) && serves(c, now) && with_data(id))
        });
        here.filter(|(_, container)| self.row(container).is_some()).map(|(id, _)| *id).collect()
    }

    /// Forces a new cluster that consists of this stopped member alone.
    pub fn force_new_cluster(
        &mut self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
    ) -> Result<(), String> {
        let container = hosts[at].containers.get(&member).ok_or("it was never started")?;
        if !hosts[at].volumes.get(&member).is_some_and(|volume| volume.data) {
            return Err("its directory is empty".to_owned());
        }
        let mut own = self.row(container).cloned().ok_or("it was taken off the list")?;
        let on = hosts.iter().filter(|host| !host.removed);
        let others = on.flat_map(|host| &host.containers).filter(|(id, c)| **id != member && is_etcd(c));
        if let Some((other, _)) = others.into_iter().find(|(_, container)| self.votes(container)) {
            self.violation =
                Some(format!("etcd forces a new cluster without member {other}, which can come back"));
        }
        own.learner = false;
        self.rows = vec![own];
        Ok(())
    }

    /// Elects a leader if needed, and applies the bulk writes. `quorum` says for each host whether it reaches a majority.
    pub fn tick(&mut self, hosts: &[FakeHost], quorum: &[bool], now: u64) -> Result<(), String> {
        let has_data = |id: &MemberId| hosts.iter().any(|host| host.volumes.get(id).is_some_and(|v| v.data));
        self.files.retain(|id, _| has_data(id));
        let near = hosts.iter().zip(quorum).filter(|(host, quorum)| host.on(now) && **quorum);
        let able = near.flat_map(|(host, _)| self.alive(host, now));
        let able: Vec<u64> = able.filter(|row| !row.learner).map(|row| row.id).collect();
        if !self.leader.is_some_and(|leader| able.contains(&leader)) {
            self.leader = able.first().copied();
            self.elected_at = self.elected_at.max(now + std::mem::take(&mut self.election));
        }
        if let Some((_, size)) = SPILLS.get(self.spilled).filter(|(at, _)| now >= *at && !able.is_empty()) {
            self.spilled += 1;
            self.full = *size == QUOTA;
            let in_use = if self.full { QUOTA } else { KEYS };
            for host in hosts {
                for id in host.containers.iter().filter(|(_, c)| is_etcd(c)).map(|(id, _)| *id) {
                    self.files.insert(id, File { on_disk: *size, in_use, blocked_until: 0 });
                }
            }
        }
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Whether a host reaches a majority, and no alarm is raised.
    pub fn takes_writes(&self, hosts: &[FakeHost], from: &FakeHost, now: u64) -> bool {
        !self.full && self.quorum(hosts, from, now)
    }

    fn file(&self, member: MemberId) -> File {
        self.files.get(&member).copied().unwrap_or(File { on_disk: KEYS, in_use: KEYS, blocked_until: 0 })
    }

    /// Whether the container is a voter.
    pub fn votes(&self, container: &Container) -> bool {
        self.row(container).is_some_and(|row| !row.learner)
    }

    /// Whether the container is a learner.
    pub fn learns(&self, container: &Container) -> bool {
        self.row(container).is_some_and(|row| row.learner)
    }

    /// Whether a host reaches the member with this id.
    fn runs(&self, hosts: &[FakeHost], from: usize, id: u64, now: u64) -> bool {
        let near = hosts.iter().filter(|host| host.on(now) && connects(&hosts[from], host, now));
        near.flat_map(|host| self.alive(host, now)).any(|row| row.id == id)
    }

    /// Handles a request to a member's cluster API.
    pub fn call(
        &mut self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
        ask: &HttpAsk,
        now: u64,
    ) -> Result<String, String> {
        let host = &hosts[at];
        let receiver = host.containers.get(&member).filter(|c| serves(c, now)).ok_or("it does not run")?;
        if !self.votes(receiver) || !self.quorum(hosts, host, now) {
            return Err("no leader".to_owned());
        }
        let body: Value = serde_json::from_str(ask.body.as_deref().unwrap_or("{}")).unwrap_or_default();
        let id = || body["ID"].as_str().and_then(|id| id.parse::<u64>().ok()).ok_or("no ID");
        match ask.path.rsplit('/').next() {
            Some("list") => {}
            Some("remove") => {
                let id = id()?;
                self.rows.retain(|row| row.id != id);
            }
            Some("add") => {
                let url = body["peerURLs"][0].as_str().ok_or("no address")?.to_owned();
                if self.rows.iter().any(|row| row.url == url || row.learner) {
                    return Err("it is there, or another learner is".to_owned());
                }
                self.next += 1;
                let learner = body["isLearner"] == true;
                self.rows.push(Row { id: self.next, name: String::new(), url, learner });
            }
            Some("promote") => {
                let id = id()?;
                let runs = self.runs(hosts, at, id, now);
                let row = self.rows.iter_mut().find(|row| row.id == id && runs);
                row.ok_or("it is not in sync")?.learner = false;
            }
            Some("transfer-leadership") => {
                let to = body["targetID"].as_str().and_then(|id| id.parse().ok()).ok_or("no ID")?;
                let votes = self.rows.iter().any(|row| row.id == to && !row.learner);
                if self.row(receiver).map(|row| row.id) != self.leader
                    || !votes
                    || !self.runs(hosts, at, to, now)
                {
                    return Err("not the leader, or the other one is not there".to_owned());
                }
                self.leader = Some(to);
            }
            _ => return Err("404".to_owned()),
        }
        Ok(self.list())
    }

    /// The output of `etcdctl endpoint status --cluster`, which fails if any member is unreachable.
    pub fn status(&self, hosts: &[FakeHost], at: usize, now: u64) -> Result<String, String> {
        let near = hosts.iter().filter(|host| host.on(now) && connects(&hosts[at], host, now));
        let here = near.flat_map(|host| host.containers.iter().filter(|(_, c)| serves(c, now)));
        let known = here.filter_map(|(id, c)| Some((self.row(c)?.id, self.file(*id))));
        let known: BTreeMap<u64, File> = known.filter(|(_, file)| file.blocked_until <= now).collect();
        let errors = if self.full { json!(["memberID:1 alarm:NOSPACE "]) } else { json!([]) };
        let one = |row: &Row| {
            let file = known.get(&row.id)?;
            Some(json!({ "Status": {
                "header": { "member_id": row.id, "revision": 1 + now }, "leader": self.leader.unwrap_or_default(),
                "dbSize": file.on_disk << 20, "dbSizeInUse": file.in_use << 20, "errors": errors } }))
        };
        let all: Option<Vec<Value>> = self.rows.iter().map(one).collect();
        all.map(|all| Value::Array(all).to_string()).ok_or_else(|| "a member does not answer".to_owned())
    }

    /// `etcdctl` in the container of a member.
    pub fn run(
        &mut self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
        argv: &[String],
        now: u64,
    ) -> Result<String, String> {
        let container =
            hosts[at].containers.get(&member).filter(|c| serves(c, now)).ok_or("it does not run")?;
        let (id, quorum) = (self.row(container).map(|row| row.id), self.quorum(hosts, &hosts[at], now));
        match argv.get(1).map(String::as_str) {
            Some("endpoint") => return self.status(hosts, at, now),
            Some("defrag") => {
                if self.status(hosts, at, now).is_err() {
                    self.violation =
                        Some(format!("etcd member {member} is defragmented while another one is missing"));
                }
                if self.leader == id && self.rows.len() > 1 {
                    self.violation = Some(format!("etcd member {member} is defragmented while it leads"));
                }
                let in_use = self.file(member).in_use;
                self.files
                    .insert(member, File { on_disk: in_use, in_use, blocked_until: now + DEFRAGMENTATION });
            }
            _ if !quorum => return Err("no leader".to_owned()),
            Some("compaction") => self.files.values_mut().for_each(|file| file.in_use = KEYS),
            Some("alarm") => {
                // A removed member raises no alarm, even if its file is still full.
                let mut listed =
                    hosts.iter().flat_map(|host| &host.containers).filter(|(_, c)| self.row(c).is_some());
                self.full = listed.any(|(id, _)| self.file(*id).on_disk >= QUOTA);
            }
            _ => return Err("unknown command".to_owned()),
        }
        Ok(String::new())
    }

    /// The name, success and body of each of a member's probes.
    pub fn probes(
        &self,
        hosts: &[FakeHost],
        host: &FakeHost,
        container: &Container,
        now: u64,
    ) -> Vec<(&'static str, bool, Value)> {
        let (file, quorum) = (self.file(container.seen.member), self.quorum(hosts, host, now));
        let (votes, learns) = (self.votes(container) && quorum, self.learns(container) && quorum);
        let healthy = votes && file.blocked_until <= now;
        let leader = self.leader.filter(|_| votes || learns).unwrap_or_default();
        let alarms = if self.full { json!([{ "memberID": "1", "alarm": "NOSPACE" }]) } else { json!([]) };
        let mib = |size: u64| (size << 20).to_string();
        let status = json!({
            "header": { "member_id": self.row(container).map(|row| row.id.to_string()) },
            "leader": leader.to_string(),
            "isLearner": learns,
            "dbSize": mib(file.on_disk),
            "dbSizeInUse": mib(file.in_use),
        });
        vec![
            ("health", healthy, json!({ "health": if healthy { "true" } else { "false" } })),
            ("status", votes || learns, status),
            ("alarm", true, json!({ "alarms": alarms })),
        ]
    }

    fn list(&self) -> String {
        let row = |row: &Row| json!({ "ID": row.id.to_string(), "name": row.name, "peerURLs": [row.url], "isLearner": row.learner });
        json!({ "members": self.rows.iter().map(row).collect::<Vec<_>>() }).to_string()
    }
}
