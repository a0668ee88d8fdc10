//! Environment variables. The YAML layer has already turned lists, numbers and booleans into a mapping of strings.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::app::references::has_reference;
use crate::kind::settings::Fields;

const ENV_MAX: usize = 256;
const VALUE_LEN_MAX: usize = 32 * 1024;

pub fn read_env(fields: &mut Fields<'_>) -> BTreeMap<String, String> {
    let help = "write a mapping of names to values, or a list of NAME=value";
    let env: BTreeMap<String, String> = fields.get("env", help).unwrap_or_default();
    if env.len() > ENV_MAX {
        fields.problem("env", format!("more than {ENV_MAX} variables"), "use `files:` instead");
        return BTreeMap::new();
    }
    for (name, value) in &env {
        let path = path_of(name);
        let word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
        if name.is_empty()
            || name.len() > 128
            || !name.chars().all(word)
            || name.starts_with(|c: char| c.is_ascii_digit())
        {
            fields.problem(&path, "invalid variable name", "use letters, digits, `_` and `.`");
        } else if holds_secret(name) && !value.is_empty() && !is_boolean(value) && !has_reference(value) {
            fields.problem(
                &path,
                "a literal secret is not allowed in the environment, which `docker inspect` shows",
                "write `${uses:SERVICE.password}`, or `${secret:NAME}` with an entry in the top-level `secrets`",
            );
        }
        if value.len() > VALUE_LEN_MAX || value.contains('\0') {
            fields.problem(&path, "invalid value", "write a string without NUL, at most 32 KiB");
        }
    }
    env
}

/// The path of a variable in error messages.
pub fn path_of(name: &str) -> String {
    format!("env.{}", name.chars().take(80).collect::<String>())
}

/// The setting `env` as a mapping; empty if it is none.
pub fn normalized(env: &Value) -> Map<String, Value> {
    env.as_object().cloned().unwrap_or_default()
}

/// A switch such as `ALLOW_EMPTY_PASSWORD=yes` holds no secret.
pub fn is_boolean(value: &str) -> bool {
    ["true", "false", "yes", "no"].contains(&value.to_ascii_lowercase().as_str())
}

/// Whether a variable's name suggests a secret value. A `..._FILE` variable holds only a path.
pub fn holds_secret(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    ["PASSWORD", "PASSWD", "SECRET", "TOKEN", "PRIVATE_KEY", "API_KEY", "ACCESS_KEY", "SECRET_KEY"]
        .iter()
        .any(|ending| name.ends_with(ending))
}
