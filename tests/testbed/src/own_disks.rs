//! A file system of its own for a host's `/var/lib/muster`, which can stall or fail without affecting the machine.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

use crate::command::{checked, run};
use crate::disk::Disk;
use crate::host::Host;

const MOUNT: &str = "/var/lib/muster";
const IMAGE: &str = "data-disk.img";
const TIMEOUT: Duration = Duration::from_secs(120);

/// Checks and mounts the disk at boot, if the host has one.
pub(crate) fn mount(disk: &Disk) -> Result<()> {
    let image = disk.dir.join(IMAGE);
    if image.exists() {
        // Its exit code is not 0 after a repair.
        run(Command::new("e2fsck").arg("-y").arg(&image), "", TIMEOUT)?;
        checked(
            Command::new("mount").args(["-o", "loop,errors=remount-ro"]).arg(&image).arg(MOUNT),
            "",
            TIMEOUT,
        )?;
    }
    Ok(())
}

impl Host {
    fn data_disk(&self) -> PathBuf {
        self.dir().join(IMAGE)
    }

    /// Reboots the host with its data on such a disk. The image is sparse.
    pub fn add_data_disk(&self, gib: u32) -> Result<()> {
        if self.data_disk().exists() {
            return Ok(());
        }
        self.kill()?;
        let mut mkfs = Command::new("mkfs.ext4");
        mkfs.args(["-q", "-d"]).arg(self.dir().join("muster")).arg(self.data_disk()).arg(format!("{gib}G"));
        checked(&mut mkfs, "", TIMEOUT)?;
        self.start()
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
