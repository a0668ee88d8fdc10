//! Titled groups of lines in a plan.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::PlanView;

/// The stable code and the title of a section.
pub type Topic = (&'static str, &'static str);

/// The lines of a plan on one topic.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PlanSection {
    /// Stable code of the topic.
    pub code: String,
    /// The heading of the section.
    pub title: String,
    /// The lines of the section.
    pub lines: Vec<String>,
}

impl PlanSection {
    /// Settings that relax the hardened container.
    pub const LESS_PROTECTED: Topic = ("less-protected", "Less protected than the default");
    /// Routes and published ports.
    pub const OPEN: Topic = ("open-to-the-internet", "Open to the internet");
    /// The DNS records and floating addresses of gateways.
    pub const ENTRY: Topic = ("entry-point", "Entry point");
    /// Where the hosts are smaller than the spec needs, or is sized for.
    pub const SHORTAGE: Topic = ("shortage", "Shortages");
    /// New services that `--phase` leaves for later.
    pub const LATER_PHASES: Topic = ("later-phases", "Left for later phases");
    /// Services with data that is in no backup.
    pub const NOT_BACKED_UP: Topic = ("not-backed-up", "Data without a backup");
    /// Apps whose members are stopped for the final pass over their volumes.
    pub const STOPPED_FOR_BACKUP: Topic = ("stopped-for-backup", "Stopped briefly for each backup");
    /// The next run of each scheduled drill, and the data that it can lose.
    pub const SCHEDULED_DRILLS: Topic = ("scheduled-drills", "Scheduled drills");
    /// Services that are held until an external secret is set.
    pub const SECRETS_NOT_SET: Topic = ("secrets-not-set", "Waiting for secrets");
    /// The hosts on which `muster check` has planned.
    pub const ASSUMED_HOSTS: Topic = ("assumed-hosts", "Assumed hosts (see `sized_for` and --hosts)");
    /// What `muster check` cannot know.
    pub const NOT_CHECKED: Topic = ("not-checked", "Not checked");
}

impl PlanView {
    /// Adds a line to the section of this topic.
    pub fn note(&mut self, (code, title): Topic, line: impl Into<String>) {
        match self.sections.iter_mut().find(|section| section.code == code) {
            Some(section) => section.lines.push(line.into()),
            None => self.sections.push(PlanSection {
                code: code.to_owned(),
                title: title.to_owned(),
                lines: vec![line.into()],
            }),
        }
    }
}
