//! Compose's variable interpolation. A variable without a value leaves a mark instead of stopping the import.

use std::collections::{BTreeMap, BTreeSet};

use super::input::{Budget, FILE_LEN_MAX};
use super::node::{Node, Value};
use crate::import::marks;
use crate::import::report::{Error, Origin};

const DEPTH_MAX: usize = 32;

pub type Variables = BTreeMap<String, String>;

pub struct Interpolation<'a> {
    pub lookup: &'a dyn Fn(&str) -> Option<String>,
    /// Receives the variables that `${NAME:?}` demands in vain.
    pub required: &'a mut BTreeSet<String>,
    pub budget: &'a mut Budget,
}

impl Interpolation<'_> {
    /// Expands every scalar of a tree. Keys stay as they are.
    pub fn tree(&mut self, node: &mut Node) -> Result<(), Error> {
        match &mut node.value {
            Value::Scalar(text) if text.contains('$') => *text = self.text(text, &node.origin)?,
            Value::List(items) => items.iter_mut().try_for_each(|item| self.tree(item))?,
            Value::Map(entries) => entries.iter_mut().try_for_each(|(_, value)| self.tree(value))?,
            _ => {}
        }
        Ok(())
    }

    pub fn text(&mut self, text: &str, origin: &Origin) -> Result<String, Error> {
        let help = "write `${NAME}` or `${NAME:-default}`, and `$$` for a literal `$`";
        let expanded = self.expand(text, 0).map_err(|message| origin.error(message, help))?;
        self.budget.spend((0, expanded.len()), origin)?;
        Ok(expanded)
    }

    fn expand(&mut self, text: &str, depth: usize) -> Result<String, &'static str> {
        if depth > DEPTH_MAX {
            return Err("variables are nested too deeply");
        }
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('$') {
            result.push_str(before);
            let name = leading_name(after);
            if let Some(inner) = after.strip_prefix('{') {
                let end = closing_brace(inner).ok_or("`${` has no closing `}`")?;
                result.push_str(&self.braced(&inner[..end], depth)?);
                rest = &inner[end + 1..];
            } else if name.is_empty() {
                result.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            } else {
                result.push_str(&(self.lookup)(name).unwrap_or_else(|| marks::unset(name)));
                rest = &after[name.len()..];
            }
            if result.len() > FILE_LEN_MAX {
                return Err("the value expands to more than 1 MiB");
            }
        }
        Ok(result + rest)
    }

    fn braced(&mut self, inner: &str, depth: usize) -> Result<String, &'static str> {
        let name = leading_name(inner);
        if name.is_empty() {
            return Err("`${` is not followed by a variable name");
        }
        let (value, modifier) = ((self.lookup)(name), &inner[name.len()..]);
        if modifier.is_empty() {
            return Ok(value.unwrap_or_else(|| marks::unset(name)));
        }
        // With a colon, an empty value counts as none.
        let (value, modifier) = match modifier.strip_prefix(':') {
            Some(rest) => (value.filter(|value| !marks::plain(value).is_empty()), rest),
            None => (value, modifier),
        };
        match (modifier.split_at_checked(1), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => self.expand(other, depth + 1),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", _)), None) => {
                self.required.insert(name.to_owned());
                Ok(marks::unset(name))
            }
            _ => Err("unknown form of `${...}`"),
        }
    }
}

fn leading_name(text: &str) -> &str {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return "";
    }
    &text[..text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())]
}

/// A default can contain braces of its own. If they are not balanced, the last `}` closes it.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0_usize;
    for (at, c) in text.char_indices() {
        match c {
            '{' => open += 1,
            '}' if open == 0 => return Some(at),
            '}' => open -= 1,
            _ => {}
        }
    }
    text.rfind('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Result<String, Error> {
        let known = [("SET", "a$b"), ("EMPTY", "")];
        let lookup = |name: &str| known.iter().find(|one| one.0 == name).map(|one| one.1.to_owned());
        Interpolation { lookup: &lookup, required: &mut BTreeSet::new(), budget: &mut Budget::default() }
            .text(text, &Origin::default())
    }

    #[test]
    fn every_form_is_expanded() {
        for (text, expected) in [
            ("$SET/${SET}", "a$b/a$b"),
            ("${EMPTY:-x}|${EMPTY-x}|${GONE-x}", "x||x"),
            ("${EMPTY:+x}|${EMPTY+x}|${GONE+x}|${SET:+<${SET}>}", "|x||<a$b>"),
            ("${GONE:-${ALSO:-{\"a\":1}}}", "{\"a\":1}"),
            ("${SET:?no}${EMPTY?no}", "a$b"),
            ("$$SET $${SET} $1 5$ $(id)", "$SET ${SET} $1 5$ $(id)"),
        ] {
            assert_eq!(expand(text).unwrap(), expected, "{text}");
        }
        assert_eq!(expand("${EMPTY:?no}$GONE").unwrap(), marks::unset("EMPTY") + &marks::unset("GONE"));
    }

    #[test]
    fn malformed_forms_are_errors() {
        let deep = format!("{}{}", "${A:-".repeat(40), "}".repeat(40));
        for text in ["${SET", "${}", "${SET:é}", "${SET/a/b}", "${secret:x}", &deep] {
            assert!(expand(text).is_err(), "{text}");
        }
    }
}
