//! Determines from the mount table and sysfs whether a directory is stored on dm-crypt devices.

use std::fs;
use std::path::{Path, PathBuf};

use muster_model::observed::Encryption;

use super::devices::{self, entries, read};

/// The prefixes that cryptsetup gives the UUIDs of devices that encrypt. Its verity and integrity devices do not.
const ENCRYPTING: [&str; 5] = ["CRYPT-LUKS", "CRYPT-PLAIN", "CRYPT-TCRYPT", "CRYPT-BITLK", "CRYPT-LOOPAES"];
/// The most layers of block devices that are followed.
const DEPTH_MAX: usize = 16;

/// The encryption of the members' data below the agent's state directory, which need not exist yet.
#[must_use]
pub fn of_state_dir(state: &Path) -> Encryption {
    let directory = state.join("members").ancestors().find_map(|path| path.canonicalize().ok());
    let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
    directory.map_or(Encryption::Unknown, |directory| {
        of_directory(Path::new("/sys"), &String::from_utf8_lossy(&mounts), &directory)
    })
}

fn of_directory(sys: &Path, mountinfo: &str, directory: &Path) -> Encryption {
    let found = devices::of_directory(sys, mountinfo, directory);
    if found.is_empty() { Encryption::Unknown } else { of_all(&found, 0) }
}

fn of_device(link: &Path, depth: usize) -> Encryption {
    let Some(device) = link.canonicalize().ok().filter(|_| depth < DEPTH_MAX) else {
        return Encryption::Unknown;
    };
    if let Some(disk) = device.parent().filter(|_| device.join("partition").exists()) {
        return of_device(disk, depth + 1);
    }
    let uuid = read(&device.join("dm/uuid"));
    if uuid.as_ref().is_some_and(|uuid| ENCRYPTING.iter().any(|prefix| uuid.starts_with(prefix))) {
        return Encryption::Encrypted;
    }
    let below = entries(&device.join("slaves"));
    match below.is_empty() {
        false => of_all(&below, depth + 1),
        // The file behind a loop device may itself be on an encrypted device.
        true if uuid.is_some() || device.join("loop").exists() => Encryption::Unknown,
        true => Encryption::NotEncrypted,
    }
}

/// Data can be on any of these devices, so the weakest decides.
fn of_all(devices: &[PathBuf], depth: usize) -> Encryption {
    let found: Vec<Encryption> = devices.iter().map(|device| of_device(device, depth)).collect();
    let weakest = [Encryption::NotEncrypted, Encryption::Unknown].into_iter().find(|it| found.contains(it));
    weakest.unwrap_or(Encryption::Encrypted)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use Encryption::{Encrypted, NotEncrypted, Unknown};

    use super::*;

    /// A sysfs tree with two disks. `dm-0` and `dm-1` are LUKS devices on `sda/sda1` and `sdb`.
    struct Sysfs(tempfile::TempDir);

    impl Sysfs {
        fn new() -> Self {
            let sys = Self(tempfile::tempdir().unwrap());
            sys.file("sda/sda1/partition", "1");
            sys.file("sda/sda2/partition", "2");
            sys.file("sdb/size", "8");
            sys.stack("dm-0", "CRYPT-LUKS2-0a1b-first", &["sda/sda1"]);
            sys.stack("dm-1", "CRYPT-LUKS1-2c3d-second", &["sdb"]);
            sys
        }

        fn file(&self, path: &str, text: &str) {
            let path = self.0.path().join("devices").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }

        fn link(&self, from: &str, device: &str) {
            let from = self.0.path().join(from);
            fs::create_dir_all(from.parent().unwrap()).unwrap();
            fs::remove_file(&from).ok();
            symlink(self.0.path().join("devices").join(device), from).unwrap();
        }

        /// A device-mapper device, or without a UUID an md array.
        fn stack(&self, name: &str, uuid: &str, below: &[&str]) {
            self.file(&format!("{name}/{}", if uuid.is_empty() { "md/level" } else { "dm/uuid" }), uuid);
            for device in below {
                self.link(&format!("devices/{name}/slaves/{}", device.rsplit('/').next().unwrap()), device);
            }
        }

        fn mounted(&self, device: &str) -> Encryption {
            self.link("dev/block/8:0", device);
            self.of("30 1 8:0 / / rw shared:1 - ext4 /dev/root rw", "/var/lib/muster")
        }

        fn of(&self, mountinfo: &str, directory: &str) -> Encryption {
            of_directory(self.0.path(), mountinfo, Path::new(directory))
        }
    }

    #[test]
    fn dm_crypt_is_found_through_lvm_md_and_partitions() {
        let sys = Sysfs::new();
        sys.stack("md0", "", &["dm-0", "dm-1"]);
        sys.file("md0/md0p1/partition", "1");
        sys.stack("dm-2", "LVM-abc", &["md0/md0p1"]);
        for device in ["dm-0", "md0", "md0/md0p1", "dm-2"] {
            assert_eq!(sys.mounted(device), Encrypted, "{device}");
        }
        for device in ["sdb", "sda/sda2"] {
            assert_eq!(sys.mounted(device), NotEncrypted, "{device}");
        }
    }

    #[test]
    fn the_weakest_leg_decides() {
        let sys = Sysfs::new();
        sys.file("loop0/loop/backing_file", "/disk.img");
        sys.stack("md0", "", &["dm-0", "sda/sda2"]);
        sys.stack("dm-2", "LVM-abc", &["dm-0", "loop0"]);
        sys.stack("dm-3", "LVM-def", &["loop0", "sda/sda2"]);
        sys.stack("dm-4", "CRYPT-LUKS2-4e5f-above", &["md0"]);
        let found = ["md0", "dm-2", "dm-3", "dm-4"].map(|device| sys.mounted(device));
        assert_eq!(found, [NotEncrypted, Unknown, NotEncrypted, Encrypted]);
    }

    #[test]
    fn integrity_protection_is_not_encryption_and_a_cycle_ends() {
        let sys = Sysfs::new();
        sys.stack("dm-2", "CRYPT-INTEGRITY-checked", &["sda/sda2"]);
        sys.stack("dm-3", "LVM-abc", &["dm-3"]);
        assert_eq!([sys.mounted("dm-2"), sys.mounted("dm-3")], [NotEncrypted, Unknown]);
    }

    #[test]
    fn the_innermost_mount_counts() {
        let sys = Sysfs::new();
        sys.link("dev/block/8:2", "sda/sda2");
        sys.link("dev/block/253:0", "dm-0");
        let mounts = "30 1 8:2 / / rw - ext4 /dev/sda2 rw\n\
            31 30 8:2 /x /srv/my\\040data rw - ext4 /dev/sda2 rw\n\
            32 31 253:0 / /srv/my\\040data rw - xfs /dev/mapper/first rw\n\
            33 30 0:44 / /tank rw - zfs tank rw\nnot a mount";
        let found = ["/srv/my data/members", "/srv/my database", "/tank/muster"].map(|it| sys.of(mounts, it));
        assert_eq!(found, [Encrypted, NotEncrypted, Unknown]);
        assert_eq!(sys.of("", "/"), Unknown);
    }

    #[test]
    fn every_device_of_a_btrfs_file_system_counts() {
        let sys = Sysfs::new();
        let mounts = "30 1 0:31 /@ / rw - btrfs /dev/mapper/first rw";
        assert_eq!(sys.of(mounts, "/var"), Unknown);
        sys.file("dm-0/dm/name", "first");
        sys.link("fs/btrfs/1111/devices/dm-0", "dm-0");
        sys.link("fs/btrfs/1111/devices/dm-1", "dm-1");
        sys.link("fs/btrfs/2222/devices/sda1", "sda/sda1");
        assert_eq!(sys.of(mounts, "/var"), Encrypted);
        sys.link("fs/btrfs/1111/devices/sda2", "sda/sda2");
        assert_eq!(sys.of(mounts, "/var"), NotEncrypted);
    }
}
