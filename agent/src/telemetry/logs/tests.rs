//! The shipper between the container engine in memory and HTTP servers on loopback.

#![allow(clippy::disallowed_methods, reason = "the test's runtime ends these tasks")]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;

use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use muster_model::ids::{BootId, MemberId};
use muster_model::plan::LogStore;
use muster_runtime::clock::SystemClock;
use muster_runtime::telemetry::recent::{self, now_ns};
use serde_json::Value;
use tokio::net::TcpListener;

use super::*;
use crate::container::runtime::LogEntry;
use crate::container::runtime::fake::Fake;
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::fixtures;
use crate::shared::Ours;
use crate::storage::files::Files;

pub fn own_labels() -> Labels {
    let (platform, host) = ("shop".to_owned(), "h1".to_owned());
    Labels { platform, service: AGENT.to_owned(), slot: None, host, member: None }
}

/// Responds with `status`, and keeps the lines that it accepts.
struct Store {
    address: SocketAddr,
    state: Arc<Mutex<(u16, Vec<String>)>>,
}

impl Store {
    async fn start(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let store = Self {
            address: listener.local_addr().unwrap(),
            state: Arc::new(Mutex::new((status, Vec::new()))),
        };
        let state = Arc::clone(&store.state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = service_fn(|request| Self::respond(Arc::clone(&state), request));
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await
                    .ok();
            }
        });
        store
    }

    async fn respond(
        state: Arc<Mutex<(u16, Vec<String>)>>,
        request: Request<Incoming>,
    ) -> http::Result<Response<Empty<bytes::Bytes>>> {
        let body: Value = serde_json::from_slice(&request.collect().await.unwrap().to_bytes()).unwrap();
        let (status, lines) = &mut *state.lock().unwrap();
        let values =
            body["streams"].as_array().unwrap().iter().flat_map(|one| one["values"].as_array().unwrap());
        if *status == 204 {
            lines.extend(values.map(|value| value[1].as_str().unwrap().to_owned()));
        }
        Response::builder().status(*status).body(Empty::new())
    }

    fn accept(&self) {
        self.state.lock().unwrap().0 = 204;
    }

    fn lines(&self) -> Vec<String> {
        self.state.lock().unwrap().1.clone()
    }

    async fn receives(&self, line: &str) {
        until(|| self.lines().iter().any(|one| one == line)).await;
    }
}

async fn until(done: impl Fn() -> bool) {
    let wait = async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.unwrap();
}

struct Host {
    engine: Arc<Fake>,
    shared: Arc<Shared>,
    plan: LogsPlan,
    counters: Counters,
}

impl Host {
    async fn new(dir: &Path, stores: &[&Store]) -> Self {
        let engine = Arc::new(Fake::default());
        let ours = Ours {
            host: fixtures::host(),
            platform: fixtures::PLATFORM.to_owned(),
            boot: BootId("b".to_owned()),
        };
        let files = Files::without_mount(&dir.join("run"));
        let shared = Shared::open(ours, dir, files, Arc::clone(&engine) as _, SystemClock::shared()).unwrap();
        let store =
            |(number, store): (u64, &&Store)| LogStore { member: MemberId(number), address: store.address };
        let plan = LogsPlan {
            service: fixtures::name("logs"),
            stores: (100..).zip(stores).map(store).collect(),
            push_path: "/push".to_owned(),
            api: LogsPlan::LOKI.to_owned(),
            retention_seconds: 86_400,
        };
        let mut whole = fixtures::plan(1, Vec::new());
        whole.telemetry.logs = Some(plan.clone());
        shared.accept(whole, Default::default()).await.unwrap();
        Self { engine, shared, plan, counters: Counters::default() }
    }

    fn ship(&self, dir: &Path) -> Shipper {
        let (shared, file) = (Arc::clone(&self.shared), dir.join(log_progress::FILE));
        let mut shipper = Shipper::new(shared, own_labels().into(), self.counters.clone(), file);
        shipper.follow_plan(&self.plan, &TaskGroup::new());
        shipper
    }

    /// The id of the container is its slot.
    fn write(&self, slot: &str, text: &str) {
        self.write_at(slot, now_ns(), text);
    }

    fn write_at(&self, slot: &str, at: u64, text: &str) {
        self.engine.write_log(slot, LogEntry { at, stderr: false, data: format!("{text}\n").into() });
        let seen = &mut self.shared.state().seen;
        if !seen.iter().any(|seen| seen.id == slot) {
            seen.push(ContainerStatus {
                id: slot.to_owned(),
                name: String::new(),
                member: MemberId(seen.len() as u64 + 1),
                slot: slot.parse().unwrap(),
                revision: muster_model::ids::Revision(1),
                hash: String::new(),
                restarts: 0,
                first: false,
                addresses: Default::default(),
                state: ContainerPhase::Stopped { code: 1 },
                setup: Default::default(),
            });
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_replica_delays_no_other_and_catches_up_after_a_restart_of_the_agent() {
    let (dir, good, busy) = (tempfile::tempdir().unwrap(), Store::start(204).await, Store::start(429).await);
    let host = Host::new(dir.path(), &[&good, &busy]).await;
    host.write_at("web/1", now_ns() - 2 * 86_400_000_000_000, "older than the retention");
    host.write("logs/1", "the store's own");
    host.write("web/1", "one");
    let shipper = host.ship(dir.path());
    until(|| host.shared.logs.lock().position(MemberId(100), "web/1").newest() > 0).await;
    until(|| host.counters.failed.get() > 0).await;
    drop(shipper);
    host.write("web/1", "two");
    busy.accept();
    let _shipper = host.ship(dir.path());
    for store in [good, busy] {
        store.receives("two").await;
        assert_eq!(store.lines(), ["one", "two"]);
    }
    assert_eq!(host.counters.dropped.get(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_lines_are_counted_and_not_sent_again() {
    let (dir, store) = (tempfile::tempdir().unwrap(), Store::start(400).await);
    let host = Host::new(dir.path(), &[&store]).await;
    host.write_at("web/1", now_ns() - 60_000_000_000, "late and rejected");
    let _shipper = host.ship(dir.path());
    until(|| host.counters.dropped.get() == 1).await;
    assert_eq!(host.counters.late.get(), 1);
    store.accept();
    host.write("web/1", "next");
    store.receives("next").await;
    assert_eq!(store.lines(), ["next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_lines_of_a_container_that_is_removed_during_an_outage_arrive() {
    let (dir, store) = (tempfile::tempdir().unwrap(), Store::start(503).await);
    let host = Host::new(dir.path(), &[&store]).await;
    host.write("web/1", "first");
    let mut shipper = host.ship(dir.path());
    until(|| host.counters.failed.get() > 0).await;
    for slot in ["web/1", "web/2"] {
        host.write(slot, slot);
        keep_last_lines(&host.shared, slot).await;
        host.engine.remove_by_force(slot);
    }
    host.shared.state().seen.clear();
    host.shared.state().listed_at_turn = Some(1);
    shipper.save().await;
    store.accept();
    until(|| host.counters.sent.get() >= 3).await;
    let mut lines = store.lines();
    lines.sort();
    assert_eq!(lines, ["first", "web/1", "web/2"]);
    until(|| host.shared.logs.lock().position(MemberId(100), "web/2").newest() > 0).await;
    shipper.save().await;
    let progress = host.shared.logs.lock();
    assert!(progress.removed.is_empty() && progress.positions[&100].is_empty(), "{progress:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_starves_no_other_member() {
    let (dir, store) = (tempfile::tempdir().unwrap(), Store::start(204).await);
    let host = Host::new(dir.path(), &[&store]).await;
    (0..30_000).for_each(|_| host.write("flood/1", &"x".repeat(1000)));
    let _shipper = host.ship(dir.path());
    until(|| host.counters.sent.get() > 0).await;
    host.write("web/1", "quiet");
    store.receives("quiet").await;
    assert!(store.lines().iter().position(|line| line == "quiet").unwrap() < 15_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn own_lines_wait_in_a_bounded_queue() {
    let (dir, store) = (tempfile::tempdir().unwrap(), Store::start(503).await);
    let host = Host::new(dir.path(), &[&store]).await;
    let shipper = host.ship(dir.path());
    for number in 0..2000 {
        let line = recent::Line { at: now_ns(), text: format!("{number:1000}") };
        shipper.offer(own_labels().into(), Taken { lines: [line].into(), dropped: 0 });
    }
    store.accept();
    store.receives(&format!("{:1000}", 1999)).await;
    let (kept, dropped) = (store.lines().len() as u64, host.counters.dropped.get());
    assert!(kept < 400 && kept + dropped == 2000, "{kept} kept, {dropped} dropped");
}
