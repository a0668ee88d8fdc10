//! Reads the plan and the persistent state at startup, and replaces their files atomically.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_model::plan::HostPlan;
use muster_runtime::host_bundle::Kept;
use muster_runtime::state_dir::{self, PRIVATE, StateError};

use crate::state::persistent::PersistentState;

/// The agent's own files.
#[derive(Debug, Clone)]
pub struct Store {
    plan: PathBuf,
    ledger: PathBuf,
    kept: PathBuf,
}

impl Store {
    /// `state` is the agent's state directory.
    #[must_use]
    pub fn new(state: &Path) -> Self {
        Self {
            plan: state.join("plan.json"),
            ledger: state.join("ledger.json"),
            kept: state.join("keepsake.json"),
        }
    }

    /// Loads the state and the plan. Both are empty at the first start.
    ///
    /// # Errors
    /// A file exists but cannot be read. It is never treated as empty.
    pub fn load(&self) -> Result<PersistentState, StateError> {
        let mut ledger: PersistentState = read(&self.ledger)?.unwrap_or_default();
        ledger.plan = read::<HostPlan>(&self.plan)?.map(Arc::new);
        Ok(ledger)
    }

    /// Loads only the plan.
    ///
    /// # Errors
    /// The file exists but cannot be read.
    pub fn plan(&self) -> Result<Option<HostPlan>, StateError> {
        read(&self.plan)
    }

    /// Loads the recovery copy of the platform state.
    ///
    /// # Errors
    /// The file exists but cannot be read.
    pub fn kept(&self) -> Result<Option<Kept>, StateError> {
        read(&self.kept)
    }

    /// Replaces the recovery copy, unless the stored one is newer.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn keep(&self, new: &Kept) -> Result<(), StateError> {
        // An unreadable copy is overwritten.
        let present = self.kept().ok().flatten();
        if present.is_some_and(|present| present.age() > new.age() || present == *new) {
            return Ok(());
        }
        write(&self.kept, new)
    }

    /// Writes the plan that was accepted.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn save_plan(&self, plan: &HostPlan) -> Result<(), StateError> {
        write(&self.plan, plan)
    }

    /// Writes everything but the plan.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn save_ledger(&self, ledger: &PersistentState) -> Result<(), StateError> {
        write(&self.ledger, ledger)
    }
}

fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, StateError> {
    match state_dir::read_private(path) {
        Ok(text) => serde_json::from_slice(text.expose()).map(Some).map_err(|e| StateError::invalid(path, e)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

fn write<T: serde::Serialize>(path: &Path, value: &T) -> Result<(), StateError> {
    let text = serde_json::to_vec(value).map_err(|e| StateError::invalid(path, e))?;
    state_dir::write_atomic(path, &text, PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_recovery_copy_never_replaces_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path());
        let of = |incarnation, index| Kept { incarnation, index, body: format!("{incarnation}.{index}") };
        assert_eq!(store.kept().unwrap(), None);
        for (new, kept) in
            [(of(1, 9), of(1, 9)), (of(1, 8), of(1, 9)), (of(2, 1), of(2, 1)), (of(1, 99), of(2, 1))]
        {
            store.keep(&new).unwrap();
            assert_eq!(store.kept().unwrap(), Some(kept));
        }
        state_dir::write_atomic(&dir.path().join("keepsake.json"), b"half", PRIVATE).unwrap();
        store.keep(&of(1, 3)).unwrap();
        assert_eq!(store.kept().unwrap(), Some(of(1, 3)));
    }
}
