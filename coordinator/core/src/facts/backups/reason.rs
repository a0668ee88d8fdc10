//! Why a backup has no runner.

use muster_model::ids::Name;

muster_model::reasons! {
    "stopped-for-backup" fn only_member_stopped() => "its only member was stopped for a backup";
    "backup-without-primary" fn no_primary(service: &Name) => "`{service}` has no primary that is ready";
    "backup-without-member" fn no_member(service: &Name) => "`{service}` has no member that is ready";
    "backup-member-not-running" fn member_not_running(service: &Name, slot: u32) => "{service}/{slot} is not running";
    "backup-container-not-running" fn container_not_running(service: &Name, slot: u32, detail: &str) =>
        "the backup container {service}-backup/{slot} is not running{detail}";
}
