//! Finds the host binaries of this installation: the agent, the coordinator and the drill writer, for each architecture.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::elf::Architecture;
use crate::exit::{Exit, Failure};

/// Names the directory of the binaries, and disables the search beside this executable.
const BIN_DIR: &str = "MUSTER_BIN_DIR";
/// The subdirectories that are searched too. A file's header decides its architecture, not its directory.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// The directories of the host binaries.
pub struct Installation {
    directories: Vec<PathBuf>,
}

impl Installation {
    /// `$MUSTER_BIN_DIR`, or else the directory of this executable and `../lib/muster` relative to it.
    ///
    /// # Errors
    /// The path of this executable is unknown.
    pub fn locate() -> Result<Self> {
        Ok(match env::var_os(BIN_DIR).filter(|value| !value.is_empty()) {
            Some(directory) => Self::at(directory.into()),
            None => Self::near(env::current_exe().context("cannot find the path of this executable")?),
        })
    }

    pub(crate) fn at(directory: PathBuf) -> Self {
        Self { directories: vec![directory] }
    }

    fn near(executable: PathBuf) -> Self {
        // macOS reports the symbolic link through which a program was started.
        let executable = executable.canonicalize().unwrap_or(executable);
        let beside = executable.parent();
        let library = beside.and_then(Path::parent).map(|prefix| prefix.join("lib/muster"));
        Self { directories: beside.map(Path::to_owned).into_iter().chain(library).collect() }
    }

    /// The files called `name`, in order of precedence.
    #[must_use]
    pub fn files(&self, name: &str) -> Vec<PathBuf> {
        let nested = self.directories.iter().flat_map(|directory| ARCHITECTURES.map(|it| directory.join(it)));
        let all = self.directories.iter().cloned().chain(nested);
        all.map(|directory| directory.join(name)).filter(|path| path.is_file()).collect()
    }

    /// The content of the binary `name` for Linux on an architecture.
    ///
    /// # Errors
    /// There is none, or it cannot be read.
    pub fn read(&self, name: &str, architecture: &str) -> Result<Vec<u8>> {
        for path in self.files(name) {
            let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            if Architecture::of(&bytes).is_some_and(|found| found.to_string() == architecture) {
                return Ok(bytes);
            }
        }
        let message = self.not_found(&format!("{name} for {architecture}"));
        Err(Failure::new(Exit::Error, message).hint(Self::how_to_add(architecture)).into())
    }

    /// The error for a binary that no architecture has.
    #[must_use]
    pub fn missing(&self, name: &str) -> Failure {
        Failure::new(Exit::Error, self.not_found(name)).hint(format!(
            "install all of Muster's binaries, or set {BIN_DIR} to the directory that holds them"
        ))
    }

    fn not_found(&self, what: &str) -> String {
        let searched: Vec<String> = self.directories.iter().map(|path| path.display().to_string()).collect();
        format!("{what} was not found in {}", searched.join(" or "))
    }

    /// How to add the binaries of an architecture.
    #[must_use]
    pub fn how_to_add(architecture: &str) -> String {
        let processor = match architecture {
            "amd64" => "x86_64",
            "arm64" => "aarch64",
            _ => {
                return format!(
                    "build Muster on a machine of that architecture, and set {BIN_DIR} to those binaries"
                );
            }
        };
        format!(
            "in Muster's source directory, run `rustup target add {processor}-unknown-linux-{{gnu,musl}}` and `deploy/package`, \
             and install the result"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::elf::tests::header;

    fn write(path: &Path, bytes: &[u8]) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }

    #[test]
    fn the_nearest_binary_of_the_architecture_wins() {
        let prefix = tempfile::tempdir().unwrap();
        let installation = Installation::near(prefix.path().join("bin/muster"));
        for directory in ["lib/muster/amd64", "lib/muster", "bin"] {
            let bytes = [&header(62), directory.as_bytes()].concat();
            write(&prefix.path().join(directory).join("muster-writer"), &bytes);
            assert_eq!(installation.read("muster-writer", "amd64").unwrap(), bytes);
        }
        let missing = installation.read("muster-writer", "arm64").unwrap_err();
        assert!(missing.to_string().contains("/bin or "), "{missing}");
        assert!(crate::exit::hint(&missing).unwrap().contains("add aarch64-unknown-linux-{gnu,musl}"));
        write(&prefix.path().join("lib/muster/arm64/muster-writer"), &header(183));
        assert_eq!(installation.read("muster-writer", "arm64").unwrap(), header(183));
    }

    #[test]
    fn a_symbolic_link_leads_to_the_installation() {
        let root = tempfile::tempdir().unwrap();
        let (executable, link) = (root.path().join("opt/bin/muster"), root.path().join("muster"));
        write(&executable, b"");
        write(&root.path().join("opt/lib/muster/arm64/muster-agent"), b"");
        std::os::unix::fs::symlink(executable, &link).unwrap();
        assert_eq!(Installation::near(link).files("muster-agent").len(), 1);
    }
}
