//! An app behind a gateway: each item is a GET request, and a 2xx or 3xx response acknowledges it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::wire::{self, Wire};
use super::{Engine, Item, Outcome, Session};
use crate::config::Config;
use crate::secured;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The gateway members of all connection strings: `https://NAME@HOST:PORT[,HOST:PORT...]/PATH`, where NAME is the route's host.
pub fn servers(config: &Config) -> anyhow::Result<Vec<Box<dyn Engine>>> {
    let tls = TlsConnector::from(Arc::new(secured::unverified()?));
    let mut servers: Vec<Box<dyn Engine>> = Vec::new();
    for url in &config.endpoints {
        let parts = url.strip_prefix("https://").and_then(|rest| {
            let (name, rest) = rest.split_once('@')?;
            Some((name, rest.split_at(rest.find('/')?)))
        });
        let (name, (hosts, path)) =
            parts.context("invalid connection string: expected https://NAME@HOSTS/PATH")?;
        for address in wire::addresses(hosts)? {
            let [address, name, path] = [address, name, path].map(str::to_owned);
            servers.push(Box::new(Gateway { address, name, path, tls: tls.clone() }));
        }
    }
    Ok(servers)
}

#[derive(Clone)]
struct Gateway {
    address: String,
    name: String,
    path: String,
    tls: TlsConnector,
}

#[async_trait(?Send)]
impl Engine for Gateway {
    fn label(&self) -> &str {
        &self.address
    }

    async fn connect(&self) -> Result<Box<dyn Session>, String> {
        let wire = Wire::open(&self.address, Some((&self.tls, &self.name))).await?;
        Ok(Box::new(Connection { gateway: self.clone(), wire }))
    }
}

struct Connection {
    gateway: Gateway,
    wire: Wire,
}

impl Connection {
    async fn get(&mut self) -> Result<(), String> {
        let request = Request::get(self.gateway.path.as_str())
            .header("host", self.gateway.name.as_str())
            .header("user-agent", "muster-drill")
            .body(Full::default())
            .map_err(|error| error.to_string())?;
        let response = self.wire.send(request).await?;
        let status = response.status();
        if !status.is_success() && !status.is_redirection() {
            return Err(format!("HTTP {}", status.as_u16()));
        }
        // The body is discarded as it arrives, whatever its size.
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            frame.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Session for Connection {
    async fn write(&mut self, _run: &str, _item: &Item) -> Outcome {
        match timeout(REQUEST_TIMEOUT, self.get()).await {
            Ok(Ok(())) => Outcome::Acked,
            Ok(Err(why)) => Outcome::Unknown(why),
            Err(_) => Outcome::Unknown(format!("no response within {REQUEST_TIMEOUT:?}")),
        }
    }

    async fn present(&mut self, _run: &str, _items: &[Item]) -> Result<BTreeMap<u64, String>, String> {
        Err("requests store nothing that could be read back".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    fn config(url: &str) -> Config {
        let json =
            serde_json::json!({ "engine": "http", "endpoints": [url], "run": "r", "ledger": "/data/ledger" });
        serde_json::from_value(json).unwrap()
    }

    /// Responds on one connection with each status in turn. Returns the TLS server name and the lines of the requests.
    async fn serve(listener: TcpListener, statuses: &[u16]) -> (String, Vec<String>) {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        let tls = ServerConfig::builder_with_provider(crate::secured::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )
            .unwrap();
        let stream =
            TlsAcceptor::from(Arc::new(tls)).accept(listener.accept().await.unwrap().0).await.unwrap();
        let name = stream.get_ref().1.server_name().unwrap().to_owned();
        let (mut lines, mut received) = (BufReader::new(stream).lines(), Vec::new());
        for status in statuses {
            while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                received.push(line);
            }
            let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 2\r\n\r\nok");
            lines.get_mut().write_all(response.as_bytes()).await.unwrap();
            lines.get_mut().flush().await.unwrap();
        }
        (name, received)
    }

    #[tokio::test]
    async fn the_route_is_requested_and_only_2xx_and_3xx_succeed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://shop.test@{}/health?deep=1", listener.local_addr().unwrap());
        let client = async {
            let mut session = servers(&config(&url)).unwrap()[0].connect().await.unwrap();
            let item = Item { seq: 1, key: String::new(), value: String::new() };
            [
                session.write("r", &item).await,
                session.write("r", &item).await,
                session.write("r", &item).await,
            ]
        };
        let ((name, received), outcomes) = tokio::join!(serve(listener, &[200, 302, 503]), client);
        assert_eq!(outcomes, [Outcome::Acked, Outcome::Acked, Outcome::Unknown("HTTP 503".to_owned())]);
        assert_eq!(name, "shop.test");
        assert_eq!(received[..2], ["GET /health?deep=1 HTTP/1.1", "host: shop.test"]);
    }

    #[test]
    fn one_string_can_name_several_gateways() {
        let named = servers(&config("https://a.test@10.0.0.2:8443,10.0.0.1:8443/")).unwrap();
        let labels: Vec<&str> = named.iter().map(|server| server.label()).collect();
        assert_eq!(labels, ["10.0.0.2:8443", "10.0.0.1:8443"]);
        for wrong in
            ["http://a@10.0.0.1:1/", "https://10.0.0.1:1/", "https://a@10.0.0.1/", "https://a@10.0.0.1:1"]
        {
            assert!(servers(&config(wrong)).is_err(), "{wrong}");
        }
    }
}
