//! The backup settings in force for a service: its own, else the platform's, else the defaults.

use muster_model::ids::Name;
use muster_model::time::Millis;

use crate::kind::prerequisites::Schedule;
use crate::kinds;
use crate::model::backup::Method;
use crate::state::State;

const SCHEDULE: &str = "0 3 * * *";
const VERIFY: &str = "0 5 * * 0";
const RETENTION: Millis = Millis::seconds(14 * 24 * 3600);

/// How and when one service is backed up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupPolicy {
    /// The tools.
    pub method: Method,
    /// `backup.repository`.
    pub repository: String,
    /// When backups are taken.
    pub schedule: Schedule,
    /// When they are verified; absent = only on request.
    pub verify: Option<Schedule>,
    /// How far back a restore must be possible.
    pub retention: Millis,
    /// Each member is stopped for the final pass over its volumes.
    pub stops_app: bool,
    /// One member's binary log is archived.
    pub binary_log: bool,
}

/// The settings of a service; absent if it is not backed up, or is being removed.
#[must_use]
pub fn policy(state: &State, name: &Name) -> Option<BackupPolicy> {
    let platform = state.spec()?.backup.as_ref()?;
    let service = state.services.get(name)?;
    if service.parent.is_some() || service.removing.is_some() || !service.spec.is_backed_up() {
        return None;
    }
    let method = kinds::backup::method(&service.spec)?;
    let own = service.spec.backup_overrides();
    let zoned = |expression: &str| Schedule::new(expression, platform.timezone.as_deref());
    let schedule = own.and_then(|own| own.schedule.as_deref()).or(platform.schedule.as_deref());
    let verify = own.and_then(|own| own.verify.as_deref()).or(platform.verify.as_deref()).unwrap_or(VERIFY);
    Some(BackupPolicy {
        method,
        repository: platform.repository.clone(),
        schedule: zoned(schedule.unwrap_or(SCHEDULE)),
        verify: (verify != "never").then(|| zoned(verify)),
        retention: own.and_then(|own| own.retention).or(platform.retention).map_or(RETENTION, |span| span.0),
        stops_app: method == Method::Volumes && !own.is_some_and(|own| own.live),
        binary_log: method == Method::Mariadb && own.is_some_and(|own| own.binary_log),
    })
}
