//! The phrases of 0.1 in a member's detail.

use std::collections::BTreeSet;

use super::Phrase;
use crate::reason::MemberFlag;

const fn phrase(flag: MemberFlag) -> Option<Phrase> {
    Some(match flag {
        MemberFlag::VolumeLost => Phrase::Start("volume lost"),
        MemberFlag::FailoverPaused => Phrase::End("paused"),
        MemberFlag::NotStreaming => Phrase::Anywhere("does not stream"),
        MemberFlag::PartialView => Phrase::Anywhere("sees "),
        MemberFlag::AwaitsBootstrap => Phrase::Whole("waits for the others"),
        MemberFlag::Healing => Phrase::Anywhere("heals"),
        MemberFlag::DefaultLogin => Phrase::Anywhere("lets in the login that everybody knows"),
        MemberFlag::Unknown => return None,
    })
}

/// Whether a detail of 0.1 stands for this flag.
#[must_use]
pub fn has(detail: &str, flag: MemberFlag) -> bool {
    phrase(flag).is_some_and(|phrase| phrase.is_in(detail))
}

/// A detail in which 0.1 finds these flags.
#[must_use]
pub fn detail(detail: &str, flags: &BTreeSet<MemberFlag>) -> String {
    let mut phrases: Vec<Phrase> = flags.iter().copied().filter_map(phrase).collect();
    phrases.sort_by_key(|phrase| matches!(phrase, Phrase::End(_)));
    phrases.into_iter().fold(detail.to_owned(), |text, phrase| phrase.added_to(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_reach_0_1_whatever_the_wording() {
        assert_eq!(
            detail("empty directory", &[MemberFlag::VolumeLost].into()),
            "volume lost: empty directory"
        );
        let both = [MemberFlag::FailoverPaused, MemberFlag::NotStreaming];
        assert_eq!(detail("timeline 3", &both.into()), "timeline 3; does not stream; paused");
        assert!(
            both.iter()
                .all(|flag| has("does not stream, timeline 3, paused", *flag) && !has("timeline 3", *flag))
        );
    }
}
