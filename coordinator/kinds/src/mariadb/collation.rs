//! The keys `charset` and `collation` of `databases`. The server decides whether it has them.

use serde::Serialize;

use super::defaults_1::require_v2;
use crate::kind::defaults::Defaults;
use crate::kind::settings::Fields;

const NAME_LEN_MAX: usize = 64;

/// What a database is created with; the server's collation if both are absent.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Collation {
    #[serde(skip_serializing_if = "Option::is_none")]
    charset: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    collation: Option<String>,
}

impl Collation {
    /// Reads the keys of one entry of `databases`.
    pub fn read(database: &mut Fields<'_>, defaults: Defaults) -> Self {
        let mut name = |key: &'static str, example: &str| {
            require_v2(database, key, defaults);
            let help = format!("use a name in lower case, for example {example}");
            let name: String = database.get(key, &help)?;
            let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
            if !(1..=NAME_LEN_MAX).contains(&name.len()) || !name.chars().all(plain) {
                database.problem(key, format!("invalid {key} name"), help);
                return None;
            }
            // The server reports `utf8` under its full name.
            Some(match name.strip_prefix("utf8") {
                Some(rest) if rest.is_empty() || rest.starts_with('_') => format!("utf8mb3{rest}"),
                _ => name,
            })
        };
        let (charset, collation) = (name("charset", "utf8mb4"), name("collation", "utf8mb4_bin"));
        if let (Some(charset), Some(collation)) = (&charset, &collation)
            && collation.split('_').next() != Some(charset)
        {
            let message = format!("`{collation}` is not a collation of `{charset}`");
            database.problem("collation", message, "remove `charset`: the collation implies it");
        }
        Self { charset, collation }
    }
}
