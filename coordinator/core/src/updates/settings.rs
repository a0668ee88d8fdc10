//! The updates that store a setting whose absence means the behavior of an earlier version.

use muster_model::spec::PlatformSpec;
use muster_model::view::Cost;

use super::{Change, Subject, Update, restart_cost};
use crate::spec::newer_settings::{ALL, DEFAULTS};

pub(super) fn of(subject: &Subject<'_>, platform: &PlatformSpec) -> impl Iterator<Item = Update> {
    ALL.iter().filter_map(|setting| {
        let reason = (setting.lacks)(subject.spec, platform)?;
        let cost = if setting.restarts { restart_cost(subject.state, subject.name) } else { Cost::Reload };
        let mut update =
            subject.update(setting.code, setting.severity, cost, &reason, Change::Setting(setting));
        // It grants rights and starts scheduled events.
        update.view.irreversible = setting.code == DEFAULTS;
        Some(update)
    })
}
