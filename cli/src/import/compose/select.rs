//! Selects a project's Compose files and environment files, from the arguments and the `COMPOSE_` variables.

use std::path::{Path, PathBuf};

use super::Variables;
use crate::import::Options;
use crate::import::report::{Error, Origin, Report};

/// Each in Compose's order of preference.
const DEFAULT_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

pub const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
pub const PROFILES: &str = "COMPOSE_PROFILES";
const FILE: &str = "COMPOSE_FILE";
const SEPARATOR: &str = "COMPOSE_PATH_SEPARATOR";
const ENV_FILES: &str = "COMPOSE_ENV_FILES";
const DISABLE_ENV_FILE: &str = "COMPOSE_DISABLE_ENV_FILE";

/// The directory that the first argument names. The import reads it as Compose would if it ran there.
pub fn working_directory(options: &Options) -> Option<PathBuf> {
    options.files.first().filter(|first| first.is_dir()).map(|first| plain(first))
}

fn plain(path: &Path) -> PathBuf {
    path.strip_prefix(".").unwrap_or(path).to_owned()
}

/// The files that replace `.env`: empty if none does, and absent if no file is read at all.
pub fn env_files(options: &Options) -> Result<Option<Vec<PathBuf>>, Error> {
    let directory = working_directory(options).unwrap_or_default();
    let listed = options.environment.get(ENV_FILES).into_iter().flat_map(|list| list.split(','));
    let listed = listed.map(str::trim).filter(|name| !name.is_empty()).map(|name| directory.join(name));
    let files = if options.env_files.is_empty() { listed.collect() } else { options.env_files.clone() };
    match options.environment.get(DISABLE_ENV_FILE).map(|value| value.to_lowercase()).as_deref() {
        Some("1" | "t" | "true") => Ok(Some(files).filter(|files| !files.is_empty())),
        None | Some("0" | "f" | "false") => Ok(Some(files)),
        Some(_) => {
            Err(Origin::named(DISABLE_ENV_FILE).error("the value is not a boolean", "write true or false"))
        }
    }
}

/// The Compose files, in the order of merging.
pub fn files(options: &Options, variables: &Variables) -> Result<Vec<PathBuf>, Error> {
    let set = |name| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let mut files = Vec::new();
    for path in &options.files {
        match set(FILE).filter(|_| files.is_empty()) {
            _ if !path.is_dir() => files.push(path.clone()),
            Some(list) => {
                for file in list.split(set(SEPARATOR).unwrap_or(":")).map(|name| path.join(name)) {
                    if !file.is_file() {
                        let help = format!("correct the path, and separate several with `:` or {SEPARATOR}");
                        return Err(Origin::named(FILE)
                            .error(format!("{} is not a file", plain(&file).display()), help));
                    }
                    files.push(file);
                }
            }
            None => files.extend(find_from(path)?),
        }
    }
    Ok(files.iter().map(|path| plain(path)).collect())
}

/// The Compose file of a directory or of its nearest parent, and its override file. Without one, a single YAML file counts.
fn find_from(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let depth = directory.canonicalize().map_or(1, |absolute| absolute.components().count());
    for place in std::iter::successors(Some(directory.to_owned()), |place| Some(place.join(".."))).take(depth)
    {
        let first =
            |names: [&str; 4]| names.map(|name| place.join(name)).into_iter().find(|path| path.is_file());
        if let Some(main) = first(DEFAULT_NAMES) {
            return Ok([main].into_iter().chain(first(OVERRIDE_NAMES)).collect());
        }
    }
    let paths = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let is_yaml = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "yml" || ending == "yaml");
    let found: Vec<PathBuf> = paths.filter(is_yaml).take(2).collect();
    if found.len() == 1 {
        return Ok(found);
    }
    let message = format!("the directory has none of {}", DEFAULT_NAMES.join(", "));
    Err(Origin::named(directory.display().to_string()).error(message, "name the Compose file itself"))
}

/// Reports the `COMPOSE_` variables that had no effect. `early` are those that were set when the files were selected.
pub fn report_unapplied(options: &Options, early: &Variables, all: &Variables, report: &mut Report) {
    for name in all.keys().filter(|name| name.starts_with("COMPOSE_")) {
        let why = match name.as_str() {
            PROFILES if !options.profiles.is_empty() => "--profile takes precedence",
            FILE | SEPARATOR if working_directory(options).is_none() => "the command names the files",
            FILE | SEPARATOR if !early.contains_key(name) => {
                "it is set only beside the files that were already selected"
            }
            ENV_FILES | DISABLE_ENV_FILE if !options.env_files.is_empty() => "--env-file takes precedence",
            ENV_FILES | DISABLE_ENV_FILE if !options.environment.contains_key(name) => {
                "it counts only in the shell"
            }
            PROJECT_NAME | PROFILES | FILE | SEPARATOR | ENV_FILES | DISABLE_ENV_FILE => continue,
            _ => "Muster has no such setting",
        };
        report.left_out(&Origin::named(name), format!("the variable is not applied: {why}"));
    }
}
