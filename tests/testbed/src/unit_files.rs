//! A host's unit files in /etc/systemd/system: reading them, and which are enabled. Runs only inside a host.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::unit::Unit;

pub const UNIT_DIR: &str = "/etc/systemd/system";

pub fn file_of(name: &str) -> PathBuf {
    Path::new(UNIT_DIR).join(format!("{name}.service"))
}

fn link_of(name: &str) -> PathBuf {
    Path::new(UNIT_DIR).join(format!("multi-user.target.wants/{name}.service"))
}

/// The names of the service files in a directory.
pub fn names_in(dir: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(dir).with_context(|| format!("reading the units in {}", dir.display()))?;
    let files = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(files.filter_map(|file| file.strip_suffix(".service").map(str::to_owned)).collect())
}

/// One unit with its drop-ins.
pub fn read(name: &str) -> Result<Unit> {
    let file = file_of(name);
    let mut text = fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    let entries = fs::read_dir(file.with_extension("service.d")).into_iter().flatten().flatten();
    let mut drop_ins: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    drop_ins.sort();
    for drop_in in
        drop_ins.iter().filter(|path| path.extension().is_some_and(|extension| extension == "conf"))
    {
        text = format!("{text}\n{}", fs::read_to_string(drop_in)?);
    }
    Unit::parse(name, &text)
}

pub fn read_all() -> Result<Vec<Unit>> {
    names_in(Path::new(UNIT_DIR))?.iter().map(|name| read(name)).collect()
}

pub fn is_enabled(name: &str) -> bool {
    link_of(name).is_symlink()
}

pub fn set_enabled(name: &str, enabled: bool) -> Result<()> {
    ensure!(file_of(name).exists(), "Unit file {name}.service does not exist.");
    let link = link_of(name);
    match (is_enabled(name), enabled) {
        (false, true) => {
            fs::create_dir_all(link.parent().context("no directory")?)?;
            symlink(file_of(name), &link)
        }
        (true, false) => fs::remove_file(&link),
        _ => Ok(()),
    }
    .with_context(|| format!("changing {}", link.display()))
}

/// Writes a unit file and enables it, as installing a package does.
pub fn install(name: &str, text: &str) -> Result<()> {
    fs::write(file_of(name), text).with_context(|| format!("installing {name}.service"))?;
    set_enabled(name, true)
}
