//! Join tokens are valid once, for one role, and until they expire.

use std::time::Duration;

use futures::future::join_all;
use muster_cluster_tests::agent::{anonymous, join_request, request_join, send_join};
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::node::Node;
use muster_cluster_tests::operator::RPC_TIMEOUT;
use muster_cluster_tests::wait::{bounded, until};
use muster_proto::identity::identity_client::IdentityClient;
use muster_proto::identity::{JoinReply, JoinRequest};
use muster_runtime::keys::NodeKey;
use muster_runtime::rpc::within;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Joiners that use one token at once.
const JOINERS: usize = 8;
/// Races per platform. Each adds a host, and a platform can have at most 256.
const RACES_MAX: usize = 200;

/// The token with its last digit changed.
fn forged(token: &str) -> String {
    let (rest, last) = token.split_at(token.len() - 1);
    format!("{rest}{}", if last == "0" { "1" } else { "0" })
}

/// The token with a different CA digest, as if from another platform.
fn foreign(token: &str) -> String {
    let parts: Vec<&str> = token.split('.').collect();
    format!("{}.{}.{}.{}", parts[0], parts[1], forged(parts[2]), parts[3])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_tokens_are_refused_and_audited() {
    bounded(Box::pin(async {
        let cluster = Cluster::three().await;
        let clock = cluster.clock();
        let (operator, at) = (cluster.operator(0), cluster.nodes[1].address);
        let key = || NodeKey::generate().expect("a key");

        let good = operator.token("host", 0).await.expect("a token");
        let unknown = request_join(at, &forged(&good), &key(), "h1", &clock).await.expect_err("forged");
        assert_eq!(unknown.code(), Code::PermissionDenied);
        assert!(unknown.message().contains("is not known"), "{unknown}");

        // A host token cannot be edited into a coordinator token.
        let leader = cluster.nodes[cluster.leader().await].address;
        let turned = good.replacen(".h.", ".c.", 1);
        let turned = request_join(leader, &turned, &key(), "h1", &clock).await.expect_err("another role");
        assert_eq!(turned.code(), Code::PermissionDenied);
        assert!(turned.message().contains("is not known"), "{turned}");

        // The server rejects a token for another CA, even if the client skips its own check.
        let other = send_join(anonymous(at, &good, &clock), &foreign(&good), &key(), "h1").await;
        assert_eq!(other.expect_err("another platform's").code(), Code::PermissionDenied);

        let user = key();
        request_join(at, &good, &user, "h1", &clock).await.expect("a good token");
        request_join(at, &good, &user, "h1", &clock).await.expect("the same key may repeat it");
        let reused = request_join(at, &good, &key(), "h2", &clock).await.expect_err("reused");
        assert!(reused.message().contains("was used already"), "{reused}");

        // A valid token cannot take over an existing host's name.
        let second = operator.token("host", 0).await.expect("a token");
        let usurper = request_join(at, &second, &key(), "h1", &clock).await.expect_err("the name is taken");
        assert!(usurper.message().contains("h1"), "{usurper}");

        // Created last, because creating a token deletes the expired ones.
        let short = operator.token("host", 1).await.expect("a token");
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        let expired = request_join(at, &short, &key(), "h2", &clock).await.expect_err("expired");
        assert!(expired.message().contains("has expired"), "{expired}");

        let view = operator.status().await.expect("a read");
        assert_eq!(view.hosts.len(), 1, "{:?}", view.hosts);

        // The attempts appear in the audit log, but with a delay, because refusals are rate-limited.
        until("the audit log names them all", async || {
            let seen = cluster.cli(&cluster.context, &["-o", "json", "audit", "--tail", "200"]).await;
            let wanted = ["is not known", "another platform", "was used already", "has expired"];
            match wanted.iter().find(|text| !seen.ok || !seen.out.contains(*text)) {
                None => Ok(()),
                Some(missing) => Err(format!("{missing}: {seen:?}")),
            }
        })
        .await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_refuses_to_join_by_a_wrong_token() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let joiner = Node::new(cluster.path(), "joiner", None);
        let (own, asked) = (joiner.address.to_string(), cluster.nodes[0].address.to_string());
        let join = async |token: &str| {
            joiner.once(&["join", "--coordinator", &asked, "--token", token, "--advertise", &own]).await
        };
        let token = cluster.token("coordinator").await;
        let other = join(&foreign(&token)).await;
        assert!(!other.ok && other.err.contains("another platform"), "{other:?}");
        let host = join(&cluster.token("host").await).await;
        assert!(!host.ok && host.err.contains("wrong kind of join token"), "{host:?}");
        let unknown = join(&forged(&token)).await;
        assert!(!unknown.ok && unknown.err.contains("is not known"), "{unknown:?}");
        assert!(!joiner.dir.join("identity").exists());
        let good = join(&token).await;
        assert!(good.ok, "{good:?}");
    }))
    .await;
}

/// Retries a join until it is accepted or rejected. Elections and the one-minute limit on anonymous connections cause
/// transient errors.
async fn answer(channel: &Channel, request: &JoinRequest) -> Result<JoinReply, Status> {
    let neither = |code: Code| matches!(code, Code::Unavailable | Code::Cancelled | Code::Unknown);
    until("a yes or a no", async || {
        match within(RPC_TIMEOUT, IdentityClient::new(channel.clone()).join(request.clone())).await {
            Err(status) if neither(status.code()) => Err(status),
            joined => Ok(joined.map(Response::into_inner)),
        }
    })
    .await
}

/// In each race, several new hosts present one token to all coordinators concurrently.
async fn race(races: usize) {
    let cluster = Cluster::three().await;
    let operator = cluster.operator(cluster.leader().await);
    let (any, clock) = (cluster.token("host").await, cluster.clock());
    let connect = |joiner: usize| anonymous(cluster.nodes[joiner % 3].address, &any, &clock);
    let channels: Vec<Channel> = (0..JOINERS).map(connect).collect();
    for race in 0..races {
        let token = until("a token", async || operator.token("host", 0).await).await;
        // Prepare the CSRs first, so that the requests start as close together as possible.
        let request = |joiner: usize| {
            let key = NodeKey::generate().expect("a key");
            join_request(&token, &key, &format!("h{race}-{joiner}"))
        };
        let requests: Vec<JoinRequest> = (0..JOINERS).map(request).collect();
        let answers = join_all(channels.iter().zip(&requests).map(|(to, said)| answer(to, said))).await;
        let won = answers.iter().filter(|answer| answer.is_ok()).count();
        assert_eq!(won, 1, "race {race}");
        for refused in answers.iter().filter_map(|answer| answer.as_ref().err()) {
            assert!(refused.message().contains("was used already"), "race {race}: {refused}");
        }
    }
    assert_eq!(cluster.status(0).await.hosts.len(), races);
}

/// Runs `MUSTER_TOKEN_RACES` races (default 50).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exactly_one_concurrent_join_can_use_a_token() {
    let wanted = std::env::var("MUSTER_TOKEN_RACES").ok().and_then(|text| text.parse::<usize>().ok());
    let races = wanted.unwrap_or(50);
    for done in (0..races).step_by(RACES_MAX) {
        bounded(Box::pin(race(RACES_MAX.min(races - done)))).await;
    }
}
