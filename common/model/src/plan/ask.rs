//! The requests of health checks and guards.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::SetupAsk;

/// What can be asked. Unless it says otherwise, of the member's own first address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ask {
    /// HTTP request; answer = status and body.
    Http(HttpAsk),
    /// The same HTTP request to several at once; answer = JSON object, name -> what that one said (parsed if it is JSON),
    /// without those that did not answer or not with 2xx.
    HttpEach {
        /// The request.
        ask: HttpAsk,
        /// Addresses by name.
        at: BTreeMap<String, Ipv4Addr>,
    },
    /// TCP connect; answer = connected or not.
    Tcp {
        /// The port.
        port: u16,
    },
    /// Program in the container; answer = exit code and output.
    Exec {
        /// Program and arguments.
        argv: Vec<String>,
    },
    /// One SQL statement; answer = first row as a JSON array of texts.
    Sql(SqlAsk),
    /// Commands to Redis; answer = JSON object, name of the call -> its answer.
    Resp(RespAsk),
    /// Keys of etcd under a prefix; answer = JSON object, key without the prefix -> value (parsed if it is JSON).
    EtcdRange {
        /// Members to try in turn.
        endpoints: Vec<SocketAddr>,
        /// The prefix.
        prefix: String,
    },
    /// Reads a key of etcd, then sends the request, then reads etcd's revision; answer = JSON object with `value`,
    /// `mod_revision`, `response` and `revision`. Needs [`super::FENCING`].
    EtcdThenHttp {
        /// Members to try in turn.
        endpoints: Vec<SocketAddr>,
        /// The key.
        key: String,
        /// The request.
        then: HttpAsk,
    },
    /// A signed request to an S3 server.
    S3(S3Ask),
    /// Steps that create or update objects through the member's API. As a probe, it runs only while all others succeed.
    Setup(SetupAsk),
}

/// What is asked of an S3 server, and who asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Ask {
    /// The port.
    pub port: u16,
    /// The access key.
    pub user: String,
    /// Name of the secret that is the secret key; absent = the access key itself, as in the login that everybody knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// What.
    pub what: S3What,
}

/// What can be asked of an S3 server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum S3What {
    /// Writes an object through this server, reads it back, compares and deletes it.
    Canary {
        /// The bucket; made if it is not there.
        bucket: String,
    },
    /// The deployment's id, drives and servers; answer = JSON object, much shorter than the server's own.
    Status,
    /// The deployment's id; answer = the id.
    DeploymentId,
    /// Any request; answer = status and body, done = 2xx.
    Request {
        /// `GET`, `PUT`, ...
        method: String,
        /// Path and query, encoded.
        path: String,
        /// Body; never a secret.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        body: String,
    },
    /// Makes users, or gives them this secret key and policy.
    ImportUsers(Vec<S3User>),
    /// Brings to every drive what it lacks of all objects. Without a token it begins, and the answer is JSON with `token`. With
    /// it, it is waited for until the end or until the time is over; answer = JSON with `state` (`running`, `finished`,
    /// `gone`: the server knows it no more), `healed` and `failed` (objects) and `first`, one that failed.
    Heal {
        /// What the beginning answered.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<String>,
        /// The bucket of the canaries, which come and go meanwhile.
        except: String,
    },
}

/// A user of an S3 server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3User {
    /// The access key.
    pub name: String,
    /// Name of the secret that is the secret key.
    pub secret: String,
    /// The policy that says what it may do.
    pub policy: String,
}

/// The agent feature that sends [`HttpAsk::headers`].
pub const PROBE_HEADERS_FEATURE: &str = "probe-headers";
/// Precedes the target of a redirect, which replaces the body in the answer to an [`HttpAsk`].
pub const REDIRECT_PREFIX: &str = "muster-location: ";

/// An HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpAsk {
    /// `GET`, `POST`, ...
    pub method: String,
    /// The port.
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlAsk {
    /// The protocol spoken.
    pub engine: SqlEngine,
    /// The port.
    pub port: u16,
    /// Login.
    pub user: String,
    /// Name of the secret that is the password.
    pub secret: String,
    /// Database.
    pub database: String,
    /// The statement.
    pub statement: String,
}

/// SQL protocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SqlEngine {
    /// PostgreSQL.
    Postgres,
}

/// Commands in Redis' protocol, in their order. One that fails stops none after it; the whole succeeded if all did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RespAsk {
    /// The port.
    pub port: u16,
    /// Login.
    pub user: String,
    /// Name of the secret that is the password.
    pub secret: String,
    /// The commands.
    pub calls: Vec<RespCall>,
}

/// One command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RespCall {
    /// Its answer's key.
    pub name: String,
    /// Command and arguments; `${secret:NAME}` is replaced.
    pub words: Vec<String>,
    /// Address instead of the member's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// What of the answer is kept.
    #[serde(default, skip_serializing_if = "RespKeep::is_whole")]
    pub keep: RespKeep,
}

/// What of a command's answer is kept: answers of `INFO` are longer than what an agent passes on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RespKeep {
    /// All: a text, a number, an array.
    #[default]
    Whole,
    /// These of the lines `name:value`, as an object of texts.
    Fields(Vec<String>),
    /// These of the words of each line, from 0, and all from `rest` on: an array of arrays of texts.
    Columns {
        /// Places of words.
        places: Vec<usize>,
        /// The first of the words that are kept whatever their number.
        rest: usize,
    },
}

impl RespKeep {
    const fn is_whole(&self) -> bool {
        matches!(self, Self::Whole)
    }
}
