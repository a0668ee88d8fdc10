//! Moves the files in an image's unmounted `VOLUME` paths to the quarantine, before Docker deletes them with the container.
//!
//! Such a directory has no marker file, so no member takes it for its own.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use muster_model::ids::{MemberId, Name, Slot};
use muster_model::time::{Millis, Timestamp};
use muster_runtime::state_dir::{self, PRIVATE};
use serde::{Deserialize, Serialize};

use super::Volumes;
use crate::container::profile::data_dir;
use crate::container::runtime::ImageVolume;

/// In place of the marker file.
pub(super) const ORIGIN: &str = "image-volume.json";
/// How long Docker may take to fill a volume. After a slower start, the image's own files are kept too.
const FILL: Millis = Millis::seconds(10);
/// The kernel's timestamps lag behind the clock by up to a tick.
const TICK: Millis = Millis(10);

/// Where the files were.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Origin {
    pub slot: Option<Slot>,
    /// In the container.
    pub path: String,
}

pub(super) fn read_origin(volume: &Path) -> Option<Origin> {
    serde_json::from_slice(&fs::read(volume.join(ORIGIN)).ok()?).ok()
}

impl Volumes {
    /// Quarantines those of a stopped container's volumes that it has written to. An interrupted attempt is completed by the next.
    ///
    /// # Errors
    /// They cannot be read or moved, so the container must stay.
    pub fn keep_image_volumes(
        &self,
        member: MemberId,
        slot: Option<&Slot>,
        volumes: &[ImageVolume],
        now: Timestamp,
    ) -> io::Result<()> {
        let staging = self.quarantine.join(format!("{member}.image"));
        for volume in volumes {
            if !volume.source.try_exists()? || !is_written(volume)? {
                continue;
            }
            let name = name_for(&staging, &volume.path)?;
            let (directory, data) = (staging.join(name.as_str()), data_dir(&staging, name.as_str()));
            if !data.exists() {
                fs::create_dir_all(&directory)?;
                let origin = serde_json::to_vec(&Origin { slot: slot.cloned(), path: volume.path.clone() })?;
                state_dir::write_atomic(&directory.join(ORIGIN), &origin, PRIVATE)
                    .map_err(io::Error::other)?;
                fs::rename(&volume.source, &data).or_else(|_| copy(&volume.source, &data))?;
            }
        }
        if staging.exists() {
            fs::rename(&staging, self.quarantine.join(format!("{member}-{}", now.0)))?;
            File::open(&self.quarantine)?.sync_all()?;
        }
        Ok(())
    }
}

/// `image-var-lib-app` for `/var/lib/app`, with a number if another path has that name.
fn name_for(staging: &Path, path: &str) -> io::Result<Name> {
    let path_words = path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut base = ["image"].into_iter().chain(path_words).collect::<Vec<_>>().join("-").to_ascii_lowercase();
    base.truncate(50);
    let base = base.trim_end_matches('-');
    let names = [base.to_owned()].into_iter().chain((2..1_000).map(|number| format!("{base}-{number}")));
    let mut free =
        names.filter(|name| read_origin(&staging.join(name)).is_none_or(|origin| origin.path == path));
    Name::new(free.next().unwrap_or_default()).map_err(io::Error::other)
}

/// Whether it has a file that Docker did not copy from the image. Such a copy has the image's modification time, and its inode
/// was last changed between the creation and the start of the container, which no process inside can fake.
pub(crate) fn is_written(volume: &ImageVolume) -> io::Result<bool> {
    let at = |seconds: i64, nanos: i64| {
        Timestamp(u64::try_from(seconds.saturating_mul(1_000) + nanos / 1_000_000).unwrap_or_default())
    };
    let filled = volume.started.min(volume.created.after(FILL));
    let mut open = vec![volume.source.clone()];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let file = entry.metadata()?;
            let (modified, changed) =
                (at(file.mtime(), file.mtime_nsec()), at(file.ctime(), file.ctime_nsec()).after(TICK));
            let is_copy = modified < volume.created && (volume.created..filled).contains(&changed);
            if file.is_dir() {
                open.push(entry.path());
            } else if !is_copy && (file.is_file() || file.is_symlink()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// For Docker's data on another file system. `cp` keeps owners, links, holes and extended attributes.
fn copy(source: &Path, target: &Path) -> io::Result<()> {
    let partial = target.with_extension("partial");
    super::remove(&partial).map_err(io::Error::other)?;
    let output = Command::new("cp").arg("-a").arg(source).arg(&partial).output()?;
    if !output.status.success() {
        super::remove(&partial).ok();
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(errors.lines().next().unwrap_or("cp failed").to_owned()));
    }
    rustix::fs::syncfs(File::open(&partial)?)?;
    fs::rename(partial, target)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use muster_model::plan::MemberPlan;

    use super::*;
    use crate::fixtures::name;
    use crate::storage::volumes::tests::here;

    /// A volume with one file, of a container that was created and started these many milliseconds after that file.
    fn volume(root: &Path, path: &str, is_old: bool, (created, started): (i64, i64)) -> ImageVolume {
        let source = tempfile::tempdir_in(root).unwrap().keep();
        fs::create_dir(source.join("sub")).unwrap();
        fs::write(source.join("sub/rows"), path).unwrap();
        let file = File::open(source.join("sub/rows")).unwrap();
        if is_old {
            file.set_modified(UNIX_EPOCH).unwrap();
        }
        let changed = file.metadata().unwrap().ctime() * 1_000;
        let at = |offset: i64| Timestamp(u64::try_from(changed + offset).unwrap());
        ImageVolume { path: path.to_owned(), source, created: at(created), started: at(started) }
    }

    #[test]
    fn only_the_images_own_files_are_not_worth_keeping() {
        let dir = tempfile::tempdir().unwrap();
        for (is_old, times, expected, what) in [
            (true, (-2_000, 3_000), false, "Docker's copy"),
            (false, (-2_000, 3_000), true, "written before a restart"),
            (true, (-3_000, -2_000), true, "unpacked with its old time"),
            (true, (-60_000, 3_000), true, "unpacked before a later restart"),
            (false, (60_000, 61_000), true, "written after the clock was set back"),
        ] {
            assert_eq!(is_written(&volume(dir.path(), "/data", is_old, times)).unwrap(), expected, "{what}");
        }
    }

    #[test]
    fn written_files_are_kept_and_can_become_the_volume_at_their_path() {
        let (dir, volumes, plan) = here();
        let (old, path) = (&plan.members[0], plan.members[0].rendered.volumes[0].path.as_str());
        let found =
            [path, &path.to_uppercase()].map(|path| volume(dir.path(), path, false, (-9_000, -8_000)));
        for now in [5, 6] {
            volumes.keep_image_volumes(old.member, Some(&old.slot), &found, Timestamp(now)).unwrap();
        }
        let kept = volumes.quarantined(&plan.platform);
        assert!(
            matches!(&kept[..], [only] if only.volumes.len() == 2 && only.slot.as_ref() == Some(&old.slot)),
            "{kept:?}"
        );
        let returning = MemberPlan { has_data: true, inherits: Some(old.member), ..old.clone() };
        assert!(volumes.inherit(&plan, &returning).is_err(), "it is not the member's own directory");

        let new = MemberPlan { member: MemberId(2), restores: Some(Timestamp(5)), ..returning };
        volumes.inherit(&plan, &new).unwrap();
        assert_eq!(volumes.check(&plan, &new, None).lost, None);
        assert_eq!(volumes.read_file(new.member, &name("data"), "sub/rows").unwrap(), path);
        assert_eq!(volumes.unmounted(&new, Timestamp(7)).len(), 1);
    }

    #[test]
    fn a_copy_to_another_file_system_keeps_links_as_links() {
        let dir = tempfile::tempdir().unwrap();
        let (source, target) = (volume(dir.path(), "/data", false, (0, 0)).source, dir.path().join("data"));
        std::os::unix::fs::symlink("sub", source.join("link")).unwrap();
        fs::create_dir_all(dir.path().join("data.partial/stale")).unwrap();
        copy(&source, &target).unwrap();
        assert!(
            target.join("link").is_symlink()
                && target.join("sub/rows").is_file()
                && !target.join("stale").exists()
        );
    }
}
