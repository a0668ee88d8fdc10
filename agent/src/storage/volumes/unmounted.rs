//! The volumes that stay in a member's directory while its revision does not mount them.

use std::fs;

use muster_model::ids::{MemberId, Name};
use muster_model::plan::{MemberPlan, UnmountedVolume};
use muster_model::time::Timestamp;
use muster_runtime::state_dir::{PRIVATE, write_atomic};

use super::Volumes;
use super::quarantine::{disk_usage, volumes_in};
use crate::storage::volume_check::Found;

/// Beside the data directory: since when the volume is not mounted.
const SINCE: &str = "unmounted";

impl Volumes {
    /// All volumes in a member's directory.
    #[must_use]
    pub fn names(&self, member: MemberId) -> Vec<Name> {
        volumes_in(&self.of(member)).into_iter().map(|(name, _)| name).collect()
    }

    /// A member's volumes that have data and are not in its plan, without their sizes. It records when it first finds one.
    #[must_use]
    pub fn unmounted(&self, member: &MemberPlan, now: Timestamp) -> Vec<UnmountedVolume> {
        let mut found = Vec::new();
        for (name, directory) in volumes_in(&self.of(member.member)) {
            let record = directory.join(SINCE);
            let recorded = fs::read_to_string(&record).ok().and_then(|text| text.parse().ok()).map(Timestamp);
            if member.rendered.volumes.iter().any(|volume| volume.name == name) {
                if recorded.is_some() {
                    fs::remove_file(record).ok();
                }
            } else if matches!(self.inspect(member.member, &name), Found::Marked { empty: false, .. }) {
                // On a full disk the time stays unknown, so that the report does not change in every round.
                let first =
                    || write_atomic(&record, now.0.to_string().as_bytes(), PRIVATE).ok().map(|()| now);
                let since = recorded.or_else(first).unwrap_or_default();
                found.push(UnmountedVolume { member: member.member, name, since, bytes: 0 });
            }
        }
        found
    }

    /// The disk space that one of them takes.
    #[must_use]
    pub fn measure_unmounted(&self, volume: &UnmountedVolume) -> u64 {
        disk_usage(self.of(volume.member).join(volume.name.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::profile::data_dir;
    use crate::fixtures::name;
    use crate::storage::volumes::tests::here;

    #[test]
    fn a_renamed_volume_is_reported_until_it_is_mounted_again() {
        let (_dir, volumes, plan) = here();
        let (old, mut renamed) = (&plan.members[0], plan.members[0].clone());
        renamed.rendered.volumes[0].name = name("datta");
        volumes.prepare(&plan, old, None).unwrap();
        volumes.prepare(&plan, &renamed, None).unwrap();
        fs::write(data_dir(&volumes.of(old.member), "data").join("rows"), "old").unwrap();
        let since = |member, now| {
            Vec::from_iter(volumes.unmounted(member, Timestamp(now)).iter().map(|it| it.since.0))
        };
        assert_eq!([since(&renamed, 5), since(&renamed, 6)], [[5], [5]]);
        assert!(since(old, 7).is_empty(), "the other one has no data");
        assert_eq!(since(&renamed, 8), [8]);
    }
}
