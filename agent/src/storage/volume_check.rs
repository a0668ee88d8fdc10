//! Decides whether a data directory is intact. Pure; prevents initializing a new database in an existing cluster.

use muster_model::ids::{MemberId, Name, Slot};
use serde::{Deserialize, Serialize};

/// The file beside a data directory that identifies its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The platform's id.
    pub platform: String,
    pub slot: Slot,
    pub member: MemberId,
    pub volume: Name,
    /// The database's system id, once known.
    #[serde(default)]
    pub system_id: Option<String>,
}

/// A data directory as it was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// Neither marker nor directory.
    Nothing,
    /// A directory without a marker that can be read.
    NoMarker,
    /// A marker without its directory.
    NoDirectory,
    /// A marker and its directory.
    Marked {
        marker: Marker,
        /// The directory has no entry.
        empty: bool,
    },
}

/// The result of checking a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Create the directory: it never held data.
    Make,
    Use,
    /// Refuse to start: the data is lost or has another owner.
    Lost(String),
}

/// What is expected of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// The expected marker, apart from the system id.
    pub marker: Marker,
    /// The volume has contained data, according to the agent state or the plan.
    pub had_data: bool,
    /// The application may legitimately have emptied it.
    pub may_be_empty: bool,
}

/// Checks a data directory against what is expected of it.
#[must_use]
pub fn check_volume(expected: &Expected, found: &Found) -> Verdict {
    let lost = |what: &str| {
        Verdict::Lost(format!("{what} for volume {} of {}", expected.marker.volume, expected.marker.slot))
    };
    match found {
        Found::Nothing if expected.had_data => lost("no directory"),
        Found::Nothing => Verdict::Make,
        Found::NoMarker => lost("a directory without a marker file"),
        Found::NoDirectory if expected.had_data => lost("a marker file without its directory"),
        Found::NoDirectory => Verdict::Make,
        Found::Marked { marker, empty } => {
            let own = Marker { system_id: None, ..marker.clone() };
            if own != (Marker { system_id: None, ..expected.marker.clone() }) {
                return lost(&format!(
                    "the directory of member {} of {} (platform {})",
                    marker.member, marker.slot, marker.platform
                ));
            }
            let other_system =
                matches!((&marker.system_id, &expected.marker.system_id), (Some(a), Some(b)) if a != b);
            if other_system {
                lost("data with a different system id")
            } else if *empty && !expected.may_be_empty && (expected.had_data || marker.system_id.is_some()) {
                lost("an empty directory")
            } else {
                Verdict::Use
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected(had_data: bool) -> Expected {
        let slot = Slot { service: Name::new("pg").unwrap(), index: 1 };
        let volume = Name::new("data").unwrap();
        let marker = Marker { platform: "p".to_owned(), slot, member: MemberId(3), volume, system_id: None };
        Expected { marker, had_data, may_be_empty: false }
    }

    #[test]
    fn an_application_may_clear_its_volume_and_not_lose_it() {
        let app = Expected { may_be_empty: true, ..expected(true) };
        let empty = Found::Marked { marker: app.marker.clone(), empty: true };
        assert_eq!(check_volume(&app, &empty), Verdict::Use);
        assert!(matches!(check_volume(&app, &Found::Nothing), Verdict::Lost(_)));
        assert!(matches!(check_volume(&app, &Found::NoDirectory), Verdict::Lost(_)));
    }

    #[test]
    fn a_new_member_gets_a_directory_and_one_with_data_never_a_second() {
        assert_eq!(check_volume(&expected(false), &Found::Nothing), Verdict::Make);
        let known = expected(true);
        let empty = Found::Marked { marker: known.marker.clone(), empty: true };
        for found in [Found::Nothing, Found::NoMarker, Found::NoDirectory, empty] {
            assert!(matches!(check_volume(&known, &found), Verdict::Lost(_)), "{found:?}");
        }
        let full = Found::Marked { marker: known.marker.clone(), empty: false };
        assert_eq!(check_volume(&known, &full), Verdict::Use);
    }

    #[test]
    fn anothers_directory_is_refused_even_for_a_new_member() {
        let mine = expected(false);
        let change: [fn(&mut Marker); 3] =
            [|m| m.platform = "q".to_owned(), |m| m.member = MemberId(4), |m| m.slot.index = 2];
        for change in change {
            let mut marker = mine.marker.clone();
            change(&mut marker);
            assert!(matches!(check_volume(&mine, &Found::Marked { marker, empty: true }), Verdict::Lost(_)));
        }
        assert!(matches!(check_volume(&mine, &Found::NoMarker), Verdict::Lost(_)));
    }

    #[test]
    fn data_of_another_system_is_refused() {
        let mut mine = expected(true);
        mine.marker.system_id = Some("1".to_owned());
        let marker = Marker { system_id: Some("2".to_owned()), ..mine.marker.clone() };
        assert!(matches!(check_volume(&mine, &Found::Marked { marker, empty: false }), Verdict::Lost(_)));
    }
}
