//! The files that go to hosts: the binaries of this installation and the units built into this one.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use sha2::{Digest as _, Sha256};

use super::elf::{self, Architecture};
use super::{AGENT, COORDINATOR};
use crate::installed;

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

    /// Its version, without the commit. One that cannot run on this machine is taken to be of this installation's.
    #[must_use]
    pub fn version(&self) -> String {
        let output = std::process::Command::new(&self.path).arg("--version").output().ok();
        let text = output
            .filter(|output| output.status.success())
            .and_then(|output| String::from_utf8(output.stdout).ok());
        let version = text.as_ref().and_then(|text| text.split_whitespace().nth(1));
        version.unwrap_or(env!("CARGO_PKG_VERSION")).to_owned()
    }

    fn read(name: &'static str) -> Result<Self> {
        let path = installed::binary(name)?;
        let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Self::new(name, path, bytes)
    }
}

/// The binaries for hosts.
pub struct Payload {
    /// `muster-agent`.
    pub agent: Binary,
    /// `muster-coordinator`.
    pub coordinator: Binary,
    /// Present if it is installed beside the other two.
    pub gotatun: Option<Binary>,
}

impl Payload {
    /// Reads the binaries of this installation.
    ///
    /// # Errors
    /// One is missing or is not a Linux executable.
    pub fn read() -> Result<Self> {
        let gotatun = installed::binary(GOTATUN).is_ok().then(|| Binary::read(GOTATUN)).transpose()?;
        Ok(Self { agent: Binary::read(AGENT)?, coordinator: Binary::read(COORDINATOR)?, gotatun })
    }

    /// The binaries for a host, with `gotatun` if it needs that and this installation has it.
    pub fn binaries(&self, needs_gotatun: bool) -> impl Iterator<Item = &Binary> {
        [&self.agent, &self.coordinator].into_iter().chain(self.gotatun.as_ref().filter(|_| needs_gotatun))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shipped_unit_is_built_in() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/systemd");
        let mut shipped: Vec<_> =
            std::fs::read_dir(directory).unwrap().map(|one| one.unwrap().file_name()).collect();
        shipped.sort();
        assert_eq!(shipped, UNITS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }
}
