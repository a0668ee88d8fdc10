//! Why a backup or a verification waits, is interrupted, or fails.

use std::fmt::Display;

use muster_model::ids::{Name, OperationId};
use muster_model::time::Millis;

muster_model::reasons! {
    "backup-key-not-saved" fn key_not_saved() => "its backup key has not been saved in the repository yet";
    "backup-key-cannot-be-saved" fn key_cannot_be_saved(error: &str) => "its backup key cannot be saved: {error}";
    "backup-service-not-ready" fn service_not_ready(service: &Name) => "`{service}` is not ready";
    "backup-service-stopped" fn service_stopped(service: &Name) => "`{service}` is stopped";
    "backup-awaits-restore" fn awaits_restore(service: &Name) => "`{service}` is being restored";
    "backup-awaits-operation" fn awaits_operation(operation: OperationId, kind: &str) =>
        "operation {operation} ({kind}) is in progress";
    "backup-awaits-update" fn awaits_update() => "an update is pending";
    "backup-container-lost" fn container_lost(slot: u32) => "the backup container in slot {slot} was lost";
    "backup-member-restarted" fn member_restarted(slot: u32) => "the member in slot {slot} was stopped or replaced";
    "backup-primary-moved" fn primary_moved(slot: u32) => "the primary moved to slot {slot}";
    "backup-archiver-moved" fn archiver_moved() => "another member archives the binary log";
    "backup-container-crashed" fn container_crashed(restarts: u32) => "the backup container restarted {restarts} times";
    "backup-disk-full" fn disk_full(host: &str) => "the backup container was stopped because it was filling the disk of {host}";
    "backup-not-acknowledged" fn not_acknowledged(limit: Millis) => "the backup container did not respond for {limit}";
    "backup-stalled" fn stalled(limit: Millis) => "it made no progress for {limit}";
    "backup-stop-limit" fn stop_limit(limit: Millis) => "the app was stopped for {limit}, which is the limit";
    "backup-report-incomplete" fn report_incomplete() => "the backup container reported no result";
    "backup-none-to-verify" fn nothing_to_verify(service: &Name) => "`{service}` has no backup yet";
    "verification-awaits-restore" fn verification_awaits_restore() => "a restore or an upgrade is in progress";
    "verification-awaits-other" fn verification_awaits_other(service: &Name) => "a backup of `{service}` is being verified";
    "verification-not-placed" fn worker_not_placed(why: impl Display) => "its container cannot be placed: {why}";
    "verification-not-started" fn worker_not_started(detail: &str) => "its container is not running{detail}";
}
