//! Follows which primary the proxies of a service have elected, so that connections can bypass them (ADR 49).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use muster_model::plan::VirtualAddress;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_millis(500);
const RESPONSE_MAX: u64 = 1_024;

/// A proxy's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vote {
    For(SocketAddrV4),
    /// It has no primary.
    Nobody,
    Silent,
}

/// The health ports of the proxies behind an address.
pub fn voters(link: &VirtualAddress) -> impl Iterator<Item = SocketAddrV4> + '_ {
    link.targets.iter().filter_map(|target| Some(SocketAddrV4::new(*target, link.election.as_ref()?.port)))
}

pub async fn ask(proxy: SocketAddrV4) -> Vote {
    let exchange = async {
        let (mut stream, mut response) = (TcpStream::connect(proxy).await.ok()?, String::new());
        stream.write_all(b"GET /primary HTTP/1.0\r\n\r\n").await.ok()?;
        stream.take(RESPONSE_MAX).read_to_string(&mut response).await.ok()?;
        Some(response.split_once("\r\n\r\n")?.1.parse().map_or(Vote::Nobody, Vote::For))
    };
    timeout(TIMEOUT, exchange).await.ok().flatten().unwrap_or(Vote::Silent)
}

/// The latest votes.
#[derive(Debug, Default)]
pub struct Elections {
    votes: BTreeMap<SocketAddrV4, Vote>,
    /// By service, the last primary on which its proxies agreed.
    primaries: BTreeMap<String, SocketAddrV4>,
}

impl Elections {
    /// Records one round. Returns the servers whose direct sessions must end, because another one was elected.
    pub fn record<'a>(
        &mut self,
        links: impl Iterator<Item = &'a VirtualAddress>,
        votes: Vec<(SocketAddrV4, Vote)>,
    ) -> BTreeSet<Ipv4Addr> {
        self.votes = votes.into_iter().collect();
        let (before, mut deposed) = (std::mem::take(&mut self.primaries), BTreeSet::new());
        for (link, election) in links.filter_map(|link| Some((link, link.election.as_ref()?))) {
            let last = before.get(&link.name).copied();
            let elected = self.sole_primary(link);
            if elected.is_some() && elected != last {
                // After a restart of the agent, any other candidate may have been the primary.
                let others = election.candidates.iter().chain(&last).filter(|other| Some(**other) != elected);
                deposed.extend(others.map(|other| *other.ip()));
            }
            self.primaries.extend(elected.or(last).map(|primary| (link.name.clone(), primary)));
        }
        deposed
    }

    fn votes<'a>(&'a self, link: &'a VirtualAddress) -> impl Iterator<Item = (Ipv4Addr, Vote)> + 'a {
        voters(link).filter_map(|proxy| Some((*proxy.ip(), *self.votes.get(&proxy)?)))
    }

    /// The candidate that has all votes that name a server.
    fn sole_primary(&self, link: &VirtualAddress) -> Option<SocketAddrV4> {
        let mut named = self
            .votes(link)
            .filter_map(|(_, vote)| if let Vote::For(server) = vote { Some(server) } else { None });
        let first = named.next()?;
        (named.all(|other| other == first) && link.election.as_ref()?.candidates.contains(&first))
            .then_some(first)
    }

    /// The primary of all proxies that respond.
    pub fn unanimous(&self, link: &VirtualAddress) -> Option<SocketAddrV4> {
        self.sole_primary(link).filter(|_| self.votes(link).all(|(_, vote)| vote != Vote::Nobody))
    }

    /// The server to which direct sessions can be open.
    pub fn last(&self, link: &VirtualAddress) -> Option<SocketAddrV4> {
        self.primaries.get(&link.name).copied().filter(|_| link.election.is_some())
    }

    /// Whether this proxy routes to a primary.
    pub fn has_primary(&self, link: &VirtualAddress, proxy: Ipv4Addr) -> bool {
        self.votes(link).any(|(voter, vote)| voter == proxy && matches!(vote, Vote::For(_)))
    }
}

#[cfg(test)]
mod tests {
    use muster_model::plan::Election;

    use super::*;

    #[test]
    fn sessions_bypass_the_proxies_while_they_agree_and_end_only_when_the_role_moves() {
        let [old, new, stranger] =
            [1, 2, 3].map(|last| SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, last), 5432));
        let election = Some(Election { port: 8404, candidates: vec![old, new] });
        let (link, mut elections) =
            (VirtualAddress { election, ..super::super::tests::link() }, Elections::default());
        for (votes, direct, closed) in [
            ([Vote::For(old), Vote::For(old)], Some(old), Some(new)),
            ([Vote::For(old), Vote::Silent], Some(old), None),
            ([Vote::For(old), Vote::Nobody], None, None),
            ([Vote::Silent, Vote::Silent], None, None),
            ([Vote::For(stranger), Vote::For(stranger)], None, None),
            ([Vote::For(old), Vote::For(new)], None, None),
            ([Vote::Nobody, Vote::For(new)], None, Some(old)),
            ([Vote::For(new), Vote::For(new)], Some(new), None),
        ] {
            let deposed = elections.record([&link].into_iter(), voters(&link).zip(votes).collect());
            assert_eq!(deposed, closed.iter().map(|server| *server.ip()).collect(), "{votes:?}");
            assert_eq!(elections.unanimous(&link), direct, "{votes:?}");
        }
    }
}
