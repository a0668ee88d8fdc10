//! The problems of hosts that have returned with an earlier state of their disks.

use muster_model::ids::MemberId;
use muster_model::observed::RestoredDisk;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{Handling, ProblemType};

use super::check::{Found, Platform, checks};
use crate::facts::restored_disk::{Source, holding, source};
use crate::facts::{layout_of, policy_of};
use crate::reconcile::{is_stranded, replace_refusal};
use crate::state::{Member, State};

/// How long a member that runs on older data is reported.
const SHOWN_FOR: Millis = Millis::seconds(86_400);

/// What has become of a member, and whether that needs an operator.
fn fate(
    state: &State,
    restored: &RestoredDisk,
    id: MemberId,
    row: &Member,
    now: Timestamp,
) -> Option<(String, bool)> {
    let (slot, name) = (&row.slot, &row.slot.service);
    let (service, root) = (state.services.get(name)?, state.root(name));
    if holding(state, id, row).is_none() {
        let has_data = layout_of(name, service)?.has_data && !policy_of(service).auxiliary;
        let runs = row.accepts_restore == Some(restored.mark) || restored.started.contains(&id);
        let text = format!(
            "{slot} has started on that data; later writes that no other member had are lost, unless `muster backup ls {root}` has them"
        );
        return (runs && has_data && now.since(restored.noticed) < SHOWN_FOR).then_some((text, true));
    }
    let from_standby = source(state, id, row, now)? == Source::Standby;
    let from = if from_standby { "its standby" } else { "the other members" };
    let refusal = replace_refusal(state, name, slot.index, from_standby, now);
    Some(match refusal.filter(|_| state.holder(name).is_none_or(|(_, it)| it.needs_operator.is_some())) {
        None => (format!("{slot} is being rebuilt from {from}; what it had becomes kept data"), false),
        Some(why) if is_stranded(state, id, row) => (
            format!(
                "{slot} waits to be rebuilt from {from}: {why}; only if that data is permanently lost, run `muster service start {root}` to use the older data"
            ),
            true,
        ),
        Some(why) => (format!("{slot} waits to be rebuilt from {from}: {why}"), true),
    })
}

checks!(
    fn disk_restored(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        for (id, host) in &state.hosts {
            let Some(restored) = &host.facts.restored else { continue };
            let members = state.members_on(id).filter(|(_, row)| row.is_planned());
            let (details, needs): (Vec<String>, Vec<bool>) =
                members.filter_map(|(id, row)| fate(state, restored, id, row, now)).unzip();
            if details.is_empty() {
                continue;
            }
            let (name, age) = (&host.name, restored.noticed.since(restored.as_of));
            let summary = format!("host {name} has returned with its disk as it was {age} earlier");
            found
                .problem(ProblemType::DiskRestored, name, summary, format!("muster explain {name}"))
                .since(restored.noticed)
                .handling(if needs.contains(&true) { Handling::NeedsOperator } else { Handling::Repairing })
                .details(details);
        }
    }
);
