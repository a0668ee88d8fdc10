//! What every command needs: the console, the options of every command, and the way to the platform.

use std::path::PathBuf;

use anyhow::Result;

use crate::args::Globals;
use crate::ask::{Care, confirm};
use crate::client::Client;
use crate::console::Console;
use crate::contexts::Contexts;

/// One run of the program.
pub struct App {
    /// Its streams.
    pub console: Console,
    /// Options of every command.
    pub globals: Globals,
}

impl App {
    /// Goes on only if the operator agrees, here or by `--yes`.
    ///
    /// # Errors
    /// As [`confirm`].
    pub fn agree(&self, care: Care<'_>, question: &str) -> Result<()> {
        let remedy = "pass --yes to confirm";
        confirm(&self.console, self.globals.yes, care, question, remedy)
    }

    /// A client of the platform that is meant.
    ///
    /// # Errors
    /// No context says which one, or it cannot be used.
    pub fn client(&self) -> Result<Client> {
        Client::open(&self.context_path()?, &self.console)
    }

    /// The context file of the platform that is meant.
    ///
    /// # Errors
    /// No context says which one.
    pub fn context_path(&self) -> Result<PathBuf> {
        let wanted = self.globals.context.as_deref();
        // A file needs no home directory.
        match wanted.filter(|wanted| wanted.contains('/')) {
            Some(file) => Ok(file.into()),
            None => Contexts::of_user()?.resolve(wanted),
        }
    }
}
