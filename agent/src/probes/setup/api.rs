//! Requests to a member's JSON API with a bearer token. Errors never contain a secret.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use muster_model::plan::SetupAsk;
use muster_runtime::secret::Secret;
use serde_json::Value;

use super::objects::with_secrets;
use crate::probes::request::http::send;
use crate::shared::target::Target;

/// Creating a realm takes Keycloak some seconds of CPU time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const BODY_MAX: usize = 4 << 20;
const MESSAGE_CHARS_MAX: usize = 160;
/// The fields in which APIs commonly explain an error.
const MESSAGE_FIELDS: [&str; 4] = ["errorMessage", "error_description", "message", "error"];

pub struct Api<'a> {
    target: &'a Target,
    ask: &'a SetupAsk,
    address: SocketAddr,
    token: Option<Secret<String>>,
}

impl<'a> Api<'a> {
    pub fn new(target: &'a Target, ask: &'a SetupAsk) -> Result<Self, String> {
        Ok(Self { target, ask, address: target.at(None, ask.port)?, token: None })
    }

    /// The JSON at a path; absent for 404.
    pub async fn read(&mut self, path: &str) -> Result<Option<Value>, String> {
        match self.authorized("GET", path, Bytes::new()).await? {
            (404, _) => Ok(None),
            (200..300, body) => serde_json::from_slice(&body)
                .map_err(|_| "GET did not return JSON of at most 4 MiB".to_owned()),
            (status, body) => Err(self.refusal("GET", status, &body)),
        }
    }

    pub async fn write(&mut self, method: &str, path: &str, body: &Value) -> Result<(), String> {
        match self.authorized(method, path, body.to_string().into()).await? {
            (200..300, _) => Ok(()),
            (status, body) => Err(self.refusal(method, status, &body)),
        }
    }

    /// Like [`Self::write`], for an object that may have been deleted.
    pub async fn write_if_present(&mut self, method: &str, path: &str, body: &Value) -> Result<(), String> {
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        match self.authorized(method, path, body).await? {
            (200..300 | 404, _) => Ok(()),
            (status, body) => Err(self.refusal(method, status, &body)),
        }
    }

    /// A token can expire between two steps, so a request that gets 401 is repeated once with a new one.
    async fn authorized(&mut self, method: &str, path: &str, body: Bytes) -> Result<(u16, Vec<u8>), String> {
        if self.token.is_some() {
            let response = self.send(method, path, "application/json", body.clone()).await?;
            if response.0 != 401 {
                return Ok(response);
            }
        }
        self.log_in().await?;
        self.send(method, path, "application/json", body).await
    }

    async fn log_in(&mut self) -> Result<(), String> {
        let Some(token) = &self.ask.token else { return Ok(()) };
        self.token = None;
        let fill =
            |(key, value): (&String, &String)| Ok((key.clone(), with_secrets(value, &self.target.secrets)?));
        let fields = token.form.iter().map(fill).collect::<Result<_, String>>()?;
        let (status, body) =
            self.send("POST", &token.path, "application/x-www-form-urlencoded", form(&fields).into()).await?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = response["access_token"].as_str().filter(|_| status == 200);
        let token = token.ok_or_else(|| self.refusal("the token request", status, &body))?;
        self.token = Some(Secret::new(format!("Bearer {token}")));
        Ok(())
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        kind: &str,
        body: Bytes,
    ) -> Result<(u16, Vec<u8>), String> {
        let mut request =
            Request::builder().method(method).uri(path).header("host", self.address.to_string());
        request = request.header("accept", "application/json").header("content-type", kind);
        if let Some(token) = &self.token {
            request = request.header("authorization", token.expose());
        }
        let request = request.body(Full::new(body)).map_err(|error| format!("invalid request: {error}"))?;
        let sent =
            tokio::time::timeout(REQUEST_TIMEOUT, send(self.address, request, REQUEST_TIMEOUT, BODY_MAX));
        sent.await.map_err(|_| format!("no response within {REQUEST_TIMEOUT:?}"))?
    }

    /// Only a message field of the response is shown, and only if it repeats none of the secrets that were sent.
    fn refusal(&self, request: &str, status: u16, body: &[u8]) -> String {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let message = MESSAGE_FIELDS.iter().find_map(|field| body[field].as_str()).unwrap_or_default();
        let repeats = |name: &String| {
            let secret = self.target.secrets.get(name).map(|secret| String::from_utf8_lossy(secret.expose()));
            secret.is_some_and(|secret| {
                let quoted = Value::from(&*secret).to_string();
                [&secret, &quoted[1..quoted.len() - 1], &encode(&secret)]
                    .iter()
                    .any(|form| message.contains(form))
            })
        };
        if message.is_empty() || self.ask.secrets().iter().any(repeats) {
            return format!("{request} returned {status}");
        }
        let shown: String = message.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect();
        format!("{request} returned {status}: {shown}")
    }
}

/// A query, or the body of a form.
pub fn form(fields: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> =
        fields.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
    pairs.join("&")
}

/// Percent-encodes everything but the unreserved characters.
pub fn encode(text: &str) -> String {
    let encoded = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}
