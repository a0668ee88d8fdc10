//! Tests the `redis` kind and the agent's probes against locally installed servers, on loopback and without containers.
//! Skipped with a message if there are none.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_agent::container::runtime::docker::DockerEngine;
use muster_agent::probes::action;
use muster_agent::probes::request;
use muster_agent::shared::target::Target;
use muster_kinds::kind;
use muster_kinds::kind::{Kind, MemberFacts, Peer, ProcedureStep, Procedures, RenderContext, ServiceFacts};
use muster_model::ids::{HostId, MemberId, Name, Revision, Slot};
use muster_model::observed::{Answer, ContainerState, MemberStatus, ProbeResult, TaskOutcome};
use muster_model::plan::{Act, Ask, Guard, Probe, Rendered, RespAsk, RespCall, RespKeep, TaskKind};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;
use muster_runtime::secret::Secret;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::OPERATOR_CONFIRMATION;

use crate::ONE_AT_A_TIME;

static NO_SECRETS: BTreeMap<String, muster_state::state::SecretRow> = BTreeMap::new();

const SPEC: &str = r#"{"kind":"redis","network":"dbnet","node_timeout":"2s"}"#;
const PASSWORD: &str = "correct-horse";
/// The server binary. `redis-server` is a link to it, in a package that would also start a service.
const PROGRAM: &str = "/usr/bin/redis-check-rdb";
/// The time at which each wait starts. Members count as being in their observed state since then.
const BEGIN: Timestamp = Timestamp(1_000_000);
/// Slot and host of each member, as the scheduler places them on three hosts.
const PLACES: [(u32, u32); 6] = [(11, 1), (12, 2), (21, 3), (22, 1), (31, 2), (32, 3)];

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn procedures(kind: &dyn Kind) -> &dyn Procedures {
    kind.procedures().expect("Redis has procedures")
}

/// One server and its files.
struct Node {
    dir: tempfile::TempDir,
    peer: Peer,
    host: u32,
    rendered: Rendered,
    guard: Option<Guard>,
    process: Option<Child>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Node {
    fn address(&self) -> Ipv4Addr {
        self.peer.addresses[&name("dbnet")]
    }

    /// The rendered files, with paths of this machine in place of the container's.
    fn write_files(&self) {
        let root = self.dir.path();
        fs::create_dir_all(root.join("data")).unwrap();
        fs::create_dir_all(root.join("muster/secrets")).unwrap();
        let server = root.join("redis-server");
        if !server.exists() {
            symlink(PROGRAM, &server).unwrap();
        }
        for file in &self.rendered.files {
            let mut text = file.content.clone();
            while let Some((before, rest)) = text.split_once("${secret:") {
                text = format!("{before}{PASSWORD}{}", rest.split_once('}').unwrap().1);
            }
            let text = text
                .replace("/usr/bin/redis-server", &server.display().to_string())
                .replace("bind * -::*", &format!("bind {}", self.address()))
                .replace("/muster/", &format!("{}/muster/", root.display()))
                .replace("/data", &format!("{}/data", root.display()));
            fs::write(root.join(file.path.trim_start_matches('/')), text).unwrap();
        }
    }

    fn start(&mut self) {
        self.write_files();
        let log = fs::File::create(self.dir.path().join("log")).unwrap();
        let script = self.dir.path().join("muster/start.sh");
        let errors = log.try_clone().unwrap();
        let process = Command::new("/bin/sh").arg(script).stdout(log).stderr(errors).spawn();
        self.process = Some(process.unwrap());
    }

    /// Runs a script written for the member's container, and returns its output.
    fn shell(&self, script: &str) -> String {
        let root = self.dir.path().display();
        let script = script.replace("/tmp/", "/muster/").replace("/muster/", &format!("{root}/muster/"));
        let output = Command::new("/bin/sh").args(["-c", &script]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().ok();
            process.wait().ok();
        }
    }
}

/// Six members, and the coordinator's state about them.
struct World {
    spec: ServiceSpec,
    platform: PlatformSpec,
    service: Name,
    nodes: BTreeMap<u32, Node>,
    records: BTreeMap<String, String>,
    formed: bool,
    /// Slots whose hosts have been down for a long time.
    gone: BTreeSet<u32>,
    /// The prompts that the operator has confirmed.
    agreed: Vec<Reason>,
    engine: Arc<DockerEngine>,
    secrets: Arc<BTreeMap<String, Secret<Vec<u8>>>>,
}

fn peer(slot: u32, member: u64, last: u8, host: u32) -> Peer {
    let addresses = BTreeMap::from([(name("dbnet"), Ipv4Addr::new(127, 77, 0, last))]);
    Peer { slot, member: MemberId(member), host: name(&format!("host-{host}")), addresses, tls: false }
}

impl World {
    fn new() -> Self {
        let secrets = BTreeMap::from([("cache/admin".to_owned(), Secret::new(PASSWORD.as_bytes().to_vec()))]);
        let mut world = Self {
            spec: serde_json::from_str(SPEC).unwrap(),
            platform: serde_json::from_str(r#"{"muster":1,"platform":"demo"}"#).unwrap(),
            service: name("cache"),
            nodes: BTreeMap::new(),
            records: BTreeMap::new(),
            formed: false,
            gone: BTreeSet::new(),
            agreed: Vec::new(),
            engine: DockerEngine::new("/nonexistent"),
            secrets: Arc::new(secrets),
        };
        for (slot, host) in PLACES {
            world.place(peer(slot, slot.into(), slot as u8, host), host);
        }
        world.nodes.values_mut().for_each(Node::start);
        world
    }

    fn kind(&self) -> &'static dyn Kind {
        kind("redis").unwrap()
    }

    fn place(&mut self, me: Peer, host: u32) {
        let mut peers: Vec<Peer> =
            PLACES.map(|(slot, host)| peer(slot, slot.into(), slot as u8, host)).to_vec();
        peers.retain(|peer| peer.slot != me.slot);
        peers.push(me.clone());
        let context = RenderContext {
            platform_id: "p1",
            platform: &self.platform,
            service: &self.service,
            spec: &self.spec,
            me: &me,
            peers: &peers,
            children: &BTreeMap::new(),
            owner: None,
            uses: &BTreeMap::new(),
            joins_existing: self.formed,
            newcomer: false,
            secret_versions: &BTreeMap::new(),
            routing: &Default::default(),
            targets: &[],
            assignment: &Default::default(),
            backup_keys: &[],
            forwarders: None,
        };
        let (rendered, guard) = (self.kind().render(&context), self.kind().stop_guard(&context));
        let slot = me.slot;
        let node = Node { dir: tempfile::tempdir().unwrap(), peer: me, host, rendered, guard, process: None };
        self.nodes.insert(slot, node);
    }

    /// Whether the agent would stop the member of this slot now.
    async fn stops(&self, slot: u32) -> bool {
        let (node, target) = (&self.nodes[&slot], self.target(&self.nodes[&slot]));
        request::check(self.engine.as_ref(), &target, node.guard.as_ref().unwrap()).await.is_ok()
    }

    fn target(&self, node: &Node) -> Target {
        Target {
            address: Some(node.address()),
            container: None,
            launcher: false,
            secrets: Arc::clone(&self.secrets),
        }
    }

    /// What the coordinator would store of one member.
    async fn observe(&self, node: &Node) -> Observed {
        let target = self.target(node);
        let mut probes = Vec::new();
        for probe in &node.rendered.probes {
            let answer = request::ask(self.engine.as_ref(), &target, &probe.probe).await;
            probes.push(ProbeResult { name: probe.name.clone(), at: Timestamp(0), took_ms: 0, answer });
        }
        let state = match node.process {
            Some(_) => ContainerState::Running { since: Timestamp(1) },
            None => ContainerState::Stopped { code: Some(137) },
        };
        let status = MemberStatus {
            member: node.peer.member,
            slot: Slot { service: self.service.clone(), index: node.peer.slot },
            revision: Revision(1),
            container_hash: String::new(),
            state,
            restarts: 0,
            restarts_done: 0,
            releases: 0,
            system_id: None,
            refused: None,
            successor: None,
            finished: None,
            hint: None,
            failures: Vec::new(),
            probes,
        };
        self.kind().interpret(&self.spec, &status)
    }

    async fn members(&self) -> Vec<MemberFacts> {
        let mut members = Vec::new();
        for node in self.nodes.values() {
            members.push(MemberFacts {
                slot: node.peer.slot,
                member: node.peer.member,
                host: HostId::new(format!("{:016x}", node.host)).unwrap(),
                host_name: node.peer.host.clone(),
                addresses: node.peer.addresses.clone(),
                joins_existing: false,
                seen_since: BEGIN,
                runs_since: BEGIN,
                first_seen: BEGIN,
                variant: String::new(),
                host_up: !self.gone.contains(&node.peer.slot),
                host_since: Timestamp(0),
                scheduling: muster_model::view::Scheduling::Open,
                stopped: false,
                missing: false,
                had_data: false,
                lost: false,
                kept: false,
                create_error: String::new(),
                shut_out: None,
                fenced: false,
                leased: false,
                was_primary: false,
                awaited_until: None,
                started: true,
                revision: Revision(1),
                current: true,
                seen: match self.gone.contains(&node.peer.slot) {
                    true => None,
                    false => Some(self.observe(node).await),
                },
            });
        }
        members
    }

    fn facts(&self, members: Vec<MemberFacts>, now: Timestamp) -> ServiceFacts<'_> {
        ServiceFacts {
            name: &self.service,
            spec: &self.spec,
            revision: Revision(1),
            slots: 6,
            members,
            children: BTreeMap::new(),
            outgoing: Vec::new(),
            owner_members: Vec::new(),
            formed: self.formed,
            records: &self.records,
            secrets: &NO_SECRETS,
            hosts_up: 3,
            per_host: false,
            now,
        }
    }

    /// Acts as leader and agents until `until` holds. Returns the procedures that ran.
    async fn run(&mut self, what: &str, until: impl Fn(&dyn Kind, &ServiceFacts<'_>) -> bool) -> Vec<String> {
        let begin = Instant::now();
        let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
        let mut done = Vec::new();
        loop {
            let members = self.members().await;
            let now = BEGIN.after(Millis(begin.elapsed().as_millis() as u64));
            let facts = self.facts(members, now);
            let kind = self.kind();
            if !facts.formed && kind.is_formed(&facts) {
                self.formed = true;
                continue;
            }
            if until(kind, &facts) {
                return done;
            }
            assert!(
                begin.elapsed() < Duration::from_secs(60),
                "{what}: {:?}\n{answers:?}\n{facts:#?}",
                kind.health(&facts)
            );
            let Some(due) = procedures(kind).due(&facts) else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            match procedures(kind).proceed(&facts, &due, &answers) {
                ProcedureStep::Task { label, task, .. } => {
                    let node = self.nodes.values().find(|node| node.peer.member == task.member).unwrap();
                    let outcome = self.carry_out(node, &task).await;
                    done.push(due.name);
                    answers.push((label, outcome));
                }
                ProcedureStep::Record { key, value } => drop(self.records.insert(key, value)),
                ProcedureStep::NeedsOperator { reason, .. } if !self.gone.is_empty() => {
                    self.agreed.push(reason.clone());
                    answers.push((
                        OPERATOR_CONFIRMATION.to_owned(),
                        TaskOutcome::Done { answer: reason.identity() },
                    ));
                }
                ProcedureStep::Wait(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                other => panic!("{what}: {other:?}"),
            }
        }
    }

    async fn carry_out(&self, node: &Node, task: &muster_state::state::command::TaskDraft) -> TaskOutcome {
        let target = self.target(node);
        if let Some(guard) = &task.guard
            && let Err(why) = request::check(self.engine.as_ref(), &target, guard).await
        {
            return TaskOutcome::Refused { why };
        }
        let act = match &task.what {
            TaskKind::Act { act } => act,
            TaskKind::Exec { argv } => return TaskOutcome::Done { answer: node.shell(&argv[2]) },
            other => panic!("{other:?}"),
        };
        match action::perform(self.engine.as_ref(), &target, act, Duration::from_secs(10)).await {
            Ok(answer) => TaskOutcome::Done { answer },
            Err(why) => TaskOutcome::Failed { why },
        }
    }

    /// One command to the member of a slot.
    async fn command(&self, slot: u32, words: &str) -> Answer {
        let call = RespCall {
            name: "it".to_owned(),
            words: words.split(' ').map(str::to_owned).collect(),
            address: None,
            keep: RespKeep::Whole,
        };
        let resp = RespAsk {
            port: 6379,
            user: "muster-admin".to_owned(),
            secret: "cache/admin".to_owned(),
            calls: vec![call],
        };
        let probe = Probe { timeout_ms: 2_000, ask: Ask::Resp(resp) };
        request::ask(self.engine.as_ref(), &self.target(&self.nodes[&slot]), &probe).await
    }

    /// Writes keys to the first shard, and returns how many its replica has.
    async fn fill(&self) -> u64 {
        for number in 0..200 {
            self.command(11, &format!("SET {{18}}{number} x")).await;
        }
        // A new replica performs a full synchronization first.
        for _ in 0..20 {
            self.command(11, "WAIT 1 1500").await;
            let had = self.keys(12).await;
            if had >= 200 {
                return had;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        panic!("the replica has {} keys", self.keys(12).await);
    }

    /// Waits until a member's keys would survive SIGKILL. Redis defers writes to its append-only file during a slow fsync,
    /// and creates that file in the background after a full synchronization.
    async fn wait_for_aof(&self, slot: u32) {
        let written = ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0", "aof_buffer_length:0"];
        let node = &self.nodes[&slot];
        let address = node.address();
        let script =
            format!("REDISCLI_AUTH={PASSWORD} redis-cli --user muster-admin -h {address} info persistence");
        let begin = Instant::now();
        loop {
            let info = node.shell(&script);
            if written.iter().all(|line| info.contains(*line)) {
                return;
            }
            assert!(begin.elapsed() < Duration::from_secs(60), "{info}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn keys(&self, slot: u32) -> u64 {
        let answer = self.command(slot, "DBSIZE").await;
        let body: serde_json::Value = serde_json::from_str(&answer.body).unwrap();
        body["it"].as_u64().unwrap_or_else(|| panic!("{answer:?}"))
    }
}

fn healthy(kind: &dyn Kind, facts: &ServiceFacts<'_>) -> bool {
    facts.formed && kind.health(facts).word == HealthWord::Healthy && procedures(kind).due(facts).is_none()
}

fn is_absent() -> bool {
    let absent = !Path::new(PROGRAM).exists();
    if absent {
        muster_property::skipped!("no {PROGRAM} (apt install redis-tools)");
    }
    absent
}

#[tokio::test]
async fn a_cluster_forms_and_recovers_from_failures() {
    if is_absent() {
        return;
    }
    let _only = ONE_AT_A_TIME.lock().await;
    let mut world = World::new();
    let done = world.run("made", healthy).await;
    assert_eq!(done.first().map(String::as_str), Some("create"), "{done:?}");
    assert_eq!(world.records.len(), 6, "{:?}", world.records);

    // A killed primary's replica is elected. After it returns, the primaries are rebalanced automatically.
    world.nodes.get_mut(&11).unwrap().kill();
    world.run("elected", |kind, facts| kind.leads(facts, 12)).await;
    world.nodes.get_mut(&11).unwrap().start();
    let done = world.run("spread again", |kind, facts| healthy(kind, facts) && kind.leads(facts, 11)).await;
    assert!(done.iter().any(|name| name == "spread"), "{done:?}");

    // A primary crashes and loses its data: its replica keeps every key.
    let had = world.fill().await;
    let master = world.nodes.get_mut(&11).unwrap();
    master.kill();
    fs::remove_dir_all(master.dir.path().join("data/appendonlydir")).unwrap();
    master.start();
    world.run("repaired", |kind, facts| healthy(kind, facts) && kind.leads(facts, 11)).await;
    let kept = (world.keys(11).await, world.keys(12).await);
    assert!(kept.0 >= had && kept.1 >= had, "{kept:?} of {had}");

    // A member is lost permanently: another takes its slot, and all nodes forget the old one.
    world.nodes.remove(&32);
    world.place(peer(32, 99, 99, 3), 3);
    world.nodes.get_mut(&32).unwrap().start();
    let done = world.run("replaced", healthy).await;
    assert!(done.iter().any(|name| name == "join") && done.iter().any(|name| name == "forget"), "{done:?}");
    // No further procedure is needed, but gossip may not have reached every node yet.
    let begin = Instant::now();
    for slot in [11, 12, 21, 22, 31, 32] {
        loop {
            let nodes = world.command(slot, "CLUSTER NODES").await.body;
            if nodes.matches("\\n").count() == 6 {
                break;
            }
            assert!(begin.elapsed() < Duration::from_secs(20), "{slot}: {nodes}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    // A switchover loses nothing, and its guard fails if there is no candidate.
    let members = world.members().await;
    let facts = world.facts(members, Timestamp(2_000_000));
    let task = world.kind().switchover(&facts, Some(12)).unwrap();
    let TaskKind::Act { act: Act::Resp(_) } = &task.what else { panic!("{task:?}") };
    let guard = task.guard.unwrap();
    let replica = world.target(&world.nodes[&12]);
    assert_eq!(request::check(world.engine.as_ref(), &replica, &guard).await, Ok(()));
    let master = world.target(&world.nodes[&11]);
    assert!(
        request::check(world.engine.as_ref(), &master, &guard)
            .await
            .unwrap_err()
            .contains("` failed; response")
    );
}

/// A replica that restarts after its primary is lost does not know the age of its data, and is never elected.
#[tokio::test]
async fn a_shard_with_a_lost_primary_is_taken_over_after_confirmation() {
    if is_absent() {
        return;
    }
    let _only = ONE_AT_A_TIME.lock().await;
    let mut world = World::new();
    world.run("made", healthy).await;
    let had = world.fill().await;
    world.wait_for_aof(12).await;
    for slot in [11, 12] {
        world.nodes.get_mut(&slot).unwrap().kill();
    }
    world.gone = BTreeSet::from([11]);
    world.nodes.get_mut(&12).unwrap().start();
    let done = world.run("taken over", |kind, facts| kind.leads(facts, 12)).await;
    assert!(done.iter().any(|name| name == "takeover"), "{done:?}");
    assert_eq!(world.agreed.len(), 1, "{:?}", world.agreed);
    assert_eq!(world.agreed[0].code(), "redis-shard-members-lost");
    assert_eq!(world.agreed[0].data()["lost"], "cache/11 on host-1");
    assert!(world.keys(12).await >= had);
    // The old primary returns as a replica, and the shard keeps a single primary.
    world.gone.clear();
    world.nodes.get_mut(&11).unwrap().start();
    let follows = |kind: &dyn Kind, facts: &ServiceFacts<'_>| {
        kind.health(facts).word == HealthWord::Healthy && (kind.leads(facts, 12) != kind.leads(facts, 11))
    };
    world.run("followed", follows).await;
    assert!(world.keys(11).await >= had && world.keys(12).await >= had);
}

#[tokio::test]
async fn an_agent_stops_a_member_only_while_another_one_of_its_shard_leads() {
    if is_absent() {
        return;
    }
    let _only = ONE_AT_A_TIME.lock().await;
    let mut world = World::new();
    world.run("made", healthy).await;
    assert!(world.stops(12).await, "its master serves");
    assert!(!world.stops(11).await, "it is the master");
    world.nodes.get_mut(&11).unwrap().kill();
    assert!(!world.stops(12).await, "it is about to be elected");
    world.run("elected", |kind, facts| kind.leads(facts, 12)).await;
    assert!(world.stops(11).await && !world.stops(12).await, "the dead one takes nothing with it");
}

/// A primary migrated keys and was lost before replicating that. Its promoted replica still has them, in a hash slot that is
/// migrating between two other nodes. Redis's own repair tool fails at the first duplicate key.
#[tokio::test]
async fn a_hash_slot_with_keys_on_three_primaries_is_repaired() {
    if is_absent() {
        return;
    }
    let _only = ONE_AT_A_TIME.lock().await;
    let mut world = World::new();
    world.run("made", healthy).await;
    world.fill().await;
    for node in world.nodes.values() {
        fs::write(node.dir.path().join("muster/secrets/admin"), PASSWORD).unwrap();
    }
    let id = async |slot: u32| {
        let body: serde_json::Value =
            serde_json::from_str(&world.command(slot, "CLUSTER MYID").await.body).unwrap();
        body["it"].as_str().unwrap().to_owned()
    };
    let (from, to) = (id(11).await, id(21).await);
    let cli = |slot: u32, lines: &str| {
        let node = &world.nodes[&slot];
        let script = format!(
            "export REDISCLI_AUTH={PASSWORD}\nprintf '{lines}' | redis-cli --user muster-admin --no-auth-warning -h {}",
            node.address()
        );
        node.shell(&script)
    };
    let number = cli(11, "cluster keyslot {18}\\n").trim().to_owned();
    for (slot, end) in [(21, &from), (31, &from)] {
        cli(slot, &format!("cluster setslot {number} importing {end}\\nasking\\nset {{18}}7 old\\n"));
    }
    cli(31, &format!("cluster setslot {number} stable\\n"));
    cli(11, &format!("cluster setslot {number} migrating {to}\\n"));
    let counts = || {
        [11, 21, 31].map(|slot| cli(slot, &format!("cluster countkeysinslot {number}\\n")).trim().to_owned())
    };
    let had = counts();
    assert_eq!(had[1..], ["1", "1"], "hash slot {number}");
    let later = BEGIN.after(Millis(100_000));
    let facts = world.facts(world.members().await, later);
    let due = procedures(world.kind()).due(&facts).unwrap();
    let ProcedureStep::Task { task, .. } = procedures(world.kind()).proceed(&facts, &due, &[]) else {
        panic!("{due:?}")
    };
    let node = world.nodes.values().find(|node| node.peer.member == task.member).unwrap();
    let outcome = world.carry_out(node, &task).await;
    assert_eq!(procedures(world.kind()).due(&world.facts(world.members().await, later)), None, "{outcome:?}");
    let mut counts = counts();
    counts.sort();
    assert_eq!(counts, ["0", "0", had[0].as_str()], "{outcome:?}");
    let value = [11, 21].map(|slot| cli(slot, "get {18}7\\n"));
    assert!(value.iter().any(|value| value.trim() == "x"), "that of the owner stays: {value:?}");
}

/// It would accept writes while its successor is unreachable, because the others do not inform a forgotten node.
#[tokio::test]
async fn a_master_that_returns_after_its_replacement_does_not_start() {
    if is_absent() {
        return;
    }
    let _only = ONE_AT_A_TIME.lock().await;
    let mut world = World::new();
    world.run("made", healthy).await;
    world.nodes.get_mut(&11).unwrap().kill();
    world.run("elected", |kind, facts| kind.leads(facts, 12)).await;
    let mut old = world.nodes.remove(&11).unwrap();
    world.place(peer(11, 98, 98, 1), 1);
    world.nodes.get_mut(&11).unwrap().start();
    let done = world.run("replaced", healthy).await;
    assert!(done.iter().any(|name| name == "forget"), "{done:?}");
    old.start();
    let begin = Instant::now();
    let log = || fs::read_to_string(old.dir.path().join("log")).unwrap();
    while !log().contains("the others have forgotten it") && begin.elapsed() < Duration::from_secs(10) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(log().contains("the others have forgotten it"), "{}", log());
    assert!(std::net::TcpStream::connect((old.address(), 6379)).is_err(), "it takes nothing");
    // The check must not block a restart of its successor.
    world.nodes.get_mut(&11).unwrap().kill();
    world.nodes.get_mut(&11).unwrap().start();
    world.run("back", healthy).await;
}

#[tokio::test]
async fn a_server_loads_an_append_only_file_that_ends_with_zeros() {
    if is_absent() {
        return;
    }
    let _only = ONE_AT_A_TIME.lock().await;
    let mut world = World::new();
    world.nodes.clear();
    world.spec = serde_json::from_str(
        r#"{"kind":"redis","network":"dbnet","mode":"single","tls":"none","defaults":2}"#,
    )
    .unwrap();
    world.place(peer(1, 1, 99, 1), 1);
    let node = world.nodes.get_mut(&1).unwrap();
    let directory = node.dir.path().join("data/appendonlydir");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("appendonly.aof.manifest"), "file appendonly.aof.1.incr.aof seq 1 type i\n")
        .unwrap();
    let command = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\nkept\r\n";
    fs::write(
        directory.join("appendonly.aof.1.incr.aof"),
        [command, &command[..26], &"\0".repeat(70_000)].concat(),
    )
    .unwrap();
    node.start();
    let begin = Instant::now();
    while !world.command(1, "GET k").await.body.contains("kept") {
        assert!(begin.elapsed() < Duration::from_secs(20), "{}", world.nodes[&1].shell("cat /muster/../log"));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
