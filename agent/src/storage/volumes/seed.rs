//! Fills a volume from the image, once. The content is unpacked beside the data directory and then renamed, so that an
//! interruption leaves either nothing or all of it.

use std::fs::{self, File};
use std::io::{self, BufReader, Seek};
use std::path::PathBuf;

use muster_model::ids::{MemberId, Name};
use muster_model::plan::{HostPlan, MemberPlan, UserIds, VolumeSpec};
use muster_runtime::state_dir::{self, PRIVATE};

use super::{Volumes, create_data_dir, expected, remove};
use crate::container::profile::data_dir;
use crate::storage::known_volumes::KnownVolumes;
use crate::storage::unpack::unpack;
use crate::storage::volume_check::{Found, Verdict, check_volume};

/// Beside the data directory: the volume is not to be filled again, even if it is empty.
const SEEDED: &str = "seeded";
/// Beside the data directory: the content while it is unpacked.
const PARTIAL: &str = "seeding";

impl Volumes {
    /// The volumes to fill now: new ones, and empty ones that were never filled, never had data, and are not `lent` to a
    /// container, which would keep the replaced directory.
    #[must_use]
    pub fn to_seed(
        &self,
        plan: &HostPlan,
        member: &MemberPlan,
        known: Option<&KnownVolumes>,
        lent: bool,
    ) -> Vec<VolumeSpec> {
        let is_due = |volume: &&VolumeSpec| {
            let (expected, found) =
                (expected(plan, member, volume, known), self.inspect(member.member, &volume.name));
            let unused = matches!(found, Found::Marked { empty: true, .. }) && !expected.had_data && !lent;
            match check_volume(&expected, &found) {
                Verdict::Make => true,
                Verdict::Use => unused && !self.is_seeded(member.member, &volume.name),
                Verdict::Lost(_) => false,
            }
        };
        let seeded = &member.rendered.options.seeded_volumes;
        member
            .rendered
            .volumes
            .iter()
            .filter(|volume| seeded.contains(&volume.name))
            .filter(is_due)
            .cloned()
            .collect()
    }

    /// An unnamed file on the volumes' disk, for the archive of an image's directory.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn spool(&self) -> io::Result<File> {
        tempfile::tempfile_in(&self.members)
    }

    /// Fills a volume of [`Self::to_seed`]. Without an archive, because the image lacks the directory, it is an empty one.
    ///
    /// # Errors
    /// The archive is invalid, the volume has data, or the file system returns an error.
    pub fn seed(
        &self,
        plan: &HostPlan,
        member: &MemberPlan,
        volume: &VolumeSpec,
        user: UserIds,
        archive: Option<File>,
    ) -> Result<(), String> {
        let partial = self.beside(member.member, &volume.name, PARTIAL);
        self.mark(member.member, &volume.name, &expected(plan, member, volume, None).marker)?;
        remove(&partial)?;
        let fill = || {
            create_data_dir(&partial, member, user)?;
            if let Some(mut archive) = archive {
                archive.rewind()?;
                unpack(BufReader::new(archive), &partial)?;
            }
            // This fails if the data directory has an entry.
            fs::rename(&partial, data_dir(&self.of(member.member), volume.name.as_str()))
        };
        if let Err(error) = fill() {
            remove(&partial).ok();
            return Err(error.to_string());
        }
        self.set_seeded(member.member, &volume.name)
    }

    pub(super) fn is_seeded(&self, member: MemberId, volume: &Name) -> bool {
        self.beside(member, volume, SEEDED).exists()
    }

    pub(super) fn set_seeded(&self, member: MemberId, volume: &Name) -> Result<(), String> {
        if self.is_seeded(member, volume) {
            return Ok(());
        }
        state_dir::write_atomic(&self.beside(member, volume, SEEDED), b"", PRIVATE).map_err(|e| e.to_string())
    }

    fn beside(&self, member: MemberId, volume: &Name, name: &str) -> PathBuf {
        self.of(member).join(volume.as_str()).join(name)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use tar::EntryType;

    use super::*;
    use crate::storage::unpack::tests::archive;
    use crate::storage::volumes::tests::here;

    fn seed(volumes: &Volumes, plan: &HostPlan, path: &str) -> Result<(), String> {
        let (member, mut file) = (&plan.members[0], volumes.spool().unwrap());
        file.write_all(&archive(&[(EntryType::Regular, "./first", "1"), (EntryType::Regular, path, "2")]))
            .unwrap();
        volumes.seed(plan, member, &member.rendered.volumes[0], member.rendered.user, Some(file))
    }

    fn due(volumes: &Volumes, plan: &mut HostPlan, lent: bool) -> bool {
        let member = &mut plan.members[0];
        member.rendered.options.seeded_volumes.insert(member.rendered.volumes[0].name.clone());
        !volumes.to_seed(plan, &plan.members[0], None, lent).is_empty()
    }

    #[test]
    fn a_volume_is_filled_completely_or_not_at_all_and_only_once() {
        let (_dir, volumes, mut plan) = here();
        let data = data_dir(&volumes.of(MemberId(1)), "data");
        assert!(due(&volumes, &mut plan, false));
        assert!(seed(&volumes, &plan, "../second").is_err());
        assert!(!data.exists() && due(&volumes, &mut plan, false));
        // As an interrupted agent leaves it.
        fs::create_dir_all(data.with_file_name(PARTIAL).join("first")).unwrap();
        seed(&volumes, &plan, "./second").unwrap();
        for file in ["first", "second"] {
            fs::remove_file(data.join(file)).unwrap();
        }
        assert!(!due(&volumes, &mut plan, false), "the application has emptied it");
    }

    #[test]
    fn an_existing_volume_is_filled_only_if_it_is_unused() {
        let (_dir, volumes, mut plan) = here();
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        assert!(due(&volumes, &mut plan, false) && !due(&volumes, &mut plan, true));
        let data = data_dir(&volumes.of(MemberId(1)), "data");
        fs::write(data.join("first"), "data").unwrap();
        assert!(!due(&volumes, &mut plan, false));
        assert!(seed(&volumes, &plan, "./second").is_err());
        assert_eq!(fs::read_to_string(data.join("first")).unwrap(), "data");
    }
}
