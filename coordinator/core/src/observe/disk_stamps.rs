//! The leader's knowledge of the highest stamp that each host has written to its disk (ADR 63). It is not replicated: other
//! hosts remember it for the next leader.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use muster_model::ids::HostId;

use crate::state::State;
use crate::state::format::FORMAT_6;

/// The number of hosts whose counts each host remembers.
const WITNESSED: usize = 8;

/// By host, and by the host that reported it.
#[derive(Debug, Default)]
pub struct DiskStamps(BTreeMap<HostId, BTreeMap<HostId, u64>>);

impl DiskStamps {
    /// Records the counts of a heartbeat, and returns those for its acknowledgement.
    pub fn exchange(
        &mut self,
        state: &State,
        from: &HostId,
        reported: impl Fn(&HostId) -> Option<u64>,
    ) -> BTreeMap<HostId, u64> {
        let following = state
            .hosts
            .range::<HostId, _>((Excluded(from), Unbounded))
            .chain(state.hosts.range::<HostId, _>(..from));
        let subjects =
            following.map(|(id, _)| id).take(WITNESSED).chain([from]).filter(|_| state.format >= FORMAT_6);
        let exchange = |subject: &HostId| {
            let counts = self.0.entry(subject.clone()).or_default();
            if let Some(count) = reported(subject).filter(|count| *count > 0) {
                let known = counts.entry(from.clone()).or_default();
                *known = count.max(*known);
            }
            // One host alone must not be able to declare another's data outdated.
            let witnessed =
                counts.iter().filter(|(witness, _)| *witness != subject).map(|(_, count)| count).min();
            (subject.clone(), witnessed.max(counts.get(subject)).copied().unwrap_or_default())
        };
        subjects.map(exchange).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{World, host_id};

    #[test]
    fn a_new_leader_learns_a_count_from_the_lowest_witness() {
        let state = State { format: FORMAT_6, ..World::new(3).state };
        let (mut stamps, subject) = (DiskStamps::default(), host_id(1));
        let mut beat = |from, count| {
            stamps.exchange(&state, &host_id(from), |id| (*id == subject).then_some(count))[&subject]
        };
        assert_eq!(
            [beat(2, 50), beat(3, u64::MAX), beat(1, 7), beat(1, 51), beat(2, 0)],
            [50, 50, 50, 51, 51]
        );
    }
}
