//! The drills that are built into this binary, and whether an argument names one of them or a file.

use std::path::Path;

use anyhow::Result;

use crate::exit::{Exit, Failure};
use crate::output::Paint;
use crate::spec_file::SpecFile;

/// A drill that needs no file.
#[derive(Debug, serde::Serialize)]
pub struct BuiltIn {
    /// Its name on the command line.
    pub name: &'static str,
    /// What it does, in one line.
    pub summary: &'static str,
    /// Its definition, in the format of a drill file.
    pub yaml: &'static str,
}

macro_rules! built_in {
    ($name:literal, $summary:literal) => {
        BuiltIn {
            name: $name,
            summary: $summary,
            yaml: include_str!(concat!("../../deploy/examples/drills/", $name, ".yaml")),
        }
    };
}

/// All built-in drills.
pub const ALL: &[BuiltIn] = &[
    built_in!("kill-primary", "Kill the container of the primary"),
    built_in!("kill-replica", "Kill the container of a replica"),
    built_in!("kill-host", "Isolate the host of the primary and kill its members, for 40 s"),
    built_in!("freeze", "Freeze the container of the primary for 15 s (not for PostgreSQL)"),
    built_in!("full-outage", "Kill all members at once and keep them down for 10 s"),
];

/// The built-in drill of this name.
///
/// # Errors
/// There is none.
pub fn named(name: &str) -> Result<&'static BuiltIn> {
    ALL.iter()
        .find(|drill| drill.name == name)
        .ok_or_else(|| unknown(format!("no built-in drill `{name}`"), name))
}

/// Reads the drill that `muster drill run` was given. An existing file wins over a built-in drill of the same name.
///
/// # Errors
/// It is neither, or the file cannot be read.
pub fn read(argument: &str, paint: Paint) -> Result<SpecFile> {
    let path = Path::new(argument);
    if argument == "-" || argument.contains(['/', '.']) || (path.exists() && !path.is_dir()) {
        return SpecFile::read(argument, paint);
    }
    let drill = named(argument)
        .map_err(|_| unknown(format!("`{argument}` is neither a built-in drill nor a file"), argument))?;
    Ok(SpecFile::unfilled(drill.name, drill.yaml.to_owned()))
}

fn unknown(message: String, name: &str) -> anyhow::Error {
    let names = || ALL.iter().map(|drill| drill.name);
    let hint = match muster_spec::nearest(name, names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("the built-in drills are {}", names().collect::<Vec<_>>().join(", ")),
    };
    Failure::new(Exit::Error, message).hint(hint).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_drill_is_built_in_under_its_own_name() {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples/drills");
        for entry in std::fs::read_dir(examples).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            let file = read(path.to_str().unwrap(), Paint::new(false)).unwrap();
            assert_eq!(read(name, Paint::new(false)).unwrap().filled, file.filled);
            assert!(file.filled.contains(&format!("\nname: {name}\n")), "{name}");
        }
    }

    #[test]
    fn a_misspelled_name_gets_a_suggestion_and_a_missing_file_its_error() {
        let error = read("kill-primery", Paint::new(false)).unwrap_err();
        assert_eq!(crate::exit::hint(&error).unwrap(), "did you mean `kill-primary`?");
        let error = read("kill-primary.yaml", Paint::new(false)).unwrap_err();
        assert_eq!(error.to_string(), "reading kill-primary.yaml");
    }
}
