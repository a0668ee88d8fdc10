//! Problems with a host's network, and which starts they block.

use muster_model::ids::Name;
use muster_model::observed::Condition;

/// A deviation from the planned network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Stable short name, for example `net-overlap`.
    pub code: &'static str,
    /// One sentence, including the fix.
    pub text: String,
    pub stops: Stops,
}

/// Which starts a problem blocks. Running containers are not affected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stops {
    /// The problem is only reported.
    Nothing,
    /// Jobs: other hosts are unreachable, and a failed run is not repeated.
    Jobs,
    /// Members that join this network.
    Network(Name),
    /// Every member with a network, because isolation is not in effect.
    Everything,
}

impl Problem {
    /// A problem that is only reported.
    pub(crate) fn note(code: &'static str, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), stops: Stops::Nothing }
    }

    /// Something that keeps the mesh from working.
    pub(crate) fn mesh(code: &'static str, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), stops: Stops::Jobs }
    }

    /// Something that keeps the members of a network from starting.
    pub(crate) fn network(code: &'static str, network: &Name, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), stops: Stops::Network(network.clone()) }
    }

    /// Something that keeps every member from starting.
    pub(crate) fn everything(code: &'static str, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), stops: Stops::Everything }
    }

    /// Whether no member that joins these networks may be started.
    #[must_use]
    pub fn stops_member<'a>(&self, mut networks: impl Iterator<Item = &'a Name>) -> bool {
        match &self.stops {
            Stops::Nothing | Stops::Jobs => false,
            Stops::Network(stopped) => networks.any(|network| network == stopped),
            Stops::Everything => networks.next().is_some(),
        }
    }

    /// The condition for the report.
    #[must_use]
    pub fn condition(&self) -> Condition {
        Condition { code: self.code.to_owned(), text: self.text.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_blocks_only_the_affected_members() {
        let (dbnet, proxy) = (Name::new("dbnet").unwrap(), Name::new("proxy").unwrap());
        let one = Problem::network("net-overlap", &dbnet, "x");
        assert!(one.stops_member([&proxy, &dbnet].into_iter()));
        assert!(!one.stops_member([&proxy].into_iter()));
        let all = Problem::everything("net-filter", "x");
        assert!(all.stops_member([&proxy].into_iter()));
        assert!(!all.stops_member(std::iter::empty()), "a member without a network needs no protection");
        assert!(!Problem::mesh("mesh-device", "x").stops_member([&proxy].into_iter()));
    }
}
