//! DNS queries. They bypass `/etc/hosts`, and tell a missing record from a failed lookup.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use muster_core::state::DnsChallenge;
use muster_runtime::net;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UdpSocket;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(4);
const PORT: u16 = 53;
const ALIASES_MAX: usize = 8;

pub(super) fn absolute(name: &str) -> Result<Name> {
    Ok(Name::from_ascii(format!("{}.", name.trim_end_matches('.')))?)
}

pub(super) async fn over_tcp(server: &str, message: &[u8]) -> Result<Vec<u8>> {
    let exchange = async {
        let mut stream = net::connect(server, TIMEOUT).await?;
        stream.write_all(&[&u16::try_from(message.len())?.to_be_bytes(), message].concat()).await?;
        let mut reply = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut reply).await?;
        Ok(reply)
    };
    timeout(TIMEOUT, exchange)
        .await
        .context("no response in time")
        .flatten()
        .with_context(|| format!("request to {server}"))
}

async fn query(server: &str, name: &str, kind: RecordType) -> Result<Vec<RData>> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    let bytes = request.add_query(Query::query(absolute(name)?, kind)).to_vec()?;
    let (socket, mut buffer) = (
        UdpSocket::bind(if server.starts_with('[') { "[::]:0" } else { "0.0.0.0:0" }).await?,
        vec![0; 1_500],
    );
    socket.connect(server).await?;
    socket.send(&bytes).await?;
    let length = timeout(TIMEOUT, socket.recv(&mut buffer)).await.context("no response in time")??;
    let mut reply = Message::from_vec(&buffer[..length])?;
    if reply.metadata.truncation {
        reply = Message::from_vec(&over_tcp(server, &bytes).await?)?;
    }
    let code = reply.metadata.response_code;
    ensure!(
        reply.metadata.id == request.metadata.id
            && matches!(code, ResponseCode::NoError | ResponseCode::NXDomain),
        "{code}"
    );
    Ok(reply
        .answers
        .into_iter()
        .filter(|record| record.record_type() == kind)
        .map(|record| record.data)
        .collect())
}

/// Recursive name servers.
pub struct Resolver(Vec<String>);

impl Resolver {
    /// This server, or else those of the host.
    pub async fn new(server: Option<&str>) -> Self {
        if let Some(server) = server {
            return Self(vec![server.to_owned()]);
        }
        let text = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
        let addresses = text
            .lines()
            .filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok());
        Self(addresses.map(|address| SocketAddr::new(address, PORT).to_string()).collect())
    }

    async fn lookup(&self, name: &str, kind: RecordType) -> Result<Vec<RData>> {
        let mut result = Err(anyhow!("the host has no name server; set `entry.resolver`"));
        for server in &self.0 {
            result =
                query(server, name, kind).await.with_context(|| format!("cannot look up {name} at {server}"));
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// The A and AAAA records of a name.
    ///
    /// # Errors
    /// A lookup failed.
    pub async fn addresses(&self, name: &str) -> Result<BTreeSet<IpAddr>> {
        let (four, six) =
            tokio::try_join!(self.lookup(name, RecordType::A), self.lookup(name, RecordType::AAAA))?;
        Ok(four.iter().chain(&six).filter_map(RData::ip_addr).collect())
    }

    /// The name at the end of a chain of CNAME records.
    ///
    /// # Errors
    /// A lookup failed.
    pub async fn canonical(&self, mut name: String) -> Result<String> {
        for _ in 0..ALIASES_MAX {
            let Some(RData::CNAME(target)) = self.lookup(&name, RecordType::CNAME).await?.pop() else {
                break;
            };
            name = target.0.to_ascii().trim_end_matches('.').to_ascii_lowercase();
        }
        Ok(name)
    }

    /// Checks that every authoritative server of the zone that responds has a challenge.
    ///
    /// # Errors
    /// One lacks it, or none responds and the resolver lacks it.
    pub async fn check_served(&self, zone: &str, challenge: &DnsChallenge) -> Result<()> {
        let is_value = |data: &RData| matches!(data, RData::TXT(text) if text.txt_data.concat() == challenge.value.as_bytes());
        let mut is_confirmed = false;
        for server in self.lookup(zone, RecordType::NS).await? {
            for address in self.lookup(&server.to_string(), RecordType::A).await? {
                let Ok(found) = query(&format!("{address}:{PORT}"), &challenge.name, RecordType::TXT).await
                else {
                    continue;
                };

                ensure!(
                    found.iter().any(is_value),
                    "{server} does not have the TXT record {}",
                    challenge.name
                );
                is_confirmed = true;
            }
        }
        // A firewall may admit queries only to the resolver.
        ensure!(
            is_confirmed || self.lookup(&challenge.name, RecordType::TXT).await?.iter().any(is_value),
            "no name server of {zone} responds, and the resolver lacks the TXT record"
        );
        Ok(())
    }
}
