//! Keeps other web pages and other local users out.
//!
//! A link's token is exchanged once for a bearer token. That is not a cookie, because browsers send cookies to every port.

use std::io;
use std::net::SocketAddr;

use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderMap, Method};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

pub struct Auth {
    address: SocketAddr,
    /// The one valid link. Its token is in the fragment, which no request contains.
    pub link: watch::Sender<String>,
    bearer: String,
}

fn random() -> io::Result<String> {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(hex::encode(bytes))
}

fn link(address: SocketAddr, token: &str) -> String {
    format!("http://{address}/#token={token}")
}

/// Compares digests, so that the time reveals no prefix.
fn is_same(given: &str, secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(secret)
}

fn token(headers: &HeaderMap) -> Option<&str> {
    headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
}

impl Auth {
    pub fn new(address: SocketAddr) -> io::Result<Self> {
        Ok(Self { address, link: watch::Sender::new(link(address, &random()?)), bearer: random()? })
    }

    /// Whether a request can be from the console's own page. `Host` reveals DNS rebinding, and `Origin` another page.
    pub fn is_own(&self, method: &Method, headers: &HeaderMap) -> bool {
        let names = [self.address.to_string(), format!("localhost:{}", self.address.port())];
        names.iter().any(|name| {
            headers.get(HOST).is_some_and(|host| host == name)
                && headers
                    .get(ORIGIN)
                    .map_or_else(|| method == Method::GET, |origin| *origin == format!("http://{name}"))
        })
    }

    /// The bearer token, if the request has the token of the link. The link is then replaced.
    pub fn sign_in(&self, headers: &HeaderMap) -> Option<String> {
        let (given, next) = (link(self.address, token(headers)?), link(self.address, &random().ok()?));
        let accepted = self.link.send_if_modified(|valid| {
            let accepted = is_same(&given, valid);
            if accepted {
                *valid = next;
            }
            accepted
        });
        accepted.then(|| self.bearer.clone())
    }

    pub fn is_signed_in(&self, headers: &HeaderMap) -> bool {
        token(headers).is_some_and(|given| is_same(given, &self.bearer))
    }
}
