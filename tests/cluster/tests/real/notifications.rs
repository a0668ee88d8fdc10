//! Delivery to a local receiver, and what operators are told when the quorum is lost.

use std::sync::{Arc, Mutex};

use axum::http::{StatusCode, Uri};
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::wait::{bounded, until};
use muster_proto::control::SetSecretRequest;
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// Records the path and body of each request. `/broken` fails, and `/hung` never responds.
struct Receiver {
    requests: Arc<Mutex<Vec<(String, String)>>>,
    url: String,
    _task: JoinSet<std::io::Result<()>>,
}

impl Receiver {
    /// Adds a receiver of each kind and path to the platform.
    async fn start(cluster: &Cluster, receivers: &[(&str, &str)]) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (requests, mut task) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
        let (seen, url) =
            (Arc::clone(&requests), format!("http://{}", listener.local_addr().expect("an address")));
        let routes = axum::Router::new().fallback(move |uri: Uri, body: String| async move {
            seen.lock().expect("a lock").push((uri.path().to_owned(), body));
            match uri.path() {
                "/hung" => std::future::pending().await,
                "/broken" => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::OK,
            }
        });
        task.spawn(axum::serve(listener, routes).into_future());
        let (receiver, mut spec) =
            (Self { requests, url, _task: task }, json!({ "muster": 1, "platform": "shop" }));
        for (kind, path) in receivers {
            receiver.store(cluster, path, path).await;
            spec["notify"][path] = json!({ "kind": kind, "secret": path });
            if *kind == "telegram" {
                spec["notify"][path]["chat"] = json!(-5);
            }
        }
        assert!(
            until("apply", async || cluster.operator(0).apply(None, spec.to_string(), 0).await).await > 0
        );
        receiver
    }

    async fn store(&self, cluster: &Cluster, secret: &str, path: &str) {
        let request = SetSecretRequest {
            name: secret.into(),
            value: format!("{}/{path}\n", self.url).into(),
            ..Default::default()
        };
        until("the secret", async || {
            cluster.operator(cluster.leader().await).control().set_secret(request.clone()).await
        })
        .await;
    }

    fn bodies(&self, path: &str) -> Vec<String> {
        self.requests
            .lock()
            .expect("a lock")
            .iter()
            .filter(|(at, _)| at == path)
            .map(|(_, body)| body.clone())
            .collect()
    }

    async fn gets(&self, path: &str, text: &str) -> String {
        until(text, async || {
            self.bodies(path).into_iter().find(|body| body.contains(text)).ok_or_else(|| self.bodies(path))
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_receiver_delays_no_other_and_catches_up_under_the_next_leader() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        let kinds = ["slack", "discord", "telegram", "ntfy", "webhook", "heartbeat"].map(|kind| (kind, kind));
        let receiver =
            Receiver::start(&cluster, &[&kinds[..], &[("webhook", "broken"), ("webhook", "hung")]].concat())
                .await;
        let tested = cluster.cli(&cluster.context, &["notify", "test", "slack"]).await;
        assert!(tested.ok && receiver.bodies("/slack")[0].contains("Test"), "{tested:?}");
        let failed = cluster.cli(&cluster.context, &["notify", "test", "broken"]).await;
        assert!(
            failed.code == Some(1) && failed.out.contains("503") && !failed.out.contains(&receiver.url),
            "{failed:?}"
        );

        let mut hosts = crate::reads::hosts(&cluster).await;
        until("hosts", async || {
            cluster.status(0).await.hosts.iter().all(|it| it.facts.memory_bytes > 0).then_some(()).ok_or(())
        })
        .await;
        drop(hosts.pop());
        let message = receiver.gets("/webhook", "host h3 is down").await;
        crate::api::validate("webhook", message.as_bytes()).unwrap();
        for path in ["/slack", "/discord", "/telegram/sendMessage", "/ntfy"] {
            receiver.gets(path, "Next: muster explain h3").await;
        }
        assert_eq!(receiver.gets("/heartbeat", "").await, "");
        until("both failures in the status", async || {
            let notices = cluster.status(0).await.notices;
            (notices
                .iter()
                .filter(|notice| notice.contains("is failing") && notice.contains("; 1 queued"))
                .count()
                == 2)
                .then_some(())
                .ok_or(notices)
        })
        .await;

        let leader = cluster.leader().await;
        cluster.nodes[leader].kill().await;
        receiver.store(&cluster, "broken", "repaired").await;
        assert_eq!(receiver.gets("/repaired", "host h3 is down").await, message);
        assert_eq!(receiver.bodies("/webhook").iter().filter(|body| body.contains("host h3")).count(), 1);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_coordinator_serves_its_last_state_and_reports_the_lost_quorum() {
    bounded(Box::pin(async {
        let cluster = Cluster::three().await;
        let receiver = Receiver::start(&cluster, &[("ntfy", "team")]).await;
        let hosts = crate::reads::hosts(&cluster).await;
        assert!(cluster.cli(&cluster.context, &["status"]).await.ok);
        let index = cluster.status(2).await.index;
        cluster.nodes[..2].iter().for_each(|node| node.pause(true));

        for command in ["status", "events", "ps"] {
            let shown = cluster.cli(&cluster.context, &[command]).await;
            assert!(
                shown.code == Some(6)
                    && shown.out.starts_with("NO QUORUM")
                    && shown.err.contains("control-plane-recovery"),
                "{shown:?}"
            );
        }
        let _session = hosts[0].0.session(cluster.nodes[2].address, "h1").await;
        let shown = cluster.cli(&cluster.context, &["-o", "json", "status"]).await;
        let view = &serde_json::from_str::<Value>(&shown.out).unwrap()["last_known"];
        crate::api::validate("cli.status", view.to_string().as_bytes()).unwrap();
        assert!(
            view["index"].as_u64() >= Some(index.0) && view["stale"]["age_ms"].as_u64() > Some(3_000),
            "{view}"
        );
        assert!(view["stale"]["reachable_hosts"].as_array().unwrap().contains(&json!("h1")), "{view}");
        assert!(
            cluster.operator(2).status().await.is_err(),
            "only a request that allows it gets a stale state"
        );

        receiver.gets("/team", "has no quorum").await;
        cluster.nodes[..2].iter().for_each(|node| node.pause(false));
        assert!(receiver.gets("/team", "RESOLVED").await.contains(&cluster.nodes[2].address.to_string()));
        assert!(cluster.cli(&cluster.context, &["status"]).await.ok);
        assert_eq!(receiver.bodies("/team").iter().filter(|body| body.contains("has no quorum")).count(), 2);
    }))
    .await;
}
