//! Typed reasons: why something waits, is paused, was refused or happened.
//!
//! A [`Reason`] is built by a constructor that [`reasons!`](crate::reasons) declares. It has a stable code, its data, and a
//! text derived from that data. The text is for people only. Code that must react to a reason tests for a [`Signal`].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::compat;

/// The code of a reason that Muster 0.1 stored or sent as plain text.
pub const UNTYPED: &str = "untyped";

/// A machine-readable condition of an event or of an operation's step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Signal {
    /// A host is down or in maintenance. A paused operation resumes when it is back.
    HostUnavailable,
    /// An agent did not stop a member because its guard failed. A paused operation resumes when the guard passes.
    StopGuardFailed,
    /// The guard of a member that is being replaced failed. The replacement checks it again periodically.
    RemovalGuardFailed,
    /// The kind rejected an update before any member was changed. It resumes when the kind accepts it.
    UpdateRejected,
    /// An operation paused because a step ran out of time or attempts, not because its kind asked a question.
    StepFailed,
    /// Resuming confirms a fact that only the operator can know, and can lose data.
    NeedsConfirmation,
    /// A drill waits for its fault to be injected from outside.
    AwaitsFault,
    /// A drill did not run because it would be unsafe.
    DrillRefused,
    /// A member became the primary or leader.
    BecamePrimary,
    /// A CA rotation completed.
    CaRotated,
    /// A signal of a newer version.
    #[serde(other)]
    Unknown,
}

impl Signal {
    /// All that this version knows.
    pub const ALL: [Self; 10] = [
        Self::HostUnavailable,
        Self::StopGuardFailed,
        Self::RemovalGuardFailed,
        Self::UpdateRejected,
        Self::StepFailed,
        Self::NeedsConfirmation,
        Self::AwaitsFault,
        Self::DrillRefused,
        Self::BecamePrimary,
        Self::CaRotated,
    ];
}

/// Why something waits, is paused, was refused or happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Reason(Repr);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Repr {
    /// As state format 2 stores it.
    Untyped(String),
    Typed(Box<Typed>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Typed {
    code: Cow<'static, str>,
    /// Stored too, so that a version that does not know the code can show it.
    text: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    data: Vec<(Cow<'static, str>, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    signal: Option<Signal>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<Reason>,
}

impl Reason {
    /// For the constructors of [`reasons!`](crate::reasons) only.
    #[doc(hidden)]
    #[must_use]
    pub fn declared(
        code: &'static str,
        signal: Option<Signal>,
        text: fmt::Arguments<'_>,
        data: &[(&'static str, &dyn fmt::Display)],
        cause: Option<&Self>,
    ) -> Self {
        let data = data.iter().map(|(name, value)| (Cow::Borrowed(*name), value.to_string())).collect();
        let typed = Typed { code: code.into(), text: text.to_string(), data, signal, cause: cause.cloned() };
        Self(Repr::Typed(Box::new(typed)))
    }

    /// A reason in the form of Muster 0.1. New reasons are declared with [`reasons!`](crate::reasons).
    #[must_use]
    pub fn untyped(text: impl Into<String>) -> Self {
        Self(Repr::Untyped(text.into()))
    }

    /// A reason of which a view carried only the code and the text.
    pub(crate) fn received(code: String, text: String) -> Self {
        if code == UNTYPED {
            return Self::untyped(text);
        }
        let typed = Typed { code: code.into(), text, data: Vec::new(), signal: None, cause: None };
        Self(Repr::Typed(Box::new(typed)))
    }

    fn typed(&self) -> Option<&Typed> {
        match &self.0 {
            Repr::Typed(typed) => Some(typed),
            Repr::Untyped(_) => None,
        }
    }

    /// Whether it has a code of its own.
    #[must_use]
    pub fn is_typed(&self) -> bool {
        self.typed().is_some()
    }

    /// Its stable code, such as `host-down`.
    #[must_use]
    pub fn code(&self) -> &str {
        self.typed().map_or(UNTYPED, |typed| &typed.code)
    }

    /// Its code, then those of its causes.
    pub fn codes(&self) -> impl Iterator<Item = &str> {
        std::iter::successors(Some(self), |reason| reason.typed()?.cause.as_ref()).map(Self::code)
    }

    /// The text for people. It may change between versions, so no decision may read it.
    #[must_use]
    pub fn text(&self) -> &str {
        match &self.0 {
            Repr::Typed(typed) => &typed.text,
            Repr::Untyped(text) => text,
        }
    }

    /// Its data by name.
    #[must_use]
    pub fn data(&self) -> BTreeMap<String, String> {
        let data = self.typed().into_iter().flat_map(|typed| &typed.data);
        data.map(|(name, value)| (name.to_string(), value.clone())).collect()
    }

    /// Whether it, or one of its causes, has this signal.
    #[must_use]
    pub fn has(&self, signal: Signal) -> bool {
        match &self.0 {
            Repr::Typed(typed) => {
                typed.signal == Some(signal) || typed.cause.as_ref().is_some_and(|cause| cause.has(signal))
            }
            Repr::Untyped(text) => compat::reason::has(text, signal),
        }
    }

    /// The signals of it and its causes.
    #[must_use]
    pub fn signals(&self) -> Vec<Signal> {
        Signal::ALL.into_iter().filter(|signal| self.has(*signal)).collect()
    }

    /// Whether this stored reason says the same as `new`, in whichever format and wording it was stored.
    #[must_use]
    pub fn is_same(&self, new: &Self) -> bool {
        let (Some(stored), Some(other)) = (self.typed(), new.typed()) else {
            return compat::reason::text(self) == compat::reason::text(new);
        };
        let same_cause = match (&stored.cause, &other.cause) {
            (Some(stored), Some(other)) => stored.is_same(other),
            (stored, other) => stored.is_none() && other.is_none(),
        };
        stored.code == other.code && stored.data == other.data && same_cause
    }

    /// Whether both have the same code and the same first parameter, whatever their details.
    #[must_use]
    pub fn has_same_subject(&self, new: &Self) -> bool {
        match (self.typed(), new.typed()) {
            (Some(stored), Some(new)) => stored.code == new.code && stored.data.first() == new.data.first(),
            _ => compat::reason::subject(self.text()) == compat::reason::subject(new.text()),
        }
    }

    /// Identifies it independently of its wording, as an operator's confirmation is stored.
    #[must_use]
    pub fn identity(&self) -> String {
        let Some(typed) = self.typed() else { return self.text().to_owned() };
        serde_json::json!([typed.code, typed.data, typed.cause.as_ref().map(Self::identity)]).to_string()
    }

    /// Whether `identity` is that of this reason, in whichever format it was stored.
    #[must_use]
    pub fn is_identified_by(&self, identity: &str) -> bool {
        identity == self.identity() || identity == compat::reason::text(self)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}

/// The texts of several reasons, separated by semicolons.
#[must_use]
pub fn join(reasons: &[Reason]) -> String {
    reasons.iter().map(Reason::text).collect::<Vec<_>>().join("; ")
}

/// Declares constructors of [`Reason`]s: a stable code, typed parameters, an optional [`Signal`], and the text.
///
/// ```
/// muster_model::reasons! {
///     "host-down" fn host_down(host: &str) [HostUnavailable] => "host {host} is down";
///     "waiting" fn waiting(slot: u32; cause) => "waiting for slot {slot}: {cause}";
/// }
/// let reason = waiting(2, &host_down("db1"));
/// assert_eq!(reason.text(), "waiting for slot 2: host db1 is down");
/// assert!(reason.has(muster_model::reason::Signal::HostUnavailable));
/// ```
///
/// Every parameter implements `Display` and is stored as data; the first one names the subject. A parameter after a
/// semicolon is a `&Reason` that caused this one, and passes its signal on. A released code never changes.
#[macro_export]
macro_rules! reasons {
    ($(
        $(#[$meta:meta])*
        $code:literal fn $name:ident($($field:ident: $type:ty),* $(; $cause:ident)?) $([$signal:ident])? => $text:literal;
    )*) => {$(
        $(#[$meta])*
        #[must_use]
        pub fn $name($($field: $type,)* $($cause: &$crate::reason::Reason)?) -> $crate::reason::Reason {
            $crate::reason::Reason::declared(
                $code,
                $crate::reasons!(@option $($crate::reason::Signal::$signal)?),
                format_args!($text),
                &[$((stringify!($field), &$field)),*],
                $crate::reasons!(@option $($cause)?),
            )
        }
    )*};
    (@option) => { None };
    (@option $value:expr) => { Some($value) };
}

/// A condition of a member that decisions read. Its `detail` describes the same to people.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberFlag {
    /// Its data directory is missing or empty although it had data.
    VolumeLost,
    /// Patroni is in maintenance mode and performs no failover.
    FailoverPaused,
    /// A PostgreSQL replica is not streaming WAL.
    NotStreaming,
    /// A Galera member sees fewer members than the cluster should have.
    PartialView,
    /// A Galera member has data and waits for the cluster to be bootstrapped.
    AwaitsBootstrap,
    /// An S3 server is healing a drive.
    Healing,
    /// An S3 server accepts MinIO's default credentials.
    DefaultLogin,
    /// A flag of a newer version.
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    reasons! {
        "down" fn down(host: &str) [HostUnavailable] => "{host} is unreachable";
        "down" fn down_reworded(host: &str) [HostUnavailable] => "no heartbeat from {host}";
        "failed" fn failed(slot: u32, message: &str) => "slot {slot}: {message}";
        "waiting" fn waiting(slot: u32; cause) => "waiting for slot {slot}: {cause}";
    }

    #[test]
    fn wording_changes_neither_signals_nor_identity() {
        let (old, new) = (waiting(1, &down("h1")), waiting(1, &down_reworded("h1")));
        assert_ne!(old.text(), new.text());
        assert!(old.is_same(&new) && new.is_identified_by(&old.identity()));
        assert_eq!(new.signals(), [Signal::HostUnavailable]);
        let other = waiting(1, &down("h2"));
        assert!(!old.is_same(&other) && !other.is_identified_by(&old.identity()));
        assert!(old.has_same_subject(&other) && !old.has_same_subject(&waiting(2, &down("h1"))));
    }

    #[test]
    fn quoted_text_raises_no_signal() {
        assert_eq!(failed(1, "host is down").signals(), []);
    }

    #[test]
    fn both_forms_are_written_as_they_were_read() {
        let typed = r#"{"code":"down","text":"h1 is unreachable","data":[["host","h1"]],"signal":"host-unavailable"}"#;
        assert_eq!(serde_json::from_str::<Reason>(typed).unwrap(), down("h1"));
        for json in [typed, r#""h1: host is down""#] {
            let reason: Reason = serde_json::from_str(json).unwrap();
            assert!(reason.has(Signal::HostUnavailable));
            assert_eq!(serde_json::to_string(&reason).unwrap(), json);
        }
    }
}
