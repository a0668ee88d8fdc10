//! The checks that coordinators request of each other in a `Hello`, as 0.1 encodes them in its list of features.
//!
//! A request lists its checks, and the reply repeats those that are true.

/// Followed by the digest of a key.
const UNKNOWN_KEY: &str = "unknown-key:";
const UNREACHED: &str = "unreached";
/// Followed by milliseconds since 1970.
const CLOCK: &str = "clock:";
/// In replies only.
const NO_ROOM: &str = "no-room";

/// What a caller wants checked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checks {
    /// Whether the callee knows a certificate of the key with this digest.
    pub key_digest: Option<String>,
    /// Whether the callee can connect to the caller's advertised address.
    pub reachability: bool,
    /// Whether the callee's clock is close to this time, in milliseconds since 1970.
    pub clock_ms: Option<u64>,
}

/// What the callee found. The result of a check that was not requested is false.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Findings {
    /// It knows no certificate of the key.
    pub key_unknown: bool,
    /// It cannot connect to the caller.
    pub caller_unreachable: bool,
    /// Its clock is close to the given time.
    pub clock_agrees: bool,
    /// Its disk has no space for the Raft log. Always reported.
    pub disk_full: bool,
}

impl Checks {
    /// The checks in a request of 0.1.
    #[must_use]
    pub fn read(features: &[String]) -> Self {
        let clock = features.iter().find_map(|feature| feature.strip_prefix(CLOCK));
        Self {
            key_digest: features.first().and_then(|first| first.strip_prefix(UNKNOWN_KEY)).map(str::to_owned),
            reachability: features.iter().any(|feature| feature == UNREACHED),
            clock_ms: clock.and_then(|ms| ms.parse().ok()),
        }
    }

    /// The features of a request. They must come first in its list: 0.1 looks for a key only there.
    #[must_use]
    pub fn write(&self) -> Vec<String> {
        self.features().into_iter().flatten().collect()
    }

    fn features(&self) -> [Option<String>; 3] {
        [
            self.key_digest.as_ref().map(|digest| format!("{UNKNOWN_KEY}{digest}")),
            self.reachability.then(|| UNREACHED.to_owned()),
            self.clock_ms.map(|ms| format!("{CLOCK}{ms}")),
        ]
    }
}

impl Findings {
    /// The findings in the reply of 0.1 to these checks.
    #[must_use]
    pub fn read(checks: &Checks, features: &[String]) -> Self {
        let [key_unknown, caller_unreachable, clock_agrees] =
            checks.features().map(|sent| sent.is_some_and(|sent| features.contains(&sent)));
        let disk_full = features.iter().any(|feature| feature == NO_ROOM);
        Self { key_unknown, caller_unreachable, clock_agrees, disk_full }
    }

    /// The features of the reply to these checks.
    #[must_use]
    pub fn write(self, checks: &Checks) -> Vec<String> {
        let found = [self.key_unknown, self.caller_unreachable, self.clock_agrees];
        let repeated =
            checks.features().into_iter().zip(found).filter_map(|(sent, found)| sent.filter(|_| found));
        repeated.chain(self.disk_full.then(|| NO_ROOM.to_owned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Checks {
        Checks { key_digest: Some("ab".into()), reachability: true, clock_ms: Some(17) }
    }

    #[test]
    fn checks_have_the_strings_of_0_1() {
        assert_eq!(all().write(), ["unknown-key:ab", "unreached", "clock:17"]);
        assert_eq!(Checks::read(&all().write()), all());
        assert!(Checks::default().write().is_empty());
        let other = ["images", "unknown-key:ab", "clock:soon"].map(str::to_owned);
        assert_eq!(Checks::read(&other), Checks::default());
    }

    #[test]
    fn findings_have_the_strings_of_0_1() {
        let none = Findings::default();
        for (findings, feature) in [
            (Findings { key_unknown: true, ..none }, "unknown-key:ab"),
            (Findings { caller_unreachable: true, ..none }, "unreached"),
            (Findings { clock_agrees: true, ..none }, "clock:17"),
            (Findings { disk_full: true, ..none }, "no-room"),
        ] {
            assert_eq!(findings.write(&all()), [feature]);
            assert_eq!(Findings::read(&all(), &[feature.to_owned()]), findings);
        }
        assert_eq!(Findings::read(&all(), &["clock:18".to_owned(), "unknown-key:cd".to_owned()]), none);
    }
}
