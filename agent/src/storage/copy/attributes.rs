//! Reads and sets the attributes of a file or directory.

use std::fs::File;
use std::io;
use std::os::unix::fs::{fchown, lchown};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Mode, Stat, Timespec, Timestamps, UTIME_OMIT, XattrFlags, fchmod, fgetxattr, flistxattr,
    fremovexattr, fsetxattr, fstat, futimens, utimensat,
};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// The kernel's limit for a value, and for the list of names.
const XATTR_MAX: usize = 65_536;
/// The extended attributes that a container can set. The others belong to the host.
const COPIED: [&[u8]; 3] = [b"user.", b"system.posix_acl_", b"security.capability"];

/// The owner, mode, modification time and extended attributes, which include ACLs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Attributes {
    owner: (u32, u32),
    mode: u32,
    modified: (i64, u32),
    extended: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Attributes {
    /// Without extended attributes.
    pub fn of_stat(stat: &Stat) -> Self {
        let modified = (stat.st_mtime, u32::try_from(stat.st_mtime_nsec).unwrap_or(0));
        Self { owner: (stat.st_uid, stat.st_gid), mode: stat.st_mode, modified, extended: Vec::new() }
    }

    pub fn of(file: &File) -> io::Result<Self> {
        let mut attributes = Self::of_stat(&fstat(file)?);
        for name in names(file)? {
            let mut value = vec![0; XATTR_MAX];
            match fgetxattr(file, &name[..], &mut value[..]) {
                Err(Errno::NODATA) => {}
                length => attributes.extended.push((name, value[..length?].to_vec())),
            }
        }
        Ok(attributes)
    }

    pub fn set(&self, file: &File) -> io::Result<()> {
        // First, because it clears the set-id bits and file capabilities.
        fchown(file, Some(self.owner.0), Some(self.owner.1))?;
        for name in names(file)?.iter().filter(|name| self.extended.iter().all(|(kept, _)| kept != *name)) {
            fremovexattr(file, &name[..])?;
        }
        for (name, value) in self.extended.iter().filter(|(name, _)| is_copied(name)) {
            fsetxattr(file, &name[..], value, XattrFlags::empty())?;
        }
        fchmod(file, Mode::from_raw_mode(self.mode))?;
        Ok(futimens(file, &self.times())?)
    }

    pub fn set_on_symlink(&self, path: &Path) -> io::Result<()> {
        lchown(path, Some(self.owner.0), Some(self.owner.1))?;
        Ok(utimensat(CWD, path, &self.times(), AtFlags::SYMLINK_NOFOLLOW)?)
    }

    fn times(&self) -> Timestamps {
        Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1.into() },
        }
    }
}

fn is_copied(name: &[u8]) -> bool {
    COPIED.iter().any(|prefix| name.starts_with(prefix))
}

fn names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0; XATTR_MAX];
    let length = match flistxattr(file, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        other => other?,
    };
    Ok(list[..length].split(|byte| *byte == 0).filter(|name| is_copied(name)).map(<[u8]>::to_vec).collect())
}
