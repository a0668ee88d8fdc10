//! Versions of the stored state and of log entries. A newer format is refused.

use serde::Deserialize;

use crate::state::State;
use crate::state::command::{Command, CommandKind};

/// Every format and what it added. Append only; each has a fixture under `fixtures/`. Add one whenever an older version
/// would read the stored data without error but miss part of it. [`muster_model::capabilities::TABLE`] has the
/// format of each spec field.
pub const HISTORY: &[(u32, &str)] = &[
    (1, "first"),
    (2, "hosts at rest, a new CA, members that are shut out"),
    (PINS_FORMAT, "image pins, image settings, registry logins, typed reasons, jobs, drains"),
    (
        FORMAT_4,
        "outages, file revisions, served revisions, lineage origins, backup warnings, setup ledgers, corrections, \
         impaired hosts, volume copies, entry points, deploys, deployers, revision history, notifications",
    ),
    (
        FORMAT_5,
        "failover limits, waits after an outage, successors of copies, writes left behind, the order of deploys, \
         abandoned statements, blue-green updates, the images on hosts and in backups, IPv6, \
         image builds, host packages, tested receivers",
    ),
    (
        FORMAT_6,
        "classes, disk usage and limits, members that are stopped for disk space, restricted databases, superseded volumes and directories, \
         raised memory limits, forwarders, shutdowns, automatic reboots, crowded members, restored disks, \
         the leases of Redis, members in reserve, replaced hosts, corrections of the time, recovery drills, \
         retained passwords",
    ),
];

/// The format that `Init` sets in every version. A new platform raises it in its next entry. In an upgrade, the leader raises it
/// once every coordinator reads the newest one, so that old and new coordinators can share a log.
pub const BASE_FORMAT: u32 = 2;
/// The first format with image pins.
pub const PINS_FORMAT: u32 = 3;
/// The first format with typed reasons.
pub const REASONS_FORMAT: u32 = 3;
/// The format of 0.3.0.
pub const FORMAT_4: u32 = 4;
/// The format of 0.4.0.
pub const FORMAT_5: u32 = 5;
/// The format of 0.5.0.
pub const FORMAT_6: u32 = 6;

/// The newest format that this version reads and writes.
pub const STATE_FORMAT: u32 = HISTORY[HISTORY.len() - 1].0;

/// Why stored bytes cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// Written by a newer version.
    #[error(
        "written in format {found}, but this version reads only up to {STATE_FORMAT}; install the newer version"
    )]
    Newer {
        /// The format found.
        found: u32,
    },
    /// The bytes are malformed.
    #[error("stored {what} cannot be read")]
    Unreadable {
        /// `state` or `command`.
        what: &'static str,
        #[source]
        source: serde_json::Error,
    },
}

/// Rejects a newer format before the content is parsed.
fn check(what: &'static str, bytes: &[u8]) -> Result<(), FormatError> {
    #[derive(Deserialize)]
    struct Head {
        /// Omitted in entries that all formats share.
        #[serde(default)]
        format: u32,
    }
    let head: Head =
        serde_json::from_slice(bytes).map_err(|source| FormatError::Unreadable { what, source })?;
    if head.format > STATE_FORMAT {
        return Err(FormatError::Newer { found: head.format });
    }
    Ok(())
}

/// Serializes the state for a snapshot.
#[must_use]
pub fn encode_state(state: &State) -> Vec<u8> {
    serde_json::to_vec(state).expect("plain data always has a JSON form")
}

/// Reads a snapshot.
pub fn decode_state(bytes: &[u8]) -> Result<State, FormatError> {
    check("state", bytes)?;
    let unreadable = |source| FormatError::Unreadable { what: "state", source };
    let state: State = serde_json::from_slice(bytes).map_err(unreadable)?;
    Ok(State { format: state.format.max(BASE_FORMAT), ..state })
}

/// Serializes a log entry. One that an older version would misread must carry a `format` field.
#[must_use]
pub fn encode_command(command: &Command) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(command).expect("plain data always has a JSON form");
    // 0.2 knows this command, and would otherwise apply it and then misread the entries that follow.
    if let CommandKind::RaiseFormat { to: format @ FORMAT_4.. } = command.what {
        bytes.splice(1..1, format!(r#""format":{format},"#).into_bytes());
    }
    bytes
}

/// Reads an entry.
pub fn decode_command(bytes: &[u8]) -> Result<Command, FormatError> {
    check("command", bytes)?;
    serde_json::from_slice(bytes).map_err(|source| FormatError::Unreadable { what: "command", source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raise_to_an_unknown_format_is_refused() {
        let raise = |to| Command::internal(CommandKind::RaiseFormat { to });
        assert_eq!(decode_command(&encode_command(&raise(STATE_FORMAT))).unwrap(), raise(STATE_FORMAT));
        let newer = decode_command(&encode_command(&raise(STATE_FORMAT + 1)));
        assert!(matches!(newer, Err(FormatError::Newer { .. })), "{newer:?}");
    }
}
