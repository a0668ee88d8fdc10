//! Health reasons that the views add to those of a service's kind.

use std::fmt::Display;

use muster_model::ids::{Name, Slot};

use crate::placement::scheduler::NoHost;

muster_model::reasons! {
    "kind-not-supported" fn kind_not_supported(kind: &Name) => "this version of Muster does not support the kind `{kind}`";
    "awaiting-reports" fn awaiting_reports(hosts: &str) => "waiting for a first report from {hosts}";
    "removal-in-progress" fn removal_in_progress() => "being removed";
    "slot-unschedulable" fn slot_unschedulable(hosts: &NoHost) => "{hosts}";
    "shared-volumes-on-other-host" fn volumes_on_other_host(slot: &Slot, owner: &Name) =>
        "{slot} mounts volumes of {owner}, which runs on another host, and cannot follow because it has volumes of its own; remove `from`, or remove the service and apply it again";
    "surplus-member-remains" fn surplus_member_remains(detail: impl Display) => "{detail}";
}
