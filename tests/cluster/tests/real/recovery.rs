//! Recovery from permanent quorum loss, restoring snapshots, and protection against stolen or modified files.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_cluster_tests::agent::{Agent, Session};
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::node::Ended;
use muster_cluster_tests::wait::{bounded, until};
use muster_model::ids::MemberId;
use muster_model::observed::{ContainerState, MemberStatus};
use muster_model::plan::{HostPlan, MemberPlan};
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;
use muster_proto::agents::{LogChunk, from_agent};
use muster_proto::control as pb;
use muster_runtime::host_bundle::HostBundle;
use muster_runtime::seal::SealKey;
use muster_runtime::snapshot_file;

use crate::rebuild::{bundle, given};

async fn recover(cluster: &Cluster, node: usize, more: &[&str]) -> Ended {
    cluster.nodes[node].once(&[&["recover"], more].concat()).await
}

async fn cordon(cluster: &Cluster, node: usize, word: &str) {
    until("a change", async || cluster.operator(node).schedule(None, "h1", word).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_survivor_recovers_alone_and_the_others_are_fenced_off() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        let token = cluster.token("host").await;
        let at = cluster.nodes[0].address;
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        let running = recover(&cluster, 0, &["--i-have-compared"]).await;
        assert!(!running.ok && running.err.contains("another process"), "{running:?}");

        // The third one falls behind.
        cluster.nodes[2].kill().await;
        cordon(&cluster, 0, "cordoned").await;
        cluster.nodes[0].kill().await;
        let living = recover(&cluster, 0, &["--i-have-compared"]).await;
        assert!(!living.ok && living.err.contains("forms a quorum"), "{living:?}");
        cluster.nodes[1].kill().await;
        let dirs: Vec<String> = cluster.nodes.iter().map(|node| node.dir.display().to_string()).collect();
        let alone = recover(&cluster, 2, &[]).await;
        assert!(!alone.ok && alone.err.contains("--i-have-compared"), "{alone:?}");
        assert!(alone.err.contains("last index"), "{alone:?}");
        let stale = recover(&cluster, 2, &["--others", &dirs[0], "--others", &dirs[1]]).await;
        assert!(!stale.ok && stale.err.contains("has a newer log than this coordinator"), "{stale:?}");
        // Of the two that had a majority either may have the last entry.
        let first = recover(&cluster, 0, &["--others", &dirs[1], "--others", &dirs[2]]).await;
        let (best, done) = if first.ok {
            (0, first)
        } else {
            (1, recover(&cluster, 1, &["--others", &dirs[0], "--others", &dirs[2]]).await)
        };
        assert!(done.ok, "{done:?}");
        println!("{}", done.out);

        cluster.nodes[best].start();
        let view = cluster.status(best).await;
        assert_eq!(view.coordinators.len(), 1, "{:?}", view.coordinators);
        assert_eq!(view.hosts[0].scheduling, Scheduling::Cordoned);
        assert!(
            view.notices.iter().any(|notice| notice.contains("waiting for its inventory")),
            "{:?}",
            view.notices
        );
        let audit = cluster.operator(best).audit().await.expect("the audit log");
        assert!(
            audit.iter().any(|line| line.contains("the control plane was recovered: incarnation 2")),
            "{audit:?}"
        );

        // The other two restart with their old directories. They must stop, although they are a majority of the old group.
        let others: Vec<usize> = (0..3).filter(|at| *at != best).collect();
        let second = recover(&cluster, others[0], &["--i-have-compared"]).await;
        assert!(!second.ok && second.err.contains("is running at"), "{second:?}");
        for at in &others {
            cluster.nodes[*at].start();
        }
        for at in &others {
            assert_eq!(cluster.nodes[*at].ended().await, Some(78), "{}", cluster.nodes[*at].output());
        }
        let session =
            until("a session", async || agent.session(cluster.nodes[best].address, "boot").await).await;
        let plan = until("a plan of the new incarnation", async || {
            let plan = session.heard().plan.ok_or("none")?;
            if plan.generation.incarnation == 2 { Ok(plan) } else { Err("an old one") }
        })
        .await;
        assert!(plan.additive_only);
        session.report(plan.generation, Vec::new()).await;
        until("the inventory is taken", async || {
            let told = session.heard().plan.ok_or("none")?;
            if told.additive_only { Err("still only adding") } else { Ok(()) }
        })
        .await;
        for name in ["fourth", "fifth"] {
            cluster.join(name).await;
        }
        cluster.voters(3).await;
        cordon(&cluster, best, "open").await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_saved_snapshot_is_complete_private_and_restored_only_with_confirmation() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        let token = cluster.token("host").await;
        let at = cluster.nodes[0].address;
        drop(Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins"));
        let file = cluster.path().join("saved");
        let path = file.display().to_string();
        let saved = cluster.cli(&cluster.context, &["snapshot", "save", &path]).await;
        assert!(saved.ok && saved.err.contains("0600"), "{saved:?}");
        println!("{}{}", saved.out, saved.err);
        let mode = std::fs::metadata(&file).expect("the file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let again = cluster.cli(&cluster.context, &["snapshot", "save", &path]).await;
        assert!(!again.ok && again.err.contains("already exists"), "{again:?}");
        let viewer = cluster.issue(0, "eve", "operator").await.expect("an operator");
        let other = cluster.path().join("other").display().to_string();
        let refused = cluster.cli(&viewer, &["snapshot", "save", &other]).await;
        assert!(!refused.ok, "{refused:?}");
        let audit = cluster.operator(0).audit().await.expect("the audit log");
        assert!(audit.iter().any(|line| line.ends_with("save a snapshot of the state")), "{audit:?}");
        let kept = cluster.nodes[0].dir.join("snapshots");
        until("one is kept", async || {
            let count = std::fs::read_dir(&kept).map_or(0, Iterator::count);
            if count >= 1 { Ok(()) } else { Err(count) }
        })
        .await;

        cordon(&cluster, 0, "cordoned").await;
        cluster.nodes[0].kill().await;
        let newer = cluster.nodes[0].once(&["restore", "--from", &path]).await;
        assert!(!newer.ok && newer.err.contains("--older"), "{newer:?}");
        let bytes = std::fs::read(&file).expect("the file");
        std::fs::write(&other, &bytes[..bytes.len() - 1]).expect("a file");
        let damaged = cluster.nodes[0].once(&["restore", "--older", "--from", &other]).await;
        assert!(!damaged.ok && damaged.err.contains("the snapshot is corrupt"), "{damaged:?}");
        let stranger = Cluster::single().await;
        let theirs = stranger.cli(&stranger.context, &["snapshot", "save", &format!("{other}.2")]).await;
        assert!(theirs.ok, "{theirs:?}");
        let foreign = cluster.nodes[0].once(&["restore", "--older", "--from", &format!("{other}.2")]).await;
        assert!(!foreign.ok && foreign.err.contains("belongs to platform shop"), "{foreign:?}");

        let restored = cluster.nodes[0].once(&["restore", "--older", "--from", &path]).await;
        assert!(restored.ok, "{restored:?}");
        println!("{}", restored.out);
        cluster.nodes[0].start();
        let view = cluster.status(0).await;
        assert_eq!(view.hosts[0].scheduling, Scheduling::Open);
        cordon(&cluster, 0, "cordoned").await;
        // A second time from the same file, now of an earlier incarnation.
        cluster.nodes[0].kill().await;
        let restored = cluster.nodes[0].once(&["restore", "--older", "--from", &path]).await;
        assert!(restored.ok && restored.out.contains("incarnation 3"), "{restored:?}");
    }))
    .await;
}

/// Whether a file has these bytes in it.
fn holds(file: &[u8], bytes: &[u8]) -> bool {
    file.windows(bytes.len()).any(|part| part == bytes)
}

/// Asserts that a snapshot has no secret in plain text, and none that another key decrypts. Returns how many of the secrets
/// in `told` it contains.
fn sealed_by(right: &SealKey, file: &[u8], told: &BTreeMap<String, Vec<u8>>) -> usize {
    let (_, state) = snapshot_file::decode(file).expect("a snapshot");
    let state: serde_json::Value = serde_json::from_slice(state).expect("a state");
    let wrong = SealKey::generate().expect("a key");
    assert!(!holds(file, b"PRIVATE KEY"), "a private key is there in the clear");
    let mut known = 0;
    for (name, row) in state["secrets"].as_object().expect("secrets") {
        let sealed = STANDARD.decode(row["sealed"].as_str().expect("text")).expect("base64");
        // A secret's next value has the same associated data as its current one.
        let place = name.split('@').next().unwrap_or(name).as_bytes();
        let plain = right.open(&sealed, place).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(wrong.open(&sealed, place).is_err(), "{name} is opened by any key");
        for form in [plain.expose().as_slice(), STANDARD.encode(plain.expose()).as_bytes()] {
            assert!(!holds(file, form), "{name} is there in the clear");
        }
        known += usize::from(told.get(name) == Some(plain.expose()));
    }
    known
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stolen_snapshot_gives_no_secret_without_the_key_that_sealed_them() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        let token = cluster.token("host").await;
        let at = cluster.nodes[0].address;
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        let secrets = given(&cluster, &agent).await.secrets;
        let stolen = cluster.path().join("stolen").display().to_string();
        let saved = cluster.cli(&cluster.context, &["snapshot", "save", &stolen]).await;
        assert!(saved.ok, "{saved:?}");
        cluster.nodes[0].kill().await;
        let key = cluster.nodes[0].dir.join("seal.key");
        let right = SealKey::load(&key).expect("the platform's key");
        let known = sealed_by(&right, &std::fs::read(&stolen).expect("the file"), &secrets);
        assert!(known > 0, "none of the database's secrets is in the snapshot");

        // Without the seal key, a restore fails even with all the coordinator's other files.
        let aside = cluster.path().join("aside.key");
        std::fs::rename(&key, &aside).expect("the key can be moved");
        let restore = ["restore", "--older", "--from", &stolen];
        let without = cluster.nodes[0].once(&restore).await;
        assert!(!without.ok && without.err.contains("seal.key"), "{without:?}");
        SealKey::generate().and_then(|other| other.store_new(&key)).expect("another key");
        let foreign = cluster.nodes[0].once(&restore).await;
        assert!(!foreign.ok && foreign.err.contains("sealed with a different key"), "{foreign:?}");
        std::fs::rename(&aside, &key).expect("the key can be moved back");
        let owner = cluster.nodes[0].once(&restore).await;
        assert!(owner.ok, "{owner:?}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tampered_audit_entry_is_detected_on_disk() {
    const LINE: &str = "save a snapshot of the state";
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        let path = cluster.path().join("saved").display().to_string();
        let saved = cluster.cli(&cluster.context, &["snapshot", "save", &path]).await;
        assert!(saved.ok, "{saved:?}");
        // Add a commit, because damage to the last one would be treated as a torn write.
        cluster.token("host").await;
        cluster.nodes[0].kill().await;

        let log = cluster.nodes[0].dir.join("log/log-000000000001.seg");
        let whole = std::fs::read(&log).expect("the log");
        let at = whole.windows(LINE.len()).position(|part| part == LINE.as_bytes()).expect("it is there");
        let mut changed = whole.clone();
        changed[at] = b'g';
        std::fs::write(&log, changed).expect("the log can be written");
        let refused = cluster.nodes[0].run_to_end().await;
        let named = format!("{} is corrupt at offset", log.display());
        assert!(!refused.ok && refused.err.contains(&named), "{refused:?}");

        std::fs::write(&log, whole).expect("the log can be written");
        cluster.nodes[0].start();
        cluster.voters(1).await;
        let audit = cluster.operator(0).audit().await.expect("the audit log");
        assert!(audit.iter().any(|line| line.ends_with(LINE)), "{audit:?}");
    }))
    .await;
}

/// The statuses that an agent reports when all members of this plan are running.
fn running(plan: &HostPlan) -> Vec<MemberStatus> {
    let status = |member: &MemberPlan| MemberStatus {
        member: member.member,
        slot: member.slot.clone(),
        revision: member.revision,
        container_hash: member.rendered.container_hash(),
        state: ContainerState::Running { since: Timestamp(1) },
        restarts: 0,
        restarts_done: member.restarts,
        releases: 0,
        system_id: None,
        refused: None,
        successor: None,
        finished: None,
        hint: None,
        failures: Vec::new(),
        probes: Vec::new(),
    };
    plan.members.iter().map(status).collect()
}

fn hashes(plan: &HostPlan) -> BTreeMap<MemberId, String> {
    plan.members.iter().map(|member| (member.member, member.rendered.container_hash())).collect()
}

/// Adopts the database, responding to the leader's request for the host's bundle.
async fn adopt(cluster: &Cluster, session: &Session, known: &HostBundle) {
    let file = known.encode();
    let answer = async {
        let request = until("its host is asked", async || session.heard().bundle.ok_or("not yet")).await;
        let data = file.expose().clone().into();
        let chunk = LogChunk { request, data, end: true, error: String::new() };
        assert!(session.send(from_agent::Message::Log(chunk)).await, "the session is over");
    };
    let mut control = cluster.operator(0).control();
    let request = pb::AdoptServiceRequest { caller: None, service: "pg-main".to_owned() };
    let ((), adopted) = tokio::join!(answer, control.adopt_service(request));
    adopted.expect("it is taken back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_newer_than_the_snapshot_is_adopted_without_a_restart() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        let token = cluster.token("host").await;
        let at = cluster.nodes[0].address;
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        let path = cluster.path().join("saved").display().to_string();
        let saved = cluster.cli(&cluster.context, &["snapshot", "save", &path]).await;
        assert!(saved.ok, "{saved:?}");
        let known = given(&cluster, &agent).await;
        let before = known.plan.clone().expect("a plan");
        cluster.nodes[0].kill().await;
        let restored = cluster.nodes[0].once(&["restore", "--older", "--from", &path]).await;
        assert!(restored.ok, "{restored:?}");
        cluster.nodes[0].start();

        let session = until("a session", async || agent.session(at, "boot-2").await).await;
        let plan = until("a plan", async || session.heard().plan.ok_or("none")).await;
        assert!(plan.additive_only && plan.members.is_empty(), "{plan:?}");
        session.report(plan.generation, running(&before)).await;
        until("the database is found", async || {
            let notices = cluster.status(0).await.notices;
            let found = notices.iter().any(|notice| notice.contains("not in the spec: pg-main"));
            if found { Ok(()) } else { Err(notices) }
        })
        .await;
        // Longer than the interval at which the leader sends recovery copies.
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(session.heard().kept, None, "the last description of the database would be lost");

        adopt(&cluster, &session, &bundle(&agent, &known)).await;
        let whole = until("the host is settled", async || {
            let told = session.heard().plan.ok_or("none")?;
            if told.additive_only { Err("still only adding") } else { Ok(told) }
        })
        .await;
        let now = hashes(&whole);
        for (member, hash) in hashes(&before) {
            assert_eq!(now.get(&member), Some(&hash), "member {member} would be started again");
        }
        let secrets = session.heard().secrets;
        for (name, value) in &known.secrets {
            assert_eq!(secrets.get(name), Some(value), "{name}");
        }
        until("the host keeps the present state", async || session.heard().kept.ok_or("none")).await;
    }))
    .await;
}
