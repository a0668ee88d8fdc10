//! The part of a drill's report that `--outside` adds.

use muster_model::time::Millis;
use serde::{Deserialize, Serialize};

/// What a client of the public URL saw.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct OutsideReport {
    /// The URL.
    pub url: String,
    /// The longest time in which the lookup or some published address failed.
    pub outage_ms: Millis,
    /// The URL was still failing when the measurement ended.
    pub ongoing: bool,
    /// The lookups of its name.
    pub lookups: Attempts,
    /// The requests to each address that the name resolved to at some time.
    pub addresses: std::collections::BTreeMap<String, Attempts>,
}

/// The results of the requests to one address, or of the lookups.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Attempts {
    /// How many there were.
    pub total: u64,
    /// How many of them failed.
    pub failed: u64,
    /// The longest time in which all failed.
    pub outage_ms: Millis,
    /// Why the last of those failed.
    pub last_error: Option<String>,
}

impl OutsideReport {
    pub(super) fn outage(&self) -> String {
        format!("{}{}", if self.ongoing { "at least " } else { "" }, self.outage_ms)
    }

    /// The address, its outage, its failures and its last error.
    pub(super) fn rows(&self) -> Vec<[String; 4]> {
        let addresses = self.addresses.iter().map(|(address, attempts)| (address.as_str(), attempts));
        addresses
            .chain((self.lookups.failed > 0).then_some(("DNS lookup", &self.lookups)))
            .map(|(name, it)| {
                let failed = format!("{} of {}", it.failed, it.total);
                [name.to_owned(), it.outage_ms.to_string(), failed, it.last_error.clone().unwrap_or_default()]
            })
            .collect()
    }
}
