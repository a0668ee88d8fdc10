//! Finds the other binaries of this installation: the agent, the coordinator and the drill writer.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::exit::{Exit, Failure};

/// Names the directory of the binaries, and disables the search beside this executable.
const BIN_DIR: &str = "MUSTER_BIN_DIR";

/// The path of the binary `name`: in `$MUSTER_BIN_DIR`, else beside this executable (tarball, `cargo install`), else in
/// `../lib/muster` relative to it (Debian package).
///
/// # Errors
/// It is in none of these directories.
pub fn binary(name: &str) -> Result<PathBuf> {
    let directories = match env::var_os(BIN_DIR).filter(|value| !value.is_empty()) {
        Some(directory) => vec![PathBuf::from(directory)],
        None => near(&env::current_exe().context("cannot find the path of this executable")?),
    };
    find(name, &directories)
}

fn near(executable: &Path) -> Vec<PathBuf> {
    let beside = executable.parent();
    let library = beside.and_then(Path::parent).map(|prefix| prefix.join("lib/muster"));
    beside.map(Path::to_owned).into_iter().chain(library).collect()
}

fn find(name: &str, directories: &[PathBuf]) -> Result<PathBuf> {
    directories.iter().map(|directory| directory.join(name)).find(|path| path.is_file()).ok_or_else(|| {
        let searched: Vec<String> = directories.iter().map(|path| path.display().to_string()).collect();
        Failure::new(Exit::Error, format!("{name} was not found in {}", searched.join(" or ")))
            .hint(format!(
                "install all of Muster's binaries, or set {BIN_DIR} to the directory that holds them"
            ))
            .into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_beside_the_executable_wins_over_the_library_directory() {
        let prefix = tempfile::tempdir().unwrap();
        let directories = near(&prefix.path().join("bin/muster"));
        let missing = find("muster-agent", &directories).unwrap_err();
        assert!(missing.to_string().contains("/bin or "), "{missing}");
        assert!(crate::exit::hint(&missing).unwrap().contains(BIN_DIR));
        for directory in ["lib/muster", "bin"] {
            let path = prefix.path().join(directory).join("muster-agent");
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, "").unwrap();
            assert_eq!(find("muster-agent", &directories).unwrap(), path);
        }
    }
}
