//! The phrases of 0.1 in the message of a failed RPC.

use super::Phrase;

/// An error that 0.1 recognizes by its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Error {
    /// The error concerns the leader, which the message does not name.
    LeaderFault,
    /// The caller's certificate was revoked.
    Revoked,
    /// Only `muster-coordinator admin issue` can restore the caller's access.
    NewContextRequired,
    /// The coordinator does not know the method.
    UnknownMethod,
}

impl Error {
    /// In the order in which 0.1 tests for them.
    const ALL: [Self; 4] = [Self::LeaderFault, Self::Revoked, Self::NewContextRequired, Self::UnknownMethod];

    const fn phrases(self) -> &'static [Phrase] {
        match self {
            Self::LeaderFault => &[
                Phrase::Anywhere("the leading coordinator"),
                Phrase::Anywhere("the coordinator cannot keep"),
            ],
            Self::Revoked => &[Phrase::End("was revoked")],
            Self::NewContextRequired => &[Phrase::Anywhere("admin issue")],
            Self::UnknownMethod => &[Phrase::End("no such method")],
        }
    }

    fn is_in(self, message: &str) -> bool {
        self.phrases().iter().any(|phrase| phrase.is_in(message))
    }

    /// The error in a message of 0.1. `denied` says whether the gRPC code is `PERMISSION_DENIED`.
    #[must_use]
    pub fn read(message: &str, denied: bool) -> Option<Self> {
        Self::ALL.into_iter().find(|error| (denied || *error == Self::LeaderFault) && error.is_in(message))
    }

    /// A message in which 0.1 finds this error.
    #[must_use]
    pub fn write(self, message: String) -> String {
        match self {
            _ if self.is_in(&message) => message,
            Self::LeaderFault => format!("{message} (this concerns the leading coordinator)"),
            Self::Revoked => format!("{message}; the certificate was revoked"),
            Self::NewContextRequired => format!("{message}; see `muster-coordinator admin issue`"),
            Self::UnknownMethod => format!("{message}; no such method"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_0_1_are_recognized_and_left_unchanged() {
        for (message, error) in [
            ("on the leading coordinator the disk of /x has 9 MiB free: make room there", Error::LeaderFault),
            ("the coordinator cannot keep the archive: disk full", Error::LeaderFault),
            ("/x/Hello: certificate of admin ann was revoked", Error::Revoked),
            (
                "root on a coordinator makes a new context, `muster-coordinator admin issue`",
                Error::NewContextRequired,
            ),
            ("/muster.control.v1.Control/BeginImage: no such method", Error::UnknownMethod),
        ] {
            assert_eq!(Error::read(message, true), Some(error), "{message}");
            assert_eq!(Error::read(message, false).is_some(), error == Error::LeaderFault, "{message}");
            assert_eq!(error.write(message.to_owned()), message);
        }
        assert_eq!(Error::read("/x/Apply: viewer ann may not call this, only admin", true), None);
    }

    #[test]
    fn every_error_reaches_0_1_whatever_the_wording() {
        for error in Error::ALL {
            assert_eq!(Error::read(&error.write("any wording".to_owned()), true), Some(error));
        }
    }
}
