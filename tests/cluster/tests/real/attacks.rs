//! Hostile input on a coordinator's port: false lengths, compression, floods, file descriptor exhaustion, oversized specs
//! and injection. Other clients must be served during each attack or soon after, and memory must stay bounded.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use muster_cluster_tests::agent::Agent;
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::node::Node;
use muster_cluster_tests::operator::{Operator, RPC_TIMEOUT};
use muster_cluster_tests::wait::{alone, bounded, until};
use muster_model::view::Diagnostic;
use muster_proto::agents::from_agent;
use muster_proto::control as pb;
use muster_proto::control::control_client::ControlClient;
use muster_proto::identity::JoinRequest;
use muster_proto::identity::identity_client::IdentityClient;
use muster_runtime::rpc::within;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;
use tonic::Code;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt as _;

/// The memory growth allowed per attack, in MiB.
const GROWTH_MAX: u64 = 16;
/// An answer within this time is quick, whatever it took before: the attack and the client share two cores.
const NOISE: Duration = Duration::from_millis(50);
/// A response's gRPC status code; `None` if the connection or stream closed without one.
type Refused = Option<Code>;

/// A `Plan` request with an arbitrary body.
fn request(encoding: Option<&str>, body: Body) -> http::Request<Body> {
    let mut request = http::Request::post("http://coordinator/muster.control.v1.Control/Plan")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    if let Some(encoding) = encoding {
        request = request.header("grpc-encoding", encoding);
    }
    request.body(body).expect("a request")
}

/// Sends a [`request`] and returns its status code.
async fn raw(channel: &Channel, encoding: Option<&str>, body: Body) -> Refused {
    let asked = tokio::time::timeout(RPC_TIMEOUT, channel.clone().oneshot(request(encoding, body))).await;
    let reply = asked.expect("an answer in time").ok()?;
    let code = |headers: &http::HeaderMap| {
        headers.get("grpc-status").map(|status| Code::from_bytes(status.as_bytes()))
    };
    if let Some(code) = code(reply.headers()) {
        return Some(code);
    }
    let rest =
        tokio::time::timeout(RPC_TIMEOUT, reply.into_body().collect()).await.expect("an end in time").ok()?;
    rest.trailers().and_then(code)
}

/// A gRPC message with an arbitrary compression flag and declared length.
fn frame(compressed: bool, length: u32, content: &[u8]) -> Vec<u8> {
    [&[u8::from(compressed)][..], &length.to_be_bytes(), content].concat()
}

/// A body that sends `start` and then stalls forever.
fn unfinished(start: impl Into<Bytes>) -> Body {
    let start: Bytes = start.into();
    let first = futures::stream::iter([Ok::<_, Infallible>(Frame::data(start))]);
    Body::new(StreamBody::new(futures::StreamExt::chain(first, futures::stream::pending())))
}

/// A body of one byte a second, indefinitely.
fn trickle() -> Body {
    let stream = futures::stream::unfold(0_u8, |sent| async move {
        tokio::time::sleep(Duration::from_secs(u64::from(sent.min(1)))).await;
        Some((Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[0]))), 1))
    });
    Body::new(StreamBody::new(stream))
}

/// The time to open a new connection and get a response on it.
async fn time_new_connection(cluster: &Cluster) -> Duration {
    let begin = Instant::now();
    until("a new connection is served", async || cluster.operator(0).status().await).await;
    begin.elapsed()
}

/// Opens idle connections from the loopback address that ends in `from`.
async fn silent(from: u8, count: usize, to: SocketAddr) -> Vec<TcpStream> {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).expect("as many files as we may");
    let mut open = Vec::new();
    for _ in 0..count {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((Ipv4Addr::new(127, 0, 0, from), 0).into()).expect("loopback has many addresses");
        if let Ok(Ok(stream)) = tokio::time::timeout(Duration::from_secs(1), socket.connect(to)).await {
            open.push(stream);
        }
    }
    open
}

/// A thousand such connections from one address.
async fn thousand_silent(node: &Node) -> Vec<TcpStream> {
    let held = silent(2, 1_000, node.address).await;
    assert!(held.len() > 900, "only {} connections", held.len());
    held
}

/// The 99th percentile of latency on an open connection during `attack`. Takes the best of three rounds, because each has
/// the attack, whereas load from other processes is sporadic.
async fn p99<T>(operator: &Operator, mut attack: impl AsyncFnMut() -> T) -> Duration {
    let mut best = Duration::MAX;
    for _ in 0..3 {
        let _held = attack().await;
        let mut times = Vec::new();
        for _ in 0..100 {
            let begin = Instant::now();
            operator.status().await.expect("an open connection is served");
            times.push(begin.elapsed());
        }
        times.sort();
        best = best.min(times[98]);
    }
    best
}

fn grown(node: &Node, before: u64) -> u64 {
    node.memory_mib().saturating_sub(before)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn false_lengths_and_compressed_messages_are_refused_before_allocation() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let channel = cluster.operator(0).channel();
        let honest = Body::new(Full::new(Bytes::from(frame(false, 0, b""))));
        let good = raw(&channel, None, honest).await;
        assert!(matches!(good, Some(Code::Ok)), "an honest frame is read: {good:?}");
        let before = cluster.nodes[0].memory_mib();
        for length in [(4 << 20) + 1, 1 << 30, i32::MAX as u32, u32::MAX] {
            let refused = raw(&channel, None, unfinished(frame(false, length, b"short"))).await;
            assert_eq!(refused, Some(Code::OutOfRange), "{length} bytes announced");
        }
        // Compressed messages are rejected unread, which rules out decompression bombs.
        for encoding in [None, Some("gzip"), Some("zstd"), Some("deflate"), Some("identity")] {
            let refused = raw(&channel, encoding, unfinished(frame(true, 64, &[0x1f; 64]))).await;
            let right = matches!(refused, Some(Code::Unimplemented | Code::Internal));
            assert!(right, "compressed, said to be {encoding:?}: {refused:?}");
        }
        let growth = grown(&cluster.nodes[0], before);
        assert!(growth < GROWTH_MAX, "{growth} MiB more");
        cluster.operator(0).status().await.expect("it serves");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_large_messages_are_limited_per_caller() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let (node, early) = (&cluster.nodes[0], cluster.operator(0));
        early.status().await.expect("it serves");
        let eve = cluster.issue(0, "eve", "viewer").await.expect("root can");
        let before = node.memory_mib();
        // Most of a message of the maximum size.
        let most = Bytes::from(frame(false, 1 << 20, " ".repeat(1_000 << 10).as_bytes()));
        let mut sent = tokio::task::JoinSet::new();
        for _ in 0..4 {
            let attacker = Operator::new(&eve, node.address, &cluster.clock);
            for _ in 0..50 {
                let (channel, most) = (attacker.channel(), most.clone());
                sent.spawn(async move { raw(&channel, None, unfinished(most)).await });
            }
        }
        // The other requests keep waiting for the rest of their bodies.
        for _ in 0..150 {
            let refused = sent.join_next().await.expect("there are more").expect("an answer");
            assert_eq!(refused, Some(Code::ResourceExhausted));
        }
        early.status().await.expect("others are served");
        let growth = grown(node, before);
        assert!(growth < 4 * GROWTH_MAX, "{growth} MiB more");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_and_slow_streams_do_not_block_other_clients() {
    alone(Box::pin(async {
        let cluster = Cluster::single().await;
        let (node, early) = (&cluster.nodes[0], cluster.operator(0));
        early.status().await.expect("it serves");
        let before = node.memory_mib();
        let calm = p99(&early, async || ()).await;

        let slow: Vec<Operator> = (0..10).map(|_| cluster.operator(0)).collect();
        let mut streams = tokio::task::JoinSet::new();
        for operator in &slow {
            for _ in 0..100 {
                streams.spawn(operator.channel().oneshot(request(None, trickle())));
            }
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        let flooded = p99(&early, async || thousand_silent(node).await).await;
        println!("99 of 100 answers within {calm:?} before, within {flooded:?} meanwhile");
        assert!(flooded <= NOISE.max(2 * calm), "99 of 100 answers within {flooded:?}, before {calm:?}");
        let held = thousand_silent(node).await;
        let took = time_new_connection(&cluster).await;
        assert!(
            took < Duration::from_secs(3),
            "a new connection took {took:?} beside one address that is silent"
        );
        while streams.try_join_next().is_some() {}
        assert!(streams.len() >= 900, "only {} slow streams were open", streams.len());
        streams.abort_all();
        drop((held, slow));
        assert!(time_new_connection(&cluster).await < Duration::from_secs(5));
        let growth = grown(node, before);
        assert!(growth < 4 * GROWTH_MAX, "{growth} MiB more after 1,000 connections and 1,000 streams");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_from_many_addresses_time_out() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let (node, early) = (&cluster.nodes[0], cluster.operator(0));
        early.status().await.expect("it serves");
        let mut held = Vec::new();
        for from in 2..10 {
            held.extend(silent(from, 125, node.address).await);
        }
        early.status().await.expect("an open connection is served");
        // All handshake slots are in use, and each is released after five seconds.
        let took = time_new_connection(&cluster).await;
        assert!(
            took < Duration::from_secs(12),
            "a new connection took {took:?} beside {} silent ones",
            held.len()
        );
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_are_reset_as_fast_as_they_open_end_their_connection() {
    alone(Box::pin(async {
        let cluster = Cluster::single().await;
        let (node, early) = (&cluster.nodes[0], cluster.operator(0));
        early.status().await.expect("it serves");
        let before = node.memory_mib();
        let attacker = cluster.operator(0);
        attacker.status().await.expect("a connection to attack on");
        let end = Instant::now() + Duration::from_secs(10);
        let (mut opened, mut worst) = (0, Duration::ZERO);
        while opened < 20_000 && Instant::now() < end {
            for _ in 0..200 {
                // Long enough to send the request, but not to get a response. Dropping the call resets its stream.
                let call = raw_status(&attacker);
                drop(tokio::time::timeout(Duration::from_micros(50), call).await);
                opened += 1;
            }
            let begin = Instant::now();
            early.status().await.expect("others are served");
            worst = worst.max(begin.elapsed());
        }
        assert!(opened >= 1_000, "only {opened} streams");
        assert!(worst < Duration::from_secs(2), "an answer took {worst:?}");
        assert!(time_new_connection(&cluster).await < Duration::from_secs(5));
        let growth = grown(node, before);
        assert!(growth < 2 * GROWTH_MAX, "{growth} MiB more after {opened} streams");
    }))
    .await;
}

async fn raw_status(operator: &Operator) {
    drop(operator.control().status(pb::StatusRequest::default()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_file_descriptors_it_waits_and_then_serves_again() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let (node, early) = (&cluster.nodes[0], cluster.operator(0));
        early.status().await.expect("it serves");
        let pid = node.pid().and_then(|pid| i32::try_from(pid).ok()).expect("it runs");
        let used = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("its files").count() as u64;
        let before = getrlimit(Resource::Nofile);
        let few = Rlimit { current: Some(used + 16), maximum: before.maximum };
        prlimit(Pid::from_raw(pid), Resource::Nofile, few).expect("a limit can be set");
        let held = silent(2, 100, node.address).await;
        until("it says that it cannot accept", async || {
            let said = node.output();
            if said.contains("cannot accept connections") { Ok(()) } else { Err(said.len()) }
        })
        .await;
        early.status().await.expect("an open connection is served");
        drop(held);
        let took = time_new_connection(&cluster).await;
        assert!(took < Duration::from_secs(15), "it took {took:?}");
        assert!(node.pid().is_some_and(|now| i32::try_from(now) == Ok(pid)), "it runs on");
        let lines = node.output().lines().filter(|line| line.contains("cannot accept")).count();
        assert!(lines < 20, "{lines} lines for one lack of files");
    }))
    .await;
}

/// Oversized specs, as (description, YAML, expected error). Some exceed the message size; the others fit, and hit a limit of
/// the parser or validator.
fn oversized() -> Vec<(&'static str, String, &'static str)> {
    const MESSAGE: &str = "the limit is: 1048576 bytes";
    const DEPTH: &str = "the limit is 40 levels";
    const NODES: &str = "the limit is 50000";
    let each = |count: usize, one: &dyn Fn(usize) -> String| (0..count).map(one).collect::<String>();
    let file = |services: String| format!("muster: 1\nplatform: shop\nservices:\n{services}");
    let apps = |count| file(each(count, &|n| format!(" s{n}: {{kind: app}}\n")));
    let labels = |count| {
        let labels = each(count, &|n| format!("    l{n}: x\n"));
        file(format!(" s:\n  kind: app\n  place:\n   labels:\n{labels}"))
    };
    let name = |length| format!("muster: 1\nplatform: {}\n", "n".repeat(length));
    let laughs = each(9, &|n| format!("a{}: &a{} [{}]\n", n + 1, n + 1, format!("*a{n},").repeat(9)));
    let anchors = each(30, &|n| format!("&a{n} ["));
    let wrong = each(150, &|n| format!("   q{n}: 1\n"));
    let databases = each(100, &|n| format!(" p{n}:\n  kind: postgres\n  parameters:\n{wrong}"));
    let app = " s:\n  kind: app\n".to_owned();
    let networks = format!("{app}  networks: [{}]\n", each(30_000, &|n| format!("n{n},")));
    vec![
        ("100,000 services", apps(100_000), MESSAGE),
        ("8,000 services", apps(8_000), "too many services (8000); the limit is 500"),
        ("1,000,000 labels", labels(1_000_000), MESSAGE),
        ("15,000 labels", labels(15_000), "too many labels (15000); the limit is 100"),
        ("a name of 1 MiB", name(1 << 20), MESSAGE),
        ("a name of 200 KiB", name(200 << 10), "use 1 to 63 characters"),
        ("10,000 lists in brackets", format!("x: {}{}\n", "[".repeat(10_000), "]".repeat(10_000)), DEPTH),
        ("10,000 lists with dashes", format!("x:\n{}x\n", "- ".repeat(10_000)), DEPTH),
        ("aliases of aliases", format!("a0: &a0 [x]\n{laughs}"), NODES),
        ("anchors around anchors", format!("x: {anchors}{}{}\n", "x,".repeat(40_000), "]".repeat(30)), NODES),
        (
            "60 MB of aliases",
            format!("x: &a {}\nz: [{}]\n", "x".repeat(150_000), "*a,".repeat(400)),
            "the limit is 2097152 bytes",
        ),
        // Thousands of names that could each trigger a search for a spelling suggestion.
        ("15,000 unknown parameters", file(databases), "PostgreSQL has no parameter `q"),
        (
            "15,000 unknown settings",
            file(app + &each(15_000, &|n| format!("  k{n}: 1\n"))),
            "unknown field `k",
        ),
        ("30,000 networks of one service", file(networks), "expected 1 to 16 networks"),
    ]
}

/// The error text for applying this spec.
async fn refusal(mut administrator: ControlClient<Channel>, yaml: String) -> String {
    let request = pb::SpecRequest { caller: None, yaml, at: 0, ..Default::default() };
    match within(RPC_TIMEOUT, administrator.apply(request)).await {
        Ok(reply) => {
            let mistakes = reply.into_inner().diagnostics;
            let mistakes: Vec<Diagnostic> = serde_json::from_slice(&mistakes).expect("it is refused");
            assert!(mistakes.len() <= 100, "{} mistakes at once", mistakes.len());
            mistakes.into_iter().map(|mistake| mistake.message + "\n").collect()
        }
        Err(status) => status.message().to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_specs_are_refused_with_the_limit_while_others_are_served() {
    alone(Box::pin(async {
        let cluster = Cluster::single().await;
        let (node, early) = (&cluster.nodes[0], cluster.operator(0));
        early.status().await.expect("it serves");
        let before = node.memory_mib();
        for (what, yaml, limit) in oversized() {
            // More concurrent requests than the coordinator has worker threads.
            let mut asked = tokio::task::JoinSet::new();
            for _ in 0..3 {
                asked.spawn(refusal(cluster.operator(0).control(), yaml.clone()));
            }
            let (begin, mut worst) = (Instant::now(), Duration::ZERO);
            while !asked.is_empty() {
                let other = Instant::now();
                early.status().await.expect("others are served");
                worst = worst.max(other.elapsed());
                while let Ok(Some(said)) =
                    tokio::time::timeout(Duration::from_millis(10), asked.join_next()).await
                {
                    let said = said.expect("no panic");
                    assert!(said.contains(limit), "{what}: {said}");
                }
            }
            let took = begin.elapsed();
            println!("{what}: three times refused within {took:?}, worst answer to others {worst:?}");
            assert!(took < Duration::from_secs(5), "{what}: {took:?}");
            assert!(worst < Duration::from_secs(2), "{what}: an answer took {worst:?}");
        }
        assert!(early.status().await.expect("it serves").services.is_empty(), "something was applied");
        let growth = node.peak_mib().saturating_sub(before);
        println!("{growth} MiB more at the worst moment");
        assert!(growth < 8 * GROWTH_MAX, "{growth} MiB more at the worst moment");
    }))
    .await;
}

/// Texts that would end a line, colour a terminal, close a JSON string or leave a directory.
const HOSTILE: &[&str] = &[
    "x\nFORGED line",
    "x\r\nFORGED line",
    "x\u{1b}[2J\u{1b}[31mFORGED",
    "x\",\"actor\":\"FORGED",
    "x\u{2028}FORGED",
    "x\u{202e}DEGROF",
    "../../etc/cron.d/x",
    "/etc/passwd",
    "x\u{0}y",
    "..",
    "x/../../y",
    "\u{ff0e}\u{ff0e}\u{ff0f}x",
    "x; rm -rf /",
    "$(reboot)",
    "`reboot`",
    "x' OR '1'='1",
    "x\\'; DROP DATABASE app; --",
    "${secret:pg-main/superuser}",
    "{{x}}",
    "%n%s",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn input_cannot_inject_lines_or_colours_into_the_log() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let node = &cluster.nodes[0];
        let (at, operator) = (node.address, cluster.operator(0));
        let token = cluster.token("host").await;
        let agent = Agent::join(at, &token, "h1", &cluster.clock()).await.expect("joins");
        let session = agent.session(at, "boot").await.expect("a session");
        for text in HOSTILE.iter().map(|text| (*text).to_owned()).chain(["x".repeat(1 << 20)]) {
            let mut identity = IdentityClient::new(agent.channel(at));
            let join = JoinRequest { name: text.clone(), token: text.clone(), ..JoinRequest::default() };
            within(RPC_TIMEOUT, identity.join(join)).await.expect_err("no name of a host");
            let yaml = format!("muster: 1\nplatform: {}\n", serde_json::json!(text));
            drop(
                within(
                    RPC_TIMEOUT,
                    operator.control().plan(pb::SpecRequest {
                        caller: None,
                        yaml,
                        at: 0,
                        ..Default::default()
                    }),
                )
                .await,
            );
            operator.schedule(None, &text, "cordoned").await.expect_err("no such host");
            operator.token(&text, 0).await.expect_err("no such role");
            // The decoding error quotes the unknown variant, and is logged.
            let report = serde_json::json!({ "members": [{ "state": text }] }).to_string().into_bytes();
            assert!(session.send(from_agent::Message::Report(report.into())).await, "the session is over");
        }
        until("all of it was logged", async || {
            let said = node.output();
            let count = said.lines().filter(|line| line.contains("cannot decode an agent's report")).count();
            if count > HOSTILE.len() && said.contains("FORGED") { Ok(()) } else { Err(count) }
        })
        .await;
        let context = cluster.context.clone();
        let shown = cluster.cli(&context, &["audit", "--tail", "1000"]).await;
        assert!(shown.ok, "{shown:?}");
        for (what, text) in [("the log", node.output()), ("muster audit", shown.out)] {
            assert!(!text.is_empty(), "{what} is empty");
            for line in text.lines() {
                assert!(!line.starts_with("FORGED"), "{what} has a line of an attacker's: {line}");
                let bad = line.chars().find(|one| one.is_control() && *one != '\t');
                assert!(bad.is_none(), "{what} has {bad:?} in {line:?}");
                assert!(line.len() < 64 << 10, "{what} has a line of {} bytes", line.len());
            }
        }
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_that_break_out_of_files_and_statements_are_refused() {
    bounded(Box::pin(async {
        let cluster = Cluster::single().await;
        let operator = cluster.operator(0);
        let plan = async |service: String| {
            let yaml = format!("muster: 1\nplatform: shop\nservices:\n{service}");
            let request = pb::SpecRequest { caller: None, yaml, at: 0, ..Default::default() };
            within(RPC_TIMEOUT, operator.control().plan(request))
                .await
                .map(|reply| reply.into_inner().diagnostics)
        };
        let mut tried = 0;
        for hostile in HOSTILE {
            let text = serde_json::json!(hostile).to_string();
            // An absolute path is valid here, because it is inside the container.
            let absolute = hostile.starts_with('/');
            for field in FIELDS.iter().filter(|field| !(absolute && field.contains(PATH))) {
                let diagnostics = plan(field.replace('@', &text)).await.expect("an answer");
                assert!(!diagnostics.is_empty(), "accepted: {}", field.replace('@', &text));
                tried += 1;
            }
        }
        assert!(tried > 200, "only {tried} tried");
        for field in FIELDS {
            let good = if field.contains(PATH) { "/data/good" } else { "good" };
            let diagnostics = plan(field.replace('@', good)).await;
            let diagnostics = diagnostics.expect("an answer");
            assert!(diagnostics.is_empty(), "{field}: {}", String::from_utf8_lossy(&diagnostics));
        }
    }))
    .await;
}

/// Identifies the fields that take a path inside the container.
const PATH: &str = "path: @";

/// Spec fields whose values reach file names, SQL, templates or Docker's API. `@` marks the value.
const FIELDS: &[&str] = &[
    "  @: { kind: app, image: 'web:1' }\n",
    "  pg: { kind: postgres, mode: single, users: [{ name: @ }] }\n",
    "  pg: { kind: postgres, mode: single, databases: [{ name: @ }] }\n",
    "  pg: { kind: postgres, mode: single, users: [{ name: good }], databases: [{ name: a, owner: @ }] }\n",
    "  db: { kind: mariadb, mode: single, users: [{ name: @ }] }\n",
    "  db: { kind: mariadb, mode: single, databases: [{ name: @ }] }\n",
    "  db: { kind: mariadb, mode: single, parameters: { @: 1 } }\n",
    "  db: { kind: mariadb, router: proxysql, proxy_image: 'own/proxysql:2', users: [{ name: @ }] }\n",
    "  cache: { kind: redis, mode: single, users: [{ name: @ }] }\n",
    "  files: { kind: s3, mode: single, buckets: [{ name: @ }] }\n",
    "  files: { kind: s3, mode: single, buckets: [{ name: good }], users: [{ name: ann, buckets: [@] }] }\n",
    "  bus: { kind: nats, members: 1, users: [{ name: @ }] }\n",
    "  web: { kind: app, image: 'web:1', volumes: [{ name: @, path: /data }] }\n",
    "  web: { kind: app, image: 'web:1', volumes: [{ name: data, path: @ }] }\n",
    "  web: { kind: app, image: 'web:1', files: [{ path: @, content: x }] }\n",
];
