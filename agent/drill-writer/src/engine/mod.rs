//! What a writer needs of an engine: connect, write one value, say which are there. One file per engine, one line in [`servers`].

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

/// One value to be written: a row, a key or an object, as the engine has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// Its number in this run, from 1.
    pub seq: u64,
    /// Its key: the run and the number.
    pub key: String,
    /// Its value.
    pub value: String,
}

/// How a write ended, as far as the writer can know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The engine said that it is kept.
    Acked,
    /// Anything else: it may be there or not.
    Unknown(String),
}

/// One server of a service.
#[async_trait(?Send)]
pub trait Engine {
    /// Its address, for the ledger.
    fn label(&self) -> &str;

    /// Connects within a second or so, and makes sure that there is a place to write to, if it can.
    async fn connect(&self) -> Result<Box<dyn Session>, String>;
}

/// An open connection.
#[async_trait(?Send)]
pub trait Session {
    /// What the member that answers calls itself, where a proxy hides which one it is and the engine says it.
    fn member(&self) -> Option<&str> {
        None
    }

    /// Writes one item on its own, within two seconds. After [`Outcome::Unknown`] the connection is of no use.
    async fn write(&mut self, run: &str, item: &Item) -> Outcome;

    /// Overwrites one value of the scratch data. Slot 0 is written first.
    async fn write_scratch(&mut self, _slot: u8, _value: &[u8]) -> Result<(), String> {
        Err("this engine stores nothing".to_owned())
    }

    /// Removes the scratch data.
    async fn remove_scratch(&mut self) -> Result<(), String> {
        Ok(())
    }

    /// Number and value of the items of a run that are there. Those of `items` were sent, perhaps not all of them; an
    /// engine that can list a run need not ask for each.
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
