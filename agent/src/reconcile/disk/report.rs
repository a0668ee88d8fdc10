//! Turns the measurements into the report.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::observed::{DiskReport, FileSystem, MemberSpace, OtherSpace};
use muster_model::time::{Millis, Timestamp};

use crate::decide::space::per_second;
use crate::shared::State;

/// A rate covers between one and two such periods.
const RATE_PERIOD: Millis = Millis::seconds(60);

/// Rounds down to seven significant bits, which is within 2 %, and to whole units.
pub const fn rounded(value: u64, unit: u64) -> u64 {
    let (whole, ignored) = (value / unit, (u64::BITS - (value / unit).leading_zeros()).saturating_sub(7));
    (whole >> ignored << ignored) * unit
}

/// Two earlier sizes of each member, the older first.
#[derive(Debug, Default)]
pub struct Rates(BTreeMap<MemberId, [(Timestamp, u64); 2]>);

impl Rates {
    /// Adds the rates, and rounds all values.
    pub fn complete(&mut self, now: Timestamp, members: &mut [MemberSpace]) {
        self.0.retain(|member, _| members.iter().any(|it| it.member == *member));
        for space in members {
            // Logs are rotated, so they do not grow in the long run.
            let bytes = space.volumes + space.layer;
            let earlier = self.0.entry(space.member).or_insert([(now, bytes); 2]);
            if now.since(earlier[1].0) >= RATE_PERIOD {
                *earlier = [earlier[1], (now, bytes)];
            }
            let rate = per_second(bytes.saturating_sub(earlier[0].1), now.since(earlier[0].0));
            let [volumes, layer, logs] =
                [space.volumes, space.layer, space.logs].map(|it| rounded(it, 1 << 20));
            *space = MemberSpace { member: space.member, volumes, layer, logs, rate: rounded(rate, 1 << 10) };
        }
    }
}

/// The report without the stops, which are added from the persistent state.
pub fn build(
    state: &State,
    mut file_systems: Vec<FileSystem>,
    mut members: Vec<MemberSpace>,
    (copies, images): (u64, u64),
) -> DiskReport {
    members.sort_by_key(|it| it.member);
    let quarantined = state.facts.quarantine.iter().map(|it| it.bytes);
    let kept: u64 = quarantined.chain(state.facts.unmounted.iter().map(|it| it.bytes)).sum();
    let used: u64 = file_systems.iter().map(|it| it.bytes - it.free).sum();
    let ours = members.iter().map(MemberSpace::bytes).sum::<u64>() + kept + copies + images;
    let [kept, copies, images, foreign] =
        [kept, copies, images, used.saturating_sub(ours)].map(|it| rounded(it, 1 << 20));
    file_systems.iter_mut().for_each(|it| it.free = rounded(it.free, 1 << 20));
    DiskReport {
        file_systems,
        members,
        other: OtherSpace { kept, copies, images, foreign },
        ..DiskReport::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_rates_are_rounded() {
        assert_eq!([900, 5_300, 1_003 << 10].map(|it| rounded(it, 1 << 10)), [0, 5 << 10, 1_000 << 10]);
        let mut rates = Rates::default();
        let mut rate = |seconds: u64, mib: u64| {
            let mut all =
                [MemberSpace { member: MemberId(1), volumes: mib << 20, layer: 0, logs: 0, rate: 0 }];
            rates.complete(Timestamp(seconds * 1_000), &mut all);
            all[0].rate >> 20
        };
        assert_eq!(
            [rate(0, 500), rate(10, 520), rate(60, 620), rate(120, 620), rate(130, 0)],
            [0, 2, 2, 0, 0]
        );
    }
}
