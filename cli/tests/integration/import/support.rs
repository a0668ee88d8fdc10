//! Runs `muster import compose` on files in a temporary directory, and plans its output with the core.

use std::path::Path;
use std::process::{Command as Process, Output};

use muster_cli::output::Paint;
use muster_cli::spec_file::SpecFile;
use muster_core::review::offline::{self, Hosts};
use muster_core::spec::validate::validate_spec;
use muster_model::spec::Size;
use muster_model::time::Timestamp;
use serde_json::Value;

const NOW: Timestamp = Timestamp(1_000_000);

/// Runs the program without a context. Arguments with `=` and no `-` before them, as in `TAG=1`, set variables.
pub fn run(files: &[(&str, &str)], arguments: &str) -> Output {
    in_project(files, |directory| run_in(directory, arguments))
}

pub fn in_project<T>(files: &[(&str, impl AsRef<[u8]>)], work: impl FnOnce(&Path) -> T) -> T {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("Shop_1");
    for (name, content) in files {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    work(&directory)
}

fn run_in(directory: &Path, arguments: &str) -> Output {
    let words: Vec<&str> = arguments.split(' ').collect();
    let (variables, arguments) = words.split_at(words.iter().take_while(|word| word.contains('=')).count());
    let mut process = Process::new(env!("CARGO_BIN_EXE_muster"));
    process.env_clear().env("MUSTER_CONTEXT", directory.join("none.json"));
    process.envs(variables.iter().filter_map(|word| word.split_once('=')));
    process.current_dir(directory).args(["import", "compose"]).args(arguments).output().unwrap()
}

/// The message of an import that must fail.
pub fn error(files: &[(&str, &str)], arguments: &str) -> String {
    let output = run(files, arguments);
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

pub struct Import {
    /// Everything that was printed.
    pub printed: String,
    /// The spec as the coordinator reads it.
    pub spec: Value,
    json: Value,
}

/// Imports a project whose spec `plan` must accept.
pub fn import(files: &[(&str, &str)], arguments: &str) -> Import {
    in_project(files, |directory| import_in(directory, arguments))
}

pub fn import_in(directory: &Path, arguments: &str) -> Import {
    let output = run_in(directory, &format!("{arguments} -o json"));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let json: Value = serde_json::from_slice(&output.stdout).unwrap();
    let text = json["spec"].as_str().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let spec = plan(file.path()).unwrap_or_else(|problems| panic!("{problems}\n{text}"));
    Import { printed: json.to_string(), spec, json }
}

impl Import {
    /// A value below `services`, by a path such as `web/env/PORT`.
    pub fn at(&self, path: &str) -> &Value {
        self.spec["services"].pointer(&format!("/{path}")).unwrap_or(&Value::Null)
    }

    /// The notes of a level, each as `FILE:LINE SERVICE.KEY`.
    pub fn notes(&self, level: &str) -> Vec<String> {
        let notes = self.json["report"].as_array().unwrap().iter().filter(|note| note["level"] == level);
        let text = |note: &Value, key: &str| note[key].as_str().unwrap().to_owned();
        notes
            .map(|note| {
                format!(
                    "{}:{} {}.{}",
                    text(note, "file"),
                    note["line"],
                    text(note, "service"),
                    text(note, "key")
                )
            })
            .collect()
    }

    /// Whether a note of this level at `SERVICE.KEY` contains the text.
    pub fn has_note(&self, level: &str, place: &str, text: &str) -> bool {
        let (service, key) = place.split_once('.').unwrap_or((place, ""));
        self.json["report"].as_array().unwrap().iter().any(|note| {
            [&note["level"], &note["service"], &note["key"]] == [level, service, key]
                && note["message"].as_str().unwrap().contains(text)
        })
    }

    #[track_caller]
    pub fn reports(&self, level: &str, place: &str, text: &str) {
        assert!(
            self.has_note(level, place, text),
            "{level} {place} {text} in {}",
            self.json["spec"].as_str().unwrap()
        );
    }

    #[track_caller]
    pub fn hides(&self, values: &[&str]) {
        for value in values {
            assert!(!self.printed.contains(value), "{value} in {}", self.json["spec"].as_str().unwrap());
        }
    }
}

/// What `muster plan` does with a file on three empty hosts: the spec, or why it is not accepted.
fn plan(path: &Path) -> Result<Value, String> {
    let file =
        SpecFile::read(path.to_str().unwrap(), Paint::new(false)).map_err(|error| error.to_string())?;
    let parsed = validate_spec(&file.filled).map_err(|found| format!("{found:?}"))?;
    let view = offline::plan(&parsed, Hosts { count: None, memory: Some(Size(8 << 30)) }, NOW)?;
    if view.refusals.is_empty() {
        Ok(serde_json::to_value(&parsed.spec).unwrap())
    } else {
        Err(format!("{:?}", view.refusals))
    }
}
