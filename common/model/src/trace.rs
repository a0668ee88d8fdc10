//! Spans of Muster's own traces. Their ids are derived from names, so that every process computes the same ones.

use sha2::{Digest, Sha256};

use crate::time::Timestamp;

/// The metadata key of an apply. In the request it says that the client will report its own span; in the response it
/// holds the trace id.
pub const TRACE_METADATA: &str = "muster-trace";

/// Identifies a span within its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanContext {
    /// The trace id.
    pub trace: [u8; 16],
    /// The span id.
    pub span: [u8; 8],
}

impl SpanContext {
    /// The root span of the trace with this name.
    #[must_use]
    pub fn root(name: &str) -> Self {
        Self { trace: derive(&[], name), span: [0; 8] }.named("root")
    }

    /// Another span of the same trace.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        Self { trace: self.trace, span: derive(&self.trace, name) }
    }

    /// The trace id in hexadecimal, as trace stores show it.
    #[must_use]
    pub fn trace_id(&self) -> String {
        hex::encode(self.trace)
    }
}

fn derive<const N: usize>(scope: &[u8], name: &str) -> [u8; N] {
    let digest = Sha256::new().chain_update(scope).chain_update(name).finalize();
    std::array::from_fn(|at| digest[at])
}

/// A finished span. It holds names, numbers and codes, but never a secret or text from a spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// Its ids.
    pub context: SpanContext,
    /// The span id of its parent; absent for a root.
    pub parent: Option<[u8; 8]>,
    /// What was done.
    pub name: String,
    pub start: Timestamp,
    /// When it ended.
    pub end: Timestamp,
    pub attributes: Vec<(&'static str, String)>,
    /// The code of its failure.
    pub error: Option<String>,
}

impl Span {
    /// A span that begins at `start` and has no duration yet.
    #[must_use]
    pub fn new(context: SpanContext, name: impl Into<String>, start: Timestamp) -> Self {
        Self {
            context,
            parent: None,
            name: name.into(),
            start,
            end: start,
            attributes: Vec::new(),
            error: None,
        }
    }

    /// Sets its parent.
    #[must_use]
    pub const fn below(mut self, parent: SpanContext) -> Self {
        self.parent = Some(parent.span);
        self
    }

    /// Adds an attribute.
    #[must_use]
    pub fn with(mut self, key: &'static str, value: impl std::fmt::Display) -> Self {
        self.attributes.push((key, value.to_string()));
        self
    }

    /// Ends it, with the code of its failure if it failed.
    #[must_use]
    pub fn ended(mut self, end: Timestamp, error: Option<&str>) -> Self {
        self.end = end.max(self.start);
        self.error = error.map(str::to_owned);
        self
    }
}
