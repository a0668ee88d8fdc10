//! The settings of a database whose data is replaced from another one's backups: `copy_of`, `refresh` and `mask`.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};

use super::Problem;
use super::prerequisites::schedule_problem;
use super::settings::Fields;

/// The setting that names the original.
pub const KEY: &str = "copy_of";
/// All three settings.
pub const KEYS: [&str; 3] = [KEY, "refresh", "mask"];
/// The size of all scripts as JSON. An order is one argument of a process.
const MASK_BYTES_MAX: usize = 32 * 1024;

/// Those settings.
#[derive(Debug, Clone)]
pub struct CloneSettings {
    /// The service whose backups are restored.
    pub original: Name,
    /// A cron expression, in the time zone of the backups.
    pub refresh: Option<String>,
    /// SQL scripts by database.
    pub mask: BTreeMap<String, String>,
}

impl CloneSettings {
    /// Absent unless the service is a clone.
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> Option<&Self> {
        spec.settings.get(KEY)?;
        spec.settings.parsed(|| Self::read(&mut Fields::new(&spec.settings))).as_ref()
    }

    /// Checks what does not depend on other services.
    pub fn read(fields: &mut Fields<'_>) -> Option<Self> {
        let original = fields.get(KEY, "write the name of the service whose backups replace this one's data");
        let refresh: Option<String> =
            fields.get("refresh", "write a cron expression, such as \"0 4 * * *\", or daily");
        let refresh = refresh.map(|text| {
            if text.chars().all(char::is_alphabetic) { format!("@{}", text.to_lowercase()) } else { text }
        });
        let mask: BTreeMap<String, String> =
            fields.get("mask", "write a mapping of database names to SQL scripts").unwrap_or_default();
        if let Some(Problem { message, help, .. }) = refresh.as_deref().and_then(schedule_problem) {
            fields.problem("refresh", message, help);
        }
        if serde_json::json!(mask).to_string().len() > MASK_BYTES_MAX {
            fields.problem("mask", "the scripts exceed 32 KiB", "call a procedure of the database instead");
        } else if mask.keys().any(|database| database.contains(char::is_whitespace)) {
            // A bare statement with `=` is read as NAME=value.
            fields.problem(
                "mask",
                "a script needs the name of its database",
                "write `mask: { DATABASE: \"UPDATE ...\" }`",
            );
        } else if fields.has("mask")
            && (mask.is_empty() || mask.values().any(|script| script.trim().is_empty()))
        {
            fields.problem(
                "mask",
                "an empty script would mask nothing",
                "write the statements, or remove it",
            );
        }
        if let Some((database, _)) = mask.iter().find(|(_, script)| is_folded_into_comment(script)) {
            fields.problem(
                &format!("mask.{database}"),
                "the script is one line, and a `--` comment disables the statements after it",
                "write it with `|` instead of `>`, which joins the lines",
            );
        }
        if let Some(key) = KEYS.into_iter().find(|key| fields.has(key) && !fields.has(KEY)) {
            fields.problem(
                key,
                format!("`{key}` applies only to a clone"),
                "move it to the service that has `copy_of`",
            );
        }
        Some(Self { original: original?, refresh, mask })
    }
}

/// Whether a script of one line has a statement inside a comment.
fn is_folded_into_comment(script: &str) -> bool {
    let line = script.trim().to_lowercase();
    let is_unquoted =
        |at: &usize| ['\'', '"'].iter().all(|quote| line[..*at].matches(*quote).count().is_multiple_of(2));
    let Some(start) = line.match_indices("--").map(|(at, _)| at).find(is_unquoted) else { return false };
    let has = |words: &str| line[start..].contains(words);
    let has_statement =
        has("update ") && has(" set ") || ["delete from ", "truncate ", "drop table "].into_iter().any(has);
    !line.contains('\n') && (start == 0 || has_statement)
}

/// Checks the original. A different version is not an error, because a major upgrade changes one service at a time.
pub fn validate(name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Option<Problem> {
    let original = &CloneSettings::of(spec)?.original;
    let (message, help) =
        match platform.services.get(original).filter(|it| it.kind == spec.kind && original != name) {
            None => (format!("`{original}` is not another {} service", spec.kind), "name one of this spec"),
            Some(it) if !it.is_backed_up() => (
                format!("`{original}` has no backups"),
                "add `backup:` at the top level, and enable it for that service",
            ),
            Some(_) => return None,
        };
    Some(Problem::new(KEY, message, help))
}

/// # Errors
/// A service with data of its own would become a clone, for example through a misplaced line.
pub fn may_become(name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Result<(), Problem> {
    if CloneSettings::of(written).is_some() && CloneSettings::of(present).is_none() {
        let message = format!("`{name}` cannot become a clone: a refresh would delete its data");
        return Err(Problem::new(KEY, message, "declare `copy_of` in a new service"));
    }
    Ok(())
}

/// An earlier spec that is a clone only if the present one is too, and then with the present schedule and mask.
#[must_use]
pub fn carried_over(mut earlier: ServiceSpec, present: &ServiceSpec) -> ServiceSpec {
    let was_clone = earlier.settings.contains_key(KEY);
    for key in KEYS {
        match present.settings.get(key).filter(|_| was_clone) {
            Some(value) => earlier.settings.insert(key.to_owned(), value.clone()),
            None => earlier.settings.remove(key),
        };
    }
    earlier
}

/// What `plan` says about a clone.
#[must_use]
pub fn remark(name: &Name, spec: &ServiceSpec) -> Option<String> {
    let CloneSettings { original, mask, .. } = CloneSettings::of(spec)?;
    let how = if mask.is_empty() { "an unmasked" } else { "a masked" };
    Some(format!(
        "{name}: `muster restore {original} --into {name}` replaces its data with {how} copy of {original}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_that_swallows_statements_is_recognized() {
        for folded in ["-- emails CALL mask();\n", "TRUNCATE logs; -- emails UPDATE people SET email = id;"] {
            assert!(is_folded_into_comment(folded), "{folded}");
        }
        let intended = [
            "-- emails\nUPDATE people SET email = id;\n",
            "UPDATE people SET email = id; -- update this when needed",
            "UPDATE people SET phone = '--'; DELETE FROM logs",
        ];
        assert!(!intended.into_iter().any(is_folded_into_comment));
    }
}
