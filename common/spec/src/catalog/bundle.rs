//! A manifest together with the template files that it names.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::path::Path;

use muster_model::plan::hash_of;
use muster_model::view::Diagnostic;
use serde::{Deserialize, Serialize};

use super::Manifest;

/// The name of the manifest in its folder.
pub const MANIFEST_FILE: &str = "manifest.yaml";
/// Longest file of a manifest, and longest output of a template, in bytes.
pub const FILE_LEN_MAX: usize = 256 * 1024;
/// The maximum number of bytes of one manifest with its files.
const BUNDLE_LEN_MAX: usize = 512 * 1024;

/// The texts of a manifest and its files, by path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Bundle(pub BTreeMap<String, String>);

/// What a client sends with a spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Supplied {
    /// The manifests, by their entry in the spec's `catalog`.
    pub manifests: BTreeMap<String, Bundle>,
    /// Existing services take the built-in manifests of this version, instead of those that they are pinned to.
    pub upgrade: bool,
    /// The backup containers take the images of this version.
    pub upgrade_backups: bool,
    /// The members of existing services take the corrections of this version.
    pub upgrade_members: bool,
    /// New services of later phases are left out.
    pub phase: Option<crate::Phase>,
}

/// An error in a manifest or one of its files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}: {message}")]
pub struct ManifestError {
    /// The file, relative to the manifest's folder.
    pub file: String,
    /// The line, from 1.
    pub line: u64,
    pub message: String,
    /// How to correct it.
    pub help: String,
}

impl ManifestError {
    /// The same, with the file named as the operator knows it. `origin` is a folder, or the manifest's own file.
    #[must_use]
    pub fn at(mut self, origin: &str) -> Self {
        let is_file = origin.ends_with(".yaml") || origin.ends_with(".yml");
        self.file = match (is_file, origin.rsplit_once('/')) {
            (false, _) => format!("{}/{}", origin.trim_end_matches('/'), self.file),
            (true, _) if self.file == MANIFEST_FILE => origin.to_owned(),
            (true, Some((folder, _))) => format!("{folder}/{}", self.file),
            (true, None) => self.file,
        };
        self
    }
}

impl From<Diagnostic> for ManifestError {
    fn from(Diagnostic { line, path, message, help, .. }: Diagnostic) -> Self {
        let message = if path.is_empty() { message } else { format!("{path}: {message}") };
        Self { file: MANIFEST_FILE.to_owned(), line, message, help }
    }
}

impl Bundle {
    /// Reads and validates a manifest, and reads the files that it names and no others.
    ///
    /// # Errors
    /// The first error in the manifest, a file that `read` does not deliver, or a size limit.
    pub fn collect(read: impl Fn(&str) -> Result<String, String>) -> Result<(Manifest, Self), ManifestError> {
        let text = read(MANIFEST_FILE).map_err(|why| ManifestError {
            file: MANIFEST_FILE.to_owned(),
            line: 1,
            message: why,
            help: "name a folder that contains manifest.yaml, or a manifest's file".to_owned(),
        })?;
        let manifest = Manifest::parse(&text)?;
        let mut length = text.len();
        let mut files = BTreeMap::from([(MANIFEST_FILE.to_owned(), text)]);
        for (field, path) in manifest.template_files() {
            if files.contains_key(path) {
                continue;
            }
            let error = |message: String, help: &str| manifest.places.diagnostic(&field, message, help);
            let text = read(path).map_err(|why| {
                error(format!("`{path}`: {why}"), "name a text file in the manifest's folder")
            })?;
            length += text.len();
            if text.len() > FILE_LEN_MAX || length > BUNDLE_LEN_MAX {
                let message = format!("`{path}` exceeds the limit of 256 KiB a file and 512 KiB a manifest");
                return Err(error(message, "move large files into the image").into());
            }
            files.insert(path.to_owned(), text);
        }
        Ok((manifest, Self(files)))
    }

    /// Validates a bundle that was sent or stored.
    ///
    /// # Errors
    /// As for [`Self::collect`].
    pub fn open(&self) -> Result<(Manifest, Self), ManifestError> {
        Self::collect(|path| self.0.get(path).cloned().ok_or_else(|| "no such file".to_owned()))
    }

    /// Reads a manifest from a folder, or from a file and the folder that contains it.
    ///
    /// # Errors
    /// As for [`Self::collect`]. A symbolic link must not lead out of the folder.
    pub fn read(path: &Path) -> Result<(Manifest, Self), ManifestError> {
        let manifest = if path.is_dir() { path.join(MANIFEST_FILE) } else { path.to_owned() };
        let read = |name: &str| -> std::io::Result<String> {
            let mut file = manifest.canonicalize()?;
            if name != MANIFEST_FILE {
                let folder = file.parent().unwrap_or(&file).to_owned();
                file = folder.join(name).canonicalize()?;
                if !file.starts_with(&folder) {
                    return Err(std::io::Error::other("a link leads out of the manifest's folder"));
                }
            }
            if !file.is_file() {
                return Err(std::io::Error::other("not a regular file"));
            }
            let mut text = String::new();
            fs::File::open(file)?.take(FILE_LEN_MAX as u64 + 1).read_to_string(&mut text)?;
            Ok(text)
        };
        Self::collect(|name| read(name).map_err(|error| error.to_string()))
    }

    /// The text of one file; empty if there is none.
    #[must_use]
    pub fn text(&self, path: &str) -> &str {
        self.0.get(path).map_or("", String::as_str)
    }

    /// Identifies the content.
    #[must_use]
    pub fn digest(&self) -> String {
        hash_of(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "manifest: 1\nname: demo\nversion: 1\nsummary: A demo.\nservice: 'image: demo'\n";

    fn error(rest: &str) -> ManifestError {
        let files = [(MANIFEST_FILE, format!("{HEAD}{rest}")), ("big", "x".repeat(FILE_LEN_MAX + 1))];
        Bundle(files.into_iter().map(|(name, text)| (name.to_owned(), text)).collect()).open().unwrap_err()
    }

    #[test]
    fn errors_name_the_line_and_the_fix() {
        for (rest, line, message, help) in [
            ("setings: {}\n", 6, "unknown field", "`settings`"),
            ("role: metric\n", 6, "role", "`metrics`"),
            ("settings:\n  a: { type: strng }\n", 7, "settings.a.type", "`string`"),
            ("settings:\n  a: { type: string, pattern: x }\n", 7, "pattern", "use one of"),
            ("settings:\n  a: { type: integer, maximum: 3, default: 4 }\n", 7, "out of range", "at most 3"),
            ("settings:\n  image: { type: string }\n", 7, "every service", "another name"),
            ("required: [a]\n", 6, "not a setting", "settings"),
            ("secrets: [{ name: a, length: 4 }]\n", 6, "out of range", "16 to 128"),
            ("files:\n  - { path: /a, template: gone }\n", 7, "no such file", "folder"),
            ("files:\n  - { path: /a, template: ../x }\n", 7, "invalid file name", "relative"),
            ("files:\n  - { path: /a, template: big }\n", 7, "256 KiB", "image"),
            ("files:\n  - { path: /a }\n", 7, "exactly one", "content"),
            ("files:\n  - { path: /a, content: x, on_change: none }\n", 7, "below /muster", "restart"),
            ("files:\n  - { path: /muster/a, content: x, on_change: reload }\n", 7, "no `reload`", "signal"),
            ("files:\n  - { path: /proc/a, content: x }\n", 7, "invalid path", "absolute"),
            ("reload: { signal: HUPP }\n", 6, "signal", "SIGHUP"),
        ] {
            let found = error(rest);
            let is_right = found.line == line && found.message.contains(message) && found.help.contains(help);
            assert!(is_right, "{rest}: {found:?}");
        }
    }

    #[test]
    fn a_file_is_named_as_the_spec_names_its_manifest() {
        assert_eq!(error("x: 1\n").at("./catalog/demo/").file, "./catalog/demo/manifest.yaml");
        assert_eq!(error("x: 1\n").at("catalog/demo.yaml").file, "catalog/demo.yaml");
    }
}
