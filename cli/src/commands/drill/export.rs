//! Writes a drill's report to the files that `--junit` and `--html` name.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::args::ReportFiles;
use crate::exit::{Exit, Failure};
use crate::pages::drill::{DrillReport, html, junit};

/// Files that are known to be writable.
pub struct Export(ReportFiles);

impl Export {
    /// Checks the files before a fault is injected, and changes none that exists. `input` must not be overwritten.
    pub fn open(files: &ReportFiles, input: Option<&Path>) -> Result<Self> {
        let mut used: Vec<PathBuf> = input.and_then(|input| input.canonicalize().ok()).into_iter().collect();
        for path in [&files.junit, &files.html].into_iter().flatten() {
            OpenOptions::new().create(true).append(true).open(path).with_context(|| cannot_write(path))?;
            let real = path.canonicalize().unwrap_or_else(|_| path.clone());
            if used.contains(&real) {
                let hint = "the input, --junit and --html each need a file of their own";
                let message = format!("{} is named twice", path.display());
                return Err(Failure::new(Exit::Usage, message).hint(hint).into());
            }
            used.push(real);
        }
        Ok(Self(files.clone()))
    }

    pub const fn is_empty(&self) -> bool {
        self.0.junit.is_none() && self.0.html.is_none()
    }

    /// Whether [`Self::write`] needs the other runs.
    pub const fn has_page(&self) -> bool {
        self.0.html.is_some()
    }

    pub fn write(&self, report: &DrillReport, all: &[DrillReport]) -> Result<()> {
        if let Some(path) = &self.0.junit {
            fs::write(path, junit(report)?).with_context(|| cannot_write(path))?;
        }
        if let Some(path) = &self.0.html {
            fs::write(path, html(report, all)?).with_context(|| cannot_write(path))?;
        }
        Ok(())
    }
}

fn cannot_write(path: &Path) -> String {
    format!("cannot write the report to {}", path.display())
}
