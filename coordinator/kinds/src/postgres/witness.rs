//! Evidence that a primary knows the current revision of `/sync`.
//!
//! A primary that missed etcd's answer to its own write believes that it has no synchronous standby, and can stop waiting for
//! one without another write. Releasing its leader key would then lose commits. Members with quorum commit need no witness.

use muster_model::observed::MemberStatus;
use muster_model::plan::{Act, Ask, ProbeSpec, Rendered};
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::REST_PORT;
use super::observe::{LEADER, SYNC_STANDBY};
use crate::kind::parts;

const PROBE: &str = "sync";
const FACT: &str = "sync-witness";

/// The primary's own Patroni named this standby after etcd had stored it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Witness {
    /// The standby's name in Patroni.
    pub standby: String,
    /// The `mod_revision` of `/sync`.
    pub sync_revision: u64,
    /// etcd's revision afterwards. A cycle of the primary that ends later is followed only by cycles that know the standby.
    pub revision: u64,
}

impl Witness {
    /// The one in a stored observation.
    pub fn of(seen: &Observed) -> Option<Self> {
        let mut words = seen.facts.get(FACT)?.split(' ');
        let standby = words.next()?.to_owned();
        Some(Self {
            standby,
            sync_revision: words.next()?.parse().ok()?,
            revision: words.next()?.parse().ok()?,
        })
    }

    fn read(status: &MemberStatus) -> Option<Self> {
        let answer = parts::answer_json(status, PROBE)?;
        let me = parts::member_name(&status.slot.service, status.slot.index, status.member);
        let standby =
            answer["value"]["sync_standby"].as_str().filter(|_| answer["value"]["leader"] == *me)?;
        let members = answer["response"]["members"].as_array()?;
        let has_role = |name: &str, role: &str| {
            members.iter().any(|it: &Value| it["name"] == name && it["role"] == role)
        };
        (has_role(&me, LEADER) && has_role(standby, SYNC_STANDBY)).then_some(Self {
            standby: standby.to_owned(),
            sync_revision: answer["mod_revision"].as_u64()?,
            revision: answer["revision"].as_u64()?,
        })
    }
}

/// The health check of a member that has other members in its etcd cluster.
pub fn probe(rendered: &Rendered) -> Option<ProbeSpec> {
    let Act::EtcdDelete { endpoints, key, .. } = &rendered.release.as_ref()?.act else { return None };
    let key = format!("{}sync", key.strip_suffix("leader")?);
    let (endpoints, then) = (endpoints.clone(), parts::http("GET", REST_PORT, "/cluster"));
    Some(parts::probe(PROBE, 2_000, 2_000, Ask::EtcdThenHttp { endpoints, key, then }))
}

/// Adds a primary's witness to its observation.
pub fn observe(mut seen: Observed, status: &MemberStatus) -> Observed {
    if let Some(witness) = Witness::read(status).filter(|_| seen.role.as_deref() == Some(LEADER)) {
        let Witness { standby, sync_revision, revision } = witness;
        seen.facts.insert(FACT.to_owned(), format!("{standby} {sync_revision} {revision}"));
    }
    seen
}

/// Keeps the first witness of a revision. An outdated one is harmless: the release compares its revision with etcd's.
pub fn carry_over(last: &Observed, mut new: Observed) -> Observed {
    let is_same_primary = new.role.as_deref() == Some(LEADER) && new.started_at == last.started_at;
    let key = |seen: &Observed| Witness::of(seen).map(|it| (it.standby, it.sync_revision));
    if is_same_primary && (key(&new).is_none() || key(&new) == key(last)) {
        new.facts.extend(last.facts.get_key_value(FACT).map(|(name, value)| (name.clone(), value.clone())));
    }
    new
}
