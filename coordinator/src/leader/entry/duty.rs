//! What the leader does outside the platform for one gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Result;
use muster_core::facts::backends::serves;
use muster_core::facts::entry::{EntryPoint, is_rehearsal};
use muster_core::kinds::gateway::entry::{Dns, FloatingProvider};
use muster_core::state::{Entry, State};
use muster_model::ids::{HostId, Name};
use muster_model::spec::declared_secret;
use muster_runtime::simulated;

use crate::entry::lookup::Resolver;
use crate::entry::{self, Assignment, Records};
use crate::leader::Leader;

const ERROR_LEN_MAX: usize = 400;
/// The wrong addresses that are stored for one name.
const ADDRESSES_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    Publish,
    Assign,
    Check,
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
        right: BTreeSet<IpAddr>,
    },
}

impl Duty {
    pub const ALL: [Self; 3] = [Self::Publish, Self::Assign, Self::Check];

    pub fn wanted(self, state: &State, point: &EntryPoint<'_>) -> Wanted {
        let wanted = match self {
            Self::Publish => records(state, point),
            Self::Assign => assignment(state, point),
            Self::Check => addresses(state, point),
        };
        wanted.unwrap_or(Wanted::Nothing)
    }

    /// A failed lookup says nothing about the records, and is not reported.
    pub fn fail(self, entry: &mut Entry, error: &anyhow::Error) {
        let text = format!("{error:#}")
            .chars()
            .map(|c| if c.is_control() { ' ' } else { c })
            .take(ERROR_LEN_MAX)
            .collect();
        match self {
            Self::Publish => entry.dns_problem = Some(text),
            Self::Assign => entry.floating_problem = Some(text),
            Self::Check => {}
        }
    }

    fn clear(self, entry: &mut Entry) {
        match self {
            Self::Publish => (entry.published, entry.dns_problem) = Default::default(),
            Self::Assign => (entry.assigned, entry.floating_problem) = Default::default(),
            Self::Check => entry.wrong_records.clear(),
        }
    }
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
        addresses: Some(point.addresses()).filter(|addresses| !addresses.is_empty())?,
        names,
    };
    Some(Wanted::Records { version: version(state, &dns.secret), dns, records })
}

fn assignment(state: &State, point: &EntryPoint<'_>) -> Option<Wanted> {
    let (floating, (id, host)) = (point.floating()?, state.hosts.get_key_value(point.entry.hosts.first()?)?);
    let assignment = Assignment {
        platform: state.platform.as_ref()?.name.clone(),
        gateway: point.name.clone(),
        address: floating.address,
        host: host.name.clone(),
        host_address: point.public_address(id).map_or(host.address, IpAddr::V4),
    };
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
    let is_public = !is_rehearsal(state) && !point.is_proxied() && simulated::world().is_none();
    point.members().find(|member| is_public && serves(state, member))?;
    // A query for a name that is about to be created would put its absence into the resolver's cache.
    point.is_published().then_some(())?;
    Some(Wanted::Addresses {
        resolver: point.settings.entry.resolver.clone(),
        names: point.route_names().into_iter().map(str::to_owned).collect(),
        right: point.all_addresses().into_iter().map(IpAddr::V4).collect(),
    })
}

impl Leader {
    pub(super) async fn perform(&self, gateway: &Name, duty: Duty, wanted: &Wanted) -> Result<()> {
        match wanted {
            Wanted::Nothing => self.record_entry(gateway, |entry| duty.clear(entry)).await,
            Wanted::Records { dns, records, .. } => self.publish(gateway, dns, records).await,
            Wanted::Assignment { provider, secret, host, assignment, .. } => {
                entry::assign(provider, self.provider_secret(secret)?.expose(), assignment).await?;
                self.record_entry(gateway, |entry| {
                    (entry.assigned, entry.floating_problem) = (Some(host.clone()), None);
                })
                .await
            }
            Wanted::Addresses { resolver, names, right } => {
                self.check(gateway, resolver.as_deref(), names, right).await
            }
        }
    }

    async fn publish(&self, gateway: &Name, dns: &Dns, records: &Records) -> Result<()> {
        // First, so that a new leader knows what there may be to delete.
        self.record_entry(gateway, |entry| {
            if !records.names.is_subset(&entry.names) {
                entry.names.extend(records.names.iter().cloned());
                entry.published.clear();
            }
        })
        .await?;
        let foreign = entry::publish(dns, self.provider_secret(&dns.secret)?.expose(), records).await?;
        let problem = foreign.first().map(|name| {
            format!(
                "{name} has records that Muster does not own; delete them, or hand its A records over with the record `{} TXT \"{}\"`",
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
        resolver: Option<&str>,
        names: &[String],
        right: &BTreeSet<IpAddr>,
    ) -> Result<()> {
        let (resolver, mut results) = (Resolver::new(resolver).await, BTreeMap::new());
        for name in names {
            let Ok(found) = resolver.addresses(&name.replace('*', "muster-check")).await else { continue };
            let wrong: BTreeSet<IpAddr> = found.difference(right).take(ADDRESSES_MAX).copied().collect();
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
