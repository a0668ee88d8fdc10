//! The engine versions that an update may move between. A version is read from the image tag before the update, and
//! from the engine once a member runs it.

use super::{Problem, ServiceFacts};

/// Fact key: the version that a member's engine reports.
pub const VERSION: &str = "version";

/// The version changes that an engine allows in a rolling update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReleaseLine {
    /// The engine's display name.
    pub engine: &'static str,
    /// How many leading components form the major version, which must not change.
    pub fixed: usize,
    /// Whether downgrades within a major version are allowed.
    pub back: bool,
    /// The hint for a refused change.
    pub instead: &'static str,
}

/// The leading numeric components of a version, if any: `15.20 (Debian ...)` gives 15 and 20.
pub(super) fn numbers(text: &str) -> Vec<u32> {
    let bare = text.strip_prefix('v').unwrap_or(text);
    let end = bare.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(bare.len());
    bare[..end].split('.').map_while(|number| number.parse().ok()).collect()
}

/// The tag of an image, or an empty string.
pub(super) fn tag(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    let last = name.rsplit('/').next().unwrap_or(name);
    last.split_once(':').map_or("", |(_, tag)| tag)
}

/// Whether an image's tag names at least this version.
pub fn is_at_least(image: &str, least: &[u32]) -> bool {
    numbers(tag(image)).as_slice() >= least
}

impl ReleaseLine {
    /// Why the version change is refused. `None` if it is allowed, or if either version is unknown.
    pub fn refusal(&self, from: &str, to: &str) -> Option<String> {
        let (old, new) = (numbers(from), numbers(to));
        if old.is_empty() || new.is_empty() {
            return None;
        }
        let both = old.iter().zip(&new);
        if both.clone().take(self.fixed).any(|(old, new)| old != new) {
            return Some(format!("{} {from} and {to} are different major versions", self.engine));
        }
        let older = both.clone().find(|(old, new)| old != new).is_some_and(|(old, new)| new < old);
        (older && !self.back)
            .then(|| format!("{to} is older than {from} and may be unable to read its data files"))
    }

    /// Checks a change between two images by their tags.
    pub fn check_images(&self, setting: &str, from: &str, to: &str) -> Result<(), Problem> {
        match self.refusal(tag(from), tag(to)) {
            Some(why) => Err(Problem::new(setting, why, self.instead)),
            None => Ok(()),
        }
    }

    /// Why an update must stop: an updated member reports a version that the others may not change to.
    pub fn crossed(&self, service: &ServiceFacts<'_>) -> Option<String> {
        let version = |member: &super::MemberFacts| {
            let seen = member.seen.as_ref()?;
            Some((format!("{}/{}", service.name, member.slot), seen.facts.get(VERSION)?.clone()))
        };
        let (new, old): (Vec<_>, Vec<_>) = service.members.iter().partition(|member| member.current);
        let new: Vec<_> = new.into_iter().filter_map(version).collect();
        old.into_iter().filter_map(version).find_map(|(_, from)| {
            let at = new.iter().find_map(|(slot, to)| Some((slot, self.refusal(&from, to)?)));
            at.map(|(slot, why)| {
                format!("{slot} runs an incompatible version: {why}; no further member is updated")
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::{facts, member};

    const LINE: ReleaseLine = ReleaseLine { engine: "Thing", fixed: 1, back: false, instead: "copy" };

    #[test]
    fn a_minor_step_is_taken_and_a_major_one_is_not() {
        for (from, to) in
            [("15", "15"), ("15.3", "15.4"), ("15", "15.4"), ("7.0-next", "7.2.1"), ("latest", "16")]
        {
            assert_eq!(LINE.refusal(from, to), None, "{from} to {to}");
        }
        assert!(
            LINE.refusal("15.3", "16.1")
                .unwrap()
                .contains("Thing 15.3 and 16.1 are different major versions")
        );
        assert!(LINE.refusal("v16", "15").unwrap().contains("major"));
        assert!(LINE.refusal("7.2.4", "7.0.15").unwrap().contains("older"));
        assert_eq!(ReleaseLine { back: true, ..LINE }.refusal("7.2.4", "7.0.15"), None);
        let series = ReleaseLine { fixed: 2, ..LINE };
        assert!(series.refusal("10.11", "10.12").is_some() && series.refusal("10.11.1", "10.11.2").is_none());
    }

    #[test]
    fn an_image_is_checked_by_its_tag() {
        assert_eq!(tag("registry:5000/a/pg:15.2@sha256:00"), "15.2");
        assert_eq!(tag("registry:5000/a/pg"), "");
        let found = LINE.check_images("image", "a/pg:15", "other:5000/pg:16").unwrap_err();
        assert_eq!((found.path.as_str(), found.help.as_str()), ("image", "copy"));
        assert!(LINE.check_images("image", "a/pg:15", "a/pg:stable").is_ok());
    }

    #[test]
    fn a_tag_that_says_nothing_is_no_version() {
        let fits = |image: &str| is_at_least(image, &[7, 2]);
        assert!(fits("a/b:7.2") && fits("a/b:7.2.4-x") && fits("a/b:8") && fits("a/b:10.0"));
        assert!(!fits("a/b:7.0.15") && !fits("a/b:7") && !fits("a/b:stable") && !fits("a/b"));
    }

    #[test]
    fn what_a_tag_hides_shows_at_the_first_member() {
        let (service, spec) =
            (crate::golden::name("svc"), serde_json::from_str(r#"{"kind":"redis"}"#).unwrap());
        let mut members = vec![member(1, "", true), member(2, "", true), member(3, "", true)];
        for (at, version) in ["8.0.1", "7.0.15", "7.0.15"].into_iter().enumerate() {
            members[at].current = at == 0;
            members[at].seen.as_mut().unwrap().facts.insert(VERSION.to_owned(), version.to_owned());
        }
        let why = LINE.crossed(&facts(&service, &spec, members.clone())).unwrap();
        assert!(why.starts_with("svc/1 runs") && why.contains("8.0.1"), "{why}");
        members[0].seen.as_mut().unwrap().facts.insert(VERSION.to_owned(), "7.2.1".to_owned());
        assert_eq!(LINE.crossed(&facts(&service, &spec, members)), None);
    }
}
