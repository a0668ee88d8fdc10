//! The result of one scenario.

use std::fmt;

use anyhow::Result;
use serde_json::Value;

use super::Scenario;

/// The error of a scenario that cannot run here, with the reason.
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
    /// It could not run, or it failed and declares a known failure.
    Skipped(String),
}

impl Outcome {
    pub fn of(scenario: &Scenario, result: Result<Value>) -> Self {
        match (result, scenario.known_failure) {
            (Ok(samples), _) => Self::Passed(samples),
            (Err(error), _) if error.is::<Skipped>() => Self::Skipped(format!("{error:#}")),
            (Err(_), Some(reason)) => Self::Skipped(format!("known failure: {reason}")),
            (Err(error), None) => Self::Failed(format!("{error:#}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn only_a_declared_failure_or_a_missing_prerequisite_is_a_skip() {
        let (plain, known) =
            (Scenario::DEFAULT, Scenario { known_failure: Some("two cores"), ..Scenario::DEFAULT });
        assert_eq!(Outcome::of(&plain, Err(anyhow!("lost"))), Outcome::Failed("lost".into()));
        assert_eq!(
            Outcome::of(&known, Err(anyhow!("slow"))),
            Outcome::Skipped("known failure: two cores".into())
        );
        assert_eq!(Outcome::of(&known, Ok(Value::Null)), Outcome::Passed(Value::Null));
        let missing = anyhow!(Skipped("no history")).context("build");
        assert_eq!(Outcome::of(&plain, Err(missing)), Outcome::Skipped("build: no history".into()));
    }
}
