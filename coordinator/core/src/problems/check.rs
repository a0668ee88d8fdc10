//! How a check is declared, what it reads, and how it reports an entry.

use std::fmt::Display;

use muster_model::time::Timestamp;
use muster_model::view::{Handling, PlatformView, ProblemType, ProblemView};

use crate::describe::certificates::Outside;
use crate::state::State;

/// Declares the checks of one subject. Each function is a check, and its name, with hyphens, starts the IDs of its entries.
macro_rules! checks {
    ($($(#[$attribute:meta])* fn $name:ident($($parameters:tt)*) $body:block)+) => {
        pub const CHECKS: &[super::check::Check] = &[$(super::check::Check { function: stringify!($name), run: $name }),+];
        $($(#[$attribute])* fn $name($($parameters)*) $body)+
    };
}
pub(super) use checks;

/// A function that finds one kind of problem.
pub struct Check {
    pub(super) function: &'static str,
    pub(super) run: fn(&Platform<'_>, &mut Found),
}

impl Check {
    /// Its name in the manual.
    #[must_use]
    pub fn name(&self) -> String {
        self.function.replace('_', "-")
    }
}

/// What a check reads.
pub struct Platform<'a> {
    pub state: &'a State,
    /// Built from `state`.
    pub view: &'a PlatformView,
    pub outside: &'a Outside,
    pub now: Timestamp,
}

/// Who is told about an entry. `status`, the console, `doctor` and the metrics show both levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// It is also sent to the receivers.
    Problem,
    Advice,
}

/// One line of the list.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The name of the check that found it.
    pub check: String,
    pub level: Level,
    pub view: ProblemView,
}

/// The entries of the checks that have run.
#[derive(Default)]
pub struct Found {
    check: String,
    pub(super) entries: Vec<Entry>,
}

impl Found {
    pub(super) fn run(&mut self, check: &Check, platform: &Platform<'_>) {
        self.check = check.name();
        (check.run)(platform, self);
    }

    /// Adds a problem that waits for an operator and is not urgent. Announced problems are stored, so a code that an earlier
    /// version does not know requires a new state format.
    pub fn problem(
        &mut self,
        code: ProblemType,
        about: impl Display,
        summary: impl Display,
        command: impl Display,
    ) -> &mut Entry {
        let view =
            ProblemView::new(code, &self.check, &about.to_string(), summary.to_string(), command.to_string());
        self.entries.push_mut(Entry { check: self.check.clone(), level: Level::Problem, view })
    }

    /// Adds advice.
    pub fn advice(
        &mut self,
        about: impl Display,
        summary: impl Display,
        command: impl Display,
    ) -> &mut Entry {
        self.problem(ProblemType::Advice, about, summary, command).only_advice(true)
    }

    /// An entry that has been found before.
    pub fn get(&self, id: &str) -> Option<&ProblemView> {
        self.entries.iter().map(|entry| &entry.view).find(|view| view.id == id)
    }
}

impl Entry {
    /// Replaces the ID `CHECK/ABOUT`, for an object with several entries of one check.
    pub(super) fn id(&mut self, id: String) -> &mut Self {
        self.view.id = id;
        self
    }

    /// Adds reasons. They must contain no log lines, because receivers get them.
    pub(super) fn details(&mut self, lines: impl IntoIterator<Item = impl Display>) -> &mut Self {
        self.view.details.extend(lines.into_iter().map(|line| line.to_string()));
        self
    }

    pub(super) fn urgent(&mut self, urgent: bool) -> &mut Self {
        self.view.urgent = urgent;
        self
    }

    pub(super) fn since(&mut self, since: impl Into<Option<Timestamp>>) -> &mut Self {
        self.view.since = since.into();
        self
    }

    pub(super) fn handling(&mut self, handling: Handling) -> &mut Self {
        self.view.handling = handling;
        self
    }

    /// Sets the ID of the problem whose notification covers this one.
    pub(super) fn cause(&mut self, cause: Option<String>) -> &mut Self {
        self.view.cause = cause;
        self
    }

    pub(super) fn only_advice(&mut self, is_advice: bool) -> &mut Self {
        self.level = if is_advice { Level::Advice } else { Level::Problem };
        self
    }
}
