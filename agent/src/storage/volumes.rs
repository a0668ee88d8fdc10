//! Members' data directories: created once, verified before each start, quarantined, and deleted only on request.

mod image_volumes;
mod inherit;
mod quarantine;
pub mod reader;
mod sealed;
mod seed;
mod sharing;
mod unmounted;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use muster_model::ids::{MemberId, Name};
use muster_model::plan::{ANSWER_LEN_MAX, HostPlan, MemberPlan, UserIds, VolumeSpec};
use muster_model::time::Timestamp;
use muster_runtime::state_dir::{self, PRIVATE};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};

pub(crate) use self::image_volumes::is_written;
use crate::container::profile::data_dir;
use crate::container::user::can_switch;
use crate::storage::copy::store::COPIES;
use crate::storage::known_volumes::KnownVolumes;
use crate::storage::volume_check::{Expected, Found, Marker, Verdict, check_volume};

pub(super) const MARKER: &str = "marker.json";
/// Below the agent's state directory.
pub(super) const QUARANTINE: &str = "quarantine";
const MARKER_MAX: u64 = 64 * 1024;
/// The suffix of a directory that is being deleted, so that an interrupted deletion can be resumed.
const DELETED: &str = ".deleted";
/// The mode of a new volume.
const PRIVATE_VOLUME: u32 = 0o700;
/// The same for a container that can change to users that the agent does not know. On the host, the private parent directory
/// keeps other users out.
const OPEN_VOLUME: u32 = 0o777;

/// The data directories of this host.
#[derive(Debug, Clone)]
pub struct Volumes {
    members: PathBuf,
    quarantine: PathBuf,
    copies: PathBuf,
}

/// The result of checking a member's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checked {
    /// Why the member must not start.
    pub lost: Option<String>,
    /// The volumes that contain data.
    pub with_data: BTreeSet<Name>,
}

impl Volumes {
    /// Opens the directories below the agent's state directory.
    ///
    /// # Errors
    /// They cannot be created.
    pub fn open(state: &Path) -> Result<Self, state_dir::StateError> {
        let volumes = Self {
            members: state.join("members"),
            quarantine: state.join(QUARANTINE),
            copies: state.join(COPIES),
        };
        state_dir::create_private_dir(&volumes.members)?;
        state_dir::create_private_dir(&volumes.quarantine)?;
        Ok(volumes)
    }

    /// Where all members' volumes are.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.members
    }

    /// Where the copies of other hosts' volumes are.
    #[must_use]
    pub fn copies(&self) -> &Path {
        &self.copies
    }

    /// Where a member's volumes are.
    #[must_use]
    pub fn of(&self, member: MemberId) -> PathBuf {
        self.members.join(member.to_string())
    }

    /// Checks a member's volumes without changing them.
    #[must_use]
    pub fn check(&self, plan: &HostPlan, member: &MemberPlan, known: Option<&KnownVolumes>) -> Checked {
        let mut checked = Checked::default();
        for volume in &member.rendered.volumes {
            let found = self.inspect(member.member, &volume.name);
            if matches!(found, Found::Marked { empty: false, .. }) {
                checked.with_data.insert(volume.name.clone());
            }
            if let Verdict::Lost(what) = check_volume(&expected(plan, member, volume, known), &found) {
                checked.lost.get_or_insert(what);
            }
        }
        checked
    }

    /// Why an app's member must not get new volumes: it had some on this host, and they have left. A restored snapshot of the
    /// control plane plans such members. `has_run` says whether this agent remembers starting it.
    ///
    /// `has_data` alone does not show that: a member that runs also has it while it waits for its first volume.
    #[must_use]
    pub fn departed(&self, plan: &HostPlan, member: &MemberPlan, has_run: bool) -> Option<String> {
        let (id, slot) = (member.member, &member.slot);
        let is_app = member.rendered.volumes.iter().any(|volume| volume.may_be_empty);
        if !is_app || member.inherits.is_some() || self.of(id).exists() {
            return None;
        }
        let kept =
            self.quarantined(&plan.platform).into_iter().find(|found| found.member == id && !found.foreign);
        kept.map(|found| {
            format!(
                "the volumes of {slot} in the quarantine, as {} (see `muster data ls`)",
                found.directory()
            )
        })
        .or_else(|| (member.has_data && !has_run).then(|| format!("no directory for the volumes of {slot}")))
    }

    /// Creates the member's new volumes, owned by its user.
    ///
    /// # Errors
    /// A volume is lost, or an I/O operation failed.
    pub fn prepare(
        &self,
        plan: &HostPlan,
        member: &MemberPlan,
        known: Option<&KnownVolumes>,
    ) -> Result<(), String> {
        self.prepare_as(plan, member, member.rendered.user, known)
    }

    /// [`Self::prepare`] for the container's actual user, after [`Self::seed`]. An existing volume keeps its owner and mode.
    ///
    /// # Errors
    /// As with [`Self::prepare`].
    pub fn prepare_as(
        &self,
        plan: &HostPlan,
        member: &MemberPlan,
        user: UserIds,
        known: Option<&KnownVolumes>,
    ) -> Result<(), String> {
        for volume in &member.rendered.volumes {
            let expected = expected(plan, member, volume, known);
            match check_volume(&expected, &self.inspect(member.member, &volume.name)) {
                Verdict::Lost(what) => return Err(what),
                Verdict::Use => {}
                Verdict::Make => {
                    let failed = |error: String| format!("cannot create volume {}: {error}", volume.name);
                    self.mark(member.member, &volume.name, &expected.marker).map_err(failed)?;
                    let data = data_dir(&self.of(member.member), volume.name.as_str());
                    create_data_dir(&data, member, user).map_err(|error| failed(error.to_string()))?;
                }
            }
            if member.rendered.options.seeded_volumes.contains(&volume.name) {
                self.set_seeded(member.member, &volume.name)?;
            }
        }
        Ok(())
    }

    /// Writes the database's system id into the markers.
    ///
    /// # Errors
    /// A marker cannot be written.
    pub fn set_system_id(&self, member: MemberId, known: &KnownVolumes, id: &str) -> Result<(), String> {
        for volume in &known.made {
            if let Found::Marked { mut marker, .. } = self.inspect(member, volume)
                && marker.system_id.as_deref() != Some(id)
            {
                marker.system_id = Some(id.to_owned());
                self.write_marker(member, volume, &marker)?;
            }
        }
        Ok(())
    }

    /// Moves a member's directories to the quarantine. Nothing is deleted.
    ///
    /// # Errors
    /// The rename failed, for example because of a mount point.
    pub fn move_to_quarantine(&self, member: MemberId, now: Timestamp) -> Result<(), String> {
        self.rename(member, &self.quarantine.join(format!("{member}-{}", now.0)))
    }

    fn rename(&self, member: MemberId, target: &Path) -> Result<(), String> {
        match fs::rename(self.of(member), target) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("cannot move {}: {error}", self.of(member).display()))
            }
            _ => Ok(()),
        }
    }

    /// Quarantines the directories of all members.
    ///
    /// # Errors
    /// As with [`Self::move_to_quarantine`].
    pub fn move_all_to_quarantine(&self, now: Timestamp) -> Result<(), String> {
        for entry in fs::read_dir(&self.members).map_err(|error| error.to_string())?.flatten() {
            if let Some(number) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                self.move_to_quarantine(MemberId(number), now)?;
            }
        }
        Ok(())
    }

    /// Deletes a member's directories. They are renamed first, so a partial deletion is never visible.
    ///
    /// # Errors
    /// An I/O operation failed. The remainder stays in the quarantine until [`Self::clear`].
    pub fn delete(&self, member: MemberId) -> Result<(), String> {
        let target = self.quarantine.join(format!("{member}{DELETED}"));
        self.rename(member, &target)?;
        remove(&target)
    }

    /// Completes interrupted deletions, which the plan may no longer list.
    ///
    /// # Errors
    /// The first deletion that failed.
    pub fn clear(&self) -> Result<(), String> {
        let entries = fs::read_dir(&self.quarantine).map_err(|error| error.to_string())?.flatten();
        let begun = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(DELETED));
        begun.map(|entry| remove(&entry.path())).fold(Ok(()), Result::and)
    }

    /// Reads the start of a file in a volume. The path cannot leave the volume or follow symbolic links.
    ///
    /// # Errors
    /// The file does not exist or cannot be read.
    pub fn read_file(&self, member: MemberId, volume: &Name, path: &str) -> Result<String, String> {
        let root = fs::File::open(data_dir(&self.of(member), volume.as_str())).map_err(|e| e.to_string())?;
        let inside = path.trim_start_matches('/');
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
        let file =
            openat2(&root, inside, flags, Mode::empty(), resolve).map_err(|e| format!("{path}: {e}"))?;
        let mut content = Vec::new();
        let limit = ANSWER_LEN_MAX as u64;
        fs::File::from(file).take(limit).read_to_end(&mut content).map_err(|e| format!("{path}: {e}"))?;
        Ok(String::from_utf8_lossy(&content).into_owned())
    }

    fn inspect(&self, member: MemberId, volume: &Name) -> Found {
        let root = self.of(member);
        let data = data_dir(&root, volume.as_str());
        let entries = fs::read_dir(&data);
        match (read_marker(&root.join(volume.as_str())), entries) {
            (None, Err(_)) => Found::Nothing,
            (None, Ok(_)) => Found::NoMarker,
            (Some(_), Err(_)) => Found::NoDirectory,
            (Some(marker), Ok(mut entries)) => Found::Marked { marker, empty: entries.next().is_none() },
        }
    }

    // The marker is written before the data directory is created, because a directory without one counts as foreign.
    fn mark(&self, member: MemberId, volume: &Name, marker: &Marker) -> Result<(), String> {
        state_dir::create_private_dir(&self.of(member).join(volume.as_str())).map_err(|e| e.to_string())?;
        self.write_marker(member, volume, marker)
    }

    fn write_marker(&self, member: MemberId, volume: &Name, marker: &Marker) -> Result<(), String> {
        let path = self.of(member).join(volume.as_str()).join(MARKER);
        let text = serde_json::to_vec(marker).map_err(|e| e.to_string())?;
        state_dir::write_atomic(&path, &text, PRIVATE).map_err(|e| e.to_string())
    }
}

fn read_marker(volume: &Path) -> Option<Marker> {
    let mut text = Vec::new();
    fs::File::open(volume.join(MARKER)).ok()?.take(MARKER_MAX).read_to_end(&mut text).ok()?;
    serde_json::from_slice(&text).ok()
}

fn create_data_dir(path: &Path, member: &MemberPlan, user: UserIds) -> io::Result<()> {
    fs::DirBuilder::new().mode(PRIVATE_VOLUME).create(path)?;
    if can_switch(user, &member.rendered.capabilities) {
        fs::set_permissions(path, fs::Permissions::from_mode(OPEN_VOLUME))?;
    }
    chown(path, Some(user.uid), Some(user.gid))
}

fn remove(directory: &Path) -> Result<(), String> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("cannot delete {}: {error}", directory.display()))
        }
        _ => Ok(()),
    }
}

fn expected(
    plan: &HostPlan,
    member: &MemberPlan,
    volume: &VolumeSpec,
    known: Option<&KnownVolumes>,
) -> Expected {
    let VolumeSpec { name, may_be_empty, .. } = volume;
    Expected {
        marker: Marker {
            platform: plan.platform.clone(),
            slot: member.slot.clone(),
            member: member.member,
            volume: name.clone(),
            system_id: known.and_then(|known| known.system_id.clone()),
        },
        // `has_data` applies to the member as a whole, and an application may have gained a volume since.
        had_data: member.has_data && !may_be_empty
            || known.is_some_and(|known| known.with_data.contains(name)),
        may_be_empty: *may_be_empty,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{data_volume, member, name, plan};
    use std::os::unix::fs::MetadataExt;

    pub(super) fn here() -> (tempfile::TempDir, Volumes, HostPlan) {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(dir.path()).unwrap();
        let mut mine = member(1);
        let owner = fs::metadata(dir.path()).unwrap();
        mine.rendered.user = UserIds { uid: owner.uid(), gid: owner.gid() };
        mine.rendered.volumes.push(data_volume());
        (dir, volumes, plan(1, vec![mine]))
    }

    #[test]
    fn a_volume_is_made_once_and_its_loss_is_refused() {
        let (_dir, volumes, mut plan) = here();
        let mine = plan.members[0].clone();
        assert_eq!(volumes.check(&plan, &mine, None), Checked::default());
        volumes.prepare(&plan, &mine, None).unwrap();
        let data = data_dir(&volumes.of(mine.member), "data");
        assert_eq!(fs::metadata(&data).unwrap().mode() & 0o777, 0o700);
        fs::write(data.join("PG_VERSION"), "15").unwrap();
        assert_eq!(volumes.check(&plan, &mine, None).with_data.len(), 1);
        plan.members[0].has_data = true;
        let mine = plan.members[0].clone();
        volumes.prepare(&plan, &mine, None).unwrap();
        fs::remove_file(data.join("PG_VERSION")).unwrap();
        assert!(volumes.prepare(&plan, &mine, None).unwrap_err().contains("empty"));
        fs::remove_dir_all(volumes.of(mine.member)).unwrap();
        assert!(volumes.check(&plan, &mine, None).lost.unwrap().contains("no directory"));
    }

    #[test]
    fn a_file_is_read_and_nothing_outside_the_volume() {
        let (dir, volumes, plan) = here();
        let mine = &plan.members[0];
        volumes.prepare(&plan, mine, None).unwrap();
        let data = data_dir(&volumes.of(mine.member), "data");
        fs::write(data.join("grastate.dat"), "seqno: 7").unwrap();
        fs::write(dir.path().join("outside"), "secret").unwrap();
        std::os::unix::fs::symlink(dir.path().join("outside"), data.join("link")).unwrap();
        let read = |path: &str| volumes.read_file(mine.member, &name("data"), path);
        assert_eq!(read("grastate.dat").unwrap(), "seqno: 7");
        for path in ["../marker.json", "link", "../../../outside", "/etc/hostname"] {
            assert!(read(path).is_err(), "{path}");
        }
    }

    #[test]
    fn quarantined_data_is_kept() {
        let (dir, volumes, plan) = here();
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        volumes.move_to_quarantine(MemberId(1), Timestamp(5)).unwrap();
        assert!(dir.path().join("quarantine/1-5/data/data").exists());
        assert!(!volumes.of(MemberId(1)).exists());
    }

    #[test]
    fn an_app_whose_volumes_have_left_gets_no_empty_ones() {
        let (_dir, volumes, mut plan) = here();
        plan.members[0].rendered.volumes[0].may_be_empty = true;
        let new = plan.members[0].clone();
        let known = MemberPlan { has_data: true, ..new.clone() };
        assert_eq!(volumes.departed(&plan, &new, false), None);
        assert_eq!(volumes.departed(&plan, &known, true), None, "it is getting its first volume");
        volumes.prepare(&plan, &new, None).unwrap();
        assert_eq!(volumes.departed(&plan, &known, false), None);
        volumes.move_to_quarantine(new.member, Timestamp(5)).unwrap();
        assert!(volumes.departed(&plan, &new, false).unwrap().contains("1-5"));
        volumes.purge(&volumes.quarantined(&plan.platform)[0]).unwrap();
        assert!(volumes.departed(&plan, &known, false).unwrap().contains("no directory"));
    }

    /// After an interrupted deletion, the member's directory is no longer at its original path.
    #[test]
    fn an_interrupted_deletion_is_completed() {
        let (dir, volumes, _) = here();
        let (left, kept) = (dir.path().join("quarantine/1.deleted"), dir.path().join("quarantine/2-5"));
        fs::create_dir(&kept).unwrap();
        for is_told_again in [true, false] {
            fs::create_dir_all(left.join("data/data")).unwrap();
            if is_told_again { volumes.delete(MemberId(1)) } else { volumes.clear() }.unwrap();
            assert!(!left.exists() && kept.exists());
        }
    }

    #[test]
    fn a_member_of_a_new_platform_finds_no_data_of_the_one_before() {
        let (dir, volumes, mut plan) = here();
        let mine = plan.members[0].clone();
        volumes.prepare(&plan, &mine, None).unwrap();
        plan.platform = "another".to_owned();
        assert!(volumes.prepare(&plan, &mine, None).unwrap_err().contains("platform"));
        volumes.move_all_to_quarantine(Timestamp(7)).unwrap();
        volumes.prepare(&plan, &mine, None).unwrap();
        assert!(dir.path().join("quarantine/1-7/data/data").exists());
    }
}
