//! Records the objects that setup steps create, and revokes those whose steps were removed (ADR 37).
//!
//! The agents of all members share the ledger without a lock. Entries are only added and deleted, in an order that lets
//! the next run complete an interrupted one.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::plan::{SetupLedger, SetupRequest, SetupRequestMethod, SetupStep, hash_of};
use serde_json::{Value, json};

use super::Saved;
use super::api::{Api, encode};
use super::objects::{fill_path, merge, resolve};
use crate::container::secrets::SecretMap;

const SEPARATOR: &str = ",";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The object is about to be created, and has no id yet.
    Creating,
    Created,
    /// The object still exists, and can be restored.
    Revoked,
}

impl Stage {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Created => "created",
            Self::Revoked => "revoked",
        }
    }
}

/// Stored under the name `STAGE,STEP,TYPE,VALUE...`, which every later version must read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    stage: Stage,
    /// The hash of the step's name.
    step: String,
    /// The object's type, and the values that identify it.
    object: Vec<String>,
}

impl Entry {
    fn creating(step: &SetupStep) -> Self {
        Self { stage: Stage::Creating, step: hash_of(&step.name), object: Vec::new() }
    }

    fn parse(name: &str) -> Option<Self> {
        let mut words = name.split(SEPARATOR).map(str::to_owned);
        let first = words.next()?;
        let stage =
            [Stage::Creating, Stage::Created, Stage::Revoked].into_iter().find(|it| it.as_str() == first)?;
        let entry = Self { stage, step: words.next()?, object: words.collect() };
        entry.is_valid().then_some(entry)
    }

    /// Values become path segments, and must not lead to another object.
    fn is_valid(&self) -> bool {
        self.object.iter().all(|word| !matches!(word.as_str(), "" | "." | "..") && !word.contains(SEPARATOR))
    }

    fn name(&self) -> String {
        let words =
            [self.stage.as_str(), &self.step].into_iter().chain(self.object.iter().map(String::as_str));
        words.collect::<Vec<_>>().join(SEPARATOR)
    }

    async fn send(&self, api: &mut Api<'_>, requests: &[SetupRequest]) -> Result<(), String> {
        let values: Saved =
            self.object.iter().enumerate().map(|(at, word)| (at.to_string(), word.clone())).collect();
        for request in requests {
            let path = fill_path(&request.path, &values, None)?;
            let body = resolve(&request.body, &values, &SecretMap::new())?;
            match request.method {
                SetupRequestMethod::Post => api.write_if_present("POST", &path, &body).await?,
                SetupRequestMethod::Delete => api.write_if_present("DELETE", &path, &body).await?,
                SetupRequestMethod::Put => {
                    let Some(mut object) = api.read(&path).await? else { continue };
                    merge(&mut object, &body);
                    api.write_if_present("PUT", &path, &object).await?;
                }
            }
        }
        Ok(())
    }
}

pub struct Ledger<'a> {
    spec: &'a SetupLedger,
    path: String,
    /// Each with the name of its step.
    entries: BTreeMap<Entry, String>,
}

impl<'a> Ledger<'a> {
    pub async fn open(api: &mut Api<'_>, spec: &'a SetupLedger, saved: &Saved) -> Result<Self, String> {
        let path = fill_path(&spec.path, saved, None)?;
        let Some(Value::Array(list)) = api.read(&path).await? else {
            return Err("GET did not return a list".to_owned());
        };
        let entry = |item: &Value| {
            let title = item["description"].as_str().unwrap_or_default().replace(char::is_control, "");
            Some((Entry::parse(item["name"].as_str()?)?, title))
        };
        Ok(Self { spec, path, entries: list.iter().filter_map(entry).collect() })
    }

    /// Revokes the objects that none of `steps` describes. It tries all of them, and returns the first error.
    pub async fn revoke_removed(&mut self, api: &mut Api<'_>, steps: &[SetupStep]) -> Result<(), String> {
        let listed: BTreeSet<String> = steps.iter().map(|step| hash_of(&step.name)).collect();
        let mut removed = self.entries.clone();
        removed.retain(|entry, _| !listed.contains(&entry.step));
        let mut result = Ok(());
        for (entry, title) in removed {
            let outcome = match entry.stage {
                Stage::Creating => self.delete(api, &entry).await,
                Stage::Created if self.spec.revoke => self.revoke(api, &entry, &title).await,
                Stage::Created | Stage::Revoked => Ok(()),
            };
            if result.is_ok() {
                result = outcome.map_err(|error| format!("revoking {title}: {error}"));
            }
        }
        result
    }

    async fn revoke(&mut self, api: &mut Api<'_>, entry: &Entry, title: &str) -> Result<(), String> {
        let Some(kind) = entry.object.first().and_then(|kind| self.spec.types.get(kind)) else {
            return Ok(());
        };
        if !kind.restore.is_empty() {
            self.add(api, Entry { stage: Stage::Revoked, ..entry.clone() }, title).await?;
        }
        entry.send(api, &kind.revoke).await?;
        self.delete(api, entry).await?;
        tracing::info!(object = title, "revoked");
        // An agent that is still running the previous steps may have brought it back just before its entry was deleted.
        entry.send(api, &kind.revoke).await
    }

    /// Whoever finds the step's object from now on records it, even if this run is interrupted.
    pub async fn begin_creation(&mut self, api: &mut Api<'_>, step: &SetupStep) -> Result<(), String> {
        self.add(api, Entry::creating(step), &step.name).await
    }

    pub async fn end_creation(&mut self, api: &mut Api<'_>, step: &SetupStep) -> Result<(), String> {
        self.delete(api, &Entry::creating(step)).await
    }

    /// Records a step's object unless someone else created it. Returns whether it had to be restored.
    pub async fn found(
        &mut self,
        api: &mut Api<'_>,
        step: &SetupStep,
        object: Vec<String>,
    ) -> Result<bool, String> {
        let entry = Entry { stage: Stage::Created, step: hash_of(&step.name), object };
        let is_revoked = |other: &&Entry| other.stage == Stage::Revoked && other.object == entry.object;
        let revoked = self.entries.keys().find(is_revoked).cloned();
        let is_new = self.entries.contains_key(&Entry::creating(step));
        if is_new || revoked.is_some() || (self.spec.adopt && !self.entries.contains_key(&entry)) {
            self.add(api, entry, &step.name).await?;
        }
        self.end_creation(api, step).await?;
        let Some(revoked) = revoked else { return Ok(false) };
        if let Some(kind) = revoked.object.first().and_then(|kind| self.spec.types.get(kind)) {
            revoked.send(api, &kind.restore).await?;
        }
        self.delete(api, &revoked).await?;
        Ok(true)
    }

    async fn add(&mut self, api: &mut Api<'_>, entry: Entry, title: &str) -> Result<(), String> {
        if !entry.is_valid() {
            return Err("its id cannot be recorded".to_owned());
        }
        let added =
            api.write("POST", &self.path, &json!({ "name": entry.name(), "description": title })).await;
        // The request also fails if another agent has added the entry.
        if added.is_err() && api.read(&self.path_of(&entry)).await?.is_none() {
            return added;
        }
        self.entries.insert(entry, title.to_owned());
        Ok(())
    }

    async fn delete(&mut self, api: &mut Api<'_>, entry: &Entry) -> Result<(), String> {
        if self.entries.remove(entry).is_none() {
            return Ok(());
        }
        let path = self.path_of(entry);
        let deleted = api.write_if_present("DELETE", &path, &Value::Null).await;
        // The request can fail if another agent deletes the entry at the same time.
        if deleted.is_err() && api.read(&path).await?.is_none() { Ok(()) } else { deleted }
    }

    fn path_of(&self, entry: &Entry) -> String {
        format!("{}/{}", self.path, encode(&entry.name()))
    }
}
