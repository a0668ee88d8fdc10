//! DNS records against a fake of Cloudflare.

use std::net::IpAddr;

use anyhow::Result;
use muster_core::kinds::gateway::entry::{Dns, DnsProvider};
use muster_core::state::DnsChallenge;
use muster_model::ids::Name;
use muster_model::time::{Millis, Timestamp};
use serde_json::{Value, json};

use super::fake::{Fake, Fault, Provider, TOKEN, page};
use crate::entry::{self, Conflict, Records};

const MARKER: &str = "_muster.www TXT \"muster=shop/edge\"";

#[derive(Default)]
struct Zone {
    records: Vec<Value>,
    last_id: u64,
    /// How often a name lost its last A record. The changes of a batch propagate one by one.
    emptied: usize,
    /// The most records that it may have.
    quota: Option<usize>,
}

impl Zone {
    /// Each line is `NAME TYPE CONTENT`, with a name relative to the zone.
    fn of(lines: &[&str]) -> Self {
        let mut zone = Self::default();
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            zone.add(json!({ "name": full(words[0]), "type": words[1], "content": words[2], "ttl": 60 }));
        }
        zone
    }

    fn add(&mut self, mut record: Value) {
        self.last_id += 1;
        record["id"] = json!(self.last_id.to_string());
        self.records.push(record);
    }

    fn take(&mut self, record: &Value) -> Value {
        let at = self.records.iter().position(|it| it["id"] == record["id"]).unwrap();
        self.records.remove(at)
    }

    fn batch(&mut self, request: &Value) -> Result<(), u16> {
        let [deletes, patches, posts] =
            ["deletes", "patches", "posts"].map(|key| request[key].as_array().cloned().unwrap_or_default());
        let is_delegated =
            |new: &Value| self.records.iter().any(|it| it["type"] == "NS" && it["name"] == new["name"]);
        let is_full =
            self.quota.is_some_and(|quota| self.records.len() + posts.len() > quota + deletes.len());
        if deletes.len() + patches.len() + posts.len() > 200 || is_full || posts.iter().any(is_delegated) {
            return Err(400);
        }
        for record in deletes {
            let gone = self.take(&record);
            let is_left = self.records.iter().any(|it| it["type"] == "A" && it["name"] == gone["name"]);
            self.emptied += usize::from(gone["type"] == "A" && !is_left);
        }
        for record in patches {
            self.take(&record);
            self.records.push(record);
        }
        for record in posts {
            self.add(record);
        }
        Ok(())
    }
}

impl Provider for Zone {
    const NAME: &'static str = "cloudflare";

    fn handle(&mut self, operation: &str, request: &Value, examples: &Value) -> Result<Value, u16> {
        let (mut items, filter) = match operation {
            "GET /zones" => (examples[0]["result"].as_array().unwrap().clone(), "name"),
            "GET /zones/z1/dns_records" => (self.records.clone(), "type"),
            _ => return self.batch(request).map(|()| examples[0].clone()),
        };
        items.retain(|item| request.get(filter).is_none_or(|wanted| item[filter] == *wanted));
        Ok(json!({ "success": true, "result": page(&items, 100, request) }))
    }
}

fn full(name: &str) -> String {
    format!("{name}.example.test")
}

fn dns(fake: &Fake<Zone>, proxied: bool) -> Dns {
    Dns {
        provider: DnsProvider::Cloudflare { api: fake.api.clone(), proxied: proxied.then_some(true) },
        zone: "example.test".to_owned(),
        names: None,
        ttl: Millis::seconds(60),
        secret: Name::new("token").unwrap(),
    }
}

fn records(names: &[&str], obsolete: &[&str], hosts: &[u8]) -> Records {
    Records {
        owner: "muster=shop/edge".to_owned(),
        names: names.iter().copied().map(full).collect(),
        obsolete: obsolete.iter().copied().map(full).collect(),
        addresses: hosts.iter().map(|host| IpAddr::from([192, 0, 2, *host])).collect(),
        owns_ipv6: false,
    }
}

async fn publish(fake: &Fake<Zone>, wanted: &Records) -> Result<Vec<Conflict>> {
    fake.during(entry::publish(&dns(fake, false), TOKEN, wanted, false)).await
}

async fn challenge(fake: &Fake<Zone>, value: &str, is_wanted: bool) -> Result<()> {
    let record =
        DnsChallenge { name: full("_acme-challenge"), value: value.to_owned(), expires: Timestamp(0) };
    fake.during(entry::set_challenge(&dns(fake, false), TOKEN, &record, is_wanted)).await
}

/// The records in the form of [`Zone::of`], oldest first.
fn lines(fake: &Fake<Zone>) -> Vec<String> {
    let line =
        |record: &Value| ["name", "type", "content"].map(|key| record[key].as_str().unwrap()).join(" ");
    fake.state.borrow().records.iter().map(|record| line(record).replace(".example.test", "")).collect()
}

#[tokio::test]
async fn only_owned_records_are_changed() {
    let others = [
        "alias CNAME elsewhere.test",
        "delegated NS ns.elsewhere.test",
        "manual A 192.0.2.9",
        "_muster.other TXT \"muster=blog/edge\"",
        "other A 192.0.2.8",
        "www TXT \"verification\"",
        "www AAAA 2001:db8::1",
    ];
    let (fake, names) =
        (Fake::start(Zone::of(&others)).await, ["*", "alias", "delegated", "manual", "other", "www"]);
    let foreign = publish(&fake, &records(&names, &[], &[1])).await.unwrap();
    assert_eq!(foreign, ["alias", "delegated", "manual", "other"].map(full).map(Conflict::Foreign));
    let own = ["_muster-wildcard TXT \"muster=shop/edge\"", "* A 192.0.2.1", MARKER, "www A 192.0.2.1"];
    assert_eq!(lines(&fake), [&others[..], &own[..]].concat());
    publish(&fake, &records(&[], &names, &[1])).await.unwrap();
    assert_eq!(lines(&fake), others);
}

#[tokio::test]
async fn a_name_always_has_an_address() {
    let fake = Fake::start(Zone::of(&[MARKER, "www A 192.0.2.1"])).await;
    publish(&fake, &records(&["www"], &[], &[2, 3])).await.unwrap();
    publish(&fake, &records(&["www"], &[], &[])).await.unwrap_err();
    assert_eq!(lines(&fake), [MARKER, "www A 192.0.2.2", "www A 192.0.2.3"]);
    assert_eq!(fake.state.borrow().emptied, 0);
}

#[tokio::test]
async fn a_retry_after_a_lost_reply_repeats_no_write() {
    for (before, lost, writes) in [
        (vec![], 1, 1),
        (vec![MARKER, "www A 192.0.2.1"], 1, 1),
        (vec![MARKER, "www A 192.0.2.1", "www A 192.0.2.3"], 2, 2),
    ] {
        let (fake, wanted) = (Fake::start(Zone::of(&before)).await, records(&["www"], &[], &[2]));
        fake.fault.set(Fault::LostReply(lost));
        publish(&fake, &wanted).await.unwrap_err();
        assert!(publish(&fake, &wanted).await.unwrap().is_empty());
        assert_eq!(lines(&fake), [MARKER, "www A 192.0.2.2"]);
        assert_eq!((fake.writes.get(), fake.state.borrow().emptied), (writes, 0));
    }
}

#[tokio::test]
async fn many_names_take_several_batches_and_pages() {
    let (fake, mut wanted) = (Fake::start(Zone::default()).await, records(&[], &[], &[1, 2]));
    wanted.names = (0..70).map(|number| full(&format!("n{number}"))).collect();
    for _ in 0..2 {
        assert!(publish(&fake, &wanted).await.unwrap().is_empty());
        assert_eq!((lines(&fake).len(), fake.writes.get()), (210, 2));
    }
}

#[tokio::test]
async fn the_proxy_is_enabled_in_place_and_not_disabled_by_default() {
    let fake = Fake::start(Zone::of(&[MARKER, "www A 192.0.2.1"])).await;
    for _ in 0..2 {
        fake.during(entry::publish(&dns(&fake, true), TOKEN, &records(&["www"], &[], &[1]), false))
            .await
            .unwrap();
    }
    assert_eq!(
        publish(&fake, &records(&["www"], &[], &[1])).await.unwrap(),
        [Conflict::Proxied(full("www"))]
    );
    let record = fake.state.borrow().records[1].clone();
    assert_eq!(json!([record["id"], record["ttl"], record["proxied"]]), json!(["2", 1, true]));
    assert_eq!(fake.writes.get(), 1);
}

#[tokio::test]
async fn a_challenge_keeps_the_other_values_of_its_name() {
    let both = ["_acme-challenge TXT \"apex\"", "_acme-challenge TXT \"wildcard\""];
    let fake = Fake::start(Zone::of(&both[..1])).await;
    for (write, is_wanted, expected) in [(1, true, &both[..]), (2, false, &both[..1])] {
        fake.fault.set(Fault::LostReply(write));
        challenge(&fake, "wildcard", is_wanted).await.unwrap_err();
        challenge(&fake, "wildcard", is_wanted).await.unwrap();
        assert_eq!(lines(&fake), expected);
    }
}

#[tokio::test]
async fn refusals_are_reported() {
    let (fake, wanted) = (Fake::start(Zone::default()).await, records(&["www"], &[], &[1]));
    let unknown = Dns { zone: "other.test".to_owned(), ..dns(&fake, false) };
    fake.during(entry::publish(&unknown, TOKEN, &wanted, false)).await.unwrap_err();
    fake.check_refusals(|| publish(&fake, &wanted)).await;
    fake.check_refusals(|| challenge(&fake, "value", true)).await;
}

#[tokio::test]
async fn a_name_that_does_not_fit_stops_no_failover() {
    let fake =
        Fake::start(Zone { quota: Some(3), ..Zone::of(&[MARKER, "www A 192.0.2.1", "www A 192.0.2.2"]) })
            .await;
    for hosts in [&[2][..], &[2, 3], &[4]] {
        let error = publish(&fake, &records(&["extra", "www"], &[], hosts)).await.unwrap_err();
        assert_eq!(
            lines(&fake)[1..],
            Vec::from_iter(hosts.iter().map(|host| format!("www A 192.0.2.{host}")))
        );
        assert_eq!(error.to_string(), full("extra"));
    }
    assert_eq!(fake.state.borrow().emptied, 0);
}

#[tokio::test]
async fn a_read_only_token_is_found_while_the_records_are_right() {
    let (fake, wanted) =
        (Fake::start(Zone::of(&[MARKER, "www A 192.0.2.1"])).await, records(&["www"], &[], &[1]));
    fake.fault.set(Fault::ReadOnly);
    publish(&fake, &wanted).await.unwrap();
    fake.during(entry::publish(&dns(&fake, false), TOKEN, &wanted, true)).await.unwrap_err();
}

#[tokio::test]
async fn an_international_zone_is_found() {
    let fake = Fake::start(Zone::default()).await;
    let zone = Dns { zone: "xn--bcher-kva.test".to_owned(), ..dns(&fake, false) };
    fake.during(entry::publish(&zone, TOKEN, &records(&[], &[], &[1]), false)).await.unwrap();
}

#[tokio::test]
async fn aaaa_records_come_and_go_except_those_of_others() {
    let (other, address) = ("other AAAA 2001:db8::9", "2001:db8::1".parse().unwrap());
    let fake = Fake::start(Zone::of(&[other])).await;
    let mut wanted = Records { owns_ipv6: true, ..records(&["other", "www"], &[], &[1]) };
    wanted.addresses.insert(address);
    assert_eq!(publish(&fake, &wanted).await.unwrap(), [Conflict::Foreign(full("other"))]);
    assert_eq!(lines(&fake), [other, MARKER, "www A 192.0.2.1", "www AAAA 2001:db8::1"]);
    wanted.addresses.remove(&address);
    publish(&fake, &wanted).await.unwrap();
    assert_eq!(lines(&fake), [other, MARKER, "www A 192.0.2.1"]);
}
