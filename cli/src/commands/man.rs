//! `muster man`: writes one manual page per command, for packages.

use std::path::Path;

use anyhow::{Context as _, Result};
use clap::CommandFactory;

use crate::args::Cli;
use crate::exit::Exit;

pub fn run(directory: &Path) -> Result<Exit> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .with_context(|| format!("cannot write the manual pages to {}", directory.display()))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_gets_a_page() {
        let directory = tempfile::tempdir().unwrap();
        let pages = directory.path().join("man1");
        run(&pages).unwrap();
        let page = std::fs::read_to_string(pages.join("muster-drill-run.1")).unwrap();
        assert!(page.contains("fault\\-command"), "{page}");
        assert!(pages.join("muster.1").exists());
        assert!(!pages.join("muster-man.1").exists());
    }
}
