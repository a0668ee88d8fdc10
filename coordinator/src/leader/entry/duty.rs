//! What the leader does outside the platform for one gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use anyhow::{Result, ensure};
use muster_core::facts::backends::serves;
use muster_core::facts::entry::{EntryPoint, is_rehearsal};
use muster_core::kinds::gateway::entry::{Api, Dns, FloatingProvider};
use muster_core::state::format::FORMAT_5;
use muster_core::state::{Entry, State};
use muster_model::ids::{HostId, Name};
use muster_model::spec::declared_secret;
use muster_runtime::simulated;

use super::{probe, propagation};
use crate::entry::lookup::Resolver;
use crate::entry::{self, Assignment, Conflict, Records};
use crate::leader::Leader;

const ERROR_LEN_MAX: usize = 400;
/// The wrong addresses that are stored for one name.
const ADDRESSES_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    Publish,
    Assign,
    Check,
    /// Finds the hosts to which the address could not be assigned.
    Rehearse,
    Probe,
}

/// The inputs of a duty. It runs at once when they change, so they include the version of the provider's secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    Nothing,
    Records {
        dns: Dns,
        records: Records,
        version: Option<u64>,
    },
    Assignment {
        provider: FloatingProvider,
        secret: Name,
        version: Option<u64>,
        host: HostId,
        assignment: Assignment,
    },
    Addresses {
        resolver: Option<String>,
        names: Vec<String>,
        /// Absent behind a proxy, whose addresses are unknown. A name then only needs a record.
        right: Option<BTreeSet<IpAddr>>,
        /// The managed zone, and the names in it that Muster has published.
        managed: Option<(String, Vec<String>)>,
    },
    Candidates {
        api: Api,
        secret: Name,
        version: Option<u64>,
        hosts: Vec<HostId>,
        assignments: Vec<Assignment>,
    },
    Ipv6 {
        port: u16,
        serving: BTreeSet<Ipv6Addr>,
        all: BTreeSet<Ipv6Addr>,
    },
}

impl Duty {
    pub const ALL: [Self; 5] = [Self::Publish, Self::Assign, Self::Check, Self::Rehearse, Self::Probe];

    pub fn wanted(self, state: &State, point: &EntryPoint<'_>) -> Wanted {
        let wanted = match self {
            Self::Publish => records(state, point),
            Self::Assign => assignment(state, point),
            Self::Check => addresses(state, point),
            Self::Rehearse => candidates(state, point),
            Self::Probe => ipv6(state, point),
        };
        wanted.unwrap_or(Wanted::Nothing)
    }

    /// A failed lookup says nothing about the records, and is not reported.
    pub fn fail(self, entry: &mut Entry, error: &anyhow::Error) {
        let text = one_line(&format!("{error:#}"));
        match self {
            Self::Publish => entry.dns_problem = Some(text),
            Self::Assign => entry.floating_problem = Some(text),
            Self::Check | Self::Rehearse | Self::Probe => {}
        }
    }

    fn clear(self, entry: &mut Entry) {
        match self {
            Self::Publish => (entry.published, entry.dns_problem) = Default::default(),
            Self::Assign => (entry.assigned, entry.floating_problem) = Default::default(),
            Self::Check => entry.wrong_records.clear(),
            Self::Rehearse => entry.unfit.clear(),
            Self::Probe => entry.reached.clear(),
        }
    }
}

fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(ERROR_LEN_MAX).collect()
}

fn version(state: &State, secret: &Name) -> Option<u64> {
    state.secrets.get(&declared_secret(secret)).map(|row| row.version)
}

fn records(state: &State, point: &EntryPoint<'_>) -> Option<Wanted> {
    let (dns, names) = (point.dns()?.clone(), point.managed_names());
    let records = Records {
        // Not the platform's id, so that a platform that was recovered from its backups owns the same names.
        owner: format!("muster={}/{}", state.platform.as_ref()?.name, point.name),
        obsolete: point.entry.names.difference(&names).filter(|name| dns.contains(name)).cloned().collect(),
        addresses: Some(point.records()).filter(|addresses| addresses.iter().any(IpAddr::is_ipv4))?,
        owns_ipv6: point.publishes_ipv6() || point.entry.published.iter().any(IpAddr::is_ipv6),
        names,
    };
    Some(Wanted::Records { version: version(state, &dns.secret), dns, records })
}

fn assignment_to(state: &State, point: &EntryPoint<'_>, id: &HostId) -> Option<Assignment> {
    let host = state.hosts.get(id)?;
    Some(Assignment {
        platform: state.platform.as_ref()?.name.clone(),
        gateway: point.name.clone(),
        address: point.floating()?.address,
        host: host.name.clone(),
        host_address: point.public_address(id).map_or(host.address, IpAddr::V4),
    })
}

fn candidates(state: &State, point: &EntryPoint<'_>) -> Option<Wanted> {
    let floating = point.floating().filter(|_| state.format >= FORMAT_5)?;
    let (FloatingProvider::Hetzner(api), Some(secret)) = (floating.provider.clone(), floating.secret.clone())
    else {
        return None;
    };
    let (hosts, assignments) = point
        .members()
        .filter_map(|row| Some((row.host.clone(), assignment_to(state, point, &row.host)?)))
        .unzip();
    Some(Wanted::Candidates { api, version: version(state, &secret), secret, hosts, assignments })
}

fn ipv6(state: &State, point: &EntryPoint<'_>) -> Option<Wanted> {
    let serving =
        point.members().filter(|row| serves(state, row)).filter_map(|row| point.ipv6_of(&row.host).first());
    let port = point.settings.https_port;
    let all = point.all_ipv6();
    let is_listed = point.publishes_ipv6() || point.has_manual_records() && !all.is_empty();
    is_listed.then(|| Wanted::Ipv6 { port, serving: serving.copied().collect(), all })
}

fn assignment(state: &State, point: &EntryPoint<'_>) -> Option<Wanted> {
    let (floating, id) = (point.floating()?, point.entry.hosts.first()?);
    let assignment = assignment_to(state, point, id)?;
    let (provider, secret) = (floating.provider.clone(), floating.secret.clone()?);
    Some(Wanted::Assignment {
        provider,
        version: version(state, &secret),
        secret,
        host: id.clone(),
        assignment,
    })
}

fn addresses(state: &State, point: &EntryPoint<'_>) -> Option<Wanted> {
    let is_public = !is_rehearsal(state) && simulated::world().is_none();
    point.members().find(|member| is_public && serves(state, member))?;
    // A query for a name that is about to be created would put its absence into the resolver's cache.
    point.is_published().then_some(())?;
    let ipv6 = point.members().flat_map(|row| point.ipv6_of(&row.host)).copied().map(IpAddr::V6);
    Some(Wanted::Addresses {
        managed: point
            .dns()
            .filter(|_| point.entry.dns_problem.is_none())
            .map(|dns| (dns.zone.clone(), Vec::from_iter(point.managed_names()))),
        resolver: point.settings.entry.resolver.clone(),
        names: point.route_names().into_iter().map(str::to_owned).collect(),
        right: (!point.is_proxied())
            .then(|| point.all_addresses().into_iter().map(IpAddr::V4).chain(ipv6).collect()),
    })
}

impl Leader {
    /// `is_untried` holds until it has succeeded with these inputs.
    pub(super) async fn perform(
        &self,
        gateway: &Name,
        duty: Duty,
        wanted: &Wanted,
        is_untried: bool,
    ) -> Result<()> {
        match wanted {
            Wanted::Nothing => self.record_entry(gateway, |entry| duty.clear(entry)).await,
            Wanted::Records { dns, records, .. } => self.publish(gateway, dns, records, is_untried).await,
            Wanted::Assignment { provider, secret, host, assignment, .. } => {
                entry::assign(provider, self.provider_secret(secret)?.expose(), assignment).await?;
                self.record_entry(gateway, |entry| {
                    (entry.assigned, entry.floating_problem) = (Some(host.clone()), None);
                })
                .await
            }
            Wanted::Addresses { resolver, names, right, managed } => {
                let resolver = Resolver::new(resolver.as_deref());
                if let Some((zone, published)) = managed.as_ref().filter(|_| is_untried) {
                    // The resolver would cache the absence of a new name. One that does not appear is reported.
                    propagation::wait(&resolver, zone, (published, None), false).await.ok();
                }
                self.check(gateway, &resolver, names, right.as_ref()).await
            }
            Wanted::Candidates { api, secret, hosts, assignments, .. } => {
                let found =
                    entry::obstacles(api, self.provider_secret(secret)?.expose(), assignments, is_untried)
                        .await?;
                let unfit: BTreeMap<_, _> = hosts
                    .iter()
                    .zip(found)
                    .filter_map(|(host, why)| Some((host.clone(), one_line(&why?))))
                    .collect();
                self.record_entry(gateway, |entry| entry.unfit.clone_from(&unfit)).await?;
                ensure!(unfit.len() < hosts.len(), "no host can take the address");
                Ok(())
            }
            Wanted::Ipv6 { port, serving, all } => {
                let found = probe::reach(serving, *port).await;
                self.record_entry(gateway, |entry| {
                    entry.reached.retain(|address, _| all.contains(address));
                    for address in serving {
                        let is_reached =
                            found.get(address).or_else(|| entry.reached.get(address)) == Some(&true);
                        entry.reached.insert(*address, is_reached);
                    }
                })
                .await
            }
        }
    }

    async fn publish(&self, gateway: &Name, dns: &Dns, records: &Records, must_write: bool) -> Result<()> {
        // First, so that a new leader knows what there may be to delete.
        self.record_entry(gateway, |entry| {
            if !records.names.is_subset(&entry.names) {
                entry.names.extend(records.names.iter().cloned());
                entry.published.retain(IpAddr::is_ipv6);
            }
        })
        .await?;
        let conflicts =
            entry::publish(dns, self.provider_secret(&dns.secret)?.expose(), records, must_write).await?;
        let problem = conflicts.first().map(|conflict| match conflict {
            Conflict::Proxied(name) => format!("{name} stays behind Cloudflare's proxy until you set `proxied` to true or false"),
            Conflict::Foreign(name) => format!(
                "{name} has records that Muster does not own; delete them, or hand its address records over with the record `{} TXT \"{}\"`",
                entry::marker(name),
                records.owner
            )
        });
        self.record_entry(gateway, |entry| {
            (entry.names, entry.published, entry.dns_problem) =
                (records.names.clone(), records.addresses.clone(), problem.clone());
        })
        .await?;
        if let Err(error) = self.remove_expired_challenges(gateway, dns).await {
            tracing::warn!(%gateway, %error, "cannot remove expired DNS challenges");
        }
        Ok(())
    }

    async fn check(
        &self,
        gateway: &Name,
        resolver: &Resolver,
        names: &[String],
        right: Option<&BTreeSet<IpAddr>>,
    ) -> Result<()> {
        let mut results = BTreeMap::new();
        for name in names {
            let Ok(found) = resolver.visible_addresses(&name.replace('*', "muster-check")).await else {
                continue;
            };
            let wrong: BTreeSet<IpAddr> =
                found.difference(right.unwrap_or(&found)).take(ADDRESSES_MAX).copied().collect();
            results.insert(name, (found.is_empty() || !wrong.is_empty()).then_some(wrong));
        }
        self.record_entry(gateway, |entry| {
            entry.wrong_records.retain(|name, _| names.contains(name));
            for (name, wrong) in &results {
                match wrong {
                    Some(wrong) => drop(entry.wrong_records.insert((*name).clone(), wrong.clone())),
                    None => entry.corrections += u64::from(entry.wrong_records.remove(*name).is_some()),
                }
            }
        })
        .await
    }
}
