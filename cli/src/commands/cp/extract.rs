//! Extracts an archive from a container, which is not trusted, at its destination on this machine.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use tar::{Archive, Entry, EntryType};

use super::names_directory;

/// Extracts the archive of the file or directory `name`, or of a directory's contents if the name is empty.
pub fn extract(from: impl Read, name: &str, destination: &str) -> Result<()> {
    let mut archive = Archive::new(from);
    let mut entries = archive.entries()?;
    let first = entries.next().context("the archive is empty")??;
    let root = root(name, destination, first.header().entry_type().is_dir())?;
    let mut tree = Tree { name, root, directories: BTreeSet::new(), files: BTreeSet::new() };
    for entry in std::iter::once(Ok(first)).chain(entries) {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        tree.add(&path, &mut entry).with_context(|| format!("cannot extract {path:?}"))?;
    }
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(())
}

/// The path that the copy gets, by the rules of `docker cp`.
fn root(name: &str, destination: &str, is_directory: bool) -> Result<PathBuf> {
    let path = Path::new(destination);
    if path.is_dir() {
        return Ok(path.canonicalize()?.join(name).components().collect());
    }
    ensure!(is_directory || !names_directory(destination), "the destination directory does not exist");
    ensure!(path.is_file() || !path.exists(), "the destination is not a file or directory");
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    ensure!(path.parent().is_some_and(Path::is_dir), "the destination's parent directory does not exist");
    Ok(path.components().collect())
}

/// What has been extracted. An entry's parent must be one of the directories, and nothing replaces a directory, so no link is
/// ever followed.
struct Tree<'a> {
    name: &'a str,
    root: PathBuf,
    directories: BTreeSet<PathBuf>,
    files: BTreeSet<PathBuf>,
}

impl Tree<'_> {
    fn locate(&self, path: &Path) -> Result<PathBuf> {
        let path: PathBuf = path.components().filter(|part| *part != Component::CurDir).collect();
        let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
        let below = path.strip_prefix(self.name).ok().filter(|_| is_plain);
        let below = below.context("it is outside the copied path")?;
        Ok(self.root.components().chain(below.components()).collect())
    }

    fn add(&mut self, path: &Path, entry: &mut Entry<'_, impl Read>) -> Result<()> {
        let path = self.locate(path)?;
        let parent = path.parent().unwrap_or(&path);
        ensure!(
            path == self.root || self.directories.contains(parent),
            "its parent is not a copied directory"
        );
        let (kind, mode) = (entry.header().entry_type(), entry.header().mode()? & 0o777);
        let present = path.symlink_metadata().ok().map(|found| found.is_dir());
        match (kind, present) {
            (EntryType::Directory, Some(false)) => bail!("a directory cannot replace a file or link"),
            (EntryType::Directory, _) => {
                if present.is_none() {
                    DirBuilder::new().mode(mode | 0o700).create(&path)?;
                }
                self.directories.insert(path);
            }
            (_, Some(true)) => bail!("a file cannot replace a directory"),
            (EntryType::Regular, _) => {
                let mut file = tempfile::NamedTempFile::new_in(parent)?;
                ensure!(io::copy(entry, &mut file)? == entry.size(), "the archive is incomplete");
                file.as_file().set_permissions(Permissions::from_mode(mode))?;
                if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(entry.header().mtime()?)) {
                    file.as_file().set_modified(time)?;
                }
                file.persist(&path)?;
                self.files.insert(path);
            }
            (EntryType::Symlink | EntryType::Link, _) => {
                let target = entry.link_name()?.context("the link has no target")?;
                let original = kind.is_hard_link().then(|| self.locate(&target)).transpose()?;
                let is_copied = |file: &PathBuf| self.files.contains(file) && !file.is_symlink();
                ensure!(
                    original.as_ref().is_none_or(is_copied),
                    "it is a hard link to a file that was not copied"
                );
                if present.is_some() {
                    fs::remove_file(&path)?;
                }
                original
                    .map_or_else(|| symlink(&target, &path), |original| fs::hard_link(original, &path))?;
            }
            (EntryType::Char | EntryType::Block | EntryType::Fifo, _) if path != self.root => {}
            _ => bail!("it is not a file, directory or link"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use EntryType::{Directory, Link, Regular, Symlink};

    use super::*;

    /// Each entry has its type, its path, and its content or target.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, path, text) in entries {
            let (data, target) = if *kind == Regular { (*text, "") } else { ("", *text) };
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_link_name_literal(target).unwrap();
            header.set_entry_type(*kind);
            header.set_mode(0o4755);
            header.set_size(data.len() as u64);
            header.set_cksum();
            builder.append(&header, data.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn destinations_follow_the_rules_of_docker_cp() {
        let file = archive(&[(Regular, "./f", "x")]);
        let tree = archive(&[(Directory, "./d/", ""), (Regular, "./d/f", "x"), (Link, "./d/g", "./d/f")]);
        let contents = archive(&[(Directory, "./", ""), (Regular, "./f", "x")]);
        for (data, name, destination, expected) in [
            (&file, "f", "new", Some("new")),
            (&file, "f", "old", Some("old")),
            (&file, "f", ".", Some("f")),
            (&file, "f", "new/", None),
            (&file[..512].to_vec(), "f", "old", None),
            (&tree, "d", "new/", Some("new/g")),
            (&tree, "d", ".", Some("d/f")),
            (&tree, "d", "old", None),
            (&contents, "", ".", Some("f")),
            (&contents, "", "new", Some("new/f")),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("old"), "old").unwrap();
            let result = extract(&data[..], name, &format!("{}/{destination}", dir.path().display()));
            assert_eq!(result.is_ok(), expected.is_some(), "{name} to {destination}: {result:?}");
            let path = dir.path().join(expected.unwrap_or("old"));
            assert_eq!(fs::read_to_string(&path).unwrap(), expected.map_or("old", |_| "x"));
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o7000, 0);
        }
    }

    #[test]
    fn nothing_is_written_outside_the_destination() {
        for (entries, is_valid) in [
            (vec![(Regular, "d/../own", "x")], false),
            (vec![(Regular, "own", "x")], false),
            (vec![(Symlink, "d/up", ".."), (Regular, "d/up/own", "x")], false),
            (vec![(Symlink, "d/up", ".."), (Directory, "d/up/", ""), (Regular, "d/up/own", "x")], false),
            (vec![(Symlink, "d", "."), (Regular, "d/own", "x")], false),
            (vec![(Symlink, "d/up", ".."), (Link, "d/f", "d/up/own")], false),
            (vec![(Symlink, "d/f", "../own"), (Regular, "d/f", "x")], true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("own"), "own").unwrap();
            let data = archive(&[&[(Directory, "d/", "")], &entries[..]].concat());
            assert_eq!(
                extract(&data[..], "d", dir.path().to_str().unwrap()).is_ok(),
                is_valid,
                "{entries:?}"
            );
            assert_eq!(fs::read_to_string(dir.path().join("own")).unwrap(), "own");
        }
    }
}
