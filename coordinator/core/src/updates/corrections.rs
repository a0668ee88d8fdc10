//! The updates that kinds declare as corrections of their renderings.

use muster_model::view::Cost;

use super::{Change, Subject, Update, restart_cost};
use crate::facts::jobs;
use crate::kind::correction::{Correction, withhold};
use crate::kinds;
use crate::plan::draft::Source;

pub(super) fn of(subject: &Subject<'_>) -> Vec<Update> {
    let (state, mut found) = (subject.state, Vec::<Update>::new());
    // Each run of a job is a new container.
    for (name, row) in state.family(subject.name).filter(|(_, row)| jobs::policy(row).is_none()) {
        let lacking = |correction: &Correction| {
            let mut members = state
                .members
                .of(name)
                .filter_map(|(id, it)| Some((id, it, &subject.rendering(it)?.rendered)));
            let (id, member, stored) = members.find(|(.., stored)| !(correction.is_in)(stored))?;
            let current = Source::new(state, name, row.revision)?
                .draft(id, member)?
                .corrected()
                .filter(correction.is_in)?;
            let container = |withheld: &[&Correction]| withhold(withheld, &current, stored).container_hash();
            let cost = if container(&[correction]) == container(&[]) {
                Cost::Reload
            } else {
                restart_cost(state, name)
            };
            Some(subject.update(
                correction.code,
                correction.severity,
                cost,
                correction.summary,
                Change::Correction,
            ))
        };
        for update in kinds::corrections(&row.spec).iter().filter_map(lacking) {
            if found.iter().all(|other| other.view.code != update.view.code) {
                found.push(update);
            }
        }
    }
    found
}
