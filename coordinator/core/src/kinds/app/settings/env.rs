//! Environment variables.

use std::collections::BTreeMap;

use super::ENV_MAX;
use crate::kind::settings::Fields;

pub fn read_env(fields: &mut Fields<'_>) -> BTreeMap<String, String> {
    let help = "write a mapping of names to strings; quote numbers and true/false";
    let env: BTreeMap<String, String> = fields.get("env", help).unwrap_or_default();
    if env.len() > ENV_MAX {
        fields.problem("env", format!("more than {ENV_MAX} variables"), "use `files:` instead");
        return BTreeMap::new();
    }
    for (name, value) in &env {
        let short: String = name.chars().take(80).collect();
        let path = format!("env.{short}");
        let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if name.is_empty()
            || name.len() > 128
            || !name.chars().all(word)
            || name.starts_with(|c: char| c.is_ascii_digit())
        {
            fields.problem(&path, "invalid variable name", "use A-Z, 0-9 and `_`");
        } else if holds_secret(name) && !value.is_empty() {
            fields.problem(
                &path,
                "secrets are not allowed in the environment, which `docker inspect` shows",
                "read the connection string from a file that `uses:` creates, and name the file here (..._FILE)",
            );
        }
        if value.len() > 32 * 1024 || value.contains('\0') || value.contains("${secret:") {
            fields.problem(&path, "invalid value", "write a string without `${secret:`, at most 32 KiB");
        }
    }
    env
}

/// Whether a variable of this name is there to hold a secret itself (`..._FILE` names a file with it).
pub fn holds_secret(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    ["PASSWORD", "PASSWD", "SECRET", "TOKEN", "PRIVATE_KEY", "API_KEY", "ACCESS_KEY", "SECRET_KEY"]
        .iter()
        .any(|ending| name.ends_with(ending))
}
