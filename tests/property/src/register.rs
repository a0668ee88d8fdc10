//! The sequential specification of a register in a replicated log.

use todc_utils::Specification;

/// A client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// Reads the value, and the log index of its write.
    Read,
    /// Reads the current log index.
    Look,
    Write {
        value: u64,
        /// If set, the write is refused when the register was written after this index.
        at: Option<u64>,
    },
}

/// The result of a call, as its client knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The result of a read.
    Value {
        value: u64,
        /// The log index of its write, if the response has it.
        index: Option<u64>,
    },
    /// The log index of a write, or the current one.
    Index(u64),
    /// The write's condition failed.
    Refused,
    /// The call certainly had no effect, and is ignored.
    Never,
    /// Unknown: it may have taken effect, may do so later, or may never.
    Open,
}

/// A call with its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    pub call: Call,
    pub outcome: Outcome,
}

/// The register's value, and the log index of its write if that is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Written {
    value: u64,
    index: Option<u64>,
}

/// A register whose initial value is 0.
pub struct Register;

impl Specification for Register {
    type State = Written;
    type Operation = Operation;

    fn init() -> Written {
        Written::default()
    }

    /// An unknown index matches any. An open write takes effect here, unless the checker orders it after all other calls.
    fn apply(operation: &Operation, state: &Written) -> (bool, Written) {
        let not_behind = |index: u64| state.index.is_none_or(|here| here <= index);
        match (operation.call, operation.outcome) {
            (Call::Read, Outcome::Value { value, index }) => {
                let same = index.is_none() || state.index.is_none() || state.index == index;
                (same && value == state.value, Written { value, index: index.or(state.index) })
            }
            (Call::Look, Outcome::Index(index)) => (not_behind(index), *state),
            (Call::Write { value, at }, Outcome::Index(index)) => {
                let fits = at.is_none_or(not_behind) && state.index.is_none_or(|here| here < index);
                (fits, Written { value, index: Some(index) })
            }
            (Call::Write { at, .. }, Outcome::Refused) => {
                let behind = at.is_some_and(|at| state.index.is_none_or(|here| here > at));
                (behind, *state)
            }
            (Call::Write { value, at }, Outcome::Open) if at.is_none_or(not_behind) => {
                (true, Written { value, index: None })
            }
            (Call::Write { .. }, Outcome::Open) => (true, *state),
            _ => (false, *state),
        }
    }
}
