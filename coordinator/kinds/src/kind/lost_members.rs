//! Groups the members on lost hosts and the remaining ones, for questions to an operator.

use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;

use super::MemberFacts;

/// Who is left, and who is gone; nobody's host is just being worked on.
pub struct Rest<'a> {
    /// Their hosts are up, and their data is there.
    pub left: Vec<&'a MemberFacts>,
    /// The others, at least one.
    pub gone: Vec<&'a MemberFacts>,
}

impl<'a> Rest<'a> {
    /// Absent while nobody is gone, or one will be back when the work on its host is done.
    pub fn of(members: impl Iterator<Item = &'a MemberFacts>) -> Option<Self> {
        let (left, gone): (Vec<_>, Vec<_>) = members.partition(|member| member.host_up && !member.lost);
        let rests = gone.iter().any(|member| member.scheduling == Scheduling::Maintenance);
        (!gone.is_empty() && !rests).then_some(Self { left, gone })
    }

    /// Since when all is as it is now.
    pub fn since(&self) -> Option<Timestamp> {
        let left = self.left.iter().map(|member| member.seen_since);
        left.chain(self.gone.iter().map(|member| member.host_since)).max()
    }

    /// What became of them, for people: `pg-main/2 on h2 is unreachable and pg-main/3 on h3 has lost its data`.
    pub fn fate(&self, service: &Name) -> String {
        self.names(|member| {
            let fate = if member.host_up { "has lost its data" } else { "is unreachable" };
            format!("{service}/{} on {} {fate}", member.slot, member.host_name)
        })
    }

    /// What brings them back, for people: `start h2 and restore the data directory on h3 (is its disk mounted?)`.
    pub fn way_back(&self) -> String {
        self.names(|member| match member.host_up {
            true => format!("restore the data directory on {} (is its disk mounted?)", member.host_name),
            false => format!("start {}", member.host_name),
        })
    }

    fn names(&self, name: impl Fn(&MemberFacts) -> String) -> String {
        self.gone.iter().map(|member| name(member)).collect::<Vec<_>>().join(" and ")
    }
}
