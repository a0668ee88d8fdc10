//! The events and refusals of changes to backups.

use muster_model::ids::Name;
use muster_model::time::Millis;

muster_model::reasons! {
    "backup-lineage-opened" fn lineage_opened(lineage: &str) => "backup lineage {lineage} opened";
    "backup-lineage-closed" fn lineage_closed(lineage: &str) => "backup lineage {lineage} closed";
    "backup-lineage-expired" fn lineage_expired(lineage: &str) => "backup lineage {lineage} expired";
    "backup-lineage-discarded" fn lineage_discarded(lineage: &str) => "deleting backup lineage {lineage}";
    "backup-archive-gap" fn archive_gap() => "the log archive has a gap; a new backup is needed";
    "backup-started" fn started(slot: u32) => "backup started in slot {slot}";
    "backup-interrupted" fn interrupted(cause: &str) => "backup interrupted, and queued again: {cause}";
    "backup-finished" fn finished(backup: &str, kind: &str, duration: Millis) =>
        "backup {backup} ({kind}) finished in {duration}";
    "backup-failed" fn failed(error: &str) => "backup failed: {error}";
    "backup-verification-started" fn verification_started(backup: &str) => "verifying backup {backup}";
    "backup-verification-postponed" fn verification_postponed(cause: &str) => "verification postponed: {cause}";
    "backup-verified" fn verified(backup: &str, duration: Millis) => "backup {backup} verified in {duration}";
    "backup-verification-failed" fn verification_failed(backup: &str, error: &str) =>
        "verification of backup {backup} failed: {error}";
    "backup-change-outdated" fn outdated(service: &Name) => "the backups of `{service}` have changed; try again";
    "backup-verification-queued" fn verification_queued(service: &Name) =>
        "a verification of another backup of `{service}` is queued; wait for it: `muster status {service}`";
}
