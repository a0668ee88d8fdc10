//! Runs the setup steps of members: finds each object through the program's API, and creates or updates it.

mod api;
mod ledger;
mod objects;
pub(super) mod schedule;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use muster_model::observed::Answer;
use muster_model::plan::{SetupAsk, SetupMethod, SetupStep};
use serde_json::{Map, Value};

use self::api::{Api, form};
use self::ledger::Ledger;
use self::objects::{covers, fill_path, fill_word, merge, resolve};
use crate::shared::target::Target;

/// The ids of objects, by the names under which steps saved them.
type Saved = BTreeMap<String, String>;

/// Runs all steps, and stops at the first that fails.
///
/// # Errors
/// The step that failed, and why. The text contains no secret.
pub(super) async fn ask(target: &Target, ask: &SetupAsk) -> Result<Answer, String> {
    let mut run = Run { api: Api::new(target, ask)?, target, saved: Saved::new(), ledger: None };
    for step in &ask.steps {
        run.step(step).await.map_err(|error| format!("{}: {error}", step.name))?;
        // Revocation comes first, so that no later step can prevent it by failing.
        if let Some(spec) = ask.ledger.as_deref().filter(|ledger| ledger.after == step.name) {
            let opened = Ledger::open(&mut run.api, spec, &run.saved).await;
            let ledger = run.ledger.insert(opened.map_err(|error| format!("{}: {error}", step.name))?);
            ledger.revoke_removed(&mut run.api, &ask.steps).await?;
        }
    }
    Ok(Answer { ok: true, code: None, body: ask.id.clone() })
}

struct Run<'a> {
    api: Api<'a>,
    target: &'a Target,
    saved: Saved,
    ledger: Option<Ledger<'a>>,
}

impl Run<'_> {
    async fn step(&mut self, step: &SetupStep) -> Result<(), String> {
        let fields = self.resolve(&step.fields.clone().into())?;
        let mut object = match self.find(step).await? {
            Some(object) => object,
            None => self.create(step, &fields).await?,
        };
        let id = match &object["id"] {
            Value::String(id) => Some(id.clone()),
            Value::Number(id) => Some(id.to_string()),
            _ => None,
        };
        if let Some(ledger) = self.ledger.as_mut().filter(|_| !step.record.is_empty()) {
            let words = step.record.iter().map(|word| fill_word(word, &self.saved, id.as_deref()));
            let words = words.collect::<Result<Vec<_>, _>>()?;
            if ledger.found(&mut self.api, step, words).await? {
                object = self.find(step).await?.ok_or("it was restored, but cannot be found")?;
            }
        }
        if let Some(update) = step.update.as_ref().filter(|_| !covers(&object, &fields)) {
            let path = fill_path(update, &self.saved, id.as_deref())?;
            merge(&mut object, &fields);
            self.api.write("PUT", &path, &object).await?;
        }
        if let Some(name) = &step.save {
            self.saved.insert(name.clone(), id.ok_or("the object has no `id`")?);
        }
        Ok(())
    }

    async fn find(&mut self, step: &SetupStep) -> Result<Option<Value>, String> {
        let mut path = fill_path(&step.find, &self.saved, None)?;
        if !step.query.is_empty() {
            path = format!("{path}?{}", form(&step.query));
        }
        let wanted = Value::from(step.matches.clone());
        Ok(match self.api.read(&path).await? {
            Some(Value::Array(list)) => list.into_iter().find(|object| covers(object, &wanted)),
            other => other,
        })
    }

    async fn create(&mut self, step: &SetupStep, fields: &Value) -> Result<Value, String> {
        let create = step.create.as_ref().ok_or("it does not exist")?;
        let mut body = self.resolve(&create.body)?;
        if !body.is_array() {
            merge(&mut body, &Value::from(step.matches.clone()));
            merge(&mut body, fields);
        }
        let method = match create.method {
            SetupMethod::Post => "POST",
            SetupMethod::Put => "PUT",
        };
        let path = fill_path(&create.path, &self.saved, None)?;
        if let Some(ledger) = self.ledger.as_mut().filter(|_| !step.record.is_empty()) {
            ledger.begin_creation(&mut self.api, step).await?;
        }
        let created = self.api.write(method, &path, &body).await;
        // The request also fails if another member has just created the object.
        if let Some(object) = self.find(step).await? {
            return Ok(object);
        }
        if let Some(ledger) = &mut self.ledger {
            ledger.end_creation(&mut self.api, step).await?;
        }
        Err(created.err().unwrap_or_else(|| "it was created, but cannot be found".to_owned()))
    }

    fn resolve(&self, value: &Value) -> Result<Value, String> {
        let value = if value.is_null() { &Value::Object(Map::new()) } else { value };
        resolve(value, &self.saved, &self.target.secrets)
    }
}
