//! Divides a service's members into remaining and lost ones, for recoveries that need an operator's confirmation.

use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;

use super::MemberFacts;

/// The members of a service that has lost some of them.
pub struct MemberLoss<'a> {
    /// The members whose hosts are up and whose data is present.
    pub left: Vec<&'a MemberFacts>,
    /// The other members. Never empty.
    pub gone: Vec<&'a MemberFacts>,
}

impl<'a> MemberLoss<'a> {
    /// `None` if no member is lost, or if a lost member's host is in maintenance and so is expected back.
    pub fn of(members: impl Iterator<Item = &'a MemberFacts>) -> Option<Self> {
        let (left, gone): (Vec<_>, Vec<_>) = members.partition(|member| member.host_up && !member.lost);
        let in_maintenance = gone.iter().any(|member| member.scheduling == Scheduling::Maintenance);
        (!gone.is_empty() && !in_maintenance).then_some(Self { left, gone })
    }

    /// The time of the last change in a remaining member's status or in the liveness of a lost member's host.
    pub fn since(&self) -> Option<Timestamp> {
        let left = self.left.iter().map(|member| member.seen_since);
        left.chain(self.gone.iter().map(|member| member.host_since)).max()
    }

    /// Describes the loss: `pg-main/2 on h2 is unreachable and pg-main/3 on h3 has lost its data`.
    pub fn describe(&self, service: &Name) -> String {
        self.names(|member| {
            let state = if member.host_up { "has lost its data" } else { "is unreachable" };
            format!("{service}/{} on {} {state}", member.slot, member.host_name)
        })
    }

    /// How to bring the lost members back: `start h2 and restore the data directory on h3 (is its disk mounted?)`.
    pub fn recovery_hint(&self) -> String {
        self.names(|member| match member.host_up {
            true => format!("restore the data directory on {} (is its disk mounted?)", member.host_name),
            false => format!("start {}", member.host_name),
        })
    }

    fn names(&self, name: impl Fn(&MemberFacts) -> String) -> String {
        self.gone.iter().map(|member| name(member)).collect::<Vec<_>>().join(" and ")
    }
}
