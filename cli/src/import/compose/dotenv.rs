//! Parses `.env` and `env_file` files by Compose's rules.

use super::interpolate::{Interpolation, Variables};
use super::node::{Node, Value};
use crate::import::report::{Error, Origin};

/// The variables of a file, in order. A name without `=` has a null value. With `raw`, values are taken literally.
pub fn parse(
    text: &str,
    file: &Origin,
    raw: bool,
    outer: &mut Interpolation<'_>,
) -> Result<Vec<(String, Node)>, Error> {
    let (mut entries, mut earlier) = (Vec::new(), Variables::new());
    let (mut rest, mut line) = (text, 1);
    while !rest.is_empty() {
        let origin = Origin { line, ..file.clone() };
        let (assignment, after) = statement(rest, raw, &origin)?;
        line += rest[..rest.len() - after.len()].matches('\n').count();
        rest = after;
        let Some((name, written)) = assignment else { continue };
        outer.budget.spend((1, name.len()), &origin)?;
        let value = match written {
            Written::Nothing => Value::Null,
            Written::Literal(text) => Value::Scalar(text),
            Written::Template(text) => {
                let lookup = |name: &str| (outer.lookup)(name).or_else(|| earlier.get(name).cloned());
                let mut inner =
                    Interpolation { lookup: &lookup, required: outer.required, budget: outer.budget };
                Value::Scalar(inner.text(&text, &origin)?)
            }
        };
        if let Value::Scalar(text) = &value {
            earlier.insert(name.to_owned(), text.clone());
        }
        entries.push((name.to_owned(), Node::new(value, origin)));
    }
    Ok(entries)
}

enum Written {
    Nothing,
    Literal(String),
    Template(String),
}

type Statement<'a> = (Option<(&'a str, Written)>, &'a str);

/// The first assignment, blank line or comment of `text`, and what follows it.
fn statement<'a>(text: &'a str, raw: bool, origin: &Origin) -> Result<Statement<'a>, Error> {
    let text = text.trim_start_matches([' ', '\t']);
    let text = text.strip_prefix("export ").map_or(text, |rest| rest.trim_start_matches(' '));
    let (line, next) = text.split_once('\n').unwrap_or((text, ""));
    if line.trim().is_empty() || line.starts_with('#') {
        return Ok((None, next));
    }
    let end = line.find(['=', ':']);
    let name = line[..end.unwrap_or(line.len())].trim_end();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err(origin.error("invalid variable name", "write NAME=value, or start a comment with `#`"));
    }
    let Some(end) = end else { return Ok((Some((name, Written::Nothing)), next)) };
    let value = &line[end + 1..];
    if raw {
        return Ok((Some((name, Written::Literal(value.to_owned()))), next));
    }
    let from = text[end + 1..].trim_start_matches([' ', '\t']);
    let Some(quote) = from.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        let value = value.split_once(" #").map_or(value, |(value, _)| value);
        return Ok((Some((name, Written::Template(value.trim().to_owned()))), next));
    };
    let (value, after) = quoted(&from[1..], quote).ok_or_else(|| {
        origin.error(format!("the value of {name} has no closing quote"), format!("add {quote}"))
    })?;
    let (trailing, next) = after.split_once('\n').unwrap_or((after, ""));
    if !trailing.trim().is_empty() && !trailing.trim_start().starts_with('#') {
        return Err(origin.error(format!("text follows the quoted value of {name}"), "quote the whole value"));
    }
    let written = if quote == '"' { Written::Template(value) } else { Written::Literal(value) };
    Ok((Some((name, written)), next))
}

fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            c if c == quote => return Some((value, chars.as_str())),
            '\\' => match (quote, chars.next()?) {
                (_, c) if c == quote => value.push(c),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 't') => value.push('\t'),
                ('"', '\\') => value.push('\\'),
                ('"', '$') => value.push_str("$$"),
                (_, c) => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, Error> {
        let lookup = |name: &str| (name == "SHELL_WINS").then(|| "shell".to_owned());
        let (required, budget) = (&mut Default::default(), &mut Default::default());
        let outer = &mut Interpolation { lookup: &lookup, required, budget };
        let entries = parse(text, &Origin::named(".env"), false, outer)?;
        Ok(entries
            .iter()
            .map(|(name, node)| format!("{} {name}={}", node.origin.line, node.text()))
            .collect())
    }

    #[test]
    fn quotes_comments_and_references_follow_compose() {
        let text = "# note\n\nexport A = one # note\nB=a#b\nC='$A\\n'\nD=\"$A\\n\\$A \\\"q\\\"\" # note\n\
                    E=\"two\nlines\"\nSHELL_WINS=file\nF=${SHELL_WINS}\nG: yaml\nH\nI= # note\n";
        let expected = [
            "3 A=one",
            "4 B=a#b",
            "5 C=$A\\n",
            "6 D=one\n$A \"q\"",
            "7 E=two\nlines",
            "9 SHELL_WINS=file",
            "10 F=shell",
            "11 G=yaml",
            "12 H=",
            "13 I=",
        ];
        assert_eq!(read(text).unwrap(), expected);
    }

    #[test]
    fn errors_name_the_line_but_not_the_value() {
        for text in ["A=1\nB=\"hunter2\n", "A=1\nhunter2 and more\n", "A=1\nB='a'hunter2\n"] {
            let error = read(text).unwrap_err();
            assert_eq!(error.place, ".env:2");
            assert!(!error.message.contains("hunter2"));
        }
    }
}
