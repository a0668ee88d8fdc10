//! The requests of health checks and guards.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::SetupAsk;

/// The request of a probe. By default it goes to the member's first address.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ask {
    /// An HTTP request. Returns the status and body.
    Http(HttpAsk),
    /// Sends one HTTP request to several addresses concurrently. Returns a JSON object with the body of each 2xx response by
    /// name, parsed if it is JSON.
    HttpEach {
        ask: HttpAsk,
        /// Addresses by name.
        at: BTreeMap<String, Ipv4Addr>,
    },
    /// Checks that a TCP connection can be opened.
    Tcp { port: u16 },
    /// Runs a command in the container. Returns its exit code and output.
    Exec { argv: Vec<String> },
    /// One SQL statement. Returns the first row as a JSON array of strings.
    Sql(SqlAsk),
    /// Redis commands. Returns a JSON object with each reply under the name of its call.
    Resp(RespAsk),
    /// Reads the etcd keys under a prefix. Returns a JSON object of the keys without the prefix and their values, parsed if
    /// they are JSON.
    EtcdRange {
        /// Members to try in turn.
        endpoints: Vec<SocketAddr>,
        prefix: String,
    },
    /// Reads an etcd key, sends the request, then reads etcd's revision. Returns a JSON object with `value`, `mod_revision`,
    /// `response` and `revision`. Needs [`super::FENCING`].
    EtcdThenHttp {
        /// Members to try in turn.
        endpoints: Vec<SocketAddr>,
        key: String,
        then: HttpAsk,
    },
    /// A signed request to an S3 server.
    S3(S3Ask),
    /// Steps that create or update objects through the member's API. As a probe, it runs only while all others succeed.
    Setup(SetupAsk),
}

/// An S3 request and its credentials.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct S3Ask {
    pub port: u16,
    /// The access key.
    pub user: String,
    /// The name of the secret with the secret key. If `None`, the secret key equals the access key, as in the server's
    /// default login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    pub what: S3Operation,
}

/// The operation of an S3 request.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum S3Operation {
    /// Writes an object through this server, reads it back, compares and deletes it.
    Canary {
        /// Created if it does not exist.
        bucket: String,
    },
    /// Returns a JSON summary of the deployment's ID, drives and servers.
    Status,
    /// Returns the deployment's ID.
    DeploymentId,
    /// An arbitrary request. Returns the status and body, and succeeds with a 2xx status.
    Request {
        /// `GET`, `PUT`, ...
        method: String,
        /// Path and query, encoded.
        path: String,
        /// Body; never a secret.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        body: String,
    },
    /// Creates users, or updates their secret keys and policies.
    ImportUsers(Vec<S3User>),
    /// Heals all objects on all drives. Without a token, starts healing and returns JSON with `token`. With one, waits for
    /// the end or the timeout, and returns JSON with `state` (`running`, `finished`, or `gone` if the server no longer knows
    /// the token), the object counts `healed` and `failed`, and one failed object as `first`.
    Heal {
        /// The token that starting the heal returned.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<String>,
        /// The bucket to ignore: its canary objects are created and deleted during the heal.
        except: String,
    },
    /// Makes all buckets refuse uploads, or accept them again. Needs [`super::CLASSES_FEATURE`].
    Uploads {
        refused: bool,
        /// The bucket to ignore.
        except: String,
    },
}

/// The code of a probe that reached its server, and could not restrict it or lift its restriction.
pub const RESTRICTION_FAILED: i32 = 70;

/// A user of an S3 server.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct S3User {
    /// The access key.
    pub name: String,
    /// Name of the secret that is the secret key.
    pub secret: String,
    /// The user's access policy.
    pub policy: String,
}

/// The agent feature that sends [`HttpAsk::headers`].
pub const PROBE_HEADERS_FEATURE: &str = "probe-headers";
/// Precedes the target of a redirect, which replaces the body in the answer to an [`HttpAsk`].
pub const REDIRECT_PREFIX: &str = "muster-location: ";

/// An HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HttpAsk {
    /// `GET`, `POST`, ...
    pub method: String,
    pub port: u16,
    /// Path and query.
    pub path: String,
    /// Body; `${secret:NAME}` is replaced.
    #[serde(default)]
    pub body: Option<String>,
    /// User name, and the name of the secret that is the password.
    #[serde(default)]
    pub basic_auth: Option<(String, String)>,
    /// Address instead of the member's own.
    #[serde(default)]
    pub address: Option<Ipv4Addr>,
    /// Additional headers, with lowercase names. Needs [`PROBE_HEADERS_FEATURE`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

/// An SQL statement.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct SqlAsk {
    /// The protocol spoken.
    pub engine: SqlEngine,
    pub port: u16,
    pub user: String,
    /// Name of the secret that is the password.
    pub secret: String,
    pub database: String,
    pub statement: String,
}

/// SQL protocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SqlEngine {
    Postgres,
}

/// Redis commands, sent in order. A failure does not stop later commands, but fails the request.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RespAsk {
    pub port: u16,
    pub user: String,
    /// Name of the secret that is the password.
    pub secret: String,
    /// The commands.
    pub calls: Vec<RespCall>,
}

/// One command.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RespCall {
    /// The key of the reply in the result.
    pub name: String,
    /// Command and arguments; `${secret:NAME}` is replaced.
    pub words: Vec<String>,
    /// Address instead of the member's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    #[serde(default, skip_serializing_if = "RespKeep::is_whole")]
    pub keep: RespKeep,
}

/// The part of a reply to keep. The full reply to `INFO` exceeds what an agent reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RespKeep {
    /// The entire reply: a string, number or array.
    #[default]
    Whole,
    /// The `name:value` lines with these names, as an object of strings.
    Fields(Vec<String>),
    /// Selected columns of each line, as an array of arrays of strings.
    Columns {
        /// The indexes of the columns, starting at 0.
        places: Vec<usize>,
        /// All columns from this index on are kept too.
        rest: usize,
    },
}

impl RespKeep {
    const fn is_whole(&self) -> bool {
        matches!(self, Self::Whole)
    }
}
