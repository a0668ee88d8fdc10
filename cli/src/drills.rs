//! Resolves an argument to a built-in drill or a drill file.

use std::path::Path;

use anyhow::Result;
pub use muster_spec::drills::{ALL, BuiltIn};

use crate::exit::{Exit, Failure};
use crate::output::Paint;
use crate::spec_file::SpecFile;

/// The built-in drill of this name.
///
/// # Errors
/// There is none.
pub fn named(name: &str) -> Result<&'static BuiltIn> {
    muster_spec::drills::named(name).ok_or_else(|| unknown(format!("no built-in drill `{name}`"), name))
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
