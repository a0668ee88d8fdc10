//! DNS queries. They bypass `/etc/hosts`, and tell a missing record from a failed lookup.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::future::join_all;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use muster_runtime::net;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UdpSocket;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(4);
const PORT: u16 = 53;
const ALIASES_MAX: usize = 8;

/// The error that a server responded with.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(ResponseCode);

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

async fn exchange(server: &str, name: &str, kind: RecordType) -> Result<Message> {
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
    ensure!(reply.metadata.id == request.metadata.id, "the response is for another query");
    match reply.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(reply),
        code => Err(Refusal(code).into()),
    }
}

async fn query(server: &str, name: &str, kind: RecordType) -> Result<Vec<RData>> {
    Ok(exchange(server, name, kind)
        .await?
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
    #[must_use]
    pub fn new(server: Option<&str>) -> Self {
        if let Some(server) = server {
            return Self(vec![server.to_owned()]);
        }
        let addresses =
            net::name_servers(|path| std::fs::read_to_string(path).unwrap_or_default()).into_iter();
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

    /// The addresses that a visitor gets. There are none if the resolver fails for this name while it works for the top-level domain,
    /// as it does for a zone with expired DNSSEC signatures or without a working name server.
    ///
    /// # Errors
    /// The resolver itself may be at fault.
    pub async fn visible_addresses(&self, name: &str) -> Result<BTreeSet<IpAddr>> {
        match self.addresses(name).await {
            Err(error) if matches!(error.downcast_ref(), Some(Refusal(ResponseCode::ServFail))) => {
                let top = name.trim_end_matches('.').rsplit('.').next().unwrap_or(name);
                self.lookup(top, RecordType::SOA).await.map(|_| BTreeSet::new())
            }
            found => found,
        }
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

    /// The servers of a zone that respond. A firewall may admit queries only to the resolver, which then counts if it has the zone.
    pub async fn authorities(&self, zone: &str) -> Authorities {
        let mut listed = Vec::new();
        for server in self.lookup(zone, RecordType::NS).await.unwrap_or_default() {
            let addresses = self.lookup(&server.to_string(), RecordType::A).await.unwrap_or_default();
            listed.extend(addresses.iter().map(|address| format!("{address}:{PORT}")));
        }
        for mut servers in [listed, self.0.clone()] {
            let mut replies = join_all(servers.iter().map(|server| exchange(server, zone, RecordType::SOA)))
                .await
                .into_iter();
            servers.retain(|_| {
                replies.next().and_then(Result::ok).is_some_and(|reply| reply.metadata.authoritative)
            });
            if !servers.is_empty() {
                return Authorities(servers);
            }
        }
        Authorities(Vec::new())
    }
}

/// Authoritative name servers. Unlike a resolver, they do not cache the absence of a record that is about to arrive.
pub struct Authorities(Vec<String>);

impl Authorities {
    /// Whether none responds, so that [`Self::check`] proves nothing.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks that each server has this TXT value, or without one, an A record.
    ///
    /// # Errors
    /// One responds without it.
    pub async fn check(&self, name: &str, text: Option<&str>) -> Result<()> {
        let kind = if text.is_some() { RecordType::TXT } else { RecordType::A };
        let is_it = |data: &RData| {
            text.is_none_or(|text| matches!(data, RData::TXT(it) if it.txt_data.concat() == text.as_bytes()))
        };
        for server in &self.0 {
            let found = query(server, name, kind).await.ok();
            ensure!(
                found.is_none_or(|found| found.iter().any(is_it)),
                "{server} does not have the {kind} record {name}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::MessageType;

    use super::*;

    #[tokio::test]
    async fn only_an_authoritative_server_is_asked_for_a_new_record() {
        for is_authoritative in [false, true] {
            let (socket, mut asked) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), Vec::new());
            let resolver = Resolver::new(Some(&socket.local_addr().unwrap().to_string()));
            let serve_nothing = async {
                let mut buffer = [0; 512];
                while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                    let mut message = Message::from_vec(&buffer[..length]).unwrap();
                    asked.push(message.queries[0].to_string());
                    (message.metadata.message_type, message.metadata.authoritative) =
                        (MessageType::Response, is_authoritative);
                    socket.send_to(&message.to_vec().unwrap(), client).await.unwrap();
                }
            };
            let result = tokio::select! {
                result = async { resolver.authorities("example.test").await.check("new.example.test", None).await } => result,
                () = serve_nothing => unreachable!(),
            };
            assert_eq!([result.is_err(), asked.concat().contains("new.")], [is_authoritative; 2]);
        }
    }
}
