//! Files and volumes.

use std::collections::BTreeSet;

use muster_model::ids::Name;

use super::{AppFile, AppVolume, CONTENT_LEN_MAX, LIST_MAX};
use crate::kind::settings::Fields;

/// What is wrong with a path in the container, if anything.
pub fn path_problem(path: &str, taken: &mut BTreeSet<String>) -> Option<String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/+@".contains(c);
    let step = |part: &str| part.is_empty() || part == "." || part == "..";
    if !path.starts_with('/') || path.len() > 255 || path.len() < 2 {
        return Some("not an absolute path".to_owned());
    }
    if path[1..].split('/').any(step) {
        return Some("the path must not contain `..`, `.` or empty components".to_owned());
    }
    if !path.chars().all(plain) {
        return Some("the path contains an invalid character".to_owned());
    }
    let below = |dir: &&str| path == *dir || path.starts_with(&format!("{dir}/"));
    if ["/proc", "/sys", "/dev"].iter().any(below) {
        return Some("the path is reserved by the system".to_owned());
    }
    if below(&"/muster") {
        return Some("the path is reserved by Muster".to_owned());
    }
    (!taken.insert(path.to_owned())).then(|| "the path is listed twice".to_owned())
}

pub const PATH_HELP: &str = "write an absolute path of a-z, 0-9, `.`, `_`, `-`, for example /etc/app/app.conf";

pub fn read_files(fields: &mut Fields<'_>, taken: &mut BTreeSet<String>) -> Vec<AppFile> {
    fields.list("files", LIST_MAX, "write a list of {path, content, mode}", |file| {
        let path: String = file.required("path", PATH_HELP)?;
        if let Some(wrong) = path_problem(&path, taken) {
            file.problem("path", wrong, PATH_HELP);
        }
        let content: String = file.required("content", "write the file's content").unwrap_or_default();
        if content.len() > CONTENT_LEN_MAX {
            file.problem("content", "longer than 256 KiB", "put it into the image or a volume");
        }
        if content.contains("${secret:") {
            file.problem(
                "content",
                "a file cannot refer to a secret directly",
                "use `uses:`, which creates files with the credentials",
            );
        }
        let help = "write octal digits in quotes, for example \"0644\"";
        let digits: Option<String> = file.get("mode", help);
        let mode = match digits.as_deref().map(|digits| u32::from_str_radix(digits, 8)) {
            None => 0o444,
            Some(Ok(mode)) if mode <= 0o777 => mode,
            Some(_) => {
                file.problem("mode", "invalid file mode", help);
                0o444
            }
        };
        Some(AppFile { path, content, mode })
    })
}

pub fn read_volumes(fields: &mut Fields<'_>, taken: &mut BTreeSet<String>) -> Vec<AppVolume> {
    let mut names = BTreeSet::new();
    fields.list("volumes", 16, "write a list of {name, path}", |volume| {
        let name: Name = volume.required("name", "write a name, for example data")?;
        let path: String = volume.required("path", PATH_HELP)?;
        if let Some(wrong) = path_problem(&path, taken) {
            volume.problem("path", wrong, PATH_HELP);
        }
        if !names.insert(name.clone()) {
            volume.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        Some(AppVolume { name, path })
    })
}
