//! What a gateway's entry point should be, and whether it is (ADR 51).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use muster_model::ids::{HostId, Name};
use muster_model::plan::IPV6_FAILED;
use muster_model::time::Millis;

use crate::kinds::gateway::entry::{Dns, EntrySettings, Floating, FloatingProvider};
use crate::kinds::gateway::{Settings, routes};
use crate::state::command::{Act, Command, CommandKind};
use crate::state::{Entry, Member, State};

/// The entry point of one gateway.
#[derive(Debug, Clone, Copy)]
pub struct EntryPoint<'a> {
    state: &'a State,
    /// The gateway.
    pub name: &'a Name,
    pub settings: &'a Settings,
    /// What is recorded.
    pub entry: &'a Entry,
}

/// Whether this platform is a copy that `muster recover --read-only` created beside the original.
#[must_use]
pub fn is_rehearsal(state: &State) -> bool {
    state.platform_backup.recovered.as_ref().is_some_and(|origin| origin.read_only.is_some())
}

impl<'a> EntryPoint<'a> {
    /// Absent unless this is a gateway that is not being removed.
    #[must_use]
    pub fn of(state: &'a State, name: &Name) -> Option<Self> {
        let (name, row) = state.services.get_key_value(name)?;
        (routes::is_gateway(&row.spec) && row.removing.is_none()).then(|| Self {
            state,
            name,
            settings: Settings::of(&row.spec),
            entry: &row.entry,
        })
    }

    /// Those of all gateways.
    pub fn all(state: &'a State) -> impl Iterator<Item = Self> {
        let gateways = state.services.iter().filter(|(_, row)| routes::is_gateway(&row.spec));
        gateways.filter_map(|(name, _)| Self::of(state, name))
    }

    /// The providers that may be used. A rehearsal has the original's credentials, and must never use them.
    #[must_use]
    pub fn managed(&self) -> Option<&'a EntrySettings> {
        Some(&self.settings.entry).filter(|entry| entry.is_managed() && !is_rehearsal(self.state))
    }

    /// The zone that may be changed.
    #[must_use]
    pub fn dns(&self) -> Option<&'a Dns> {
        self.managed()?.dns.as_ref()
    }

    /// The address that may be moved.
    #[must_use]
    pub fn floating(&self) -> Option<&'a Floating> {
        self.managed()?.floating.as_ref()
    }

    /// The members that their hosts run.
    pub fn members(&self) -> impl Iterator<Item = &'a Member> + use<'a> {
        self.state.members.of(self.name).map(|(_, row)| row).filter(|row| row.is_planned())
    }

    /// The address at which clients reach a host.
    #[must_use]
    pub fn public_address(&self, host: &HostId) -> Option<Ipv4Addr> {
        let host = self.state.hosts.get(host)?;
        let own = if let IpAddr::V4(own) = host.address { Some(own) } else { None };
        self.settings.entry.addresses.get(&host.name).filter(|_| !is_rehearsal(self.state)).copied().or(own)
    }

    /// The addresses that the A records have while all members are healthy.
    #[must_use]
    pub fn all_addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.addresses_of(self.members().map(|row| &row.host))
    }

    /// The addresses that they should have now. Empty until a managed entry point has a ready member.
    #[must_use]
    pub fn addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.managed().map_or_else(|| self.all_addresses(), |_| self.addresses_of(self.entry.hosts.iter()))
    }

    fn addresses_of(&self, hosts: impl Iterator<Item = &'a HostId>) -> BTreeSet<Ipv4Addr> {
        hosts
            .filter_map(|host| self.floating().map(|it| it.address).or_else(|| self.public_address(host)))
            .collect()
    }

    /// The IPv6 addresses at which a host serves the gateway. DNS gets the first.
    #[must_use]
    pub fn ipv6_of(&self, host: &HostId) -> &'a [Ipv6Addr] {
        let host =
            self.state.hosts.get(host).filter(|host| host.conditions.iter().all(|it| it.code != IPV6_FAILED));
        host.filter(|_| self.settings.ipv6).map_or(&[], |host| &host.facts.ipv6)
    }

    /// The addresses that the AAAA records have while all members are healthy.
    #[must_use]
    pub fn all_ipv6(&self) -> BTreeSet<Ipv6Addr> {
        self.members().filter_map(|row| self.ipv6_of(&row.host).first().copied()).collect()
    }

    /// Whether Muster maintains AAAA records. Cloudflare's proxy has its own.
    #[must_use]
    pub fn publishes_ipv6(&self) -> bool {
        self.settings.ipv6 && self.dns().is_some_and(|dns| !dns.is_proxied())
    }

    /// Whether the operator points the routes' names at the hosts' own addresses.
    #[must_use]
    pub fn has_manual_records(&self) -> bool {
        !self.settings.entry.is_managed() && !self.is_proxied() && !self.route_names().is_empty()
    }

    /// The A and AAAA records that the managed names should have now.
    #[must_use]
    pub fn records(&self) -> BTreeSet<IpAddr> {
        let ipv6 = self.entry.hosts.iter().filter_map(|host| self.ipv6_of(host).first().copied());
        let reached =
            ipv6.filter(|address| self.publishes_ipv6() && self.entry.reached.get(address) == Some(&true));
        self.addresses().into_iter().map(IpAddr::V4).chain(reached.map(IpAddr::V6)).collect()
    }

    /// The host names of the routes.
    #[must_use]
    pub fn route_names(&self) -> BTreeSet<&'a str> {
        let all = self.state.spec().into_iter().flat_map(|platform| routes::served_by(platform, self.name));
        all.map(|(_, route)| route.host.as_str()).collect()
    }

    /// The names whose A records Muster manages.
    #[must_use]
    pub fn managed_names(&self) -> BTreeSet<String> {
        let Some(dns) = self.dns() else { return BTreeSet::new() };
        match &dns.names {
            Some(names) => {
                // While a DNS-01 challenge exists below a name, no wildcard matches that name (RFC 4592).
                let is_covered = |route: &&str| {
                    names.iter().filter_map(|it| it.strip_prefix('*')).any(|it| route.ends_with(it))
                };
                self.route_names()
                    .into_iter()
                    .filter(is_covered)
                    .map(str::to_owned)
                    .chain(names.iter().cloned())
                    .collect()
            }
            None => {
                self.route_names().into_iter().filter(|name| dns.contains(name)).map(str::to_owned).collect()
            }
        }
    }

    /// Whether the names resolve to a load balancer or CDN.
    #[must_use]
    pub fn is_proxied(&self) -> bool {
        !self.settings.trusted_proxies.is_empty() || self.dns().is_some_and(Dns::is_proxied)
    }

    /// Whether new clients are confirmed to be sent to [`Entry::hosts`].
    #[must_use]
    pub fn is_in_effect(&self) -> bool {
        let Some(floating) = self.floating() else { return self.entry.published == self.records() };
        self.entry.hosts.first().is_some_and(|holder| {
            let is_routed = matches!(floating.provider, FloatingProvider::Arp { .. })
                || self.entry.assigned.as_ref() == Some(holder);
            is_routed
                && self
                    .state
                    .hosts
                    .get(holder)
                    .is_some_and(|host| host.facts.floating.contains(&floating.address))
        })
    }

    /// Whether the managed names have their records, or an attempt to create them has failed.
    #[must_use]
    pub fn is_published(&self) -> bool {
        let Entry { names, published, dns_problem, .. } = self.entry;
        self.dns().is_none()
            || dns_problem.is_some()
            || published.iter().any(IpAddr::is_ipv4) && self.managed_names().is_subset(names)
    }

    /// The error of the provider that decides which hosts get clients.
    #[must_use]
    pub fn problem(&self) -> Option<&'a str> {
        if self.floating().is_some() { &self.entry.floating_problem } else { &self.entry.dns_problem }
            .as_deref()
    }

    /// How long clients keep using a host after it was withdrawn.
    #[must_use]
    pub fn cache_time(&self) -> Millis {
        let lists_hosts = self.floating().is_none() || self.entry.published.iter().any(IpAddr::is_ipv6);
        self.dns()
            .filter(|_| lists_hosts && (self.problem().is_none() || self.is_in_effect()))
            .map_or(Millis(0), |dns| dns.ttl)
    }

    /// The step that makes this change; absent if it changes nothing.
    pub fn act(&self, change: impl FnOnce(&mut Entry)) -> Option<Act> {
        let mut entry = self.entry.clone();
        change(&mut entry);
        (entry != *self.entry).then(|| Act::Entry(Arc::new(entry)))
    }

    /// The same as a command.
    pub fn command(&self, change: impl FnOnce(&mut Entry)) -> Option<Command> {
        let (service, seen) = (self.name.clone(), self.state.fence(self.name));
        Some(Command::internal(CommandKind::Service { service, seen, acts: vec![self.act(change)?] }))
    }
}
