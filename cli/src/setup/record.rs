//! What `platform create` and `host add` remember beside a context: the chosen settings and the SSH destinations.
//! A file of its own, because context files reject unknown keys. It holds no secret.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_runtime::state_dir::{PRIVATE, write_atomic};
use serde::{Deserialize, Serialize};

use super::settings::Settings;
use crate::ssh::destination::Destination;

/// The setup of one platform.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Absent for a platform that was set up manually or from another machine.
    pub settings: Option<Settings>,
    /// How each host is reached, or `None` for this machine.
    pub hosts: BTreeMap<Name, Option<Destination>>,
    /// The coordinators that are reached through SSH, by endpoint.
    pub tunnels: BTreeMap<String, Destination>,
    /// The SSH configuration file, if it is not the user's own.
    pub ssh_config: Option<PathBuf>,
}

fn path(context: &Path) -> PathBuf {
    context.with_extension("setup.json")
}

impl Record {
    /// The record of a context file; an empty one if there is none.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn load(context: &Path) -> Result<Self> {
        let path = path(context);
        let failed = || format!("cannot read {}; repair or delete it", path.display());
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => serde_json::from_slice(&bytes.with_context(failed)?).with_context(failed),
        }
    }

    /// Writes it beside a context file.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn store(&self, context: &Path) -> Result<()> {
        Ok(write_atomic(&path(context), &serde_json::to_vec_pretty(self)?, PRIVATE)?)
    }

    /// Uses this SSH configuration file from now on, if one is given.
    ///
    /// # Errors
    /// The current directory is unknown.
    pub fn use_ssh_config(&mut self, file: Option<&Path>) -> Result<()> {
        if let Some(file) = file {
            self.ssh_config = Some(std::path::absolute(file)?);
        }
        Ok(())
    }
}
