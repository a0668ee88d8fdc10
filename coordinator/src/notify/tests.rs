//! Requests and responses against the documented limits of each service.

use muster_model::view::{ProblemType, ProblemView};
use serde_json::json;

use super::*;

const URL: &str = "https://chat.test/hook";

fn request(kind: &str, secret: &str, problems: usize, detail: &str) -> Option<http::Request<Bytes>> {
    let receiver = serde_json::from_value(json!({ "kind": kind, "secret": "s", "chat": "-5" })).unwrap();
    let problem = |n| ProblemView {
        details: vec![detail.to_owned(); 12],
        ..ProblemView::new(
            ProblemType::HostDown,
            "host",
            "h",
            format!("host h{n} is down"),
            format!("muster explain h{n}"),
        )
    };
    let started: Vec<_> = (1..=problems).map(problem).collect();
    let message = json!({ "id": "1", "platform": "shop", "at": 1, "started": started, "resolved": [] });
    request::build(&receiver, secret.as_bytes(), &serde_json::from_value(message).unwrap())
}

fn text(kind: &str, problems: usize, detail: &str) -> String {
    let body = String::from_utf8(request(kind, URL, problems, detail).unwrap().into_body().into()).unwrap();
    let json: Value = serde_json::from_str(&body).unwrap_or_default();
    json[if kind == "discord" { "content" } else { "text" }].as_str().unwrap_or(&body).to_owned()
}

#[test]
fn text_cannot_become_markup() {
    let detail = "<!channel> & [a](b) *c*";
    assert!(text("slack", 1, detail).contains("&lt;!channel&gt; &amp; [a](b) *c*"));
    assert!(text("discord", 1, detail).contains(r"\<!channel\> & \[a\](b) \*c\*"));
    assert!(text("telegram", 1, detail).contains(detail));
}

#[test]
fn a_long_message_loses_details_before_commands() {
    for (kind, limit) in [("slack", 4_000), ("discord", 2_000), ("telegram", 4_096), ("ntfy", 4_096)] {
        for (problems, end) in [(1, "explain h1"), (20, "explain h20"), (200, "`muster status`")] {
            let text = text(kind, problems, &"<é😀".repeat(130));
            assert!(text.len() <= limit && text.ends_with(end), "{kind}: {text}");
        }
    }
}

#[test]
fn secrets_are_read_as_people_store_them() {
    let uri = |kind, secret| request(kind, secret, 0, "").map(|it| it.uri().to_string());
    assert_eq!(uri("slack", "\u{feff}https://chat.test/hook\r\n").unwrap(), URL);
    assert_eq!(
        uri("discord", "https://chat.test/api/webhooks/1?thread_id=1").unwrap(),
        "https://chat.test/api/v10/webhooks/1?thread_id=1&wait=true"
    );
    assert_eq!(uri("telegram", "12:a-b\n").unwrap(), "https://api.telegram.org/bot12:a-b/sendMessage");
    assert_eq!(
        [uri("ntfy", "topic"), uri("webhook", "ftp://a/b"), uri("telegram", "@bot")],
        [None, None, None]
    );
    let login = request("ntfy", "https://ann:p%40ss@chat.test/hook", 0, "").unwrap();
    assert_eq!(login.uri(), URL);
    assert_eq!(login.headers()["authorization"], "Basic YW5uOnBAc3M=");
}

#[test]
fn a_rate_limit_is_honoured_and_no_response_is_quoted() {
    let failure = |status: u16, body: &'static str| {
        let response = Response::builder().status(status).header("Retry-After", 7).body(body.into()).unwrap();
        accepted(ReceiverKind::Webhook, &response).unwrap_err()
    };
    for (body, millis) in [
        ("", 7_000),
        (r#"{"retry_after":1.5}"#, 1_500),
        (r#"{"parameters":{"retry_after":1e30}}"#, 3_600_000),
    ] {
        assert_eq!(failure(429, body).retry_after.as_millis(), millis);
    }
    assert_eq!([400, 404, 429, 503].map(|status| failure(status, "").is_final), [true, false, false, false]);
    assert!(!failure(404, "Cannot POST /T0P").text.contains("T0P"));
}

#[tokio::test]
async fn a_telegram_group_is_followed_to_its_new_id_and_an_unknown_one_keeps_its_messages() {
    use http_body_util::{BodyExt as _, Full};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/bot1:a", listener.local_addr().unwrap());
    let telegram = hyper::service::service_fn(async |request: http::Request<hyper::body::Incoming>| {
        let body: Value = serde_json::from_slice(&request.collect().await.unwrap().to_bytes()).unwrap();
        let (status, reply) = match body["chat_id"].as_str().unwrap() {
            "-1005" => (200, "{}"),
            "-5" => (400, r#"{"parameters":{"migrate_to_chat_id":-1005}}"#),
            _ => (400, "{}"),
        };
        Response::builder().status(status).body(Full::new(Bytes::from(reply)))
    });
    let serve = async {
        for _ in 0..3 {
            let stream = hyper_util::rt::TokioIo::new(listener.accept().await.unwrap().0);
            hyper::server::conn::http1::Builder::new()
                .keep_alive(false)
                .serve_connection(stream, telegram)
                .await
                .unwrap();
        }
    };
    let send = async |chat| {
        let receiver =
            serde_json::from_value(json!({ "kind": "telegram", "secret": "s", "chat": chat })).unwrap();
        let message = json!({ "id": "1", "platform": "shop", "at": 1, "started": [], "resolved": [] });
        Box::pin(deliver(&receiver, url.as_bytes(), &serde_json::from_value(message).unwrap()))
            .await
            .unwrap_err()
    };
    let check = async {
        let moved = send("-5").await;
        assert!(moved.is_final && moved.text.contains("-1005"), "{moved:?}");
        assert!(!send("-6").await.is_final);
    };
    tokio::join!(serve, check);
}
