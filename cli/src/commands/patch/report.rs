//! What a run of `muster patch` found and did.

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::packages::PackageChange;
use serde::Serialize;
use serde_json::json;

use crate::console::Console;
use crate::exit;
use crate::output::{Table, Tone};

#[derive(Default)]
pub struct Report {
    pub images: Vec<Item>,
    pub hosts: Vec<Item>,
}

/// A service's image, or a host.
#[derive(Serialize)]
pub struct Item {
    pub name: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    pub result: Outcome,
    pub detail: String,
    pub packages: Vec<PackageChange>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// An image that is not old, and was not rebuilt.
    Recent,
    Current,
    Pending,
    Skipped,
    Updated,
    Rebooted,
    RolledBack,
    Failed,
}

impl Item {
    pub fn set(&mut self, result: Outcome, detail: impl Into<String>) {
        (self.result, self.detail) = (result, detail.into());
    }

    const fn is_complete(&self) -> bool {
        matches!(self.result, Outcome::Recent | Outcome::Current | Outcome::Updated | Outcome::Rebooted)
    }
}

impl Report {
    pub fn is_complete(&self) -> bool {
        self.images.iter().chain(&self.hosts).all(Item::is_complete)
    }

    pub fn print(&self, console: &Console, error: Option<&anyhow::Error>) -> Result<()> {
        if console.is_json() {
            return console
                .json(&json!({ "images": self.images, "hosts": self.hosts, "code": error.map(exit::code) }));
        }
        let mut table = Table::new(&["NAME", "IMAGE", "RESULT", "PACKAGES", "DETAIL"]);
        for item in self.images.iter().chain(&self.hosts) {
            let (tone, result) =
                (if item.is_complete() { Tone::Plain } else { Tone::Warn }, json!(item.result));
            let (image, count) = (item.image.as_deref().unwrap_or("(host)"), item.packages.len().to_string());
            table.row(
                tone,
                [item.name.as_str(), image, result.as_str().unwrap_or_default(), &count, &item.detail],
            );
        }
        if table.is_empty() { Ok(()) } else { console.say(table.render(console.paint)) }
    }
}
