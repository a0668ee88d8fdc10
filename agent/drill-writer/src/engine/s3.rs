//! S3: one object per item, written sequentially. Its content is derived from the item's value and verified in full.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use async_trait::async_trait;
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::Request;
use http_body_util::{BodyExt, Full};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::wire::{self, Wire};
use super::{Engine, Item, Outcome, ReadBack, SCRATCH_SLOTS, Session};
use crate::config::Config;
use crate::secured;

const WRITE_TIMEOUT: Duration = Duration::from_millis(2_000);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const REGION: &str = "us-east-1";
/// Size of an object in bytes.
const OBJECT: usize = 16 * 1024;
/// Concurrent connections for reading back.
const READERS: usize = 16;
/// Attempts to read an object. A server that has just started may report an existing one as missing.
const READS: usize = 5;
const BETWEEN_READS: Duration = Duration::from_secs(1);

/// The servers of all connection strings: `http://USER:KEY@HOST:PORT[,HOST:PORT...]/BUCKET`, or `https://` with
/// `ca_bundle=FILE`.
pub fn servers(config: &Config) -> anyhow::Result<Vec<Box<dyn Engine>>> {
    let mut servers: Vec<Box<dyn Engine>> = Vec::new();
    for url in &config.endpoints {
        let (url, ca) = secured::take(url, "ca_bundle");
        let (scheme, rest) = url.split_once("://").context("invalid connection string: not a URL")?;
        let tls = match (scheme, ca) {
            ("http", None) => None,
            ("https", Some(ca)) => Some(TlsConnector::from(Arc::new(secured::trusting(Path::new(&ca))?))),
            _ => bail!("TLS requires both https:// and ca_bundle"),
        };
        let (login, rest) = rest
            .split_once('@')
            .context("invalid connection string: expected http://USER:KEY@HOSTS/BUCKET")?;
        let (user, key) = login.split_once(':').context("invalid connection string: no secret key")?;
        let (hosts, bucket) = rest.split_once('/').context("invalid connection string: no bucket")?;
        let bucket = bucket.trim_end_matches('?');
        for host in wire::addresses(hosts)? {
            servers.push(Box::new(Server {
                address: host.to_owned(),
                user: user.to_owned(),
                key: key.to_owned(),
                bucket: bucket.to_owned(),
                tls: tls.clone(),
            }));
        }
    }
    Ok(servers)
}

/// One server, with a login and a bucket.
#[derive(Clone)]
struct Server {
    address: String,
    user: String,
    key: String,
    bucket: String,
    tls: Option<TlsConnector>,
}

impl Server {
    async fn open(&self) -> Result<Connection, String> {
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        let wire = Wire::open(&self.address, self.tls.as_ref().map(|tls| (tls, host))).await?;
        Ok(Connection { server: self.clone(), wire })
    }
}

#[async_trait(?Send)]
impl Engine for Server {
    fn label(&self) -> &str {
        &self.address
    }

    async fn connect(&self) -> Result<Box<dyn Session>, String> {
        Ok(Box::new(self.open().await?))
    }
}

struct Connection {
    server: Server,
    wire: Wire,
}

impl Connection {
    async fn call(&mut self, method: &str, key: &str, body: Vec<u8>) -> Result<(u16, Vec<u8>), String> {
        let path = format!("/{}/{key}", self.server.bucket);
        let request = self.signed(method, &path, body)?;
        let response = self.wire.send(request).await?;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.map_err(|error| error.to_string())?;
        Ok((status, body.to_bytes().to_vec()))
    }

    fn signed(&self, method: &str, path: &str, body: Vec<u8>) -> Result<Request<Full<Bytes>>, String> {
        let Server { address, user, key, tls, .. } = &self.server;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let identity = Credentials::new(user, key, None, None, "writer").into();
        let mut settings = SigningSettings::default();
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        let parameters = v4::SigningParams::builder()
            .identity(&identity)
            .region(REGION)
            .name("s3")
            .time(SystemTime::now())
            .settings(settings)
            .build()
            .map_err(|error| error.to_string())?
            .into();
        let url = format!("{scheme}://{address}{path}");
        let headers = std::iter::once(("host", address.as_str()));
        let signable = SignableRequest::new(method, url, headers, SignableBody::Bytes(&body))
            .map_err(|error| error.to_string())?;
        let signed = sign(signable, &parameters).map_err(|error| error.to_string())?;
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", address)
            .body(Full::new(Bytes::from(body.clone())))
            .map_err(|error| error.to_string())?;
        signed.into_parts().0.apply_to_request_http1x(&mut request);
        Ok(request)
    }
}

/// The content of an item's object.
fn content(item: &Item) -> Vec<u8> {
    item.value.bytes().cycle().take(OBJECT).collect()
}

/// The result of reading one object.
enum Read {
    Value(String),
    Absent,
    /// 503: too few of the drives that hold it are online.
    Unavailable,
    Failed(String),
}

async fn read(server: &Server, item: &Item) -> Read {
    let ask = async { server.open().await?.call("GET", &item.key, Vec::new()).await };
    match timeout(READ_TIMEOUT, ask).await {
        Ok(Ok((200, body))) if body == content(item) => Read::Value(item.value.clone()),
        Ok(Ok((200, body))) => Read::Value(format!("{} bytes of unexpected content", body.len())),
        Ok(Ok((404, _))) => Read::Absent,
        Ok(Ok((503, _))) => Read::Unavailable,
        Ok(Ok((status, body))) => Read::Failed(format!("{}: {}", item.key, error_text(status, &body))),
        Ok(Err(error)) => Read::Failed(format!("{}: {error}", item.key)),
        Err(_) => Read::Failed(format!("{}: read timed out after {READ_TIMEOUT:?}", item.key)),
    }
}

/// Reads each item once, over several connections.
async fn read_all(server: &Server, items: &[Item]) -> BTreeMap<u64, Read> {
    let reads = stream::iter(items).map(|item| async move { (item.seq, read(server, item).await) });
    reads.buffer_unordered(READERS).collect().await
}

#[async_trait(?Send)]
impl Session for Connection {
    async fn write(&mut self, _run: &str, item: &Item) -> Outcome {
        match timeout(WRITE_TIMEOUT, self.call("PUT", &item.key, content(item))).await {
            Err(_) => Outcome::Unknown(format!("no response within {WRITE_TIMEOUT:?}")),
            Ok(Err(why)) => Outcome::Unknown(why),
            Ok(Ok((200, _))) => Outcome::Acked,
            Ok(Ok((status, body))) => Outcome::Unknown(error_text(status, &body)),
        }
    }

    async fn write_scratch(&mut self, slot: u8, value: &[u8]) -> Result<(), String> {
        match self.call("PUT", &format!("muster-drill-load/{slot}"), value.to_vec()).await? {
            (200, _) => Ok(()),
            (status, body) => Err(error_text(status, &body)),
        }
    }

    async fn remove_scratch(&mut self) -> Result<(), String> {
        for slot in 0..SCRATCH_SLOTS {
            self.call("DELETE", &format!("muster-drill-load/{slot}"), Vec::new()).await?;
        }
        Ok(())
    }

    async fn present(&mut self, run: &str, items: &[Item]) -> Result<BTreeMap<u64, String>, String> {
        let found = self.read_back(run, items).await?;
        match found.unavailable.len() {
            0 => Ok(found.present),
            count => Err(format!("{count} objects are unavailable")),
        }
    }

    /// Retries the missing items in rounds. Retrying each in turn would take an hour for a thousand failed writes.
    async fn read_back(&mut self, _run: &str, items: &[Item]) -> Result<ReadBack, String> {
        let mut reads = read_all(&self.server, items).await;
        for _ in 1..READS {
            let is_missing = |item: &&Item| !matches!(reads.get(&item.seq), Some(Read::Value(_)));
            let again: Vec<Item> = items.iter().filter(is_missing).cloned().collect();
            if again.is_empty() {
                break;
            }
            sleep(BETWEEN_READS).await;
            reads.extend(read_all(&self.server, &again).await);
        }
        let mut found = ReadBack::default();
        for (seq, read) in reads {
            match read {
                Read::Value(value) => found.present.extend([(seq, value)]),
                Read::Unavailable => found.unavailable.extend([seq]),
                Read::Absent => {}
                Read::Failed(why) => return Err(why),
            }
        }
        Ok(found)
    }
}

/// Status and code of an S3 error.
fn error_text(status: u16, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let code = code.map_or_else(String::new, |(code, _)| code.chars().take(100).collect());
    format!("{status} {code}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_string_can_name_several_servers() {
        let config = |url: &str| Config {
            engine: "s3".to_owned(),
            endpoints: vec![url.to_owned()],
            run: "r".to_owned(),
            ledger: "/data/ledger".into(),
            listen: None,
            writes_per_second: 20,
            load: None,
            any_server: false,
        };
        let named = servers(&config("http://app:k@10.0.0.1:9000,10.0.0.2:9000/photos")).unwrap();
        let labels: Vec<&str> = named.iter().map(|server| server.label()).collect();
        assert_eq!(labels, ["10.0.0.1:9000", "10.0.0.2:9000"]);
        for wrong in [
            "http://10.0.0.1:9000/b",
            "http://app@10.0.0.1:9000/b",
            "http://a:k@10.0.0.1/b",
            "ftp://x",
            "https://a:k@10.0.0.1:1/b",
        ] {
            assert!(servers(&config(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn content_is_derived_from_the_item() {
        let item = |value: &str| Item { seq: 1, key: "r/1".to_owned(), value: value.to_owned() };
        assert_eq!(content(&item("ab")).len(), OBJECT);
        assert_ne!(content(&item("ab")), content(&item("ac")));
    }
}
