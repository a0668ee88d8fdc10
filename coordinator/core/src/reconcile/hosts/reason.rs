//! Why a member stays on a host that is being vacated, or waits for its turn.

use muster_model::ids::{Name, OperationId};

muster_model::reasons! {
    "drain-data-lost" fn data_lost(service: &Name, slot: u32) =>
        "its data is lost; to re-create it empty, run `muster service replace {service}/{slot}`";
    "drain-behind-switchover" fn behind_switchover(operation: OperationId, service: &Name) =>
        "queued behind the switchover of {service} (operation {operation})";
    "drain-behind-copy" fn behind_copy(operation: OperationId, service: &Name) =>
        "queued behind the copy of {service} (operation {operation})";
    "drain-queued" fn queued_behind(service: &Name) => "queued behind {service}";
}
