//! Paths in the container.

use std::collections::BTreeSet;

use crate::kind::settings::Fields;

pub const PATH_HELP: &str =
    "write an absolute path of a-z, 0-9, `.`, `_`, `-`, for example /etc/app/app.conf";

/// The paths at which something is mounted.
#[derive(Default)]
pub struct Mounts(BTreeSet<String>);

impl Mounts {
    /// Checks the path in the field `key`, and reserves it.
    pub fn take(&mut self, fields: &mut Fields<'_>, key: &str, path: &str) {
        let below =
            |dir: &str| path.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        let wrong = syntax_problem(path)
            .or_else(|| {
                ["/proc", "/sys", "/dev"]
                    .into_iter()
                    .any(below)
                    .then_some("the path is reserved by the system")
            })
            .or_else(|| below("/muster").then_some("the path is reserved by Muster"))
            .or_else(|| (!self.0.insert(path.to_owned())).then_some("the path is listed twice"));
        if let Some(wrong) = wrong {
            let help = if path == "/dev/shm" { "set its size with `shm_size`" } else { PATH_HELP };
            fields.problem(key, wrong, help);
        }
    }
}

/// What is wrong with a path, whatever it is used for.
pub fn syntax_problem(path: &str) -> Option<&'static str> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/+@".contains(c);
    let step = |part: &str| part.is_empty() || part == "." || part == "..";
    if !path.starts_with('/') || path.len() > 255 || path.len() < 2 {
        return Some("not an absolute path");
    }
    if path[1..].split('/').any(step) {
        return Some("the path must not contain `..`, `.` or empty components");
    }
    (!path.chars().all(plain)).then_some("the path contains an invalid character")
}

/// The path without the trailing slash that Compose tolerates.
pub fn trimmed(path: &str) -> &str {
    path.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(path)
}
