//! Lists, measures and deletes the directories in the quarantine.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use muster_model::ids::{MemberId, Name};
use muster_model::plan::{KEPT_VOLUMES_MAX, KeptVolume, Quarantined};
use muster_model::time::Timestamp;

use super::image_volumes::read_origin;
use super::{DELETED, Volumes, read_marker};

/// The unit of a file's block count.
const BLOCK: u64 = 512;

impl Volumes {
    /// The directories in the quarantine, the newest first, without their sizes.
    #[must_use]
    pub fn quarantined(&self, platform: &str) -> Vec<Quarantined> {
        let describe = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let (member, since) = name.to_str()?.split_once('-')?;
            let (member, since) = (MemberId(member.parse().ok()?), Timestamp(since.parse().ok()?));
            let all = volumes_in(&entry.path());
            let marker = all.iter().find_map(|(_, volume)| read_marker(volume));
            let foreign = marker.as_ref().is_none_or(|marker| marker.platform != platform);
            let slot =
                marker.map(|it| it.slot).or_else(|| all.iter().find_map(|(_, it)| read_origin(it)?.slot));
            let volume = |(name, directory): (Name, PathBuf)| KeptVolume {
                name,
                image_path: read_origin(&directory).map(|it| it.path),
            };
            let volumes = all.into_iter().take(KEPT_VOLUMES_MAX).map(volume).collect();
            let found = Quarantined { member, since, slot, foreign, bytes: 0, volumes, seal: None };
            (name.to_str() == Some(&found.directory())).then_some(found)
        };
        let mut all: Vec<Quarantined> =
            fs::read_dir(&self.quarantine).into_iter().flatten().flatten().filter_map(describe).collect();
        all.sort_by_key(|found| std::cmp::Reverse((found.since, found.member)));
        all
    }

    /// The disk space that a directory takes. Links are not followed.
    #[must_use]
    pub fn measure(&self, found: &Quarantined) -> u64 {
        disk_usage(self.quarantine.join(found.directory()))
    }

    /// Marks a directory as deleted; [`Self::clear`] frees its space.
    ///
    /// # Errors
    /// It cannot be renamed.
    pub fn purge(&self, found: &Quarantined) -> Result<(), String> {
        self.condemn(&self.quarantine.join(found.directory()), &found.directory())
    }

    pub(super) fn condemn(&self, directory: &Path, name: &str) -> Result<(), String> {
        fs::rename(directory, self.quarantine.join(format!("{name}{DELETED}")))
            .map_err(|error| format!("cannot delete {}: {error}", directory.display()))
    }
}

pub(super) fn disk_usage(root: PathBuf) -> u64 {
    let (mut bytes, mut open) = (0, vec![root]);
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            bytes += metadata.blocks() * BLOCK;
            if metadata.is_dir() {
                open.push(entry.path());
            }
        }
    }
    bytes
}

/// The volumes in a member's directory, by name, each with the directory that has its marker and its data.
pub(super) fn volumes_in(directory: &Path) -> Vec<(Name, PathBuf)> {
    let named = |path: PathBuf| Some((Name::new(path.file_name()?.to_str()?).ok()?, path));
    let mut all: Vec<_> = subdirectories(directory).into_iter().filter_map(named).collect();
    all.sort();
    all
}

fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

#[cfg(test)]
mod tests {
    use muster_model::plan::Purge;

    use super::*;
    use crate::container::profile::data_dir;
    use crate::storage::volumes::tests::here;

    #[test]
    fn a_member_of_another_platform_is_listed_but_not_deleted_by_its_number() {
        let (dir, volumes, plan) = here();
        let mine = &plan.members[0];
        let other = muster_model::plan::HostPlan { platform: "another".to_owned(), ..plan.clone() };
        for (plan, at) in [(&other, 5), (&plan, 9)] {
            volumes.prepare(plan, mine, None).unwrap();
            fs::write(data_dir(&volumes.of(mine.member), "data").join("rows"), vec![7; 100_000]).unwrap();
            volumes.move_to_quarantine(mine.member, Timestamp(at)).unwrap();
        }
        let found = volumes.quarantined(&plan.platform);
        assert_eq!(
            found.iter().map(|it| (it.since.0, it.foreign)).collect::<Vec<_>>(),
            [(9, false), (5, true)]
        );
        assert_eq!(found[0].slot.as_ref(), Some(&mine.slot));
        assert!(volumes.measure(&found[0]) > 0);
        let purge = Purge { member: mine.member, since: None };
        found.iter().filter(|it| purge.selects(it)).for_each(|it| volumes.purge(it).unwrap());
        assert_eq!(volumes.quarantined(&plan.platform), found[1..]);
        volumes.clear().unwrap();
        assert_eq!(subdirectories(&dir.path().join("quarantine")).len(), 1);
    }
}
