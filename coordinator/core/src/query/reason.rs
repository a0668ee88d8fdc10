//! Health reasons that the views add to those of a service's kind.

use std::fmt::Display;

use muster_model::ids::Name;

use crate::placement::scheduler::NoHost;

muster_model::reasons! {
    "kind-not-supported" fn kind_not_supported(kind: &Name) => "this version of Muster does not support the kind `{kind}`";
    "removal-in-progress" fn removal_in_progress() => "being removed";
    "slot-unschedulable" fn slot_unschedulable(hosts: &NoHost) => "{hosts}";
    "surplus-member-remains" fn surplus_member_remains(detail: impl Display) => "{detail}";
}
