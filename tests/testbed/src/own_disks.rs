//! File systems of a host's own for `/var/lib/muster` (the data disk) and `/var/lib/docker`. They lose unsynced writes in a
//! power cut, and the data disk can stall or fail, without affecting the machine.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags, major, minor};

use crate::command::{checked, poll, run};
use crate::disk::{Disk, remove_tree};
use crate::host::Host;

const MOUNT: &str = "/var/lib/muster";
/// Below `/var/lib`.
const DIRECTORIES: [&str; 2] = ["docker", "muster"];
/// The images are sparse.
const SIZE: &str = "16G";
const TIMEOUT: Duration = Duration::from_secs(120);

fn image(disk: &Disk, name: &str) -> PathBuf {
    disk.dir.join(format!("{name}.img"))
}

/// Moves the directories of a host that is off into images.
pub(crate) fn create(disk: &Disk) -> Result<()> {
    for name in DIRECTORIES.into_iter().filter(|name| !image(disk, name).exists()) {
        let (directory, mut mkfs) = (disk.dir.join(name), Command::new("mkfs.ext4"));
        checked(mkfs.args(["-q", "-d"]).arg(&directory).arg(image(disk, name)).arg(SIZE), "", TIMEOUT)?;
        remove_tree(&directory)?;
        fs::create_dir(directory)?;
    }
    Ok(())
}

/// Checks and mounts the disks at boot, if the host has them.
pub(crate) fn mount(disk: &Disk) -> Result<()> {
    for name in DIRECTORIES.into_iter().filter(|name| image(disk, name).exists()) {
        let image = image(disk, name);
        let is_attached =
            || fs::read_dir("/sys/block").into_iter().flatten().flatten().any(|it| backs(&image, &it.path()));
        poll(TIMEOUT, || (!is_attached()).then_some(())).context("the previous boot still has the disk")?;
        // Its exit code is not 0 after a repair.
        run(Command::new("e2fsck").arg("-y").arg(&image), "", TIMEOUT)?;
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop,discard,errors=remount-ro"]).arg(&image).arg(format!("/var/lib/{name}"));
        checked(&mut mount, "", TIMEOUT)?;
    }
    Ok(())
}

/// Whether a device in sysfs is the loop device of this image.
fn backs(image: &Path, device: &Path) -> bool {
    fs::read_to_string(device.join("loop/backing_file")).is_ok_and(|file| Path::new(file.trim()) == image)
}

impl Host {
    fn data_disk(&self) -> PathBuf {
        image(self.disk(), "muster")
    }

    /// Its `/var/lib` as seen from the machine. While it is off, that has `docker` and `muster` only without such disks.
    pub fn var_lib(&self) -> PathBuf {
        if self.is_running() { self.dir().join("root/var/lib") } else { self.dir().to_owned() }
    }

    /// Reboots the host with such disks, unless it has them.
    pub fn add_own_disks(&self) -> Result<()> {
        if self.data_disk().exists() {
            return Ok(());
        }
        self.kill()?;
        create(self.disk())?;
        self.start()
    }

    /// Shuts both file systems down without flushing their journals or data.
    pub(crate) fn drop_unsynced_writes(&self) -> Result<()> {
        for name in DIRECTORIES {
            let Ok(directory) = File::open(self.var_lib().join(name)) else { continue };
            let number = directory.metadata()?.dev();
            let device = format!("/sys/dev/block/{}:{}", major(number), minor(number));
            // Safety: the directory may belong to the machine, so the shutdown uses the descriptor that was checked.
            if backs(&image(self.disk(), name), Path::new(&device)) {
                let path = format!("/proc/{}/fd/{}", std::process::id(), directory.as_raw_fd());
                checked(Command::new("xfs_io").args(["-x", "-r", "-c", "shutdown", &path]), "", TIMEOUT)?;
            }
        }
        Ok(())
    }

    /// The data disk's `MAJOR:MINOR`. Fails without one, because the directory then belongs to the machine's own file system.
    pub(crate) fn data_device(&self) -> Result<String> {
        let source = self.exec(&["findmnt", "--noheadings", "--output", "SOURCE", MOUNT])?.stdout;
        ensure!(
            self.data_disk().exists()
                && source.lines().last().is_some_and(|it| it.starts_with("/dev/loop") && !it.contains('[')),
            "{} has no data disk",
            self.name()
        );
        Ok(self.exec(&["mountpoint", "--fs-devno", MOUNT])?.stdout.trim().to_owned())
    }

    /// Copies the data disk, which stalls meanwhile, as a provider's snapshot does.
    pub fn take_snapshot(&self) -> Result<()> {
        let mut copy = Command::new("cp");
        copy.arg("--sparse=always").arg(self.data_disk()).arg(image(self.disk(), "snapshot"));
        self.stall_disk(true)?;
        let copied = checked(&mut copy, "", TIMEOUT);
        self.stall_disk(false).and(copied).map(drop)
    }

    /// Cuts its power, and boots it with the snapshot, which is used up. Docker's disk stays as it is.
    pub fn restore_snapshot(&self) -> Result<()> {
        self.kill()?;
        fs::rename(image(self.disk(), "snapshot"), self.data_disk())?;
        self.start()
    }

    /// Suspends or resumes all writes to the data disk.
    pub fn stall_disk(&self, stalled: bool) -> Result<()> {
        self.data_device()?;
        checked(
            &mut self.command(&["fsfreeze", if stalled { "--freeze" } else { "--unfreeze" }, MOUNT])?,
            "",
            TIMEOUT,
        )
        .map(drop)
    }

    /// Makes the device reject all writes, until the next power cut. The file system then becomes read-only.
    pub fn fail_disk(&self) -> Result<()> {
        self.set_immutable(true)
    }

    fn set_immutable(&self, immutable: bool) -> Result<()> {
        let image = File::open(self.data_disk())?;
        let mut flags = ioctl_getflags(&image)?;
        flags.set(IFlags::IMMUTABLE, immutable);
        Ok(ioctl_setflags(&image, flags)?)
    }

    /// Ends both faults: a process that waits for the disk cannot be killed, and an immutable file cannot be removed.
    pub(crate) fn repair_disk(&self) {
        if self.data_disk().exists() {
            // Each fails if there is no such fault.
            self.set_immutable(false).ok();
            if self.is_running() && !self.is_paused() {
                self.stall_disk(false).ok();
            }
        }
    }
}
