//! MinIO's web console is reachable through the proxies, from a network that cannot reach the S3 API.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::cluster::{name, spec};
use crate::image_sets;
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::metrics::page;
use crate::specs;
use crate::suite::Scenario;
use crate::writer::{CA, connections_of};

pub const CONSOLE: Scenario = Scenario {
    name: "s3-console",
    what: "MinIO's console is served through each proxy, accepts a declared user and rejects a wrong password",
    images: image_sets::S3,
    runs: 3,
    act: console,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
/// An app in the `proxy` network, from which browsers connect.
const VISITOR: &str = "visitor";

fn console(platform: &Platform) -> Result<Value> {
    let (service, usual) = (name(platform), spec(platform, specs::S3_IMAGE));
    let visitor = specs::client(VISITOR, &platform.settings, "proxy", 1, false);
    platform.apply(&format!("{usual}{visitor}"))?;
    let proxies = platform.wait_healthy(&format!("{service}-proxy"), WHOLE)?.members;
    let consoles = connections_of(platform, service, "console")?;
    let (user, password) = login(&connections_of(platform, service, "write")?)?;
    let host = platform.hosts()?.pop().context("no host")?;
    ensure!(consoles.len() == proxies.len(), "{consoles:?} of {} proxies", proxies.len());
    let mut sessions = Vec::new();
    for (url, proxy) in consoles.iter().zip(&proxies) {
        let address = proxy.addresses.get("proxy").context("a proxy is not where people come from")?;
        ensure!(*url == format!("https://{address}:9444"), "{url} for {}", proxy.slot);
        let shown = page(platform, VISITOR, &format!("{address}:9001"), "/login")?;
        ensure!(shown.contains("<title>MinIO Console</title>"), "no login page: {shown}");
        let objects = page(platform, VISITOR, &format!("{address}:9000"), "/minio/health/live");
        ensure!(objects.is_err(), "{VISITOR} reaches the objects: {objects:?}");
        ensure!(enter(&host, url, &user, "not-its-password")? == "401 403", "{url} lets anybody in");
        sessions.push(enter(&host, url, &user, &password)?);
    }
    ensure!(sessions.iter().all(|codes| codes == "204 200"), "{user} is not let in: {sessions:?}");
    platform.cli.run(&["--yes", "service", "remove", VISITOR, "--destroy-data"])?;
    platform.wait_healthy(service, WHOLE)?;
    Ok(json!({ "consoles": consoles, "sessions": sessions }))
}

/// User and password of a connection string.
fn login(urls: &[String]) -> Result<(String, String)> {
    let (_, rest) = urls.first().and_then(|url| url.split_once("://")).context("no connection string")?;
    let (user, password) =
        rest.split_once('@').and_then(|(login, _)| login.split_once(':')).context("no login")?;
    Ok((user.to_owned(), password.to_owned()))
}

/// The HTTP statuses of a login over TLS, and of a following request for its session.
fn enter(host: &Host, url: &str, user: &str, password: &str) -> Result<String> {
    let body = json!({ "accessKey": user, "secretKey": password });
    let ask = format!("curl -s -m 10 --cacert {CA} -o /dev/null -w '%{{http_code}}'");
    let script = format!(
        "jar=$(mktemp) && {ask} -c $jar -H 'Content-Type: application/json' -d '{body}' {url}/api/v1/login && echo -n ' ' && \
         {ask} -b $jar {url}/api/v1/session; rm -f $jar"
    );
    exec(host, &["sh", "-c", &script])
}
