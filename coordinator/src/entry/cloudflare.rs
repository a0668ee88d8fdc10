//! DNS records at Cloudflare.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_core::kinds::gateway::entry::{Api, Dns};
use muster_core::state::DnsChallenge;
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Refused, Session};
use super::{Conflict, Records, marker};

const TIMEOUT: Duration = Duration::from_secs(10);
const LAST_PAGE: &str = "/result_info/total_pages";
/// The limit of the free plan.
const BATCH_MAX: usize = 200;
/// Refused requests of one kind in one update, after which its other names wait. The rate limit would block failovers too.
const REFUSALS_MAX: usize = 10;
/// The only TTL of a proxied record.
const AUTOMATIC_TTL: u64 = 1;

#[derive(Deserialize)]
struct Named {
    id: String,
    #[serde(deserialize_with = "ascii_name")]
    name: String,
}

#[derive(Deserialize)]
struct Record {
    id: String,
    #[serde(deserialize_with = "ascii_name")]
    name: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    content: String,
    ttl: u64,
    #[serde(default)]
    proxied: bool,
}

/// The API returns international names in Unicode.
fn ascii_name<'de, D: serde::Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let name = String::deserialize(from)?;
    Ok(hickory_proto::rr::Name::from_utf8(&name).map_or(name, |name| name.to_ascii()))
}

/// Requests for one name.
#[derive(Default)]
struct Changes {
    patches: Vec<Value>,
    deletes: Vec<Value>,
    posts: Vec<Value>,
    /// Patches that would change nothing.
    unchanged: Vec<Value>,
}

impl Record {
    fn is_text(&self, name: &str, text: &str) -> bool {
        self.kind == "TXT" && self.name == name && self.content.trim_matches('"') == text
    }

    fn reference(&self) -> Value {
        json!({ "id": self.id })
    }
}

pub struct Zone<'a> {
    session: Session<'a>,
    path: String,
    name: String,
    ttl: u64,
}

impl<'a> Zone<'a> {
    pub async fn find(dns: &Dns, api: &'a Api, token: &'a [u8]) -> Result<Self> {
        let session = Session::new(api, token, TIMEOUT)?;
        // It is not documented in which form the filter takes an international name.
        let filter =
            if dns.zone.contains("xn--") { "per_page=50".to_owned() } else { format!("name={}", dns.zone) };
        let zones: Vec<Named> = session.list(&format!("/zones?{filter}"), "result", LAST_PAGE).await?;
        let zone = zones.iter().find(|zone| zone.name == dns.zone);
        let zone = zone.with_context(|| format!("the token has no access to a zone {}", dns.zone))?;
        Ok(Self {
            session,
            path: format!("/zones/{}/dns_records", zone.id),
            name: dns.zone.clone(),
            ttl: dns.ttl.0 / 1_000,
        })
    }

    async fn records(&self, filter: &str) -> Result<Vec<Record>> {
        self.session.list(&format!("{}?per_page=5000{filter}", self.path), "result", LAST_PAGE).await
    }

    async fn batch(&self, operation: &str, records: &[Value]) -> Result<()> {
        for part in records.chunks(BATCH_MAX) {
            self.session.call(&format!("{}/batch", self.path), Some(&json!({ operation: part }))).await?;
        }
        Ok(())
    }

    fn text(&self, name: &str, text: &str) -> Value {
        json!({ "type": "TXT", "name": name, "content": format!("\"{text}\""), "ttl": self.ttl })
    }

    pub async fn publish(
        &self,
        wanted: &Records,
        proxied: Option<bool>,
        must_write: bool,
    ) -> Result<Vec<Conflict>> {
        let (all, mut conflicts) = (self.records("").await?, Vec::new());
        let (mut patches, mut deletes, mut posts, mut unchanged) = (Vec::new(), Vec::new(), Vec::new(), None);
        for name in wanted.names.union(&wanted.obsolete) {
            let changes = self.changes(&all, (name, wanted), proxied, &mut conflicts);
            for (list, records) in [
                (&mut patches, changes.patches),
                (&mut deletes, changes.deletes),
                (&mut posts, changes.posts),
            ] {
                list.extend((!records.is_empty()).then_some((name, records)));
            }
            unchanged = unchanged.or_else(|| Some((name, vec![changes.unchanged.first()?.clone()])));
        }
        if must_write && patches.is_empty() && deletes.is_empty() && posts.is_empty() {
            patches.extend(unchanged);
        }
        // A returning host matters more than a new name, which begins with its marker.
        posts.sort_by_key(|(_, records)| records[0]["type"] == "TXT");
        let mut refusal = None;
        for (operation, by_name) in [("patches", patches), ("deletes", deletes), ("posts", posts)] {
            refusal = refusal.or(self.send(operation, &by_name).await?);
        }
        refusal.map_or(Ok(conflicts), Err)
    }

    /// One refused record fails its whole batch, so that is repeated name by name. Returns the first refusal.
    async fn send(
        &self,
        operation: &str,
        by_name: &[(&String, Vec<Value>)],
    ) -> Result<Option<anyhow::Error>> {
        let largest = by_name.iter().map(|(_, records)| records.len()).max().unwrap_or(1);
        let mut refusals = Vec::new();
        for part in by_name.chunks((BATCH_MAX / largest).max(1)) {
            let together = Vec::from_iter(part.iter().flat_map(|(_, records)| records.clone()));
            if self.refusal(operation, &together).await?.is_some() {
                for (name, records) in part {
                    if refusals.len() < REFUSALS_MAX {
                        refusals.extend(
                            self.refusal(operation, records).await?.map(|it| it.context((*name).clone())),
                        );
                    }
                }
            }
        }
        Ok(refusals.into_iter().next())
    }

    async fn refusal(&self, operation: &str, records: &[Value]) -> Result<Option<anyhow::Error>> {
        match self.batch(operation, records).await {
            Err(error) if error.downcast_ref().is_some_and(Refused::is_of_request) => Ok(Some(error)),
            other => other.map(|()| None),
        }
    }

    /// An outdated record is changed rather than replaced, so a name is never empty, and a full zone can fail over.
    fn changes(
        &self,
        all: &[Record],
        (name, wanted): (&String, &Records),
        proxied: Option<bool>,
        conflicts: &mut Vec<Conflict>,
    ) -> Changes {
        let of = |kind: &str| Vec::from_iter(all.iter().filter(|it| it.name == *name && it.kind == kind));
        let (marker, mut changes) = (marker(name), Changes::default());
        let own = all.iter().find(|record| record.is_text(&marker, &wanted.owner));
        let present = Vec::from_iter(wanted.sets().flat_map(|(kind, _)| of(&kind.to_string())));
        if !wanted.names.contains(name) {
            changes.deletes.extend(
                own.into_iter().flat_map(|own| present.iter().copied().chain([own])).map(Record::reference),
            );
            return changes;
        }
        let leads_elsewhere = !of("CNAME").is_empty() || *name != self.name && !of("NS").is_empty();
        if leads_elsewhere
            || own.is_none() && (!present.is_empty() || all.iter().any(|record| record.name == marker))
        {
            conflicts.push(Conflict::Foreign(name.clone()));
            return changes;
        }
        let keeps_proxy = proxied.is_none() && present.iter().any(|record| record.proxied);
        conflicts.extend(keeps_proxy.then(|| Conflict::Proxied(name.clone())));
        let proxied = proxied.unwrap_or(keeps_proxy);
        let ttl = if proxied { AUTOMATIC_TTL } else { self.ttl };
        changes.posts.extend(own.is_none().then(|| self.text(&marker, &wanted.owner)));
        for (kind, addresses) in wanted.sets() {
            let has = |record: &Record, address: &IpAddr| record.content.parse() == Ok(*address);
            let (right, mut outdated): (Vec<_>, Vec<_>) = of(&kind.to_string())
                .into_iter()
                .partition(|record| addresses.iter().any(|it| has(record, it)));
            for address in &addresses {
                let mut record = json!({ "type": kind.to_string(), "name": name, "content": address, "ttl": ttl, "proxied": proxied });
                let Some(found) =
                    right.iter().copied().find(|it| has(it, address)).or_else(|| outdated.pop())
                else {
                    changes.posts.push(record);
                    continue;
                };
                record["id"] = json!(found.id);
                let is_same = has(found, address) && (found.ttl, found.proxied) == (ttl, proxied);
                if is_same { &mut changes.unchanged } else { &mut changes.patches }.push(record);
            }
            changes.deletes.extend(outdated.into_iter().map(Record::reference));
        }
        changes
    }

    pub async fn set_challenge(
        &self,
        DnsChallenge { name, value, .. }: &DnsChallenge,
        is_wanted: bool,
    ) -> Result<()> {
        let all = self.records("&type=TXT").await?;
        match (all.iter().find(|record| record.is_text(name, value)), is_wanted) {
            (None, true) => self.batch("posts", &[self.text(name, value)]).await,
            (Some(found), false) => self.batch("deletes", &[found.reference()]).await,
            _ => Ok(()),
        }
    }
}
