//! The record of a container that runs once. It is stored before the start, so that no run is repeated. Pure.

use muster_model::observed::{CrashCause, FinishedRun};
use muster_model::plan::MemberPlan;
use serde::{Deserialize, Serialize};

use crate::container::launcher::protocol::{EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND};
use crate::container::status::{ContainerPhase, ContainerStatus};

/// The latest run of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The plan's `restarts`.
    pub number: u64,
    /// The container hash.
    pub hash: String,
    /// The progress of this run.
    pub state: RunState,
}

/// The progress of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// It was started, or is about to be.
    Started,
    /// It exited with this code.
    Exited(i64),
    /// Its container disappeared before it was seen to exit.
    Lost,
}

impl RunRecord {
    /// The run that the plan requests, at its start.
    #[must_use]
    pub fn started(member: &MemberPlan) -> Self {
        Self { number: member.restarts, hash: member.container_hash().to_owned(), state: RunState::Started }
    }

    /// The record, updated from the observed state of the member's container.
    #[must_use]
    pub fn observed(known: Option<&Self>, container: Option<&ContainerStatus>) -> Option<Self> {
        let same =
            |c: &&ContainerStatus| known.is_some_and(|run| run.number == c.restarts && run.hash == c.hash);
        let ended = known.filter(|run| run.state != RunState::Started);
        let of = |c: &ContainerStatus, state| Some(Self { number: c.restarts, hash: c.hash.clone(), state });
        match container.map(|container| (container, &container.state)) {
            // The first result stands, even if the container is started again manually.
            Some((container, _)) if ended.is_some() && same(&container) => known.cloned(),
            Some((container, ContainerPhase::Running { .. })) => of(container, RunState::Started),
            Some((container, ContainerPhase::Stopped { code })) => of(container, RunState::Exited(*code)),
            // The start had no effect, so it can be repeated.
            Some((container, ContainerPhase::Created)) if same(&container) => None,
            _ => ended.cloned().or_else(|| known.map(|run| Self { state: RunState::Lost, ..run.clone() })),
        }
    }

    /// The record after Docker refused the start. Only an error in the command ends the run; other starts are retried.
    #[must_use]
    pub fn refused(self, cause: Option<CrashCause>) -> Option<Self> {
        let code = match cause? {
            CrashCause::ProgramNotFound => EXIT_NOT_FOUND,
            CrashCause::ProgramNotExecutable => EXIT_NOT_EXECUTABLE,
            _ => return None,
        };
        Some(Self { state: RunState::Exited(code.into()), ..self })
    }

    /// Whether this is the run that the plan requests.
    #[must_use]
    pub fn is_of(&self, member: &MemberPlan) -> bool {
        self.number >= member.restarts && self.hash == member.container_hash()
    }

    /// The result for the report, once the run has ended.
    #[must_use]
    pub fn finished(&self) -> Option<FinishedRun> {
        let code = match self.state {
            RunState::Started => return None,
            RunState::Exited(code) => Some(code),
            RunState::Lost => None,
        };
        Some(FinishedRun { number: self.number, container_hash: self.hash.clone(), code })
    }
}

#[cfg(test)]
#[path = "runs_tests.rs"]
mod tests;
