//! The operator's terminal, given over to a program elsewhere: every key goes there, Ctrl-C too.

use std::io;

use muster_proto::control::TerminalSize;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

/// While this lives nothing is echoed, edited or interpreted here.
pub struct RawTerminal {
    before: Termios,
}

impl RawTerminal {
    /// # Errors
    /// Standard input is no terminal.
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
        // A terminal that is gone needs nothing back.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

/// Runs `read` while the terminal does not show what is typed. Ctrl-C is off meanwhile: it would leave the terminal so.
///
/// # Errors
/// Standard input is no terminal.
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

/// Of the terminal that standard output is.
#[must_use]
pub fn size() -> Option<TerminalSize> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    Some(TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() })
}
