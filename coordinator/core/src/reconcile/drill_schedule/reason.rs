//! Why a scheduled drill is skipped, besides the refusals that every drill has.

use muster_model::ids::{Name, OperationId};
use muster_model::reason::Reason;

muster_model::reasons! {
    "drill-window-missed" fn window_missed() => "no coordinator was the leader during its window";
    "drill-window-occupied" fn window_occupied() => "other drills ran until too little of its window was left";
    "drill-window-closed" fn window_closed(status: &Reason) =>
        "its window closed before the fault was injected ({status})";
    "drill-definition-unsupported" fn unsupported() => "this version of Muster cannot read the drill";
    "drill-definition-changed" fn changed() => "its definition changed before the fault was injected";
    "drill-needs-consent" fn needs_consent(loss: &str) =>
        "{loss}; allow that with `accept_data_loss: true`";
    "drill-operation-running" fn operation_running(operation: OperationId, kind: &str, service: &Name) =>
        "operation {operation} ({kind}) is in progress on `{service}`";
    "drill-backup-running" fn backup_running(service: &Name) =>
        "a backup of `{service}` is being taken or verified";
    "drill-run-cancelled" fn cancelled(operation: OperationId) => "operation {operation} was cancelled";
}
