//! The outside measurement, against loopback servers and with given times.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::exit;
use crate::output::Paint;
use crate::pages::drill::{DrillReport, html, junit, text};

/// A server that responds with this status, or closes each connection.
async fn server(status: Option<u16>) -> (SocketAddr, BoxFuture<'static, ()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serve = async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Some(status) = status else { continue };
            let (mut lines, mut head) = (BufReader::new(stream).lines(), Vec::new());
            while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                head.push(line);
            }
            assert_eq!(head[0], "GET / HTTP/1.1");
            assert!(head.contains(&"host: shop.test".to_owned()), "{head:?}");
            let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
            lines.get_mut().write_all(response.as_bytes()).await.unwrap();
        }
    };
    (address, Box::pin(serve))
}

async fn serving<T>(servers: Vec<BoxFuture<'static, ()>>, client: impl Future<Output = T>) -> T {
    tokio::select! {
        result = client => result,
        _ = join_all(servers) => panic!("the servers cannot accept connections"),
    }
}

/// A name that resolves to each answer in turn, and then keeps the last.
fn target(answers: Vec<Vec<SocketAddr>>) -> Arc<Target> {
    let ca =
        rcgen::CertificateParams::default().self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
    let lookups = AtomicUsize::new(0);
    Arc::new(Target {
        url: parse("http://shop.test").unwrap(),
        client: https::Client::new(Some(&ca), Duration::from_secs(600)).unwrap(),
        resolve: Box::new(move |_: &Uri| -> Lookup {
            let at = lookups.fetch_add(1, Ordering::Relaxed).min(answers.len() - 1);
            let found: BTreeSet<SocketAddr> = answers[at].iter().copied().collect();
            Box::pin(std::future::ready(Ok(found)))
        }),
    })
}

#[tokio::test]
async fn every_address_is_requested_while_it_is_published() {
    let ((good, first), (busy, second), (dead, third)) =
        (server(Some(302)).await, server(Some(503)).await, server(None).await);
    let target = target(vec![vec![good], vec![good, busy, dead], vec![good, dead], vec![good]]);
    let mut report = json!({});
    let client = Box::pin(async {
        let mut probe = Probe::of(target).await.unwrap();
        probe.during(std::future::ready(())).await;
        probe.settle().await;
        probe.amend(&mut report);
    });
    serving(vec![first, second, third], client).await;
    let failed =
        [good, busy, dead].map(|it| report["outside"]["addresses"][it.to_string()]["failed"].as_u64());
    assert_eq!(failed, [Some(0), Some(1), Some(2)]);
    assert_eq!(report["outside"]["ongoing"], json!(false));
}

#[tokio::test]
async fn one_failing_address_refuses_the_drill() {
    let ((good, first), (bad, second)) = (server(Some(200)).await, server(Some(404)).await);
    let client = Box::pin(async {
        for answer in [vec![good, bad], vec![]] {
            let error = Probe::of(target(vec![answer])).await.map(drop).unwrap_err();
            assert_eq!(exit::of(&error), Exit::Refused);
        }
    });
    serving(vec![first, second], client).await;
}

#[test]
fn only_plain_web_urls_are_accepted() {
    for url in
        ["", "shop.test", "/health", "ftp://shop.test", "https://me:pw@shop.test", "https://shop.test:99999"]
    {
        assert_eq!(exit::of(&parse(url).unwrap_err()), Exit::Usage, "{url}");
    }
    parse("https://[::1]:8443/health?deep=1").unwrap();
}

/// One round a second, with a character for each address: `+` responds, `-` fails, and a space is not published.
fn measured(rounds: &str, threshold: Option<u64>) -> Value {
    let (start, mut outages) = (Instant::now(), Outages::default());
    for (second, marks) in (0..).zip(rounds.split(',')) {
        let errors = (1..10_u8).zip(marks.chars()).filter(|(_, mark)| *mark != ' ').map(|(host, mark)| {
            (SocketAddr::from(([192, 0, 2, host], 443)), (mark == '-').then(|| "<refused>".to_owned()))
        });
        let lookup_error = marks.is_empty().then(|| "no response".to_owned());
        outages.record(&Round {
            at: start + Duration::from_secs(second),
            lookup_error,
            errors: errors.collect(),
        });
    }
    let mut report = json!({ "passed": true, "missed": [], "thresholds": { "rto_ms": threshold } });
    outages.amend("https://shop.test/".to_owned(), &mut report);
    report
}

#[test]
fn an_outage_lasts_while_some_published_address_fails() {
    for (rounds, overall, first, passed) in [
        ("++,++,++", 0, 0, true),
        ("++,-+,-+, +, +,++", 3000, 3000, true),
        ("++,-+,+-,+-,++", 4000, 2000, false),
        ("+,-,+,-,-,+,-,+", 3000, 3000, true),
        ("+,-,,-,+", 4000, 4000, false),
        ("+,,+", 2000, 0, true),
        ("+,-", 1000, 1000, false),
    ] {
        let report = measured(rounds, Some(3000));
        let outside = &report["outside"];
        let found = json!([
            outside["outage_ms"],
            outside["addresses"]["192.0.2.1:443"]["outage_ms"],
            report["passed"]
        ]);
        assert_eq!(found, json!([overall, first, passed]), "{rounds}");
        assert_eq!(measured(rounds, None)["passed"], json!(true));
    }
}

#[test]
fn every_format_shows_the_addresses() {
    let report: DrillReport = serde_json::from_value(measured("++,-+,,++", Some(1000))).unwrap();
    let page = html(&report, &[]).unwrap();
    assert!(!page.contains("<refused>"));
    for shown in [text(&report, Paint::new(false)), junit(&report).unwrap(), page] {
        for part in ["missed", "3.0s", "192.0.2.1:443", "1 of 3", "192.0.2.2:443", "DNS lookup"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
}
