//! Objects that the agent keeps in existence through a member's REST API, such as a realm and its clients.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The agent feature that runs [`super::Ask::Setup`].
pub const SETUP_FEATURE: &str = "http-setup";
/// The agent feature that keeps a [`SetupLedger`].
pub const LEDGER_FEATURE: &str = "setup-ledger";

/// Steps that create or update objects. The answer is `id` if all of them succeeded.
///
/// `${secret:NAME}` is replaced in the strings of `token.form`, `fields` and `create.body`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupAsk {
    /// Identifies the spec that the steps were rendered from.
    #[serde(default)]
    pub id: String,
    /// The port of the API, which speaks plain HTTP and JSON.
    pub port: u16,
    /// How a bearer token is obtained; if `None`, requests carry none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<SetupToken>,
    /// The steps, in order.
    pub steps: Vec<SetupStep>,
    /// Where the objects that steps create are recorded; if `None`, nothing is ever revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<Box<SetupLedger>>,
}

/// The record of what steps have created. The program stores it, so it is backed up and restored with those objects.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupLedger {
    /// The step after which `path` exists.
    pub after: String,
    /// A collection of `{name, description}` with GET and POST. Each entry has GET and DELETE at `path/NAME`.
    pub path: String,
    /// Revokes the recorded objects whose steps no longer exist.
    #[serde(default)]
    pub revoke: bool,
    /// Also records the objects that a step finds and has not created.
    #[serde(default)]
    pub adopt: bool,
    /// The requests for each type of object in [`SetupStep::record`].
    pub types: BTreeMap<String, SetupRevocation>,
}

/// How one type of object is revoked. The requests must be idempotent.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupRevocation {
    /// Sent when its step has been removed.
    pub revoke: Vec<SetupRequest>,
    /// Sent when a step finds the revoked object again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restore: Vec<SetupRequest>,
}

/// A request about a recorded object, whose values are saved as `1`, `2` and so on. 404 counts as success.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupRequest {
    /// The method. `PUT` sends the object at `path` with `body` merged in.
    pub method: SetupRequestMethod,
    pub path: String,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub body: Value,
}

/// The methods that revoke or restore an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SetupRequestMethod {
    /// `POST`
    Post,
    /// `PUT`
    Put,
    /// `DELETE`
    Delete,
}

/// An OAuth 2.0 token request.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupToken {
    /// The token endpoint.
    pub path: String,
    /// The form that is posted to it.
    pub form: BTreeMap<String, String>,
}

/// One object. In every path, `{NAME}` stands for the `id` of the object that a step has saved under that name.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupStep {
    /// The object as error messages call it, such as `client web`.
    pub name: String,
    /// The path of a GET request that returns the object, a list that may contain it, or 404.
    pub find: String,
    /// The query of that request.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub query: BTreeMap<String, String>,
    /// The fields that identify the object in a list.
    #[serde(default, rename = "match", skip_serializing_if = "Map::is_empty")]
    pub matches: Map<String, Value>,
    /// The fields that the spec owns. They are sent on creation, and restored through `update`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub fields: Map<String, Value>,
    /// The request that creates it; if `None`, it must exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create: Option<SetupCreate>,
    /// The path of a PUT request that takes the object with `fields` merged in. `{id}` is the object's `id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<String>,
    /// The name under which later steps refer to its `id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub save: Option<String>,
    /// Its type in the ledger, followed by the values that identify it: text, `{id}` or `{NAME}`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub record: Vec<String>,
}

/// The request that creates an object.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupCreate {
    #[serde(default)]
    pub method: SetupMethod,
    pub path: String,
    /// Initial content, to which `match` and `fields` are added unless it is a list. `{"$id": NAME}` stands for a saved `id`.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub body: Value,
}

/// The methods that create an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SetupMethod {
    /// `POST`
    #[default]
    Post,
    /// `PUT`
    Put,
}

impl SetupAsk {
    /// The stored names of the secrets that it refers to.
    #[must_use]
    pub fn secrets(&self) -> Vec<String> {
        let text = serde_json::to_string(self).expect("plain data always has a JSON form");
        let references = text.split("${secret:").skip(1);
        references.filter_map(|rest| Some(rest.split_once('}')?.0.to_owned())).collect()
    }
}

impl super::Rendered {
    /// Whether only an agent with [`SETUP_FEATURE`] can read it.
    #[must_use]
    pub fn has_setup(&self) -> bool {
        self.setup().is_some()
    }

    /// Whether only an agent with [`LEDGER_FEATURE`] can read it.
    #[must_use]
    pub fn has_ledger(&self) -> bool {
        self.setup().is_some_and(|setup| setup.ledger.is_some())
    }

    /// Its setup steps.
    #[must_use]
    pub fn setup(&self) -> Option<&SetupAsk> {
        self.probes.iter().find_map(|probe| match &probe.probe.ask {
            super::Ask::Setup(setup) => Some(setup),
            _ => None,
        })
    }
}
