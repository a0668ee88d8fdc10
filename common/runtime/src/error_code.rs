//! Stable codes of failed RPCs. They travel in the gRPC metadata, so that no client has to read a message.

use muster_model::compat::rpc as compat;
use muster_model::reason::UNTYPED;
use tonic::{Code, Status};

use crate::dial;

/// The metadata key of the code.
pub const KEY: &str = "muster-code";

/// An error that a client reacts to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCode {
    /// The caller's certificate was revoked.
    Revoked,
    /// The coordinator does not know the method, probably because it is older than the caller.
    UnknownMethod,
    /// The caller's certificate cannot be renewed. The message already names `muster-coordinator admin issue`.
    NewContextRequired,
    /// The leader itself is at fault (its disk, its version), and the message does not name it.
    LeaderFault,
    /// A coordinator responded with a certificate of an unknown CA. Detected by the client; never sent.
    OtherCa,
}

impl ErrorCode {
    const ALL: [Self; 5] =
        [Self::Revoked, Self::UnknownMethod, Self::NewContextRequired, Self::LeaderFault, Self::OtherCa];

    /// Its name in the metadata and in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Revoked => "certificate-revoked",
            Self::UnknownMethod => "unknown-method",
            Self::NewContextRequired => "new-context-required",
            Self::LeaderFault => "leader-fault",
            Self::OtherCa => "unknown-ca",
        }
    }

    const fn in_0_1(self) -> Option<compat::Error> {
        match self {
            Self::Revoked => Some(compat::Error::Revoked),
            Self::UnknownMethod => Some(compat::Error::UnknownMethod),
            Self::NewContextRequired => Some(compat::Error::NewContextRequired),
            Self::LeaderFault => Some(compat::Error::LeaderFault),
            Self::OtherCa => None,
        }
    }

    /// A status with this code, whose message a 0.1 peer recognizes too.
    #[must_use]
    pub fn status(self, grpc: Code, message: impl Into<String>) -> Status {
        let message = match self.in_0_1() {
            Some(error) => error.write(message.into()),
            None => message.into(),
        };
        attach(Status::new(grpc, message), self.as_str())
    }
}

/// Adds a kebab-case code, such as that of a `Reason`, to a status. The code of an untyped reason is left out.
#[must_use]
pub fn attach(mut status: Status, code: &str) -> Status {
    if let Some(value) = code.parse().ok().filter(|_| is_code(code)) {
        status.metadata_mut().insert(KEY, value);
    }
    status
}

fn is_code(text: &str) -> bool {
    let kebab = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    kebab && !text.is_empty() && text != UNTYPED
}

fn attached(status: &Status) -> Option<&str> {
    status.metadata().get(KEY)?.to_str().ok().filter(|code| is_code(code))
}

/// The error, if it is one that a client reacts to. Without a code in the metadata, the phrases of 0.1 decide.
#[must_use]
pub fn of(status: &Status) -> Option<ErrorCode> {
    if let Some(unreachable) = dial::unreachable(status) {
        return unreachable.is_other_ca().then_some(ErrorCode::OtherCa);
    }
    let mut all = ErrorCode::ALL.into_iter();
    if let Some(name) = attached(status) {
        return all.find(|code| code.as_str() == name);
    }
    let error = compat::Error::read(status.message(), status.code() == Code::PermissionDenied)?;
    all.find(|code| code.in_0_1() == Some(error))
}

/// The stable kebab-case code of any status, for JSON output.
#[must_use]
pub fn name(status: &Status) -> String {
    let own = attached(status).or_else(|| of(status).map(ErrorCode::as_str));
    let unreachable = dial::unreachable(status).map(|_| "unreachable");
    own.or(unreachable).unwrap_or_else(|| grpc_name(status.code())).to_owned()
}

const fn grpc_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::Cancelled => "cancelled",
        Code::Unknown => "unknown",
        Code::InvalidArgument => "invalid-argument",
        Code::DeadlineExceeded => "deadline-exceeded",
        Code::NotFound => "not-found",
        Code::AlreadyExists => "already-exists",
        Code::PermissionDenied => "permission-denied",
        Code::ResourceExhausted => "resource-exhausted",
        Code::FailedPrecondition => "failed-precondition",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out-of-range",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        Code::Unavailable => "unavailable",
        Code::DataLoss => "data-loss",
        Code::Unauthenticated => "unauthenticated",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status as its receiver decodes it.
    fn received(status: Status) -> Status {
        Status::from_header_map(status.into_http::<()>().headers()).unwrap()
    }

    #[test]
    fn a_code_reaches_this_version_by_metadata_and_0_1_by_phrase() {
        for code in ErrorCode::ALL.into_iter().filter(|code| *code != ErrorCode::OtherCa) {
            let sent = received(code.status(Code::PermissionDenied, "any wording"));
            assert_eq!((attached(&sent), of(&sent)), (Some(code.as_str()), Some(code)));
            let text_only = Status::new(sent.code(), sent.message());
            assert_eq!((of(&text_only), name(&text_only)), (Some(code), name(&sent)));
        }
    }

    #[test]
    fn the_messages_of_0_1_have_their_codes() {
        let revoked = "/x/Hello: certificate of admin ann was revoked";
        assert_eq!(of(&Status::permission_denied(revoked)), Some(ErrorCode::Revoked));
        assert_eq!(of(&Status::not_found(revoked)), None);
        let full = Status::failed_precondition("on the leading coordinator the disk of /x has 9 MiB free");
        assert_eq!(of(&full), Some(ErrorCode::LeaderFault));
    }

    #[test]
    fn an_attached_code_overrides_the_message() {
        let status = received(attach(Status::permission_denied("the token was revoked"), "invalid-token"));
        assert_eq!((of(&status), name(&status).as_str()), (None, "invalid-token"));
    }

    #[test]
    fn without_a_usable_code_the_name_is_that_of_the_grpc_code() {
        for code in ["", UNTYPED, "Not a code", "a\nb"] {
            assert_eq!(name(&attach(Status::failed_precondition("x"), code)), "failed-precondition");
        }
    }
}
