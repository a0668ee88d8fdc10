//! Floods of cheap HTTP/2 frames. Other clients must still be served, and memory must stay bounded.

use std::sync::Arc;
use std::time::Duration;

use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::wait::{alone, until};
use muster_runtime::context::Context;
use muster_runtime::net;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
/// How long each flood lasts, unless the coordinator closes the connection first.
const FLOOD: Duration = Duration::from_secs(2);
/// The memory growth allowed per flood, in MiB.
const GROWTH_MAX: u64 = 32;

/// A frame of HTTP/2 (RFC 9113, 4.1).
fn frame(kind: u8, flags: u8, stream: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).expect("short").to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, stream], content].concat()
}

/// The header block of a request, as literal fields (RFC 7541, 6.2.2).
fn call() -> Vec<u8> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "coordinator"),
        (":path", "/muster.control.v1.Control/Status"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    let text = |text: &str| [&[u8::try_from(text.len()).expect("short")], text.as_bytes()].concat();
    fields.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}

/// Sends `start`, then `again` repeatedly. Returns the count, and whether the coordinator closed the connection. If `deaf`,
/// responses are not read.
async fn flood(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    start: Vec<u8>,
    again: Vec<u8>,
    deaf: bool,
) -> (usize, bool) {
    let (mut from, mut to) = tokio::io::split(stream);
    let mut reader = tokio::task::JoinSet::new();
    if !deaf {
        reader.spawn(async move { while from.read(&mut [0; 16 << 10]).await.is_ok_and(|read| read > 0) {} });
    }
    let end = Instant::now() + FLOOD;
    let many = again.repeat((16 << 10) / again.len().min(16 << 10));
    let each = many.len() / again.len();
    let mut sent = 0;
    if to.write_all(&start).await.is_err() {
        return (0, true);
    }
    while Instant::now() < end {
        match timeout_at(end, to.write_all(&many)).await {
            Ok(Ok(())) => sent += each,
            Ok(Err(_)) => return (sent, true),
            Err(_) => break,
        }
    }
    (sent, false)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_of_cheap_frames_do_not_block_other_clients() {
    alone(Box::pin(async {
        let cluster = Cluster::single().await;
        let (node, early) = (&cluster.nodes[0], cluster.operator(0));
        early.status().await.expect("it serves");
        let context = Context::load(&cluster.context).expect("a context");
        let tls = context.tls(cluster.clock()).expect("TLS").client_config().expect("TLS");
        let hello = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
        let with = |more: Vec<u8>| [hello.clone(), more].concat();
        let headers = |flags| with(frame(HEADERS, flags, 1, &call()));
        // The last field is whether the coordinator must close the connection.
        let floods = [
            // An endless header block, 16 KiB per frame.
            ("CONTINUATION", headers(0), frame(CONTINUATION, 0, 1, &[0; 16 << 10]), true),
            ("empty CONTINUATION", headers(0), frame(CONTINUATION, 0, 1, &[]), true),
            ("empty DATA", headers(END_HEADERS), frame(DATA, 0, 1, &[]), true),
            ("SETTINGS", hello.clone(), frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 255, 255]), false),
            ("PING", hello.clone(), frame(PING, 0, 0, b"12345678"), false),
        ];
        for (name, start, again, hangs_up) in floods {
            for deaf in [false, true] {
                let before = node.memory_mib();
                let stream = net::connect(&node.address.to_string(), FLOOD).await.expect("a connection");
                let to = "coordinator.muster".try_into().expect("a name");
                let stream =
                    TlsConnector::from(Arc::clone(&tls)).connect(to, stream).await.expect("a handshake");
                let mut flooding = tokio::task::JoinSet::new();
                flooding.spawn(flood(stream, start.clone(), again.clone(), deaf));
                let mut worst = Duration::ZERO;
                let (sent, ended) = loop {
                    let begin = Instant::now();
                    early.status().await.expect("others are served");
                    worst = worst.max(begin.elapsed());
                    if let Ok(Some(done)) = timeout(Duration::from_millis(50), flooding.join_next()).await {
                        break done.expect("no panic");
                    }
                };
                let growth = node.memory_mib().saturating_sub(before);
                println!(
                    "{name}, {}: {sent} frames, {}, worst answer to others {worst:?}, {growth} MiB more",
                    if deaf { "answers not read" } else { "answers read" },
                    if ended { "hung up" } else { "not hung up" }
                );
                assert!(sent > 0 && ended == hangs_up, "{name}: {sent} frames, hung up: {ended}");
                assert!(worst < Duration::from_secs(2), "{name}: an answer took {worst:?}");
                assert!(growth < GROWTH_MAX, "{name}: {growth} MiB more");
            }
        }
        until("a new connection is served", async || cluster.operator(0).status().await).await;
    }))
    .await;
}
