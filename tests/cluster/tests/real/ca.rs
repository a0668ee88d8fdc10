//! CA rotation: nodes that take part stay connected, and holders of old certificates are rejected afterwards.

use std::path::Path;
use std::time::Duration;

use muster_cluster_tests::agent::{Agent, Session};
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::operator::Operator;
use muster_cluster_tests::wait::{bounded, until};
use muster_model::ca::mark;
use muster_model::view::CaView;
use muster_proto::control::RotateCaRequest;
use muster_runtime::certificate::{CaFacts, PeerCertificate};
use muster_runtime::keys::NodeKey;
use tokio::time::Instant;

async fn show(cluster: &Cluster) -> CaView {
    until("the CAs", async || {
        let shown = cluster.cli(&cluster.context, &["-o", "json", "ca", "show"]).await;
        serde_json::from_str(&shown.out).map_err(|_| shown)
    })
    .await
}

/// The names of everything that the rotation waits for.
async fn waits(cluster: &Cluster) -> Vec<String> {
    show(cluster).await.waits.into_iter().map(|wait| wait.name).collect()
}

async fn finished(cluster: &Cluster) -> CaView {
    until("the rotation is done", async || {
        let view = show(cluster).await;
        if view.begun.is_none() { Ok(view) } else { Err(view.waits) }
    })
    .await
}

async fn join(cluster: &Cluster, at: usize, name: &str) -> Agent {
    let token = cluster.token("host").await;
    Agent::join(cluster.nodes[at].address, &token, name, &cluster.clock()).await.expect("joins")
}

/// Renews the agent's certificate and reports the new CA, as a real agent does when the leader's fingerprint changes.
async fn follow(cluster: &Cluster, at: usize, agent: &mut Agent, session: &Session) {
    until("the agent has what the leader has", async || {
        let said = session.heard().ca;
        if said.is_empty() {
            return Err(format!("nothing was said: {:?}", session.heard().ended));
        }
        let own = NodeKey::from_pem(agent.key.pem().expose()).expect("our key");
        agent.renew(cluster.nodes[at].address, &own).await.map_err(|status| status.to_string())?;
        let has = mark(&agent.joined.ca_pem);
        session.follow(&has);
        if has == said && session.heard().ca == has {
            Ok(())
        } else {
            Err(format!("{has} instead of {said}"))
        }
    })
    .await;
}

fn begin<'a>() -> [&'a str; 5] {
    ["--yes", "ca", "rotate", "--within", "1s"]
}

async fn old_operator(cluster: &Cluster, context: &Path, at: usize) -> Result<(), String> {
    let operator = Operator::new(context, cluster.nodes[at].address, &cluster.clock());
    operator.status().await.map(drop).map_err(|status| format!("{status:?}"))
}

/// Waits until a coordinator rejects a context from before the rotation, and then until the error gives the reason.
async fn await_rejection(cluster: &Cluster, context: &Path, at: usize) {
    until("the old operator is rejected", async || {
        old_operator(cluster, context, at).await.err().ok_or("accepted")
    })
    .await;
    // A coordinator drops the old CA before it replaces its certificate. In between, clients get only a TLS alert.
    until("the error names the rotation", async || {
        let why = old_operator(cluster, context, at).await.expect_err("it stays rejected");
        if why.contains("the CA was rotated") { Ok(()) } else { Err(why) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_keeps_sessions_and_invalidates_old_certificates() {
    bounded(Box::pin(async {
        let cluster = Cluster::three().await;
        let leader = cluster.leader().await;
        let at = cluster.nodes[leader].address;
        let (mut first, mut second) =
            (join(&cluster, leader, "h1").await, join(&cluster, leader, "h2").await);
        let sessions = [
            first.session(at, "boot").await.expect("a session"),
            second.session(at, "boot").await.expect("a session"),
        ];
        let token = cluster.token("host").await;
        let late = cluster.token("host").await;
        let slept = cluster.path().join("slept.json");
        std::fs::copy(&cluster.context, &slept).expect("a copy");
        let (cert, ca) = (first.joined.certificate_pem.clone(), first.joined.ca_pem.clone());

        let began = Instant::now();
        let told = cluster.cli(&cluster.context, &begin()).await;
        assert_eq!(told.code, Some(4), "{told:?}");
        assert!(told.err.contains("host h1") && told.err.contains("host h2"), "{told:?}");
        let mut control = cluster.operator(leader).control();
        let refused = control.rotate_ca(RotateCaRequest::default()).await.expect_err("one is under way");
        assert!(refused.message().contains("already in progress"), "{refused}");

        // An older token is valid until the rotation ends.
        let mut third = Agent::join(at, &token, "h3", &cluster.clock()).await.expect("an old token joins");
        let third_session = third.session(at, "boot").await.expect("a session");
        follow(&cluster, leader, &mut first, &sessions[0]).await;
        follow(&cluster, leader, &mut third, &third_session).await;
        until("only one host is waited for", async || {
            let waits = waits(&cluster).await;
            if waits == ["h2"] { Ok(()) } else { Err(waits) }
        })
        .await;
        // An operator who has not renewed is still accepted.
        old_operator(&cluster, &slept, leader).await.expect("both CAs are trusted");
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(show(&cluster).await.begun.is_some(), "it ended without h2");
        follow(&cluster, leader, &mut second, &sessions[1]).await;
        let view = finished(&cluster).await;
        println!("rotated in {:?}", began.elapsed());
        assert_eq!(view.cas.len(), 1);

        // No session was interrupted.
        for session in sessions.iter().chain([&third_session]) {
            let acks = session.heard().acks;
            until("another beat is acknowledged", async || {
                let heard = session.heard();
                if heard.acks > acks { Ok(()) } else { Err(heard) }
            })
            .await;
            assert!(session.heard().ended.is_none());
        }
        // A client that trusts only the new CA can reach every coordinator.
        let context = cluster.operator(leader).context;
        let cas = CaFacts::all(&context.ca_pem).expect("a CA");
        assert_eq!((cas.len(), cas[0].digest.to_string()), (1, view.cas[0].digest.clone()));
        let own = PeerCertificate::from_pem(&context.certificate_pem).expect("ours");
        assert_eq!(own.issuer, cas[0].key);
        for node in 0..3 {
            until("the new CA's operator is let in", async || cluster.operator(node).status().await).await;
            await_rejection(&cluster, &slept, node).await;
        }
        let said = cluster.cli(&slept, &["status"]).await;
        assert!(!said.ok && said.err.contains("admin issue"), "{said:?}");

        // An old certificate is rejected even if its holder trusts the new CA.
        let mut thief = join(&cluster, leader, "h4").await;
        let fresh = thief.session(at, "boot").await;
        fresh.expect("a new host's session");
        (thief.key, thief.joined.certificate_pem) =
            (NodeKey::from_pem(first.key.pem().expose()).expect("a key"), cert);
        assert_ne!(thief.joined.ca_pem, ca);
        assert!(thief.session(at, "again").await.is_err(), "a certificate of the CA before opens no session");
        let refused =
            Agent::join(at, &late, "h5", &cluster.clock()).await.err().expect("a token from before");
        assert!(format!("{refused:?}").contains("predates a CA rotation"), "{refused:?}");

        let audit = cluster.operator(leader).audit().await.expect("the audit log");
        assert!(audit.iter().any(|line| line.contains("begin a rotation of the CA")), "{audit:#?}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_continues_under_a_new_leader_and_without_a_lost_host() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        let leader = cluster.leader().await;
        let at = cluster.nodes[leader].address;
        let mut first = join(&cluster, leader, "h1").await;
        let gone = join(&cluster, leader, "h2").await;
        let session = first.session(at, "boot").await.expect("a session");
        let told = cluster.cli(&cluster.context, &begin()).await;
        assert_eq!(told.code, Some(4), "{told:?}");
        follow(&cluster, leader, &mut first, &session).await;
        until("all but one have followed", async || {
            let waits = waits(&cluster).await;
            if waits == ["h2"] { Ok(()) } else { Err(waits) }
        })
        .await;

        cluster.nodes[leader].kill().await;
        let next = cluster.leader().await;
        assert_ne!(next, leader);
        let again = until("a session with the next leader", async || {
            first.session(cluster.nodes[next].address, "boot").await
        })
        .await;
        assert_eq!(waits(&cluster).await, ["h2"], "what was agreed on is not forgotten");
        let done = cluster
            .cli(&cluster.context, &["--yes", "ca", "rotate", "--finish-without", "h2", "--within", "20s"])
            .await;
        assert!(done.ok, "{done:?}");
        follow(&cluster, next, &mut first, &again).await;

        // The killed coordinator can return, but the skipped host cannot.
        cluster.nodes[leader].start();
        until("it serves again", async || cluster.operator(leader).status().await).await;
        let mine = first.session(cluster.nodes[next].address, "boot").await;
        mine.expect("a session with the new certificate");
        assert!(gone.session(cluster.nodes[next].address, "boot").await.is_err());
        // A second rotation follows the first.
        let told = cluster.cli(&cluster.context, &begin()).await;
        assert_eq!(told.code, Some(4), "{told:?}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_coordinator_catches_up_although_the_leader_joined_in_its_absence() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        join(&cluster, 0, "h1").await;
        let told = cluster.cli(&cluster.context, &begin()).await;
        assert_eq!(told.code, Some(4), "{told:?}");
        until("a host that is down is waited for", async || {
            let waits = waits(&cluster).await;
            if waits == ["h1"] { Ok(()) } else { Err(waits) }
        })
        .await;
        let away = (cluster.leader().await + 1) % 3;
        cluster.nodes[away].kill().await;
        for name in ["fourth", "fifth"] {
            cluster.join(name).await;
        }
        cluster.voters(5).await;
        // A leader that shuts down transfers leadership, usually to the newest node.
        let mut leader = cluster.leader().await;
        while leader < 3 {
            cluster.nodes[leader].terminate().await;
            cluster.nodes[leader].start();
            leader = cluster.leader().await;
        }
        cluster.nodes[away].start();
        cluster.status(away).await;
        until("only the host is waited for", async || {
            let waits = waits(&cluster).await;
            if waits == ["h1"] { Ok(()) } else { Err(waits) }
        })
        .await;
    }))
    .await;
}
