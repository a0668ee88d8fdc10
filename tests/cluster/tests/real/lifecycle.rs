//! Crashes, shutdowns and restarts of coordinators, and agents that share an identity.

use std::time::Duration;

use muster_cluster_tests::agent::{Agent, Session};
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::node::Node;
use muster_cluster_tests::operator::Operator;
use muster_cluster_tests::wait::{bounded, until};
use muster_model::ids::Generation;
use muster_model::observed::Condition;
use muster_model::view::PlatformView;
use tokio::time::Instant;
use tonic::Code;

/// Sets the scheduling mode of `h1`, retrying at each coordinator until one succeeds.
async fn cordon_anywhere(operators: &[Operator], scheduling: &str) {
    until("a change", async || {
        let mut last = None;
        for operator in operators {
            match operator.schedule(None, "h1", scheduling).await {
                Ok(_) => return Ok(()),
                Err(status) => last = Some(status),
            }
        }
        Err(last)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_platform_outlives_its_leader_and_a_stop_of_all() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        let token = cluster.token("host").await;
        // Hosts can also join through a follower.
        let leader = cluster.leader().await;
        let follower = (leader + 1) % 3;
        let at = cluster.nodes[follower].address;
        Agent::join(at, &token, "h1", &cluster.clock()).await.expect("a follower lets a host join");

        // The first context knows one coordinator; the CLI learns the others.
        let seen = cluster.cli(&cluster.context, &["-o", "json", "status"]).await;
        assert!(seen.ok, "{seen:?}");
        cluster.nodes[leader].kill().await;
        let killed = Instant::now();
        let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
        let operators: Vec<Operator> = others.iter().map(|at| cluster.operator(*at)).collect();
        cordon_anywhere(&operators, "cordoned").await;
        println!("leader killed: next change agreed on after {:?}", killed.elapsed());
        let seen = cluster.cli(&cluster.context, &["-o", "json", "status"]).await;
        assert!(seen.ok, "{seen:?}");
        let view: PlatformView = serde_json::from_str(&seen.out).expect("a platform");
        let leads = view.coordinators.iter().find(|one| one.leader).expect("somebody leads");
        assert_ne!(leads.endpoint, cluster.nodes[leader].address.to_string());
        assert_eq!(view.coordinators.iter().filter(|one| one.voter).count(), 3);

        for at in &others {
            cluster.nodes[*at].kill().await;
        }
        // A lagging coordinator without a quorum must not save a scheduled snapshot.
        let kept = cluster.nodes[leader].dir.join("snapshots");
        std::fs::remove_dir_all(&kept).expect("its snapshots");
        cluster.nodes[leader].start();
        tokio::time::sleep(Duration::from_secs(4)).await;
        let count = || std::fs::read_dir(&kept).map_or(0, Iterator::count);
        assert_eq!(count(), 0, "{}", cluster.nodes[leader].output());
        for at in others {
            cluster.nodes[at].start();
        }
        until("it keeps one again", async || if count() > 0 { Ok(()) } else { Err(count()) }).await;
        for at in 0..3 {
            let again = cluster.status(at).await;
            assert!(again.index >= view.index, "{} after {}", again.index, view.index);
            assert_eq!(again.platform, view.platform);
            let known = |view: &PlatformView| -> Vec<_> {
                view.hosts.iter().map(|h| (h.id.clone(), h.name.clone(), h.scheduling)).collect()
            };
            assert_eq!(known(&again), known(&view));
            let voters = |view: &PlatformView| -> Vec<_> {
                view.coordinators.iter().map(|c| (c.id, c.endpoint.clone(), c.voter)).collect()
            };
            assert_eq!(voters(&again), voters(&view));
        }
        cluster.fresh_operator(1).await.schedule(None, "h1", "open").await.expect("changes go on");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_transfers_leadership_on_shutdown() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        let token = cluster.token("host").await;
        let leader = cluster.leader().await;
        let at = cluster.nodes[leader].address;
        Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        let operator = cluster.operator((leader + 1) % 3);

        let changes = async {
            let (mut last, mut gap) = (Instant::now(), Duration::ZERO);
            let end = last + Duration::from_secs(6);
            let mut acked = 0;
            while Instant::now() < end {
                let word = if acked % 2 == 0 { "cordoned" } else { "open" };
                if operator.schedule(None, "h1", word).await.is_ok() {
                    acked += 1;
                    gap = gap.max(last.elapsed());
                    last = Instant::now();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            (acked, gap.max(last.elapsed()))
        };
        let node = &mut cluster.nodes[leader];
        let stop = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            node.terminate().await
        };
        let ((acked, gap), ended) = tokio::join!(changes, stop);
        assert!(ended.success(), "{ended:?}: {}", cluster.nodes[leader].output());
        println!("leader asked to end: {acked} changes, longest gap {gap:?}");
        assert!(acked > 5, "{acked}");
        assert!(gap < Duration::from_secs(3), "{gap:?}");
        assert_ne!(cluster.leader().await, leader);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_that_cannot_save_snapshots_shuts_down_cleanly() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        let node = &mut cluster.nodes[0];
        node.kill().await;
        let kept = node.dir.join("snapshots");
        std::fs::remove_dir_all(&kept).ok();
        std::fs::write(&kept, "in the way").expect("a file can be made there");
        node.start();
        until("it has tried", async || {
            let said = node.output();
            if said.contains("cannot save a scheduled snapshot") { Ok(()) } else { Err(said) }
        })
        .await;
        let ended = node.terminate().await;
        assert!(ended.success(), "{ended:?}: {}", node.output());
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_first_run_is_finished_by_the_next_one() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        // Simulate a power loss before the last step: everything is in the log, but the bootstrap files remain.
        cluster.nodes[0].kill().await;
        let other = Node::new(cluster.path(), "other", None);
        let (own, file) = (other.address.to_string(), cluster.path().join("x.json").display().to_string());
        let made = other.once(&["init", "--platform", "shop", "--advertise", &own, "--context", &file]).await;
        assert!(made.ok, "{made:?}");
        let to = cluster.nodes[0].dir.join("bootstrap");
        std::fs::rename(other.dir.join("bootstrap"), to).expect("files of an unfinished run");
        cluster.nodes[0].start();
        cluster.status(0).await;
        assert!(!cluster.nodes[0].dir.join("bootstrap").exists(), "the CA's key is still on disk");
        // The CA in the log is used, not the one in those files.
        let token = cluster.token("host").await;
        let at = cluster.nodes[0].address;
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        drop(agent.session(at, "boot").await.expect("the certificate is believed"));
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_directory_and_an_empty_log_are_refused() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        let second = cluster.nodes[0].run_to_end().await;
        assert!(!second.ok && second.err.contains("in use by another process"), "{second:?}");
        cluster.status(0).await;

        let again = cluster.nodes[0]
            .once(&["init", "--platform", "shop", "--advertise", "127.0.0.1:1", "--context", "/nonexistent"])
            .await;
        assert!(
            !again.ok && again.err.contains("belongs to coordinator first of platform shop at"),
            "{again:?}"
        );

        // A joined coordinator can restart before it has received any entry.
        let mut joiner = Node::new(cluster.path(), "joiner", None);
        let (own, asked) = (joiner.address.to_string(), cluster.nodes[0].address.to_string());
        let token = cluster.token("coordinator").await;
        let joined =
            joiner.once(&["join", "--coordinator", &asked, "--token", &token, "--advertise", &own]).await;
        assert!(joined.ok, "{joined:?}");
        for run in 1..=2 {
            joiner.start();
            until("it serves", async || {
                if joiner.output().matches("serving").count() >= run { Ok(()) } else { Err(joiner.output()) }
            })
            .await;
            joiner.kill().await;
        }
        assert!(!joiner.output().contains("lost"), "{}", joiner.output());

        cluster.nodes[0].kill().await;
        let log = cluster.nodes[0].dir.join("log");
        std::fs::remove_dir_all(&log).expect("the log is there");
        let refused = cluster.nodes[0].run_to_end().await;
        println!("empty log: {}", refused.err.trim());
        assert!(!refused.ok, "{refused:?}");
        assert!(refused.err.contains(&log.display().to_string()), "{refused:?}");
    }))
    .await;
}

/// Waits for an acknowledged heartbeat, then reports a condition named after the run.
async fn speak(session: &Session, run: &str) {
    until("a beat is acknowledged", async || {
        let heard = session.heard();
        if heard.acks > 0 { Ok(()) } else { Err(heard) }
    })
    .await;
    let mark = Condition { code: run.to_owned(), text: "speaks".to_owned() };
    session.report_with(Generation::default(), Vec::new(), vec![mark]).await;
}

/// The clone notice in the status, if any. Fails until the status shows this run's report.
async fn clone_notice(cluster: &Cluster, run: &str) -> Result<Option<String>, String> {
    let view = cluster.status(0).await;
    let conditions = &view.hosts[0].conditions;
    if !conditions.iter().any(|condition| condition.code == run) {
        return Err(format!("{conditions:?}"));
    }
    Ok(view.notices.into_iter().find(|notice| notice.contains("cloned")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_is_rejected_and_reported_until_it_stops() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let at = cluster.nodes[0].address;
        let token = cluster.token("host").await;
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");

        // This looks like an agent restart: the new session replaces the old one, and no clone is reported.
        let before = agent.session(at, "first").await.expect("a session");
        speak(&before, "first").await;
        let clone = agent.session(at, "clone").await.expect("a second session");
        let began = Instant::now();
        let (ended, _) = until("the first one ends", async || before.heard().ended.ok_or("open")).await;
        let took = ended.saturating_duration_since(began);
        assert!(took < Duration::from_secs(2), "{took:?}");
        speak(&clone, "clone").await;
        let told = until("its report is seen", async || clone_notice(&cluster, "clone").await).await;
        assert_eq!(told, None);

        // The first run reconnects, which proves that there are two machines.
        let first = agent.session(at, "first").await.expect("its next session");
        speak(&first, "first").await;
        let told = until("the clone is named", async || {
            clone_notice(&cluster, "first").await?.ok_or_else(|| "nobody is".to_owned())
        })
        .await;
        println!("{told}");
        for part in ["host h1", "127.0.0.1 is connected", "127.0.0.1 was rejected", "muster-agent join"] {
            assert!(told.contains(part), "{part}: {told}");
        }
        for _ in 0..4 {
            let refused = agent.session(at, "clone").await.err().expect("the clone gets no session");
            assert_eq!(refused.code(), Code::AlreadyExists, "{refused}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        assert!(first.heard().ended.is_none(), "{:?}", first.heard());

        // Once the clone has stopped, the notice clears and the host's agent can restart.
        until("the clone is forgotten", async || match clone_notice(&cluster, "first").await? {
            None => Ok(()),
            Some(told) => Err(told),
        })
        .await;
        let again = agent.session(at, "again").await.expect("a session");
        speak(&again, "again").await;
        let told = until("its report is seen", async || clone_notice(&cluster, "again").await).await;
        assert_eq!(told, None);
    }))
    .await;
}
