//! Reasons of major upgrades.

use muster_model::ids::{Name, Slot};
use muster_model::reason::Reason;
use muster_model::time::Millis;

muster_model::reasons! {
    "upgrade-backing-up" fn backing_up() => "taking a backup";
    "upgrade-backup-missing" fn backup_missing() => "the backup was withdrawn before it was complete";
    "upgrade-rehearsing" fn rehearsing(backup: &str) => "rehearsing the upgrade on a copy of backup {backup}";
    "upgrade-rehearsed" fn rehearsed(took: Millis) => "the rehearsal succeeded; upgrading the data took {took}";
    "upgrade-rolls-out" fn rolls_out(to: &str) => "the rehearsal succeeded; a rolling update to version {to} follows";
    "upgrade-preparing" fn preparing(primary: &Slot) => "starting the upgrade's container beside {primary}";
    "upgrade-without-primary" fn without_primary(service: &Name) => "`{service}` has no primary";
    "upgrade-primary-changed" fn primary_changed(primary: &Slot) => "{primary} is no longer the primary";
    "upgrade-host-down" fn host_down(host: &str) => "the primary's host {host} is down";
    "upgrade-pausing" fn pausing() => "stopping the service";
    "upgrade-stopping" fn stopping(member: &Slot) => "stopping {member}";
    "upgrade-converting" fn converting(primary: &Slot) => "upgrading a copy of the data of {primary}";
    "upgrade-work-failed" fn work_failed(step: &str, error: &str, message: &str, hint: &str) =>
        "the {step} failed ({error}): {message}{hint}";
    "upgrade-resuming" fn resuming(error: &Reason, primary: &Slot) => "{error}; starting {primary} again";
    "upgrade-abandoned" fn abandoned(error: &Reason) => "{error}; the service keeps its version and its data";
}
