//! The volumes of a member of this host, and the containers that can write to them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_model::ids::MemberId;
use muster_model::plan::{CopyProblem, MemberPlan, Run};

use super::blocking;
use crate::container::profile::data_dir;
use crate::container::writers::Writers;
use crate::shared::{Shared, State};
use crate::storage::copy::scan::{Known, Scan, Scope};

/// The containers that can write to a member's volumes. If two values are equal, none was started in between.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activity {
    pub running: Vec<String>,
    /// The turn of each member's last step.
    steps: BTreeMap<MemberId, u64>,
    may_start: bool,
}

impl Activity {
    /// Absent while one of them is being started or stopped, Docker does not respond, or the copy may be newer than the volumes.
    pub fn of(state: &State, owner: MemberId) -> Option<Self> {
        if state.host.disk.is_pending() || state.host.ledger.has_older_data(owner) {
            return None;
        }
        let writes = |member: &MemberPlan| {
            member.member == owner
                || member.rendered.options.shared_volumes.iter().any(|it| it.owner == owner && !it.read_only)
        };
        let planned: Vec<&MemberPlan> =
            state.host.plan()?.members.iter().filter(|member| writes(member)).collect();
        // A container of another revision has other mounts than its plan.
        let outdated = state.seen.iter().filter(|container| {
            container.setup.lenders.contains(&owner)
                && state.host.member(container.member).is_none_or(|it| it.container_hash() != container.hash)
        });
        let members: BTreeSet<MemberId> =
            planned.iter().map(|it| it.member).chain(outdated.map(|it| it.member)).collect();
        let is_changing = state
            .host
            .busy
            .iter()
            .copied()
            .chain(state.stale_members())
            .any(|member| members.contains(&member));
        (state.listed_at_turn.is_some() && !is_changing).then(|| Self {
            running: state
                .seen
                .iter()
                .filter(|it| it.running() && members.contains(&it.member))
                .map(|it| it.id.clone())
                .collect(),
            steps: members.iter().filter_map(|member| Some((*member, *state.acted.get(member)?))).collect(),
            may_start: planned.iter().any(|member| member.run == Run::Running),
        })
    }

    /// Whether none runs, and the plan starts none.
    pub const fn is_stopped(&self) -> bool {
        self.running.is_empty() && !self.may_start
    }

    pub async fn writers(&self, shared: &Shared) -> io::Result<Writers> {
        let mut writers = Writers::default();
        for container in &self.running {
            writers.0.push(shared.runtime.first_process(container).await.map_err(io::Error::other)?);
        }
        Ok(writers)
    }
}

/// What a scan needs.
#[derive(Debug, Clone)]
pub struct Source {
    pub root: PathBuf,
    /// The data directories, relative to `root`.
    pub directories: Vec<PathBuf>,
    pub writers: Writers,
}

impl Source {
    pub fn scan(&self, known: &mut Known, scope: Scope) -> io::Result<Scan> {
        known.scan(&self.root, &self.directories, scope, || self.writers.open_files())
    }

    /// Fails if a volume is missing, so that its loss never reaches the copy.
    pub async fn of(shared: &Arc<Shared>, member: MemberId, writers: Writers) -> Result<Self, CopyProblem> {
        let shared = Arc::clone(shared);
        blocking(move || {
            let (plan, planned) =
                shared.planned(member).ok_or_else(|| io::Error::other("the member has left this host"))?;
            let (known, root) =
                (shared.state().host.ledger.volumes.get(&member).cloned(), shared.volumes.of(member));
            if let Some(found) = shared.volumes.check(&plan, &planned, known.as_ref()).lost {
                return Err(CopyProblem::Other(format!("a volume is lost: {found}")));
            }
            // This includes volumes that only an earlier revision mounts.
            let names = shared.volumes.names(member);
            let directories = names.iter().map(|name| data_dir(Path::new(""), name.as_str()));
            let directories: Vec<_> = directories.filter(|directory| root.join(directory).is_dir()).collect();
            if directories.is_empty() {
                return Err(CopyProblem::Other("its volumes have not been created yet".to_owned()));
            }
            Ok(Self { root, directories, writers })
        })
        .await
    }
}
