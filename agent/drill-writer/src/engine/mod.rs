//! The writer's interface to an engine: connect, write and read back. Each engine has a file and an entry in [`servers`].

mod gateway;
mod mariadb;
mod postgres;
mod redis;
mod s3;
mod wire;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use async_trait::async_trait;

use crate::config::Config;

/// The engine that requests an app through its gateway, and stores nothing.
pub const HTTP: &str = "http";
/// The number of values in the scratch data.
pub const SCRATCH_SLOTS: u8 = 64;

/// One value to write: a row, a key or an object, depending on the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// Its number in this run, from 1.
    pub seq: u64,
    /// Its key: the run and the number.
    pub key: String,
    pub value: String,
}

/// How a write ended, as far as the writer can know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The server acknowledged the write.
    Acked,
    /// The write may or may not have been applied.
    Unknown(String),
}

/// One server of a service.
#[async_trait(?Send)]
pub trait Engine {
    /// The server's address, for the write log.
    fn label(&self) -> &str;

    /// Connects with a short timeout, and creates the table if one is needed and the server allows it.
    async fn connect(&self) -> Result<Box<dyn Session>, String>;
}

/// An open connection.
#[async_trait(?Send)]
pub trait Session {
    /// The name of the connected member, if a proxy hides it and the engine reports it.
    fn member(&self) -> Option<&str> {
        None
    }

    /// Writes one item within two seconds. After [`Outcome::Unknown`], the session must be discarded.
    async fn write(&mut self, run: &str, item: &Item) -> Outcome;

    /// Overwrites one value of the scratch data. Slot 0 is written first.
    async fn write_scratch(&mut self, _slot: u8, _value: &[u8]) -> Result<(), String> {
        Err("this engine stores nothing".to_owned())
    }

    /// Removes the scratch data.
    async fn remove_scratch(&mut self) -> Result<(), String> {
        Ok(())
    }

    /// The values of the run's stored items, by sequence number. An engine that can list a run may ignore `items`.
    async fn present(&mut self, run: &str, items: &[Item]) -> Result<BTreeMap<u64, String>, String>;

    /// Like [`Self::present`], for verification. Only an engine whose items can be unavailable one by one overrides it.
    async fn read_back(&mut self, run: &str, items: &[Item]) -> Result<ReadBack, String> {
        Ok(ReadBack { present: self.present(run, items).await?, unavailable: BTreeSet::new() })
    }
}

/// The result of reading items, by sequence number. An item in neither field does not exist.
#[derive(Debug, Default)]
pub struct ReadBack {
    /// The values that were read.
    pub present: BTreeMap<u64, String>,
    /// Items that may exist, but that the service cannot read at present.
    pub unavailable: BTreeSet<u64>,
}

/// The servers that the configuration names, in their order.
///
/// # Errors
/// The engine is unknown, or a connection string is wrong.
pub fn servers(config: &Config) -> anyhow::Result<Vec<Box<dyn Engine>>> {
    match config.engine.as_str() {
        HTTP => gateway::servers(config),
        "mariadb" => mariadb::servers(config),
        "postgres" => postgres::servers(config),
        "redis" => redis::servers(config),
        "s3" => s3::servers(config),
        other => bail!("unsupported engine `{other}`"),
    }
}
