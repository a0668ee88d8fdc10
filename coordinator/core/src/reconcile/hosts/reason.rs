//! Why a member stays on a host that is being drained.

use muster_model::ids::Name;

muster_model::reasons! {
    "drain-data-lost" fn data_lost(service: &Name, slot: u32) =>
        "its data is lost; to re-create it empty, run `muster service replace {service}/{slot}`";
}
