//! Reports the quarantined directories and the unmounted volumes, and deletes the directories that the plan names. It has its
//! own task, because both can take minutes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_model::observed::Condition;
use muster_model::plan::{HostPlan, QUARANTINED_MAX, Quarantined, UnmountedVolume};
use muster_runtime::clock::next_tick;
use muster_runtime::simulated;
use muster_runtime::tasks::TaskGroup;

use crate::decide::diff::may_stop;
use crate::shared::Shared;

const PERIOD: Duration = Duration::from_secs(1);
/// Periods between two rounds while the quarantine is empty, the plan stays the same and no step ends.
const PERIODS_AT_REST: u32 = 10;

/// The bytes and the seal of each directory. Nothing writes to one while it is in the quarantine, so it is examined once.
type Sizes = BTreeMap<String, (u64, Option<u64>)>;

/// Runs until the group is cancelled. A deletion that is interrupted is completed by the next agent.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    let (token, mut sizes) = (group.token(), Sizes::new());
    let inputs = || {
        let generation = shared.generation();
        (generation, shared.state().turns)
    };
    while !token.is_cancelled() {
        let before = inputs();
        let (agent, known) = (Arc::clone(&shared), std::mem::take(&mut sizes));
        let done = token.run_until_cancelled(simulated::blocking(move || round(&agent, &known))).await;
        sizes = done.and_then(Result::ok).unwrap_or_default();
        for _ in 0..PERIODS_AT_REST {
            token.run_until_cancelled(next_tick(PERIOD)).await;
            if !sizes.is_empty() || inputs() != before {
                break;
            }
        }
    }
    Ok(())
}

fn round(shared: &Shared, known: &Sizes) -> Sizes {
    let ledger_plan = {
        let state = shared.state();
        state.host.ledger.plan.clone().filter(|plan| may_stop(plan, &state.host.ledger))
    };
    let (mut found, mut problem) = (shared.volumes.quarantined(&shared.acting_platform()), None);
    found.retain(|found| match ledger_plan.as_ref().filter(|plan| is_purged(plan, found)) {
        Some(_) => shared.volumes.purge(found).map_err(|error| problem = Some(error)).is_err(),
        None => true,
    });
    // Each deploy can add an image's volumes, which must not crowd out the members' own.
    found.sort_by_key(|found| found.volumes.iter().any(|volume| volume.image_path.is_some()));
    found.truncate(QUARANTINED_MAX);
    for directory in &mut found {
        (directory.bytes, directory.seal) = known.get(&directory.directory()).copied().unwrap_or_default();
    }
    report(shared, &found);
    for directory in found.iter_mut().filter(|it| !known.contains_key(&it.directory())) {
        (directory.bytes, directory.seal) =
            (shared.volumes.measure(directory), shared.volumes.seal_of(directory));
    }
    report(shared, &found);
    let unmounted = report_unmounted(shared, known);
    let cleared = shared.volumes.clear();
    let problem = problem.or_else(|| cleared.err());
    let condition = problem.map(|text| Condition { code: "quarantine".to_owned(), text });
    shared.say("quarantine", condition.into_iter().collect());
    let sizes = found.iter().map(|it| (it.directory(), (it.bytes, it.seal)));
    sizes.chain(unmounted.iter().map(|it| (it.label(), (it.bytes, None)))).collect()
}

fn report_unmounted(shared: &Shared, known: &Sizes) -> Vec<UnmountedVolume> {
    let (plan, now) = (shared.state().host.ledger.plan.clone(), shared.clock.now());
    let members = plan.iter().flat_map(|plan| &plan.members);
    let mut found: Vec<_> =
        members.flat_map(|member| shared.volumes.unmounted(member, now)).take(QUARANTINED_MAX).collect();
    for volume in &mut found {
        volume.bytes =
            known.get(&volume.label()).map_or_else(|| shared.volumes.measure_unmounted(volume), |it| it.0);
    }
    let mut state = shared.state();
    if state.facts.unmounted != found {
        state.facts.unmounted.clone_from(&found);
        drop(state);
        shared.changed.notify_one();
    }
    found
}

fn is_purged(plan: &HostPlan, found: &Quarantined) -> bool {
    let is_inherited = plan.members.iter().any(|it| found.is_for(it.member, it.inherits, it.restores));
    !is_inherited && plan.purge.iter().any(|purge| purge.selects(found))
}

fn report(shared: &Shared, found: &[Quarantined]) {
    let mut state = shared.state();
    if state.facts.quarantine != found {
        state.facts.quarantine = found.to_vec();
        drop(state);
        shared.changed.notify_one();
    }
}
