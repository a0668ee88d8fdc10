//! Marks a member that is copying data or catching up, so that an operation waits for as long as it advances.

use std::fmt::Display;

use muster_model::time::Timestamp;
use muster_state::model::observed::Observed;

use super::MemberFacts;

const FACT: &str = "progress";

/// Records how far the member is. While it is recorded, the observation must change only when the member advances.
pub fn record(seen: &mut Observed, position: impl Display) {
    seen.facts.insert(FACT.to_owned(), position.to_string());
}

/// When the member last advanced; `None` if it reports no progress.
pub fn last(member: &MemberFacts) -> Option<Timestamp> {
    member.seen.as_ref()?.facts.contains_key(FACT).then_some(member.seen_since)
}
