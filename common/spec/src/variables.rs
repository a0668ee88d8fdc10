//! Finds the shell-style variables that Compose expands and Muster leaves as they are.

use muster_model::spec::PlatformSpec;
use serde_json::Value;

use crate::limits::WORD_MAX;

/// Fields whose text is usually read by a shell, which does expand these forms.
const SCRIPTS: [&str; 4] = ["command", "entrypoint", "argv", "files"];
const OPERATORS: [&str; 8] = [":-", ":?", ":+", ":=", "-", "?", "+", "="];
/// The maximum number of fields that a plan warns of.
const WARNINGS_MAX: usize = 20;

/// The name and the operator of the first `${NAME:-default}` or similar form in a text.
pub(crate) fn first_unexpanded(text: &str) -> Option<(&str, &'static str)> {
    let closed = &text[..text.rfind('}')?];
    closed.split("${").skip(1).find_map(|rest| {
        let (name, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?);
        let operator = OPERATORS.into_iter().find(|operator| rest.starts_with(operator))?;
        let is_name = name.starts_with(|c: char| !c.is_ascii_digit()) && name.len() <= 2 * WORD_MAX;
        is_name.then_some((name, operator))
    })
}

/// A warning for each field outside commands and files that contains `${NAME:-default}`. The default is not
/// repeated, because it is often a password.
#[must_use]
pub fn unexpanded_variables(spec: &PlatformSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Ok(value) = serde_json::to_value(spec) {
        search(&value, &mut Vec::new(), &mut warnings);
    }
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.len() - WARNINGS_MAX;
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!("more fields contain a variable that is not expanded: {more}"));
    }
    warnings
}

fn search(value: &Value, path: &mut Vec<String>, warnings: &mut Vec<String>) {
    let below: Vec<(String, &Value)> = match value {
        Value::String(text) => {
            warnings.extend(first_unexpanded(text).map(|(name, operator)| {
                format!(
                    "{}: `${{{name}{operator}...}}` is not expanded and is used as literal text; write the value, \
                     or `${{{name}}}` to take it from the environment",
                    path.join(".")
                )
            }));
            return;
        }
        Value::Array(items) => {
            items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect()
        }
        Value::Object(map) => map.iter().map(|(key, item)| (key.clone(), item)).collect(),
        _ => return,
    };
    // In these mappings the keys are the operator's own names, not fields.
    let named = path.last().is_some_and(|last| ["services", "jobs", "env"].contains(&last.as_str()));
    for (key, item) in below.into_iter().filter(|(key, _)| named || !SCRIPTS.contains(&key.as_str())) {
        path.push(key);
        search(item, path, warnings);
        path.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_forms_with_an_operator_are_found() {
        for (text, found) in [
            ("${A:-1}", Some(("A", ":-"))),
            ("x ${A} ${DB_2-a b}", Some(("DB_2", "-"))),
            ("${A:?required}", Some(("A", ":?"))),
            ("${A:-${secret:key}}", Some(("A", ":-"))),
            ("${secret:my-key} ${uses:db.read-url}", None),
            ("${A} $B ${} ${:-x} ${1:-x} ${A:-open", None),
        ] {
            assert_eq!(first_unexpanded(text), found, "{text}");
        }
    }

    #[test]
    fn commands_and_files_are_exempt_and_the_default_is_not_shown() {
        let yaml = "muster: 1\nplatform: p\nservices:\n  files:\n    kind: app\n    command: [sh, -c, 'echo ${A:-1}']\n    \
            files: [{path: /a, content: '${B:-2}'}]\n    env: {C: '${C:-hunter2}'}\n    \
            jobs: {j: {command: ['${D:-4}'], env: ['E=${E-5}']}}\n";
        let warnings = unexpanded_variables(&crate::parse(yaml).unwrap().spec);
        let paths: Vec<&str> = warnings.iter().filter_map(|line| line.split(':').next()).collect();
        assert_eq!(paths, ["services.files.env.C", "services.files.jobs.j.env.E"]);
        assert!(warnings[0].contains("`${C:-...}`") && !warnings[0].contains("hunter2"), "{warnings:?}");
    }
}
