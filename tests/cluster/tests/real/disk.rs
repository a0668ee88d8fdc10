//! A full disk: changes are rejected with the reason, heartbeats and reads continue, and freeing space restores service.

use std::path::{Path, PathBuf};
use std::process::Command;

use muster_cluster_tests::agent::Agent;
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::wait::{bounded, until};
use muster_proto::control as pb;
use serde_json::Value;
use tonic::Code;

/// A small file system of its own; unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(at: &Path) -> Self {
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=80m,mode=700", "tmpfs"]).arg(at).status();
        assert!(mounted.is_ok_and(|status| status.success()), "tmpfs cannot be mounted");
        Self(at.to_owned())
    }

    /// Uses up all free space.
    fn fill(&self) {
        let mut file =
            std::fs::File::options().create(true).append(true).open(self.0.join("filler")).expect("a file");
        let block = vec![1_u8; 64 << 10];
        while std::io::Write::write_all(&mut file, &block).is_ok() {}
    }

    fn empty(&self) {
        std::fs::remove_file(self.0.join("filler")).expect("the filler is there");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a coordinator that the test left behind may still have files open.
        Command::new("umount").arg("--lazy").arg(&self.0).status().ok();
    }
}

fn spec(number: usize) -> pb::SpecRequest {
    padded(number, 200 << 10)
}

fn padded(number: usize, bytes: usize) -> pb::SpecRequest {
    let filling = "x".repeat(bytes);
    let yaml = format!("# {number} {filling}\nmuster: 1\nplatform: shop\nservices: {{}}\n");
    pb::SpecRequest { caller: None, yaml, at: 0, ..Default::default() }
}

/// Applies ever smaller specs to a full disk, until the preallocated space of the leader's log is used up.
async fn exhaust_log(cluster: &Cluster, disk: &SmallDisk) {
    let (operator, mut bytes) = (cluster.operator(cluster.leader().await), 200 << 10);
    for number in 2_000..2_300 {
        disk.fill();
        match operator.control().apply(padded(number, bytes)).await {
            Ok(_) => {}
            Err(_) if bytes < 20 << 10 => return,
            Err(status) if status.code() == Code::ResourceExhausted => bytes /= 4,
            // The followers have run out of space first.
            Err(_) => return,
        }
    }
    panic!("the log never filled up");
}

/// Checks that the commands call the state old, name the full disks, and do not advise starting a coordinator.
async fn assert_not_current(cluster: &Cluster) {
    let run = async |words: &[&str]| cluster.cli(&cluster.context, words).await;
    let status = until("a status that is marked as old", async || {
        let status = run(&["status"]).await;
        if status.ok { Err(status) } else { Ok(status) }
    })
    .await;
    println!("{}{}", status.out, status.err);
    assert!(status.out.starts_with("CANNOT COMMIT: last known state"), "{status:?}");
    assert!(status.out.contains("? of 1 ready") && !status.out.contains("(unreachable)"), "{status:?}");
    for shown in [status, run(&["doctor"]).await] {
        assert!(shown.code == Some(6) && shown.err.contains("last known state is from"), "{shown:?}");
        assert!(shown.err.contains("disk is full") && !shown.err.contains("systemctl"), "{shown:?}");
        assert!(cluster.nodes.iter().all(|node| shown.err.contains(&node.address.to_string())), "{shown:?}");
    }
    let json: Value = serde_json::from_str(&run(&["-o", "json", "status"]).await.out).expect("JSON");
    crate::api::validate("cli.status", json["last_known"].to_string().as_bytes())
        .expect("it matches the schema");
    assert_eq!(json["last_known"]["stale"]["cause"], "cannot-commit", "{json}");
    assert_eq!(json["last_known"]["hosts"][0]["liveness"], "suspect", "{json}");
    let hosts = run(&["host", "ls"]).await;
    assert!(hosts.ok && hosts.err.contains("cannot commit"), "{hosts:?}");
    for node in 0..cluster.nodes.len() {
        let refused = cluster
            .operator(node)
            .control()
            .doctor(pb::DoctorRequest {})
            .await
            .expect_err("no findings from an old state");
        assert!(refused.message().contains("cannot commit"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinators_whose_disks_are_all_full_show_their_state_as_old() {
    if !rustix::process::geteuid().is_root() {
        muster_property::skipped!("a full disk: needs root to mount a small file system");
        return;
    }
    let folder = tempfile::TempDir::with_prefix("muster-disk").expect("a directory");
    let disk = SmallDisk::mount(folder.path());
    bounded(Box::pin(async {
        let mut cluster = Cluster::single_at(&disk.0).await;
        for name in ["second", "third"] {
            cluster.join(name).await;
        }
        cluster.voters(3).await;
        let (at, token) = (cluster.nodes[cluster.leader().await].address, cluster.token("host").await);
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        let _session = agent.session(at, "boot").await.expect("a session");
        assert!(cluster.cli(&cluster.context, &["status"]).await.ok);

        exhaust_log(&cluster, &disk).await;
        assert_not_current(&cluster).await;

        // No new leader can commit its first entry, so no read succeeds. A majority still runs.
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill().await;
        let shown = cluster.cli(&cluster.context, &["status"]).await;
        println!("{}{}", shown.out, shown.err);
        assert!(shown.code == Some(6) && shown.out.starts_with("CANNOT COMMIT"), "{shown:?}");
        assert!(shown.err.contains("disk is full") && !shown.err.contains("systemctl"), "{shown:?}");

        disk.empty();
        cluster.nodes[leader].start();
        until("a current status", async || {
            let status = cluster.cli(&cluster.context, &["status"]).await;
            if status.ok { Ok(()) } else { Err(status) }
        })
        .await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_changes_keeps_heartbeats_and_resumes() {
    if !rustix::process::geteuid().is_root() {
        muster_property::skipped!("a full disk: needs root to mount a small file system");
        return;
    }
    let folder = tempfile::TempDir::with_prefix("muster-disk").expect("a directory");
    let disk = SmallDisk::mount(folder.path());
    bounded(Box::pin(async {
        let cluster = Cluster::single_at(&disk.0).await;
        let at = cluster.nodes[0].address;
        let token = cluster.token("host").await;
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        let session = agent.session(at, "boot").await.expect("a session");
        let operator = cluster.operator(0);

        disk.fill();
        let mut refused = None;
        for number in 0..200 {
            if let Err(status) = operator.control().apply(spec(number)).await {
                refused = Some(status);
                break;
            }
        }
        let refused = refused.expect("the disk is full at some point");
        println!("full disk: {refused}");
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
        assert!(refused.message().contains("disk"), "{refused}");

        let before = session.heard().acks;
        until("beats go on", async || {
            let heard = session.heard();
            assert!(heard.ended.is_none(), "{heard:?}");
            if heard.acks > before + 4 { Ok(()) } else { Err(heard.acks) }
        })
        .await;
        let index = operator.status().await.expect("reads go on").index;

        disk.empty();
        until("changes go on", async || operator.control().apply(spec(1_000)).await).await;
        assert!(operator.status().await.expect("a read").index > index);
        assert!(cluster.nodes[0].pid().is_some());
    }))
    .await;
}
