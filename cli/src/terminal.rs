//! Terminal modes: raw for remote commands, and without echo for passwords.

use std::io;

use muster_proto::control::TerminalSize;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

/// Keeps the terminal in raw mode until dropped, so that all keys, including Ctrl-C, reach the remote command.
pub struct RawTerminal {
    before: Termios,
}

impl RawTerminal {
    /// # Errors
    /// Standard input is not a terminal.
    pub fn take() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self { before })
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // A closed terminal does not need to be restored.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

/// Runs `read` with echo disabled. Ctrl-C is disabled too, because it would leave echo off.
///
/// # Errors
/// Standard input is not a terminal.
pub fn without_echo<T>(read: impl FnOnce() -> T) -> io::Result<T> {
    let restore = RawTerminal { before: tcgetattr(io::stdin())? };
    let mut hidden = restore.before.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    hidden.local_modes.insert(LocalModes::ECHONL);
    // Ctrl-C ends the line instead.
    hidden.special_codes[SpecialCodeIndex::VEOF] = hidden.special_codes[SpecialCodeIndex::VINTR];
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    Ok(read())
}

/// The size of the terminal on standard output.
#[must_use]
pub fn size() -> Option<TerminalSize> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    Some(TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() })
}
