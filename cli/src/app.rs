//! The console, global options and client that every command needs.

use std::path::PathBuf;

use anyhow::Result;

use crate::args::Globals;
use crate::ask::{Risk, confirm};
use crate::client::Client;
use crate::console::Console;
use crate::contexts::Contexts;

/// One invocation of the CLI.
pub struct App {
    pub console: Console,
    pub globals: Globals,
}

impl App {
    /// Requires confirmation, at a prompt or through `--yes`.
    ///
    /// # Errors
    /// As [`confirm`].
    pub fn confirm(&self, risk: Risk<'_>, question: &str) -> Result<()> {
        let hint = "pass --yes to confirm";
        confirm(&self.console, self.globals.yes, risk, question, hint)
    }

    /// A client for the selected context.
    ///
    /// # Errors
    /// No context is selected, or it is invalid.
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
