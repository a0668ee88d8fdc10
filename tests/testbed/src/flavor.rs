//! What kind of server a host is: its Docker version and image store, and whether Muster is preinstalled.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::command::checked;
use crate::config::{Config, image_script};

const DOWNLOAD: Duration = Duration::from_secs(1_800);

/// Fixed when a host's disk is created, so that it boots the same under any environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flavor {
    /// `MUSTER_TB_DOCKER`.
    pub docker: Docker,
    /// `MUSTER_TB_STORE`.
    pub store: Store,
    /// A newly rented server: sshd, and no Muster binaries, units or images. `MUSTER_TB_EMPTY=1`.
    pub empty: bool,
    /// An empty host starts with the golden store's images, as other hosts do.
    #[serde(default)]
    pub seeded: bool,
    /// Muster and Docker have file systems that lose unsynced writes in a power cut.
    #[serde(default)]
    pub own_disks: bool,
}

/// The Docker Engine of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Docker {
    /// 20.10, from Debian 12.
    V20,
    /// From Debian 13.
    V26,
    /// From Debian testing.
    V28,
    /// Built from source, and run with its own defaults for the image store and the userland proxy.
    V29,
    /// The one that is installed on this machine.
    System,
}

/// Where Docker keeps images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Store {
    Overlay2,
    Containerd,
}

impl Flavor {
    pub(crate) fn parse(docker: &str, store: &str, empty: bool) -> Result<Self> {
        let docker = match docker {
            "20" | "20.10" => Docker::V20,
            "26" => Docker::V26,
            "28" => Docker::V28,
            "29" => Docker::V29,
            "system" => Docker::System,
            _ => bail!("MUSTER_TB_DOCKER={docker}: expected 20, 26, 28, 29 or system"),
        };
        let store = match store {
            "" if docker == Docker::V29 => Store::Containerd,
            "" | "overlay2" => Store::Overlay2,
            "containerd" => Store::Containerd,
            _ => bail!("MUSTER_TB_STORE={store}: expected overlay2 or containerd"),
        };
        ensure!(
            (docker, store) != (Docker::V20, Store::Containerd),
            "MUSTER_TB_STORE=containerd needs MUSTER_TB_DOCKER=26 or later"
        );
        Ok(Self { docker, store, empty, seeded: false, own_disks: false })
    }
}

impl Docker {
    pub fn name(self) -> &'static str {
        match self {
            Self::V20 => "20",
            Self::V26 => "26",
            Self::V28 => "28",
            Self::V29 => "29",
            Self::System => "system",
        }
    }

    /// The directory of its binaries; `None` for the machine's own.
    pub(crate) fn binaries(self, cache: &Path) -> Option<PathBuf> {
        (self != Self::System).then(|| cache.join("engines").join(self.name()).join("bin"))
    }

    /// Downloads it into the cache unless it is there.
    pub(crate) fn provide(self, config: &Config) -> Result<()> {
        if self.binaries(&config.cache_dir).is_none_or(|dir| dir.is_dir()) {
            return Ok(());
        }
        let mut command = Command::new(image_script("engine"));
        command.arg(self.name()).env("MUSTER_CACHE", &config.cache_dir);
        checked(&mut command, "", DOWNLOAD)
            .map(drop)
            .with_context(|| format!("downloading Docker {}", self.name()))
    }
}

impl Store {
    pub fn name(self) -> &'static str {
        match self {
            Self::Overlay2 => "overlay2",
            Self::Containerd => "containerd",
        }
    }

    /// The directories below /var/lib/docker that hold images, and whether hosts may share their files by hard links.
    pub(crate) fn parts(self) -> &'static [(&'static str, bool)] {
        match self {
            Self::Overlay2 => &[("overlay2", true), ("image", false)],
            Self::Containerd => &[
                ("containerd/daemon/io.containerd.content.v1.content/blobs", true),
                ("containerd/daemon/io.containerd.snapshotter.v1.overlayfs/snapshots", true),
                ("containerd/daemon/io.containerd.snapshotter.v1.overlayfs/metadata.db", false),
                ("containerd/daemon/io.containerd.metadata.v1.bolt", false),
            ],
        }
    }
}
