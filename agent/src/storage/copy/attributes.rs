//! Copies the attributes of a file or directory.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;

/// The kernel's limit for a value, and for the list of names.
const XATTR_MAX: usize = 65_536;

/// The owner, mode, modification time and extended attributes, which include ACLs.
pub fn copy(from: &File, to: &File) -> io::Result<()> {
    let metadata = from.metadata()?;
    // First, because it clears the set-id bits and file capabilities.
    fchown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    let wanted = names(from)?;
    for name in names(to)?.iter().filter(|name| !wanted.contains(name)) {
        fremovexattr(to, &name[..])?;
    }
    for name in &wanted {
        let mut value = vec![0; XATTR_MAX];
        let length = fgetxattr(from, &name[..], &mut value[..])?;
        fsetxattr(to, &name[..], &value[..length], XattrFlags::empty())?;
    }
    to.set_permissions(metadata.permissions())?;
    to.set_modified(metadata.modified()?)
}

fn names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0; XATTR_MAX];
    let length = match flistxattr(file, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        other => other?,
    };
    Ok(list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(<[u8]>::to_vec).collect())
}
