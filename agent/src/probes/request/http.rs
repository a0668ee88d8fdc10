//! HTTP/1.1 requests from the host, each on a new connection and with a limit on the response size.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::join_all;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use muster_model::observed::Answer;
use muster_model::plan::{HttpAsk, REDIRECT_PREFIX};
use muster_runtime::net;
use muster_runtime::secret::Secret;
use serde_json::{Map, Value};

use crate::container::secrets::fill_in;
use crate::shared::target::Target;

/// Maximum body size. Guards evaluate more of a body than is reported.
const BODY_MAX: usize = 256 * 1024;

/// Sends the request that the plan describes.
pub(super) async fn ask(target: &Target, ask: &HttpAsk, limit: Duration) -> Result<Answer, String> {
    let address = target.at(ask.address, ask.port)?;
    let missing = |name: String| format!("secret {name} has not been received");
    let body = fill_in(ask.body.as_deref().unwrap_or_default(), &target.secrets).map_err(missing)?;
    let request = |login: Option<&Secret<String>>| {
        let mut request = Request::builder().method(ask.method.as_str()).uri(&ask.path);
        if !ask.headers.contains_key("host") {
            request = request.header("host", address.to_string());
        }
        for (name, value) in &ask.headers {
            request = request.header(name, value);
        }
        if ask.body.is_some() {
            request = request.header("content-type", "application/json");
        }
        if let Some(login) = login {
            request = request.header("authorization", login.expose());
        }
        let body = Full::new(Bytes::copy_from_slice(body.expose()));
        request.body(body).map_err(|error| format!("request: {error}"))
    };
    let (present, previous) = match &ask.basic_auth {
        Some((user, secret)) => {
            let password = target.secrets.get(secret).ok_or_else(|| missing(secret.clone()))?;
            (Some(login(user, password)), target.previous(secret).map(|password| login(user, password)))
        }
        None => (None, None),
    };
    let mut response = exchange(address, request(present.as_ref())?, limit, BODY_MAX).await?;
    // The server has not been given the new password yet.
    if let (401, Some(previous)) = (response.status().as_u16(), &previous) {
        response = exchange(address, request(Some(previous))?, limit, BODY_MAX).await?;
    }
    let status = response.status();
    let body = match response.headers().get("location").filter(|_| status.is_redirection()) {
        Some(target) => format!("{REDIRECT_PREFIX}{}", String::from_utf8_lossy(target.as_bytes())),
        None => String::from_utf8_lossy(response.body()).into_owned(),
    };
    Ok(Answer { ok: status.is_success(), code: Some(i32::from(status.as_u16())), body })
}

/// Queries all addresses concurrently. Each gets less than `limit`, so an unresponsive one is only omitted from the result.
pub(super) async fn ask_each(
    target: &Target,
    request: &HttpAsk,
    at: &BTreeMap<String, Ipv4Addr>,
    limit: Duration,
) -> Answer {
    let limit = limit * 3 / 4;
    let one = |(name, address): (&String, &Ipv4Addr)| {
        let (name, request) = (name.clone(), HttpAsk { address: Some(*address), ..request.clone() });
        async move {
            let answered = tokio::time::timeout(limit, ask(target, &request, limit)).await.ok()?.ok()?;
            let said =
                || serde_json::from_str(&answered.body).unwrap_or_else(|_| answered.body.clone().into());
            answered.ok.then(|| (name, said()))
        }
    };
    let said: Map<String, Value> = join_all(at.iter().map(one)).await.into_iter().flatten().collect();
    Answer { ok: true, code: None, body: Value::Object(said).to_string() }
}

fn login(user: &str, password: &Secret<Vec<u8>>) -> Secret<String> {
    let both = Secret::new([user.as_bytes(), b":", password.expose()].concat());
    Secret::new(format!("Basic {}", STANDARD.encode(both.expose())))
}

/// Sends one request. Returns the status and at most `max` bytes of the body.
pub(crate) async fn send(
    address: SocketAddr,
    request: Request<Full<Bytes>>,
    limit: Duration,
    max: usize,
) -> Result<(u16, Vec<u8>), String> {
    let response = exchange(address, request, limit, max).await?;
    Ok((response.status().as_u16(), response.into_body()))
}

async fn exchange(
    address: SocketAddr,
    request: Request<Full<Bytes>>,
    limit: Duration,
    max: usize,
) -> Result<Response<Vec<u8>>, String> {
    let stream = net::connect(&address.to_string(), limit).await.map_err(|e| format!("{address}: {e}"))?;
    let handshake = hyper::client::conn::http1::Builder::new()
        .max_buf_size(16 * 1024)
        .handshake(TokioIo::new(stream))
        .await;
    let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
    let exchange = async {
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        let (head, mut body) = response.into_parts();
        let mut kept = Vec::new();
        while kept.len() < max {
            let Some(frame) = body.frame().await else { break };
            let frame = frame.map_err(|error| error.to_string())?;
            if let Some(data) = frame.data_ref() {
                kept.extend_from_slice(&data[..data.len().min(max - kept.len())]);
            }
        }
        Ok(Response::from_parts(head, kept))
    };
    tokio::pin!(exchange);
    // The connection must be polled to drive the exchange. If it ends first, the exchange returns the result.
    tokio::select! {
        done = &mut exchange => done,
        _ = connection => exchange.await,
    }
}
