//! An HTTPS server on loopback that injects faults, and panics at a request or reply that `contract.json` does not have.

use std::cell::{Cell, RefCell};
use std::io;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use muster_core::kinds::gateway::entry::Api;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::entry::RateLimited;

/// As `echo` writes it into a secret.
pub const TOKEN: &[u8] = b"s3cr3t\n";

/// The state and behavior of one provider.
pub trait Provider {
    /// Its key in the contract.
    const NAME: &'static str;

    /// `request` is the body or the query, and `examples` are the contract's replies. An error is an HTTP status.
    fn handle(&mut self, operation: &str, request: &Value, examples: &Value) -> Result<Value, u16>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    /// Every request gets this status, and this `Retry-After`.
    Status(u16, Option<u64>),
    /// The write with this number takes effect, and its connection closes without a reply.
    LostReply(usize),
    /// The token may only read.
    ReadOnly,
}

pub struct Fake<P> {
    pub api: Api,
    pub state: RefCell<P>,
    pub fault: Cell<Fault>,
    /// The POST requests that reached the provider.
    pub writes: Cell<usize>,
    contract: Value,
    listener: TcpListener,
    acceptor: TlsAcceptor,
}

impl<P: Provider> Fake<P> {
    pub async fn start(state: P) -> Self {
        let key = rcgen::KeyPair::generate().unwrap();
        let parameters = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        let tls = ServerConfig::builder_with_provider(Arc::new(muster_runtime::tls::provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut contracts: Value = serde_json::from_str(include_str!("contract.json")).unwrap();
        Self {
            api: Api {
                url: format!("https://{}/v1/", listener.local_addr().unwrap()),
                ca: Some(certificate.pem()),
            },
            state: RefCell::new(state),
            fault: Cell::new(Fault::None),
            writes: Cell::new(0),
            contract: contracts[P::NAME].take(),
            listener,
            acceptor: TlsAcceptor::from(Arc::new(tls)),
        }
    }

    /// Serves requests until the client returns.
    pub fn during<'a, T: 'a>(&'a self, client: impl Future<Output = T> + 'a) -> LocalBoxFuture<'a, T> {
        Box::pin(async move {
            tokio::select! {
                result = client => result,
                () = self.serve() => panic!("the fake cannot accept connections"),
            }
        })
    }

    /// Checks how a client reports an expired token, a server error and a rate limit, and that it recovers.
    pub async fn check_refusals<T, F: Future<Output = anyhow::Result<T>>>(&self, client: impl Fn() -> F) {
        for (status, retry_after, wait) in [
            (401, None, None),
            (403, None, None),
            (503, None, None),
            (429, None, Some(None)),
            (429, Some(7), Some(Some(Duration::from_secs(7)))),
            (429, Some(u64::MAX), Some(Some(Duration::from_secs(900)))),
        ] {
            self.fault.set(Fault::Status(status, retry_after));
            let error = client().await.map(drop).unwrap_err();
            assert_eq!(error.downcast_ref::<RateLimited>().map(|limit| limit.0), wait);
            let text = format!("{error:#}");
            assert_eq!(text.contains("muster secret set"), [401, 403].contains(&status), "{text}");
            assert!(!text.contains("s3cr3t"), "{text}");
        }
        self.fault.set(Fault::None);
        client().await.unwrap();
    }

    async fn serve(&self) {
        while let Ok((stream, _)) = self.listener.accept().await {
            let Ok(stream) = self.acceptor.accept(stream).await else { continue };
            let service = service_fn(|request: Request<Incoming>| async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
                self.respond(&Request::from_parts(head, body))
            });
            let connection =
                http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
            connection.await.ok();
        }
    }

    fn respond(&self, request: &Request<Bytes>) -> io::Result<Response<Full<Bytes>>> {
        assert_eq!(request.headers()["authorization"], "Bearer s3cr3t");
        let name = format!("{} {}", request.method(), request.uri().path().strip_prefix("/v1").unwrap());
        let (operation, input) = (&self.contract["operations"][&name], parameters(request));
        assert!(is_among(&input, &operation["requests"]), "not in the contract: {name} {input}");
        if let Fault::Status(status, retry_after) = self.fault.get() {
            let mut refusal = self.refusal(status);
            if let Some(seconds) = retry_after {
                refusal.headers_mut().insert("retry-after", http::HeaderValue::from(seconds));
            }
            return Ok(refusal);
        }
        if self.fault.get() == Fault::ReadOnly && request.method() != Method::GET {
            return Ok(self.refusal(403));
        }
        let result = self.state.borrow_mut().handle(&name, &input, &operation["replies"]);
        if request.method() == Method::POST {
            self.writes.set(self.writes.get() + 1);
            if self.fault.get() == Fault::LostReply(self.writes.get()) {
                return Err(io::Error::other("the reply is lost"));
            }
        }
        Ok(match result {
            Ok(reply) => {
                assert!(is_among(&reply, &operation["replies"]), "not in the contract: {name} -> {reply}");
                let status = u16::try_from(operation["status"].as_u64().unwrap()).unwrap();
                response(status, if reply.is_null() { String::new() } else { reply.to_string() })
            }
            Err(status) => self.refusal(status),
        })
    }

    /// Its message quotes the token, which a client must not pass on.
    fn refusal(&self, status: u16) -> Response<Full<Bytes>> {
        let body = self.contract["error"].to_string().replace("refused", "refused for s3cr3t");
        response(
            status,
            if status == 422 { body.replace("unauthorized", "floating_ip_assigned") } else { body },
        )
    }
}

fn response(status: u16, body: String) -> Response<Full<Bytes>> {
    Response::builder().status(status).body(Full::new(Bytes::from(body))).unwrap()
}

fn parameters(request: &Request<Bytes>) -> Value {
    if request.method() != Method::GET {
        assert_eq!(request.headers()["content-type"], "application/json");
        return serde_json::from_slice(request.body()).unwrap();
    }
    let pairs = request.uri().query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    let typed = |text: &str| text.parse::<u64>().map_or_else(|_| json!(text), Value::from);
    Value::Object(pairs.map(|(key, text)| (key.to_owned(), typed(text))).collect())
}

fn is_among(value: &Value, examples: &Value) -> bool {
    examples.as_array().into_iter().flatten().any(|example| has_shape(value, example))
}

/// Whether a value has exactly the keys and types of an example.
fn has_shape(value: &Value, example: &Value) -> bool {
    match (value, example) {
        (Value::Object(fields), Value::Object(known)) => {
            fields.len() == known.len()
                && fields.iter().all(|(key, field)| known.get(key).is_some_and(|it| has_shape(field, it)))
        }
        (Value::Array(items), Value::Array(_)) => items.iter().all(|item| is_among(item, example)),
        _ => discriminant(value) == discriminant(example),
    }
}

/// The requested page of a list.
pub fn page(items: &[Value], size: usize, request: &Value) -> Value {
    let number = usize::try_from(request["page"].as_u64().unwrap()).unwrap();
    items.iter().skip((number - 1) * size).take(size).cloned().collect()
}
