//! JSON requests with a bearer token.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{Method, Request, StatusCode};
use muster_core::kinds::gateway::entry::Api;
use muster_runtime::https::{Client, retry_after};
use serde::de::DeserializeOwned;
use serde_json::Value;

const PAGES_MAX: u64 = 200;
const RETRY_AFTER_MAX_S: u64 = 900;

/// The provider refused a request for its rate, and may have named a wait.
#[derive(Debug, thiserror::Error)]
#[error("the provider's rate limit is exhausted")]
pub struct RateLimited(pub Option<Duration>);

/// The provider responded with this status, and perhaps a message.
#[derive(Debug, thiserror::Error)]
#[error("{server} responded with {status}{detail}")]
pub struct Refused {
    server: String,
    status: StatusCode,
    detail: String,
    /// Hetzner's error code.
    pub code: Option<String>,
}

impl Refused {
    /// Whether the request was at fault, so that another one may succeed.
    pub fn is_of_request(&self) -> bool {
        !self.status.is_server_error()
    }
}

/// The token is invalid, or lacks a permission.
#[derive(Debug, thiserror::Error)]
#[error("{0} rejected the token{1}; store a valid one that may write with `muster secret set`")]
pub struct TokenRejected(String, String);

pub struct Session<'a> {
    client: Client,
    url: &'a str,
    token: &'a str,
}

impl<'a> Session<'a> {
    pub fn new(api: &'a Api, token: &'a [u8], timeout: Duration) -> Result<Self> {
        let token = token.trim_ascii();
        ensure!(
            !token.is_empty() && token.iter().all(u8::is_ascii_graphic),
            "the secret must contain only the token"
        );
        Ok(Self {
            client: Client::new(api.ca.as_deref(), timeout)?,
            url: &api.url,
            token: str::from_utf8(token)?,
        })
    }

    /// A POST request if there is a body, and otherwise a GET request. Returns the JSON of a 2xx response, or null.
    pub async fn call(&self, path: &str, body: Option<&Value>) -> Result<Value> {
        self.request(if body.is_some() { Method::POST } else { Method::GET }, path, body).await
    }

    pub async fn request(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let base = if path.is_empty() { self.url } else { self.url.trim_end_matches('/') };
        let request = Request::builder()
            .method(method)
            .uri(format!("{base}{path}"))
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("muster/", env!("CARGO_PKG_VERSION")))
            .body(Bytes::from(body.map(Value::to_string).unwrap_or_default()))?;
        let server = request.uri().host().unwrap_or_default().to_owned();
        let response =
            self.client.send(request, None).await.with_context(|| format!("request to {server}"))?;
        let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let message =
            ["/error/message", "/errors/0/message"].iter().find_map(|at| json.pointer(at)?.as_str());
        let detail =
            message.map(|text| format!(": {}", text.replace(self.token, "(hidden)"))).unwrap_or_default();
        match response.status() {
            status if status.is_success() && json["success"] != false => Ok(json),
            StatusCode::TOO_MANY_REQUESTS => bail!(RateLimited(
                retry_after(&response).map(|it| Duration::from_secs(it.min(RETRY_AFTER_MAX_S)))
            )),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                bail!(TokenRejected(server, detail))
            }
            status => bail!(Refused {
                server,
                status,
                detail,
                code: json["error"]["code"].as_str().map(str::to_owned)
            }),
        }
    }

    /// The items under `key` on all pages of a query. `last_page` is the JSON pointer to their number.
    pub async fn list<T: DeserializeOwned>(&self, query: &str, key: &str, last_page: &str) -> Result<Vec<T>> {
        let mut items = Vec::new();
        for page in 1..=PAGES_MAX {
            let json = self.call(&format!("{query}&page={page}"), None).await?;
            let found: Vec<T> =
                serde::Deserialize::deserialize(&json[key]).context("the provider's response is invalid")?;
            let is_last = found.is_empty()
                || json.pointer(last_page).and_then(Value::as_u64).is_some_and(|last| page >= last);
            items.extend(found);
            if is_last {
                return Ok(items);
            }
        }
        bail!("the provider's list has more than {PAGES_MAX} pages")
    }
}
