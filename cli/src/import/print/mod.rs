//! Lays out the spec: a header, the secrets, and each service below its notes.

mod services;
mod yaml;

use super::model::{Field, Platform, Secret, SecretSource, Setting};
use super::report::Note;
use crate::spec_file;
use serde_json::Value;

pub fn spec(platform: &Platform, files: &[String], settings: &str, notes: &[Note]) -> String {
    let services = services::all(platform);
    let mut out = String::new();
    yaml::comment(&mut out, 0, &format!("Imported from {} by `muster import compose`.", files.join(", ")));
    yaml::comment(&mut out, 0, "Resolve each TODO, then run `muster plan FILE` and `muster apply FILE`.");
    let general = notes.iter().filter(|note| !services.iter().any(|one| one.sources.contains(&note.service)));
    write_notes(&mut out, 0, general);
    out.push_str(&format!("muster: 1\nplatform: {}\n", yaml::scalar(&platform.name)));
    if !settings.trim().is_empty() {
        out.push_str(&format!("\n{}\n", settings.trim()));
    }
    if !platform.secrets.is_empty() {
        out.push_str("\nsecrets:\n");
        yaml::fields(&mut out, 2, &platform.secrets.iter().map(secret).collect::<Vec<_>>());
    }
    out.push_str("\nservices:");
    for service in &services {
        out.push('\n');
        write_notes(&mut out, 2, notes.iter().filter(|note| service.sources.contains(&note.service)));
        out.push_str(&format!("  {}:\n", yaml::scalar(&service.name)));
        yaml::fields(&mut out, 4, &service.fields);
    }
    spec_file::escape(&out)
}

fn write_notes<'a>(out: &mut String, indent: usize, notes: impl Iterator<Item = &'a Note>) {
    for note in notes {
        yaml::comment(out, indent, &format!("{} {note}", note.level.label()));
    }
}

fn secret(secret: &Secret) -> Field {
    let (fields, verb) = match secret.source {
        SecretSource::Generate { bytes, base64 } => {
            let format = base64.then(|| ("format", Setting::text("base64")));
            (Setting::map([("generate", Setting::bare(bytes))].into_iter().chain(format)), "get")
        }
        SecretSource::External(_) => (Setting::map([("external", Setting::bare(true))]), "set"),
    };
    Field::new(&secret.name, fields).comment(format!("muster secret {verb} {}", secret.name))
}

/// A spec's JSON form as YAML.
#[must_use]
pub fn yaml_of(spec: &Value) -> String {
    let mut out = String::new();
    if let Setting::Map(fields) = setting(spec) {
        yaml::fields(&mut out, 0, &fields);
    }
    out
}

fn setting(value: &Value) -> Setting {
    const FIRST: [&str; 3] = ["muster", "platform", "kind"];
    match value {
        Value::String(text) => Setting::text(text),
        Value::Array(items) if !items.is_empty() => Setting::List(items.iter().map(setting).collect()),
        Value::Object(map) if !map.is_empty() => {
            let mut entries = Vec::from_iter(map.iter().map(|(key, value)| (key.as_str(), setting(value))));
            entries.sort_by_key(|(key, _)| !FIRST.contains(key));
            Setting::map(entries)
        }
        other => Setting::bare(other),
    }
}
