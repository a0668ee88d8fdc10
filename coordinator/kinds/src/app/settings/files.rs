//! Files with a given content, and files that hold a declared secret.

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;

use super::paths::{Mounts, PATH_HELP};
use super::{LIST_MAX, mapping};
use crate::app::references::undeclared;
use crate::kind::settings::Fields;

const CONTENT_LEN_MAX: usize = 256 * 1024;
/// Readable by every user in the container, because many entrypoints switch users.
const DEFAULT_MODE: u32 = 0o444;
const SECRETS_DIR: &str = "/run/secrets";

#[derive(Debug, Clone)]
pub struct AppFile {
    pub path: String,
    /// May contain references.
    pub content: String,
    pub mode: u32,
}

pub fn read_files(
    fields: &mut Fields<'_>,
    mounts: &mut Mounts,
    check: impl Fn(&mut Fields<'_>, &str, &str),
) -> Vec<AppFile> {
    fields.list("files", LIST_MAX, "write a list of {path, content, mode}", |file| {
        let path: String = file.required("path", PATH_HELP)?;
        mounts.take(file, "path", &path);
        let content: String = file.required("content", "write the file's content").unwrap_or_default();
        if content.len() > CONTENT_LEN_MAX {
            file.problem("content", "longer than 256 KiB", "put it into the image or a volume");
        } else {
            check(file, "content", &content);
        }
        Some(AppFile { path, content, mode: read_mode(file) })
    })
}

/// The setting `secrets`, as files whose content is one reference.
pub fn read_secrets(
    fields: &mut Fields<'_>,
    mounts: &mut Mounts,
    platform: Option<&PlatformSpec>,
) -> Vec<AppFile> {
    let help = "write a list of secret names, or of {source, target, mode}";
    let expand = |name: &serde_json::Value| Ok(mapping([("source", name.clone())]));
    fields.short_list("secrets", LIST_MAX, help, expand, |secret| {
        let source: Name =
            secret.required("source", "write the name of an entry in the top-level `secrets`")?;
        if let Some(mistake) = platform.and_then(|platform| undeclared(&source, platform)) {
            secret.problem("source", mistake.message, mistake.help);
        }
        let target: Option<String> =
            secret.get("target", "write an absolute path, or a file name in /run/secrets");
        let key = if target.is_some() { "target" } else { "source" };
        let target = target.unwrap_or_else(|| source.to_string());
        let path = if target.starts_with('/') { target } else { format!("{SECRETS_DIR}/{target}") };
        mounts.take(secret, key, &path);
        Some(AppFile { path, content: format!("${{secret:{source}}}"), mode: read_mode(secret) })
    })
}

fn read_mode(fields: &mut Fields<'_>) -> u32 {
    let help = "write octal digits, for example 0644";
    let Some(digits) = fields.get::<String>("mode", help) else { return DEFAULT_MODE };
    u32::from_str_radix(&digits, 8).ok().filter(|mode| *mode <= 0o777).unwrap_or_else(|| {
        fields.problem("mode", "invalid file mode", help);
        DEFAULT_MODE
    })
}
