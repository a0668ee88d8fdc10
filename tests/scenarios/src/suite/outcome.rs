//! The result of one scenario.

use std::fmt;

use anyhow::Result;
use serde_json::Value;

/// Why a scenario cannot run here. As the context of an error, it declares that a small machine or an outside package caused it.
#[derive(Debug)]
pub struct Skipped(pub &'static str);

impl fmt::Display for Skipped {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// With its samples.
    Passed(Value),
    Failed(String),
    Skipped(String),
}

impl Outcome {
    pub fn of(result: Result<Value>) -> Self {
        match result {
            Ok(samples) => Self::Passed(samples),
            Err(error) => error.downcast_ref().map_or_else(
                || Self::Failed(format!("{error:#}")),
                |Skipped(reason)| Self::Skipped((*reason).to_owned()),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn only_a_declared_failure_or_a_missing_prerequisite_is_a_skip() {
        assert_eq!(Outcome::of(Err(anyhow!("lost"))), Outcome::Failed("lost".into()));
        for error in [anyhow!(Skipped("reason")), anyhow!("slow").context(Skipped("reason"))] {
            assert_eq!(Outcome::of(Err(error.context("step"))), Outcome::Skipped("reason".into()));
        }
    }
}
