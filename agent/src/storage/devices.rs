//! Finds the block devices of a directory in the mount table and sysfs, and reads their statistics.

use std::fs;
use std::path::{Path, PathBuf};

/// One line of `/proc/self/mountinfo`.
struct Mount<'a> {
    /// `MAJOR:MINOR`.
    device: &'a str,
    point: PathBuf,
    file_system: &'a str,
    source: &'a str,
}

/// The sysfs directories of the devices that hold this directory. ZFS, NFS and overlayfs have none that exists.
#[must_use]
pub fn of(directory: &Path) -> Vec<PathBuf> {
    let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let found =
        |directory: PathBuf| of_directory(Path::new("/sys"), &String::from_utf8_lossy(&mounts), &directory);
    directory.canonicalize().map(found).unwrap_or_default()
}

/// The number and the bytes of the reads and writes that these devices have completed. This does not access them.
#[must_use]
pub fn completed(devices: &[PathBuf]) -> Option<(u64, u64)> {
    devices.first()?;
    devices.iter().try_fold((0_u64, 0_u64), |(requests, bytes), device| {
        let fields: Vec<u64> =
            read(&device.join("stat"))?.split_whitespace().map_while(|it| it.parse().ok()).collect();
        let [reads, _, sectors_read, _, writes, _, sectors_written, ..] = fields[..] else { return None };
        Some((requests + reads + writes, bytes + (sectors_read + sectors_written) * 512))
    })
}

pub(super) fn of_directory(sys: &Path, mountinfo: &str, directory: &Path) -> Vec<PathBuf> {
    // Of several mounts on one point the last is visible, and `max_by_key` returns the last.
    let above = mountinfo.lines().filter_map(parse).filter(|mount| directory.starts_with(&mount.point));
    match above.max_by_key(|mount| mount.point.components().count()) {
        None => Vec::new(),
        Some(mount) if mount.file_system == "btrfs" => of_btrfs(sys, mount.source),
        Some(mount) => vec![sys.join("dev/block").join(mount.device)],
    }
}

fn parse(line: &str) -> Option<Mount<'_>> {
    let (head, tail) = line.split_once(" - ")?;
    let (mut head, mut tail) = (head.split(' '), tail.split(' '));
    let device = head.nth(2)?;
    let point = head.nth(1)?.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\");
    Some(Mount { device, point: point.into(), file_system: tail.next()?, source: tail.next()? })
}

/// The mount table names only one device of a btrfs file system; sysfs lists all.
fn of_btrfs(sys: &Path, source: &str) -> Vec<PathBuf> {
    let name = Path::new(source).file_name().unwrap_or_default();
    let is_source = |device: &PathBuf| {
        device.file_name() == Some(name)
            || read(&device.join("dm/name")).is_some_and(|it| name == it.as_str())
    };
    let mut file_systems = entries(&sys.join("fs/btrfs")).into_iter().map(|it| entries(&it.join("devices")));
    file_systems.find(|devices| devices.iter().any(is_source)).unwrap_or_default()
}

pub(super) fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

pub(super) fn read(file: &Path) -> Option<String> {
    fs::read_to_string(file).ok().map(|text| text.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_of_all_devices_count() {
        let sys = tempfile::tempdir().unwrap();
        let devices = [sys.path().to_owned(), sys.path().to_owned()];
        assert_eq!((completed(&devices), completed(&[])), (None, None));
        fs::write(
            sys.path().join("stat"),
            "     100        1     1600        2        3        4       24 5 0 6 7\n",
        )
        .unwrap();
        assert_eq!(completed(&devices), Some((206, 3_248 * 512)));
    }
}
