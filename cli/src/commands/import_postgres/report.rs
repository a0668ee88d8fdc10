//! The result of a step of an import.

use muster_model::ids::Name;
use muster_model::view::labels::size;
use serde::{Deserialize, Serialize};

use crate::commands::activity::seconds;
use crate::output::clean;

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    #[default]
    Checked,
    Copying,
    Following,
    Switching,
    Done,
    Aborting,
    Aborted,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub phase: Phase,
    pub database: String,
    /// Of the slot, the publication and the schema at the source.
    pub name: Option<String>,
    pub problems: Vec<String>,
    pub omissions: Vec<String>,
    /// Lines of the target's spec.
    pub spec: Vec<String>,
    pub total_bytes: u64,
    pub copied_bytes: u64,
    pub lag_bytes: u64,
    pub tables: u64,
    pub rows: u64,
    pub pause_ms: Option<u64>,
}

impl Report {
    pub fn text(&self, service: &Name) -> String {
        let (database, name) = (clean(&self.database), clean(self.name.as_deref().unwrap_or_default()));
        let total = size(self.total_bytes);
        match self.phase {
            Phase::Checked => [
                format!("The source has {total}, for the database {database} of {service}."),
                section(&format!("It needs these entries in the spec of {service}:"), &self.spec),
                section("The import does not carry everything:", &self.omissions),
                section("Fix these first:", &self.problems),
            ]
            .concat(),
            Phase::Copying => {
                format!("{database}: {} of about {total} are copied.", size(self.copied_bytes))
            }
            Phase::Following => format!(
                "{database} is copied, and is {} of WAL behind the source. Run no migration until `muster import postgres finish {service}`.",
                size(self.lag_bytes)
            ),
            Phase::Switching => format!("{database} is being opened."),
            Phase::Done => format!(
                "{database} has moved to {service}: {} rows in {} tables matched{}.\n\
                 Point its clients at {service}. The source rejects writes until you run `DROP SCHEMA {name} CASCADE` there.{}",
                self.rows,
                self.tables,
                self.pause_ms
                    .map(|pause| format!(", and the switch took {}", seconds(pause)))
                    .unwrap_or_default(),
                section("The import did not carry everything:", &self.omissions),
            ),
            Phase::Aborting => format!("The import into {database} is being removed."),
            Phase::Aborted if self.name.is_none() => format!("{service} has no such import."),
            Phase::Aborted => format!("The import {name} is removed."),
        }
    }
}

fn section(title: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        String::new()
    } else {
        format!("\n\n{title}\n    {}", Vec::from_iter(lines.iter().map(|line| clean(line))).join("\n    "))
    }
}
