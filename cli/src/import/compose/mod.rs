//! Reads a Compose project as Compose does: files, variables, `include` and `extends`. Knows nothing of Muster.

mod dotenv;
pub mod input;
mod interpolate;
mod load;
mod merge;
pub mod node;
mod scalars;
mod select;
pub mod syntax;
pub mod yaml;

use std::collections::BTreeSet;

pub use interpolate::Variables;
pub use load::load;

use super::marks::{self, Piece};
use node::Node;

/// A merged and interpolated project. Each service's `env_file` is part of its `environment`.
#[derive(Debug)]
pub struct Project {
    pub name: String,
    /// The files that were named on the command line.
    pub files: Vec<String>,
    pub root: Node,
    /// The environment and the variables of `.env`.
    pub variables: Variables,
    /// Variables without which Compose would stop, and that are not set.
    pub required: BTreeSet<String>,
    pub profiles: Vec<String>,
}

impl Project {
    /// Whether a service runs with the selected profiles.
    pub fn is_enabled(&self, service: &Node) -> bool {
        is_enabled(&self.profiles, service)
    }

    /// An entry of a top-level section, such as `secrets`.
    pub fn definition(&self, section: &str, name: &str) -> Option<&Node> {
        self.root.peek_entries(section).iter().find(|(known, _)| known == name).map(|(_, node)| node)
    }

    /// Replaces the marks of unset variables: a required one by a placeholder, any other by nothing.
    pub fn fill(&self, text: &str) -> String {
        marks::map(text, |piece| match piece {
            Piece::Unset(name) if self.required.contains(name) => Some(marks::placeholder(name)),
            Piece::Unset(_) => Some(String::new()),
            _ => None,
        })
    }
}

fn is_enabled(selected: &[String], service: &Node) -> bool {
    let profiles = service.peek_items("profiles");
    profiles.is_empty()
        || selected.iter().any(|name| name == "*" || profiles.iter().any(|one| one.text() == *name))
}
