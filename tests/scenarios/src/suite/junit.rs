//! The results of a run as a `JUnit` file, from which an interrupted run resumes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::outcome::Outcome;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename = "testsuite")]
pub struct Report {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@tests")]
    tests: usize,
    #[serde(rename = "@failures")]
    failures: usize,
    #[serde(rename = "testcase", default)]
    pub cases: Vec<Case>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Case {
    #[serde(rename = "@name")]
    pub name: String,
    #[serde(rename = "@commit", default)]
    pub commit: String,
    #[serde(rename = "@time")]
    pub seconds: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    #[serde(rename = "system-out", skip_serializing_if = "Option::is_none")]
    pub samples: Option<String>,
}

impl Report {
    pub fn read(path: &Path) -> Result<Self> {
        let read = || anyhow::Ok(quick_xml::de::from_str(&fs::read_to_string(path)?)?);
        read().with_context(|| format!("reading {}", path.display()))
    }

    /// Replaces the file atomically.
    pub fn write(&self, path: &Path) -> Result<()> {
        let partial = path.with_extension("part");
        let written = fs::write(&partial, quick_xml::se::to_string(self)?);
        written
            .and_then(|()| fs::rename(&partial, path))
            .with_context(|| format!("writing {}", path.display()))
    }

    pub fn has_passed(&self, name: &str) -> bool {
        self.cases.iter().any(|case| case.name == name && case.samples.is_some())
    }

    /// Replaces an earlier result of the same scenario.
    pub fn record(&mut self, name: &str, duration: Duration, outcome: &Outcome) {
        // XML cannot represent most control characters.
        let text = |text: &str| Some(text.replace(|c: char| c.is_control() && c != '\n', " "));
        let commit = std::env::var("MUSTER_COMMIT").unwrap_or_default();
        let case = Case { name: name.to_owned(), commit, seconds: duration.as_secs_f64(), ..Case::default() };
        self.cases.retain(|case| case.name != name);
        self.cases.push(match outcome {
            Outcome::Passed(samples) => Case { samples: Some(samples.to_string()), ..case },
            Outcome::Failed(error) => Case { failure: text(error), ..case },
            Outcome::Skipped(reason) => Case { skipped: text(reason), ..case },
        });
        "scenarios".clone_into(&mut self.name);
        self.tests = self.cases.len();
        self.failures = self.cases.iter().filter(|case| case.failure.is_some()).count();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_passed_last_is_skipped_on_resume() {
        let directory = tempfile::tempdir().unwrap();
        let (path, mut report) = (directory.path().join("results.xml"), Report::default());
        for (name, passed) in [("repaired", false), ("broken", true), ("repaired", true), ("broken", false)] {
            let result = if passed {
                Outcome::Passed(json!({ "a": "<" }))
            } else {
                Outcome::Failed("\x1b[1m</failure> &".into())
            };
            report.record(name, Duration::from_secs(1), &result);
        }
        report.write(&path).unwrap();
        let read = Report::read(&path).unwrap();
        assert_eq!(["repaired", "broken", "new"].map(|name| read.has_passed(name)), [true, false, false]);
        assert_eq!((read.tests, read.failures), (2, 1));
        assert_eq!(read.cases[1].failure.as_deref().map(str::trim), Some("[1m</failure> &"));
    }
}
