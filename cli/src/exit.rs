//! Maps errors to exit codes, messages and hints.

use std::error::Error;
use std::fmt;
use std::io;
use std::process::ExitCode;

use muster_runtime::context::ContextError;
use muster_runtime::dial;
use muster_runtime::error_code::{self, ErrorCode};
use tonic::{Code, Status};

use crate::output::visible;

/// The code of a spec or drill file with errors.
pub const INVALID_SPEC: &str = "invalid-spec";
/// The code of a plan with refusals.
pub const PLAN_REFUSED: &str = "plan-refused";
const NEW_CONTEXT: &str = "root on a coordinator can issue a new context: \
                           `muster-coordinator admin issue --name NAME --role admin --out FILE`";

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Done, or nothing to do.
    Ok,
    /// An error. The command may have had a partial effect.
    Error,
    /// `plan`: the spec would change something. `upgrade`, `update`, `patch`, `doctor`: something remains to be done.
    Changes,
    /// A safety check refused the command. Nothing was changed.
    Refused,
    /// The operation is paused, failed or rolled back, or took too long.
    Paused,
    /// The drill ran and missed a threshold.
    Missed,
    /// No coordinator responded.
    Unreachable,
    /// The command line is invalid, or a confirmation needs a terminal.
    Usage,
    /// The exit code of a program in a container.
    Program(u8),
}

impl Exit {
    /// The exit status of the process.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Error => 1,
            Self::Changes => 2,
            Self::Refused => 3,
            Self::Paused => 4,
            Self::Missed => 5,
            Self::Unreachable => 6,
            Self::Usage => 64,
            Self::Program(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// An error with an exit code and an optional hint.
#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    message: String,
    hint: Option<String>,
    code: Option<String>,
    has_heading: bool,
}

impl Failure {
    #[must_use]
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), hint: None, code: None, has_heading: false }
    }

    /// Errors in a file, rendered with their own headings.
    #[must_use]
    pub fn invalid_file(rendered: String) -> Self {
        Self { has_heading: true, ..Self::new(Exit::Error, rendered).code(INVALID_SPEC) }
    }

    /// The refusals of a plan, rendered with their own headings.
    #[must_use]
    pub fn refused_plan(rendered: String) -> Self {
        Self { has_heading: true, ..Self::new(Exit::Refused, rendered).code(PLAN_REFUSED) }
    }

    /// Sets the stable code for JSON output. Without one, it follows from the exit code.
    #[must_use]
    pub fn code(mut self, code: impl Into<String>) -> Self {
        self.code = Some(code.into());
        self
    }

    /// Adds advice on how to fix the error.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for Failure {}

/// The exit code of an error.
#[must_use]
pub fn of(error: &anyhow::Error) -> Exit {
    for cause in error.chain() {
        if let Some(failure) = cause.downcast_ref::<Failure>() {
            return failure.exit;
        }
        if let Some(status) = cause.downcast_ref::<Status>() {
            return of_status(status);
        }
    }
    Exit::Error
}

/// The stable code of an error, for JSON output.
#[must_use]
pub fn code(error: &anyhow::Error) -> String {
    let own = error.chain().find_map(|cause| {
        let of_failure = cause.downcast_ref::<Failure>().and_then(|failure| failure.code.clone());
        let of_context = cause.is::<ContextError>().then(|| "invalid-context".to_owned());
        of_failure.or(of_context).or_else(|| cause.downcast_ref::<Status>().map(error_code::name))
    });
    let general = match of(error) {
        Exit::Ok | Exit::Error | Exit::Changes | Exit::Program(_) => "error",
        Exit::Refused => "refused",
        Exit::Paused => "incomplete",
        Exit::Missed => "threshold-missed",
        Exit::Unreachable => "unreachable",
        Exit::Usage => "usage",
    };
    own.unwrap_or_else(|| general.to_owned())
}

/// Whether the description of an error already starts with a heading such as `error:`.
#[must_use]
pub fn has_heading(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Failure>().is_some_and(|failure| failure.has_heading)
}

fn of_status(status: &Status) -> Exit {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded => Exit::Unreachable,
        Code::FailedPrecondition => Exit::Refused,
        _ => Exit::Error,
    }
}

/// Whether the output pipe was closed, as `head` does. That is not a failure.
#[must_use]
pub fn is_closed_pipe(error: &anyhow::Error) -> bool {
    let closed = |cause: &(dyn Error + 'static)| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    // A lost connection to a coordinator causes the same error, but wrapped in a `Status`.
    error.chain().any(closed) && !error.chain().any(|cause| cause.is::<Status>())
}

/// The error message: the causes, outermost first, without repetitions and gRPC's wrapping.
#[must_use]
pub fn describe(error: &anyhow::Error) -> String {
    let mut lines: Vec<String> = Vec::new();
    for cause in error.chain() {
        let status = cause.downcast_ref::<Status>();
        let text = match status {
            Some(status) => match dial::unreachable(status) {
                Some(unreachable) => unreachable.to_string(),
                None => status_text(status),
            },
            None => cause_text(cause),
        };
        if !lines.iter().any(|line| line.contains(&text)) {
            lines.push(text);
        }
        if status.is_some() {
            break;
        }
    }
    lines.join("\n  because: ")
}

/// The text of an error, with serde's wording translated.
fn cause_text(cause: &(dyn Error + 'static)) -> String {
    if cause.is::<serde_json::Error>() { muster_spec::plain(&cause.to_string()) } else { cause.to_string() }
}

fn status_text(status: &Status) -> String {
    match (status.code(), status.message()) {
        (Code::Aborted, _) => "the platform was changed concurrently; run the same command again".to_owned(),
        (code, "") => code.description().to_owned(),
        (_, message) => visible(message),
    }
}

/// Advice on how to fix an error, if there is any.
#[must_use]
pub fn hint(error: &anyhow::Error) -> Option<String> {
    for cause in error.chain() {
        if let Some(failure) = cause.downcast_ref::<Failure>() {
            return failure.hint.clone();
        }
        if let Some(status) = cause.downcast_ref::<Status>() {
            return status_hint(status).map(str::to_owned);
        }
        if cause.is::<ContextError>() {
            return Some(
                "`muster context import FILE` stores a context file; `muster context ls` lists them"
                    .to_owned(),
            );
        }
    }
    None
}

fn status_hint(status: &Status) -> Option<&'static str> {
    match (error_code::of(status), status.code()) {
        // The message already says what to do.
        (Some(ErrorCode::OtherCa | ErrorCode::NewContextRequired), _) => None,
        (Some(ErrorCode::LeaderFault), _) => Some("`muster coordinator ls` shows the leader and its host"),
        (Some(ErrorCode::UnknownMethod), _) => Some(
            "the coordinator is probably older than this `muster`; compare the versions in `muster coordinator ls`",
        ),
        (Some(ErrorCode::Revoked), _) | (None, Code::Unauthenticated) => Some(NEW_CONTEXT),
        (None, Code::Unavailable | Code::DeadlineExceeded) => Some(
            "`muster status` shows which coordinators respond; if none does, check that they run (`systemctl status \
             muster-coordinator`) and that this machine can reach one of the addresses in `muster context ls`",
        ),
        (None, Code::PermissionDenied) => {
            Some("ask an admin of this platform, or use a context with that role")
        }
        (None, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn each_kind_of_error_has_its_code() {
        let of_code = |code| of(&anyhow::Error::from(Status::new(code, "x")).context("applying"));
        assert_eq!(of_code(Code::Unavailable), Exit::Unreachable);
        assert_eq!(of_code(Code::DeadlineExceeded), Exit::Unreachable);
        assert_eq!(of_code(Code::FailedPrecondition), Exit::Refused);
        for code in
            [Code::InvalidArgument, Code::NotFound, Code::Aborted, Code::Internal, Code::PermissionDenied]
        {
            assert_eq!(of_code(code), Exit::Error, "{code:?}");
        }
        assert_eq!(of(&anyhow!("x")), Exit::Error);
        assert_eq!(of(&anyhow::Error::from(Failure::new(Exit::Missed, "x")).context("y")), Exit::Missed);
    }

    #[test]
    fn the_numbers_are_those_of_the_contract() {
        let all = [
            Exit::Ok,
            Exit::Error,
            Exit::Changes,
            Exit::Refused,
            Exit::Paused,
            Exit::Missed,
            Exit::Unreachable,
            Exit::Usage,
        ];
        assert_eq!(all.map(Exit::code), [0, 1, 2, 3, 4, 5, 6, 64]);
    }

    #[test]
    fn a_stale_index_has_a_readable_message() {
        let error = anyhow::Error::from(Status::aborted("stale: the spec 7 9")).context("scale");
        assert_eq!(
            describe(&error),
            "scale\n  because: the platform was changed concurrently; run the same command again"
        );
        let unsure = anyhow::Error::from(Status::unknown("whether the program ran is not known"));
        assert_eq!(describe(&unsure), "whether the program ran is not known");
    }

    #[test]
    fn revoked_keys_and_insufficient_roles_have_different_hints() {
        let hint_of = |text: &str| hint(&anyhow::Error::from(Status::permission_denied(text))).unwrap();
        assert!(hint_of("/x/Hello: certificate of admin ann was revoked").contains("admin issue"));
        assert!(hint_of("/x/Apply: viewer ann may not call this, only admin").contains("ask an admin"));
    }

    #[test]
    fn a_coordinator_that_is_not_named_can_be_found() {
        let hint_of = |status: Status| hint(&anyhow::Error::from(status)).unwrap();
        let full = "on the leading coordinator the disk of /x has 9 MiB free: make room there";
        assert!(hint_of(Status::failed_precondition(full)).contains("shows the leader"));
        let older = "/muster.control.v1.Control/BeginImage: no such method";
        assert!(hint_of(Status::permission_denied(older)).contains("compare the versions"));
    }

    #[test]
    fn hints_and_codes_do_not_depend_on_wording() {
        let revoked =
            error_code::attach(Status::permission_denied("any wording"), ErrorCode::Revoked.as_str());
        let revoked = anyhow::Error::from(revoked).context("listing");
        assert_eq!(
            (hint(&revoked).unwrap().as_str(), code(&revoked).as_str()),
            (NEW_CONTEXT, "certificate-revoked")
        );
        assert_eq!(code(&Failure::new(Exit::Refused, "x").into()), "refused");
        assert_eq!(code(&Failure::new(Exit::Paused, "x").code("timeout").into()), "timeout");
        assert!(
            !has_heading(&anyhow!("a --> b")) && has_heading(&Failure::invalid_file("x".to_owned()).into())
        );
    }

    #[test]
    fn a_malformed_json_file_is_described_without_serde_wording() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), r#"{"format": "one"}"#).unwrap();
        let error = anyhow::Error::from(muster_runtime::context::Context::load(file.path()).err().unwrap());
        assert!(
            describe(&error).contains("line 1") && !describe(&error).contains("u32"),
            "{}",
            describe(&error)
        );
        assert_eq!(code(&error), "invalid-context");
        let other = anyhow::Error::from(serde_json::from_str::<Vec<u8>>("{}").unwrap_err());
        assert!(describe(&other).starts_with("expected a list, but found a mapping"), "{}", describe(&other));
    }

    #[test]
    fn only_our_own_output_counts_as_a_closed_pipe() {
        let closed = io::Error::from(io::ErrorKind::BrokenPipe);
        assert!(is_closed_pipe(&anyhow::Error::from(closed)));
        let mut status = Status::unknown("transport error");
        status.set_source(std::sync::Arc::new(io::Error::from(io::ErrorKind::BrokenPipe)));
        assert!(!is_closed_pipe(&anyhow::Error::from(status)));
    }
}
