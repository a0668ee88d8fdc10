//! Writes, repairs and removes a member's rendered files on a tmpfs, and returns which members need a reload.
//!
//! `/muster` is mounted as a directory. Files at other paths are mounted individually and must be written in place, because
//! the container would not see a replaced inode.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};

use muster_model::ids::MemberId;
use muster_model::plan::{FileSpec, MemberPlan, OnChange, UserIds};
use muster_runtime::secret::Secret;
use muster_runtime::state_dir::{self, PRIVATE, StateError};

use crate::container::launcher;
use crate::container::profile::{MOUNT, single_name};
use crate::container::secrets::{SecretMap, fill_in};
use crate::container::user::can_switch;

/// Maximum total size of a member's files, in bytes.
const MEMBER_MAX: usize = 4 << 20;
/// Linux's limit for one `NAME=VALUE` entry with its NUL byte (`MAX_ARG_STRLEN`).
const ENTRY_MAX: usize = 128 << 10;
/// Size of the tmpfs that is mounted if the directory is not on one.
const TMPFS_BYTES: u64 = 256 << 20;

/// The file that lists a member's pending reload actions. It is not visible in the container.
const DUE: &str = "due";

/// Also beside it: the variables for the launcher.
const VARIABLES: &str = "env";

/// Why files cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// A file refers to a secret that has not been received.
    #[error("secret {0} has not been received")]
    SecretMissing(String),
    /// A path leads outside the member's directory.
    #[error("file path {0} is not allowed")]
    Path(String),
    /// A variable cannot be passed to a program.
    #[error("variable {name} {problem}")]
    Variable {
        name: String,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// The member's files exceed the size limit.
    #[error("the files of one member are limited to {MEMBER_MAX} bytes")]
    TooLarge,
    #[error("{0}: {1}")]
    Io(String, io::Error),
    /// The directory is not private.
    #[error(transparent)]
    State(#[from] StateError),
}

/// The directory with all members' files.
#[derive(Debug, Clone)]
pub struct Files {
    root: PathBuf,
}

impl Files {
    /// Opens `root`, and mounts a tmpfs there unless it is already on one.
    ///
    /// # Errors
    /// It cannot be created or mounted, or other users can read it.
    pub fn open(root: &Path) -> Result<Self, FilesError> {
        state_dir::create_private_dir(root)?;
        let failed = |error: rustix::io::Errno| FilesError::Io(root.display().to_string(), error.into());
        if rustix::fs::statfs(root).map_err(failed)?.f_type != TMPFS_MAGIC {
            use rustix::mount::{MountFlags, mount};
            let options = std::ffi::CString::new(format!("size={TMPFS_BYTES},mode=0700")).unwrap_or_default();
            let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            mount("muster", root, "tmpfs", flags, Some(options.as_c_str())).map_err(failed)?;
        }
        Ok(Self { root: root.to_owned() })
    }

    /// Uses `root` on any file system, for tests.
    #[cfg(test)]
    pub(crate) fn without_mount(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// Where all members' files are.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Where a member's files are.
    #[must_use]
    pub fn of(&self, member: MemberId) -> PathBuf {
        self.root.join(member.to_string())
    }

    /// Writes missing and changed files. Returns the pending reload actions, which remain until [`Self::reloaded`].
    ///
    /// # Errors
    /// A secret is missing (nothing is written then), or an I/O operation failed.
    pub fn sync(&self, member: &MemberPlan, secrets: &SecretMap) -> Result<BTreeSet<String>, FilesError> {
        self.sync_as(member, Some(member.rendered.user), secrets)
    }

    /// [`Self::sync`] for the container's actual user. While that is unknown, the files are only checked.
    ///
    /// # Errors
    /// As with [`Self::sync`], or a variable for the launcher is invalid.
    pub fn sync_as(
        &self,
        member: &MemberPlan,
        user: Option<UserIds>,
        secrets: &SecretMap,
    ) -> Result<BTreeSet<String>, FilesError> {
        let mut wanted = Vec::new();
        let mut total = encode_variables(&member.rendered.options.secret_env, secrets)?.expose().len();
        for file in member.files() {
            let content = fill_in(&file.content, secrets).map_err(FilesError::SecretMissing)?;
            total += content.expose().len();
            wanted.push((file, self.place(member.member, file)?, content));
        }
        if total > MEMBER_MAX {
            return Err(FilesError::TooLarge);
        }
        let Some(user) = user else { return Ok(BTreeSet::new()) };
        let switches = can_switch(user, &member.rendered.capabilities);
        let root = self.of(member.member);
        for directory in [root.join("muster"), root.join("at")] {
            directory_for(&directory, user).map_err(at(&directory))?;
        }
        let noted = root.join(DUE);
        let mut due: BTreeSet<String> =
            fs::read_to_string(&noted).unwrap_or_default().lines().map(str::to_owned).collect();
        let mut kept = BTreeSet::new();
        for (file, path, content) in wanted {
            // The spec cannot set the modes under `/muster`. On the host, the private root directory protects these files.
            let mode = if switches && file.path.starts_with(MOUNT) { file.mode | 0o444 } else { file.mode };
            if !is_written(&path, content.expose(), mode, user).map_err(at(&path))? {
                if let OnChange::Reload(action) = &file.on_change
                    && due.insert(action.clone())
                {
                    // Record the reload first: after a crash, the next agent would find no difference in the file.
                    note(&noted, &due)?;
                }
                // Directories that are created on the way get the agent's umask, which locks the user out.
                for directory in path.ancestors().skip(2).take_while(|directory| *directory != root) {
                    directory_for(directory, user).map_err(at(directory))?;
                }
                write(&path, content.expose(), mode, user, file.path.starts_with(MOUNT))
                    .map_err(at(&path))?;
            }
            kept.insert(path);
        }
        sweep(&root.join("muster"), &kept).map_err(at(&root))?;
        sweep(&root.join("at"), &kept).map_err(at(&root))?;
        Ok(due)
    }

    /// Where the variables for a member's launcher are.
    #[must_use]
    pub fn variables(&self, member: MemberId) -> PathBuf {
        self.of(member).join(VARIABLES)
    }

    /// Writes the variables for the launcher. This is done only before a start, so that programs that are run in the container
    /// later get the same values as its first process.
    ///
    /// # Errors
    /// A secret is missing, a variable is invalid, or the file system returns an error.
    pub fn write_variables(
        &self,
        member: &MemberPlan,
        user: UserIds,
        secrets: &SecretMap,
    ) -> Result<(), FilesError> {
        let content = encode_variables(&member.rendered.options.secret_env, secrets)?;
        let path = self.variables(member.member);
        write(&path, content.expose(), 0o400, user, true).map_err(at(&path))
    }

    /// Where the file is that replaces a member's `/etc/passwd`.
    #[must_use]
    pub fn passwd(&self, member: MemberId) -> PathBuf {
        self.of(member).join("passwd")
    }

    /// Writes [`Self::passwd`].
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_passwd(&self, member: &MemberPlan, content: &str) -> Result<(), FilesError> {
        let path = self.passwd(member.member);
        write(&path, content.as_bytes(), 0o444, member.rendered.user, true).map_err(at(&path))
    }

    /// Clears the pending reload actions except `failed`, after a reload or at a start.
    pub fn reloaded(&self, member: MemberId, failed: &BTreeSet<String>) {
        let noted = self.of(member).join(DUE);
        if failed.is_empty() {
            fs::remove_file(noted).ok();
        } else {
            // If this fails, the old list remains and all actions run again.
            note(&noted, failed).ok();
        }
    }

    /// Removes the files of all other members.
    pub fn keep_only(&self, members: &BTreeSet<MemberId>) {
        let names = members.iter().map(ToString::to_string).chain([launcher::NAME.to_owned()]);
        let names: BTreeSet<String> = names.collect();
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            if !names.contains(entry.file_name().to_string_lossy().as_ref()) {
                fs::remove_dir_all(entry.path()).ok();
            }
        }
    }

    fn place(&self, member: MemberId, file: &FileSpec) -> Result<PathBuf, FilesError> {
        let bad = || FilesError::Path(file.path.chars().take(200).collect());
        let root = self.of(member);
        let Some(inside) = file.path.strip_prefix(MOUNT) else {
            let absolute = Path::new(&file.path);
            let plain = absolute.components().skip(1).all(|part| matches!(part, Component::Normal(_)));
            let good = absolute.is_absolute() && plain && file.path.len() > 1;
            return if good { Ok(root.join("at").join(single_name(&file.path))) } else { Err(bad()) };
        };
        let inside = Path::new(inside);
        let plain = inside.components().all(|part| matches!(part, Component::Normal(_)));
        if plain && inside.components().next().is_some() {
            Ok(root.join("muster").join(inside))
        } else {
            Err(bad())
        }
    }
}

/// `TMPFS_MAGIC` of statfs(2).
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// The content of [`launcher::protocol::ENV_FILE`].
///
/// # Errors
/// A secret is missing, or a variable cannot be passed to a program.
fn encode_variables(
    variables: &BTreeMap<String, String>,
    secrets: &SecretMap,
) -> Result<Secret<Vec<u8>>, FilesError> {
    let mut entries = Vec::new();
    for (name, template) in variables {
        let invalid = |problem| FilesError::Variable { name: name.escape_debug().to_string(), problem };
        let value = fill_in(template, secrets).map_err(FilesError::SecretMissing)?;
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err(invalid("has an invalid name"));
        }
        if value.expose().contains(&0) {
            return Err(invalid("contains a NUL byte; pass binary secrets as files, with `secrets`"));
        }
        let entry = Secret::new([name.as_bytes(), b"=", value.expose(), b"\0"].concat());
        if entry.expose().len() > ENTRY_MAX {
            return Err(invalid("is longer than 128 KiB; pass large secrets as files, with `secrets`"));
        }
        entries.push(entry);
    }
    let entries: Vec<&[u8]> = entries.iter().map(|entry| entry.expose().as_slice()).collect();
    Ok(Secret::new(entries.concat()))
}

fn note(noted: &Path, due: &BTreeSet<String>) -> Result<(), StateError> {
    let text = Vec::from_iter(due.iter().map(String::as_str)).join("\n");
    state_dir::write_atomic(noted, text.as_bytes(), PRIVATE)
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> FilesError + '_ {
    move |error| FilesError::Io(path.display().to_string(), error)
}

fn directory_for(path: &Path, user: UserIds) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let metadata = fs::metadata(path)?;
    if metadata.mode() & 0o7777 != 0o755 {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    if (metadata.uid(), metadata.gid()) != (user.uid, user.gid) {
        chown(path, Some(user.uid), Some(user.gid))?;
    }
    Ok(())
}

/// Whether the file has this content, mode and owner.
fn is_written(path: &Path, content: &[u8], mode: u32, user: UserIds) -> io::Result<bool> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(false) };
    let owned = (metadata.uid(), metadata.gid()) == (user.uid, user.gid);
    let same = metadata.is_file() && owned && metadata.mode() & 0o7777 == mode & 0o777;
    Ok(same && Secret::new(fs::read(path)?).expose().as_slice() == content)
}

fn write(path: &Path, content: &[u8], mode: u32, user: UserIds, replace: bool) -> io::Result<()> {
    if let Ok(metadata) = fs::symlink_metadata(path)
        && !metadata.is_file()
    {
        if metadata.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    if let Some(parent) = path.parent() {
        directory_for(parent, user)?;
    }
    let target = if replace { path.with_extension("muster-new") } else { path.to_owned() };
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&target)?;
    file.write_all(content)?;
    file.set_permissions(fs::Permissions::from_mode(mode & 0o777))?;
    chown(&target, Some(user.uid), Some(user.gid))?;
    if replace {
        fs::rename(&target, path)?;
    }
    Ok(())
}

/// Removes the files that are not in `kept`, and directories that become empty.
fn sweep(directory: &Path, kept: &BTreeSet<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if fs::symlink_metadata(&path)?.is_dir() {
            sweep(&path, kept)?;
            if !kept.iter().any(|file| file.starts_with(&path)) {
                fs::remove_dir(&path)?;
            }
        } else if !kept.contains(&path) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::member;

    fn file(path: &str, content: &str, on_change: OnChange) -> FileSpec {
        FileSpec { path: path.to_owned(), content: content.to_owned(), mode: 0o400, on_change }
    }

    fn secrets() -> SecretMap {
        SecretMap::from([("pg/app".to_owned(), Secret::new(b"hunter2".to_vec()))])
    }

    fn here() -> (tempfile::TempDir, Files, MemberPlan) {
        let dir = tempfile::tempdir().unwrap();
        let files = Files { root: dir.path().to_owned() };
        let mut plan = member(1);
        let owner = fs::metadata(dir.path()).unwrap();
        plan.rendered.user = UserIds { uid: owner.uid(), gid: owner.gid() };
        let reload = OnChange::Reload("reload".to_owned());
        plan.rendered.files = vec![
            file("/muster/pg/conf", "password=${secret:pg/app};", reload),
            file("/etc/app.conf", "x", OnChange::Restart),
        ];
        (dir, files, plan)
    }

    #[test]
    fn files_are_written_repaired_and_cleared_away() {
        let (_dir, files, mut plan) = here();
        // It is rewritten in place, which only root can do to a read-only file.
        plan.rendered.files[1].mode = 0o600;
        let due = files.sync(&plan, &secrets()).unwrap();
        assert_eq!(due, ["reload".to_owned()].into());
        assert_eq!(files.sync(&plan, &secrets()).unwrap(), due, "it was not carried out yet");
        files.reloaded(plan.member, &due);
        assert_eq!(files.sync(&plan, &secrets()).unwrap(), due, "it failed");
        files.reloaded(plan.member, &BTreeSet::new());
        assert!(files.sync(&plan, &secrets()).unwrap().is_empty());
        let conf = files.of(plan.member).join("muster/pg/conf");
        assert_eq!(fs::read_to_string(&conf).unwrap(), "password=hunter2;");
        assert_eq!(fs::metadata(&conf).unwrap().mode() & 0o777, 0o400);
        fs::remove_file(&conf).unwrap();
        let extra = conf.with_file_name("extra");
        fs::write(&extra, "x").unwrap();
        assert_eq!(files.sync(&plan, &secrets()).unwrap().len(), 1);
        assert!(conf.exists() && !extra.exists());
        let single = files.of(plan.member).join("at").join(single_name("/etc/app.conf"));
        let inode = fs::metadata(&single).unwrap().ino();
        plan.rendered.files[1].content = "longer".to_owned();
        files.sync(&plan, &secrets()).unwrap();
        assert_eq!(fs::metadata(&single).unwrap().ino(), inode);
        files.keep_only(&BTreeSet::new());
        assert!(!files.of(plan.member).exists());
    }

    #[test]
    fn the_user_can_enter_every_directory_above_a_file() {
        let (_dir, files, mut plan) = here();
        plan.rendered.files = vec![file("/muster/a/b/c/conf", "x", OnChange::None)];
        let top = files.of(plan.member).join("muster/a");
        fs::create_dir_all(&top).unwrap();
        fs::set_permissions(&top, fs::Permissions::from_mode(0o700)).unwrap();
        files.sync(&plan, &secrets()).unwrap();
        for directory in [top.join("b/c"), top.join("b"), top] {
            assert_eq!(fs::metadata(directory).unwrap().mode() & 0o777, 0o755);
        }
    }

    #[test]
    fn a_missing_secret_is_named_and_nothing_is_written() {
        let (_dir, files, plan) = here();
        let error = files.sync(&plan, &SecretMap::new()).unwrap_err();
        assert!(matches!(error, FilesError::SecretMissing(name) if name == "pg/app"));
        assert!(!files.of(plan.member).exists());
    }

    #[test]
    fn paths_that_leave_their_place_are_refused() {
        let (_dir, files, mut plan) = here();
        for path in ["/muster/../x", "/muster/", "/muster/./../../etc/x", "relative", "/", "/etc/../x"] {
            plan.rendered.files = vec![file(path, "x", OnChange::None)];
            assert!(matches!(files.sync(&plan, &secrets()), Err(FilesError::Path(_))), "{path}");
        }
    }

    fn encoded(name: &str, value: &[u8]) -> Result<Vec<u8>, String> {
        let secrets = SecretMap::from([("key".to_owned(), Secret::new(value.to_vec()))]);
        let variables = BTreeMap::from([(name.to_owned(), "<${secret:key}>".to_owned())]);
        encode_variables(&variables, &secrets)
            .map(|file| file.expose().clone())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn values_are_kept_byte_for_byte() {
        assert_eq!(encoded("A", b"x=\"y\"\n\xff${secret:key}").unwrap(), b"A=<x=\"y\"\n\xff${secret:key}>\0");
    }

    #[test]
    fn unusable_variables_are_named_without_their_value() {
        let error = encoded("KEY", b"hunter2\0B=injected").unwrap_err();
        assert!(
            error.starts_with("variable KEY contains a NUL byte") && !error.contains("hunter2"),
            "{error}"
        );
        assert!(encoded("KEY", &vec![b'x'; ENTRY_MAX]).unwrap_err().contains("128 KiB"));
        assert!(encoded("A=B", b"x").unwrap_err().contains("invalid name"));
    }
}
