//! Dynamic DNS updates, signed with TSIG. Each update is atomic, and has the name's ownership as its prerequisite.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, TSigner};
use muster_core::kinds::gateway::entry::Dns;
use muster_core::state::DnsChallenge;

use super::lookup::{absolute, over_tcp};
use super::{Conflict, Records, marker};

/// The clock difference that a signature allows, in seconds.
const FUDGE: u16 = 300;

pub struct Zone<'a> {
    server: &'a str,
    name: Name,
    ttl: u32,
    signer: TSigner,
}

#[derive(Debug, thiserror::Error)]
#[error("{0} refused the update; its update policy must grant the key A, AAAA and TXT records")]
struct Refused(String);

impl<'a> Zone<'a> {
    pub fn new(dns: &Dns, server: &'a str, key: &[u8]) -> Result<Self> {
        let signer =
            signer(key).context("the secret must be the output of `tsig-keygen`, or hmac-sha256:NAME:KEY")?;
        Ok(Self { server, name: absolute(&dns.zone)?, ttl: u32::try_from(dns.ttl.0 / 1_000)?, signer })
    }

    pub async fn publish(&self, wanted: &Records) -> Result<Vec<Conflict>> {
        let (mut foreign, mut refusal) = (Vec::new(), None);
        for name in wanted.names.iter().chain(&wanted.obsolete) {
            match self.publish_name(name, wanted).await {
                Ok(is_done) => foreign.extend((!is_done).then(|| Conflict::Foreign(name.clone()))),
                // An update policy can refuse one name and allow the others.
                Err(error) if error.is::<Refused>() => refusal = refusal.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        refusal.map_or(Ok(foreign), Err)
    }

    /// False if the name has another owner.
    async fn publish_name(&self, name: &str, wanted: &Records) -> Result<bool> {
        let (own, marker) = (absolute(name)?, self.text(&marker(name), &wanted.owner)?);
        if !wanted.names.contains(name) {
            for (kind, _) in wanted.sets() {
                self.replace(&marker, (&own, kind), &[]).await?;
            }
            self.update(vec![exists(&marker)], vec![whole_set(&marker.name, RecordType::TXT, DNSClass::ANY)])
                .await?;
            return Ok(true);
        }
        // Each type has its own update, because a policy may grant only A records.
        for (kind, addresses) in wanted.sets() {
            if !self.replace(&marker, (&own, kind), &addresses).await? {
                let taken = wanted.sets().map(|(kind, _)| kind).chain([RecordType::CNAME]);
                // Only the apex may have NS records without being delegated.
                let taken = taken.chain((own != self.name).then_some(RecordType::NS));
                let is_free = taken
                    .map(|kind| absent(&own, kind))
                    .chain([absent(&marker.name, RecordType::TXT)])
                    .collect();
                if !self
                    .update(is_free, [vec![marker.clone()], self.addresses(&own, &addresses)].concat())
                    .await?
                {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn addresses(&self, name: &Name, addresses: &[IpAddr]) -> Vec<Record> {
        addresses.iter().map(|it| Record::from_rdata(name.clone(), self.ttl, RData::from(*it))).collect()
    }

    /// Replaces one record set. False if the name lacks the marker.
    async fn replace(
        &self,
        marker: &Record,
        (name, kind): (&Name, RecordType),
        addresses: &[IpAddr],
    ) -> Result<bool> {
        let records = self.addresses(name, addresses);
        let is_right = records
            .iter()
            .chain([marker])
            .map(exists)
            .chain(records.is_empty().then(|| absent(name, kind)))
            .collect();
        let (is_owned, delete) =
            (vec![exists(marker), absent(name, RecordType::CNAME)], whole_set(name, kind, DNSClass::ANY));
        // Adding records that exist changes at most their TTL, and otherwise leaves the zone's serial as it is.
        Ok(self.update(is_right, records.clone()).await?
            || self.update(is_owned, [vec![delete], records].concat()).await?)
    }

    pub async fn set_challenge(&self, challenge: &DnsChallenge, is_wanted: bool) -> Result<()> {
        let mut record = self.text(&challenge.name, &challenge.value)?;
        if !is_wanted {
            (record.dns_class, record.ttl) = (DNSClass::NONE, 0);
        }
        self.update(Vec::new(), vec![record]).await.map(drop)
    }

    fn text(&self, name: &str, text: &str) -> Result<Record> {
        Ok(Record::from_rdata(
            absolute(name)?,
            self.ttl,
            RData::TXT(TXT::try_new(std::iter::once(text.as_bytes()))?),
        ))
    }

    /// Returns whether the prerequisites held.
    async fn update(&self, prerequisites: Vec<Record>, updates: Vec<Record>) -> Result<bool> {
        let (mut message, server) = (Message::query(), self.server);
        message.metadata.op_code = OpCode::Update;
        message
            .add_query(Query::query(self.name.clone(), RecordType::SOA))
            .add_answers(prerequisites)
            .add_authorities(updates);
        let verifier =
            message.finalize(&self.signer, SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
        let reply = over_tcp(server, &message.to_vec()?).await?;
        let held = match Message::from_vec(&reply)?.metadata.response_code {
            ResponseCode::NoError => true,
            ResponseCode::NXRRSet | ResponseCode::YXRRSet => false,
            ResponseCode::NotAuth => {
                bail!("{server} rejected the TSIG key, or does not serve {}; also check its clock", self.name)
            }
            ResponseCode::Refused => {
                bail!(Refused(server.to_string()))
            }
            other => bail!("{server} responded with: {other}"),
        };
        verifier
            .and_then(|mut it| it.verify(&reply).ok())
            .with_context(|| format!("the reply of {server} has no valid signature"))?;
        Ok(held)
    }
}

/// The prerequisite that a record set consists of this record, and of the others that are listed.
fn exists(record: &Record) -> Record {
    Record::from_rdata(record.name.clone(), 0, record.data.clone())
}

fn absent(name: &Name, kind: RecordType) -> Record {
    whole_set(name, kind, DNSClass::NONE)
}

/// With class `ANY`, the deletion of a record set. With `NONE`, the prerequisite that there is none.
fn whole_set(name: &Name, kind: RecordType, class: DNSClass) -> Record {
    let mut record = Record::update0(name.clone(), 0, kind);
    record.dns_class = class;
    record
}

/// Reads BIND's `key` statement, or the form of `nsupdate -y`, which Knot's `keymgr -t` prints in a comment.
fn signer(text: &[u8]) -> Option<TSigner> {
    let words: Vec<&str> = str::from_utf8(text)
        .ok()?
        .split(|c: char| c.is_whitespace() || "\"{};#:".contains(c))
        .filter(|it| !it.is_empty())
        .collect();
    let (["key", name, "algorithm", algorithm, "secret", key] | [algorithm, name, key, ..]) = words[..]
    else {
        return None;
    };
    let algorithm = TsigAlgorithm::from_name(Name::from_ascii(algorithm.to_ascii_lowercase()).ok()?);
    TSigner::new(STANDARD.decode(key).ok()?, algorithm, absolute(name).ok()?, FUDGE).ok()
}

#[cfg(test)]
mod tests {
    use super::signer;

    #[test]
    fn reads_the_keys_of_bind_and_knot() {
        let bind = "key \"muster\" {\r\n\talgorithm hmac-sha256;\r\n\tsecret \"c2VjcmV0\";\r\n};\r\n";
        let knot = "# hmac-sha512:muster:c2VjcmV0\nkey:\n  - id: muster\n";
        for text in [bind, knot, "HMAC-SHA256:muster.:c2VjcmV0\n"] {
            let signer = signer(text.as_bytes()).expect(text);
            assert_eq!(
                (signer.key(), signer.signer_name().to_string().as_str()),
                (&b"secret"[..], "muster.")
            );
        }
        for text in ["", "c2VjcmV0", "hmac-md5:muster:c2VjcmV0", "hmac-sha256:muster:!"] {
            assert!(signer(text.as_bytes()).is_none(), "{text}");
        }
    }
}
