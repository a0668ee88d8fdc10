//! Reports rejected connections and calls to the audit log.

use std::fmt;
use std::net::SocketAddr;

use crate::identity::Identity;

/// A rejected connection or call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The client's address.
    pub address: SocketAddr,
    /// The client's identity, if it authenticated.
    pub identity: Option<Identity>,
    /// The method, as `/package.Service/Method`; `None` if the handshake failed.
    pub method: Option<String>,
    pub reason: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.identity {
            Some(identity) => write!(f, "{identity} at {}", self.address)?,
            None => write!(f, "unknown at {}", self.address)?,
        }
        if let Some(method) = &self.method {
            write!(f, " calling {method}")?;
        }
        write!(f, ": {}", self.reason)
    }
}

/// A sink for rejections. It is called on the connection's task and must not block. Unauthenticated clients can cause any
/// number of calls, so an implementation that stores them must limit their rate.
pub trait Audit: fmt::Debug + Send + Sync {
    /// Records a rejection.
    fn refused(&self, refusal: &Refusal);
}

/// Writes refusals to the process' log only.
#[derive(Debug)]
pub struct LogAudit;

impl Audit for LogAudit {
    fn refused(&self, refusal: &Refusal) {
        tracing::warn!(%refusal, "refused");
    }
}
