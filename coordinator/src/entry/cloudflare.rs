//! DNS records at Cloudflare.

use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_core::kinds::gateway::entry::{Api, Dns};
use muster_core::state::DnsChallenge;
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::Session;
use super::{Records, marker};

const TIMEOUT: Duration = Duration::from_secs(10);
const LAST_PAGE: &str = "/result_info/total_pages";
/// The limit of the free plan.
const BATCH_MAX: usize = 200;
/// The only TTL of a proxied record.
const AUTOMATIC_TTL: u64 = 1;

#[derive(Deserialize)]
struct Named {
    id: String,
    name: String,
}

#[derive(Deserialize)]
struct Record {
    id: String,
    name: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    content: String,
    ttl: u64,
    #[serde(default)]
    proxied: bool,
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
    ttl: u64,
}

impl<'a> Zone<'a> {
    pub async fn find(dns: &Dns, api: &'a Api, token: &'a [u8]) -> Result<Self> {
        let session = Session::new(api, token, TIMEOUT)?;
        let zones: Vec<Named> =
            session.list(&format!("/zones?name={}", dns.zone), "result", LAST_PAGE).await?;
        let zone = zones.iter().find(|zone| zone.name == dns.zone);
        let zone = zone.with_context(|| format!("the token has no access to a zone {}", dns.zone))?;
        Ok(Self { session, path: format!("/zones/{}/dns_records", zone.id), ttl: dns.ttl.0 / 1_000 })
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

    pub async fn publish(&self, wanted: &Records, proxied: bool) -> Result<Vec<String>> {
        let (all, ttl) = (self.records("").await?, if proxied { AUTOMATIC_TTL } else { self.ttl });
        let (mut posts, mut patches, mut deletes, mut foreign) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for name in wanted.names.union(&wanted.obsolete) {
            let (marker, mut present) = (
                marker(name),
                all.iter().filter(|it| it.name == *name && it.kind == "A").collect::<Vec<_>>(),
            );
            let own = all.iter().find(|record| record.is_text(&marker, &wanted.owner));
            if !wanted.names.contains(name) {
                deletes.extend(
                    own.into_iter()
                        .flat_map(|own| present.iter().copied().chain([own]))
                        .map(Record::reference),
                );
                continue;
            }
            let is_alias = all.iter().any(|record| record.name == *name && record.kind == "CNAME");
            if is_alias
                || own.is_none() && (!present.is_empty() || all.iter().any(|record| record.name == marker))
            {
                foreign.push(name.clone());
                continue;
            }
            posts.extend(own.is_none().then(|| self.text(&marker, &wanted.owner)));
            for content in wanted.addresses.iter().map(ToString::to_string) {
                let mut record =
                    json!({ "type": "A", "name": name, "content": content, "ttl": ttl, "proxied": proxied });
                match present.extract_if(.., |it| it.content == content).next() {
                    None => posts.push(record),
                    Some(found) if (found.ttl, found.proxied) == (ttl, proxied) => {}
                    Some(found) => {
                        record["id"] = json!(found.id);
                        patches.push(record);
                    }
                }
            }
            deletes.extend(present.into_iter().map(Record::reference));
        }
        // One batch would delete first, and its changes propagate one by one, so a name could be empty for a moment.
        for (operation, records) in [("posts", posts), ("patches", patches), ("deletes", deletes)] {
            self.batch(operation, &records).await?;
        }
        Ok(foreign)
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
