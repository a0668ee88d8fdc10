//! Who can use `muster ui`, over HTTP. The scenario `console` covers the pages in a browser.

use std::path::Path;
use std::process::Stdio;

use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::wait::{bounded, until};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;

const DRILL: &str = r#"{"action":{"verb":"drill","service":"db","drill":"kill-primary"},"typed":"yes"}"#;

struct Console {
    _process: Child,
    address: String,
    token: String,
}

impl Console {
    async fn start(cluster: &Cluster, context: &Path) -> Self {
        let mut process = cluster
            .command(context, &["-o", "json", "ui"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let mut line = String::new();
        BufReader::new(process.stdout.as_mut().expect("a pipe")).read_line(&mut line).await.expect("a line");
        let link: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        let (address, token) = link["url"]
            .as_str()
            .and_then(|url| url.strip_prefix("http://")?.split_once("/#token="))
            .expect("a link");
        Self { _process: process, address: address.to_owned(), token: token.to_owned() }
    }

    /// The status and the whole response, after `edit` is applied to the request that the console's page would send.
    async fn edited(&self, request: &str, body: &str, edit: (&str, &str)) -> (u16, String) {
        let Self { address, token, .. } = self;
        let request = format!(
            "{request} HTTP/1.1\r\nHost: {address}\r\nOrigin: http://{address}\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        let (mut stream, mut response) =
            (TcpStream::connect(address).await.expect("it listens"), String::new());
        stream.write_all(request.replace(edit.0, edit.1).as_bytes()).await.expect("it reads");
        stream.read_to_string(&mut response).await.expect("it responds");
        (response[9..12].parse().expect("a status"), response)
    }

    async fn send(&self, request: &str, body: &str) -> (u16, String) {
        self.edited(request, body, ("", "")).await
    }

    async fn sign_in(&mut self) {
        assert_eq!(self.send("GET /page", "").await.0, 401);
        let (status, response) = self.send("POST /session", "").await;
        assert_eq!((status, self.send("POST /session", "").await.0), (200, 401), "a link works once");
        response.lines().last().expect("a token").clone_into(&mut self.token);
    }

    async fn shows(&self, request: &str, body: &str, text: &str) -> String {
        until(text, async || match self.send(request, body).await {
            (_, response) if response.contains(text) => Ok(response),
            other => Err(other),
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_own_page_with_a_token_and_a_role_gets_in() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        let mut console = Console::start(&cluster, &cluster.context).await;
        console.sign_in().await;
        assert!(
            console
                .shows("GET /page", "", "No hosts yet")
                .await
                .contains("content-security-policy: default-src 'none'")
        );
        for (request, edit, status) in [
            ("GET /page", ("Bearer ", "Bearer 0"), 401),
            ("POST /act", ("Authorization", "Cookie"), 401),
            ("GET /page", ("127.0.0.1", "rebound.test"), 403),
            ("GET /page", ("http://127.0.0.1", "http://other.test"), 403),
            ("POST /act", ("Origin", "Referer"), 403),
            ("GET /page", ("127.0.0.1", "localhost"), 200),
        ] {
            assert_eq!(console.edited(request, "", edit).await.0, status, "{request} with {edit:?}");
        }
        console.shows("POST /act", DRILL, "Type db to confirm").await;

        let mut viewer = Console::start(&cluster, &cluster.issue(0, "vi", "viewer").await.unwrap()).await;
        viewer.sign_in().await;
        assert_eq!(viewer.send("POST /act", DRILL).await.0, 403);
        assert!(
            cluster
                .cli(&cluster.context, &["--yes", "operator", "revoke", "vi", "--reason", "<img src=x>"])
                .await
                .ok
        );
        console.shows("GET /page?path=/timeline", "", "&lt;img src=x&gt;").await;

        cluster.nodes[0].kill().await;
        assert!(console.shows("GET /page", "", "last known state").await.contains("No hosts yet"));
        console.shows("POST /act", DRILL, "Actions need the current state").await;
    }))
    .await;
}
