//! The files that go to hosts: the binaries of this installation and the units built into this one.

use std::io::BufRead;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use muster_model::image::pin::native_architecture;
use sha2::{Digest as _, Sha256};

use super::facts::Facts;
use super::problem::Problem;
use super::{AGENT, COORDINATOR};
use crate::elf::{self, Architecture};
use crate::exit::{Exit, Failure};
use crate::installed::Installation;

macro_rules! unit {
    ($name:literal) => {
        ($name, include_str!(concat!("../../../deploy/systemd/", $name)))
    };
}

/// File name and text of every systemd unit.
pub const UNITS: &[(&str, &str)] = &[
    unit!("muster-agent.service"),
    unit!("muster-coordinator.service"),
    unit!("muster-mesh.service"),
    unit!("muster-shutdown.service"),
];

/// Userspace WireGuard, for hosts whose kernel has none.
pub const GOTATUN: &str = "gotatun";

/// An executable, read once so that every host gets the same bytes.
pub struct Binary {
    /// Its file name.
    pub name: &'static str,
    /// Where it was found.
    pub path: PathBuf,
    /// Its content.
    pub bytes: Vec<u8>,
    /// SHA-256 of the content, hex.
    pub digest: String,
    /// What it was built for.
    pub architecture: Architecture,
    /// The oldest glibc that runs it.
    pub glibc: Option<String>,
}

impl Binary {
    pub(super) fn new(name: &'static str, path: PathBuf, bytes: Vec<u8>) -> Result<Self> {
        let architecture = Architecture::of(&bytes)
            .with_context(|| format!("{} is not a Linux executable, and hosts run Linux", path.display()))?;
        let (digest, glibc) = (hex::encode(Sha256::digest(&bytes)), elf::required_glibc(&bytes));
        Ok(Self { name, path, bytes, digest, architecture, glibc })
    }

    /// Its version, without the commit.
    fn version(&self) -> Result<String> {
        let version = embedded_version(&self.bytes).or_else(|| self.printed_version());
        version.with_context(|| format!("cannot read the version of {}", self.path.display()))
    }

    /// For a binary that names no commit, such as 0.1.0, if this machine can run it.
    fn printed_version(&self) -> Option<String> {
        if !cfg!(target_os = "linux") || self.architecture.to_string() != native_architecture() {
            return None;
        }
        let output = std::process::Command::new(&self.path).arg("--version").output().ok()?;
        let text = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
        text.split_whitespace().nth(1).map(str::to_owned)
    }
}

/// Finds the text of `--version`, `VERSION (COMMIT)`, in a binary. Nothing separates it from the preceding string, so
/// the major version is taken to be one digit.
fn embedded_version(file: &[u8]) -> Option<String> {
    let is_version = |text: &&str| {
        let (release, label) = text.split_once('-').unwrap_or((text, ""));
        release.split('.').map(|number| number.parse::<u32>().is_ok()).eq([true; 3])
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '.')
    };
    BufRead::split(file, b')').map_while(Result::ok).find_map(|part| {
        part.last().filter(|byte| byte.is_ascii_alphanumeric())?;
        let tail = String::from_utf8_lossy(&part[part.len().saturating_sub(80)..]);
        let (before, commit) = tail.rsplit_once(" (")?;
        let hash = commit.trim_end_matches("-dirty");
        if commit != "unknown" && (hash.len() < 7 || !hash.bytes().all(|byte| byte.is_ascii_hexdigit())) {
            return None;
        }
        before.char_indices().rev().map(|(at, _)| &before[at..]).find(is_version).map(str::to_owned)
    })
}

/// The binaries for hosts, of all installed architectures.
pub struct Payload {
    pub(super) installation: Installation,
    pub(super) binaries: Vec<Binary>,
}

impl Payload {
    /// Reads the binaries of this installation.
    ///
    /// # Errors
    /// One is missing or is not a Linux executable, or the architectures have different versions.
    pub fn read() -> Result<Self> {
        Self::of(Installation::locate()?)
    }

    fn of(installation: Installation) -> Result<Self> {
        let mut payload = Self { installation, binaries: Vec::new() };
        for name in [AGENT, COORDINATOR, GOTATUN] {
            for path in payload.installation.files(name) {
                let bytes =
                    std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
                let binary = Binary::new(name, path, bytes)?;
                if payload.named(name).all(|known| known.architecture != binary.architecture) {
                    payload.binaries.push(binary);
                }
            }
            if name != GOTATUN && payload.named(name).next().is_none() {
                return Err(payload.installation.missing(name).into());
            }
        }
        if payload.named(AGENT).count() > 1 {
            payload.version()?;
        }
        Ok(payload)
    }

    fn named(&self, name: &'static str) -> impl Iterator<Item = &Binary> {
        self.binaries.iter().filter(move |binary| binary.name == name)
    }

    /// The version of the binaries, without the commit.
    ///
    /// # Errors
    /// It cannot be read, or differs between architectures.
    pub fn version(&self) -> Result<String> {
        let mut agents = self.named(AGENT);
        let first = agents.next().ok_or_else(|| self.installation.missing(AGENT))?;
        let version = first.version()?;
        for agent in agents {
            let other = agent.version()?;
            if other != version {
                let (first, second) = (first.path.display(), agent.path.display());
                let message = format!("{first} is version {version}, but {second} is version {other}");
                let hint = "install the same version for all architectures, or remove the binaries that no host needs";
                return Err(Failure::new(Exit::Error, message).hint(hint).into());
            }
        }
        Ok(version)
    }

    /// The binaries of a host's architecture.
    ///
    /// # Errors
    /// The host does not run Linux, or one of them is not installed.
    pub fn for_host(&self, label: &str, facts: &Facts) -> Result<HostBinaries<'_>, Problem> {
        if facts.kernel != "Linux" {
            return Err(Problem::new(
                label,
                "system",
                format!("it runs {}", facts.kernel),
                "use a Linux host",
            ));
        }
        let find = |name| self.named(name).find(|binary| Some(binary.architecture) == facts.architecture);
        let require = |name| {
            find(name).ok_or_else(|| {
                let host = facts.architecture.map_or_else(|| "unknown".to_owned(), |found| found.to_string());
                let describe =
                    |it: &Binary| format!("{} is built for {}", it.path.display(), it.architecture);
                let installed: Vec<String> = self.named(name).map(describe).collect();
                let message = format!("its architecture is {host}, but {}", installed.join(" and "));
                Problem::new(label, "architecture", message, Installation::how_to_add(&host))
            })
        };
        Ok(HostBinaries {
            agent: require(AGENT)?,
            coordinator: require(COORDINATOR)?,
            gotatun: find(GOTATUN),
        })
    }
}

/// The binaries of one architecture.
#[derive(Clone, Copy)]
pub struct HostBinaries<'a> {
    /// `muster-agent`.
    pub agent: &'a Binary,
    /// `muster-coordinator`.
    pub coordinator: &'a Binary,
    /// Present if it is installed.
    pub gotatun: Option<&'a Binary>,
}

impl<'a> HostBinaries<'a> {
    /// Those to copy, with `gotatun` if the host needs it and this installation has it.
    pub fn needed(self, needs_gotatun: bool) -> impl Iterator<Item = &'a Binary> {
        [self.agent, self.coordinator].into_iter().chain(self.gotatun.filter(|_| needs_gotatun))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::elf::tests::header;
    use crate::provision::server::tests::server;

    #[test]
    fn each_host_of_a_mixed_platform_gets_its_architecture() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("arm64")).unwrap();
        let install = |path: &str, machine, version: &str| {
            let bytes = [header(machine), format!("{version} (unknown)").into_bytes()].concat();
            std::fs::write(root.path().join(path), bytes).unwrap();
            Payload::of(Installation::at(root.path().to_owned()))
        };
        let (amd64, mut arm64) = (server(1).facts, server(2).facts);
        arm64.architecture = Architecture::of(&header(183));

        let error = install(AGENT, 62, "0.4.0").err().unwrap().to_string();
        assert!(error.starts_with("muster-coordinator was not found"), "{error}");
        assert!(install(COORDINATOR, 62, "0.4.0").unwrap().for_host("h", &amd64).is_ok());
        let error = install("arm64/muster-agent", 183, "0.3.9").err().unwrap().to_string();
        assert!(error.ends_with("arm64/muster-agent is version 0.3.9"), "{error}");
        let problem =
            install("arm64/muster-agent", 183, "0.4.0").unwrap().for_host("h", &arm64).err().unwrap();
        assert!(problem.message.contains(COORDINATOR) && problem.fix.contains("aarch64"), "{problem:?}");

        install(GOTATUN, 62, "").unwrap();
        let payload = install("arm64/muster-coordinator", 183, "0.4.0").unwrap();
        assert_eq!(payload.version().unwrap(), "0.4.0");
        for (facts, count) in [(amd64, 3), (arm64, 2)] {
            let found = payload.for_host("h", &facts).unwrap().needed(true).map(|it| Some(it.architecture));
            assert_eq!(found.collect::<Vec<_>>(), vec![facts.architecture; count]);
        }
    }

    #[test]
    fn the_version_is_found_among_other_strings() {
        let find =
            |text: &str| embedded_version(format!("rustc 1.95.0 (59807616e 2026-04-14){text}Run").as_bytes());
        assert_eq!(find(crate::args::VERSION).unwrap(), env!("CARGO_PKG_VERSION"));
        assert_eq!(find("é127.0.0.10.12.3 (abc1234-dirty)").unwrap(), "0.12.3");
        assert_eq!(find("a-b1.0.0-rc.1 (unknown)").unwrap(), "1.0.0-rc.1");
        assert_eq!(find("28.1.1 (or later) host (unknown)"), None);
    }

    #[test]
    fn every_shipped_unit_is_built_in() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/systemd");
        let mut shipped: Vec<_> =
            std::fs::read_dir(directory).unwrap().map(|one| one.unwrap().file_name()).collect();
        shipped.sort();
        assert_eq!(shipped, UNITS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }
}
