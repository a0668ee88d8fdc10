//! Decides whether a stopped primary releases its role before it is started again. Pure.
//!
//! The caller, `diff`, must ensure that Docker has confirmed the stop.

use muster_model::plan::ReleaseSpec;

/// The release attempts that followed one stop of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Episode {
    /// The guard was evaluated.
    pub asked: bool,
    /// The guard was skipped, because too many restarts had failed.
    pub forced: bool,
    /// The release took effect.
    pub released: bool,
}

/// The next action for a stopped member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Evaluate the guard, and release if it passes.
    AskGuard,
    /// Release without the guard.
    ReleaseAnyway,
    /// Restart the member on this host.
    Restart,
}

/// Selects the action after a confirmed stop. `failed_restarts` counts from the first stop.
#[must_use]
pub const fn decide(spec: Option<&ReleaseSpec>, episode: Episode, failed_restarts: u32) -> Decision {
    let Some(spec) = spec else { return Decision::Restart };
    if !episode.asked {
        return Decision::AskGuard;
    }
    if !episode.released && !episode.forced && failed_restarts >= spec.hopeless_after {
        return Decision::ReleaseAnyway;
    }
    Decision::Restart
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::release as spec;

    #[test]
    fn the_guard_is_evaluated_once_per_stop() {
        let spec = spec();
        assert_eq!(decide(Some(&spec), Episode::default(), 0), Decision::AskGuard);
        let asked = Episode { asked: true, ..Episode::default() };
        assert_eq!(decide(Some(&spec), asked, 0), Decision::Restart);
        assert_eq!(decide(None, Episode::default(), 9), Decision::Restart);
    }

    #[test]
    fn a_release_is_forced_once_after_too_many_failed_restarts() {
        let spec = spec();
        let asked = Episode { asked: true, ..Episode::default() };
        assert_eq!(decide(Some(&spec), asked, 2), Decision::Restart);
        assert_eq!(decide(Some(&spec), asked, 3), Decision::ReleaseAnyway);
        assert_eq!(decide(Some(&spec), Episode { forced: true, ..asked }, 9), Decision::Restart);
        assert_eq!(decide(Some(&spec), Episode { released: true, ..asked }, 9), Decision::Restart);
    }
}
