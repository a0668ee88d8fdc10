//! Finds nonstandard phrases in Rust comments and in Markdown. Code in backticks is exempt.

/// Each phrase, and the standard term for it. Words that also have a technical meaning do not belong here.
pub const PHRASES: &[(&str, &str)] = &[
    ("anew", "again, re-create"),
    ("for good", "permanently"),
    ("for ever", "indefinitely"),
    ("operator's word", "confirmation"),
    ("mend", "repair"),
    ("mends", "repairs"),
    ("mended", "repaired"),
    ("put right", "repair"),
    ("is dark", "is unreachable"),
    ("goes dark", "becomes unreachable"),
    ("shut out", "fence off"),
    ("turned away", "rejected"),
    ("stands still", "is frozen"),
    ("leading role", "primary role"),
    ("keepsake", "recovery copy"),
];

/// The phrases in the full-line comments of a Rust file.
#[must_use]
pub fn in_comments(name: &str, source: &str) -> Vec<String> {
    let comments = source.lines().map(|line| line.trim_start().strip_prefix("//").unwrap_or_default());
    let lines: Vec<&str> = comments.map(|comment| comment.trim_start_matches(['/', '!'])).collect();
    in_markdown(name, &lines.join("\n"))
}

/// The phrases in a Markdown text. A phrase that spans two lines is not found.
#[must_use]
pub fn in_markdown(name: &str, text: &str) -> Vec<String> {
    let (mut in_block, mut in_span) = (false, false);
    let mut found = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        let is_fence = line.starts_with("```");
        in_block ^= is_fence;
        if in_block || is_fence || line.is_empty() {
            in_span = false;
            continue;
        }
        for prose in line.split('`').skip(usize::from(in_span)).step_by(2).map(words) {
            for (phrase, term) in PHRASES {
                if prose.contains(&format!(" {phrase} ")) {
                    found.push(format!("{name}:{}: \"{phrase}\"; write: {term}", index + 1));
                }
            }
        }
        in_span ^= line.matches('`').count() % 2 == 1;
    }
    found
}

/// The words in lower case, each between spaces. Inner punctuation stays, so that paths and identifiers do not match.
fn words(text: &str) -> String {
    let words: Vec<&str> =
        text.split_whitespace().map(|word| word.trim_matches(|c: char| !c.is_alphanumeric())).collect();
    format!(" {} ", words.join(" ").to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files;
    use crate::tests::root;

    fn assert_standard(extension: &str, check: fn(&str, &str) -> Vec<String>) {
        let root = root();
        let mut found = Vec::new();
        for path in files(&root, extension).unwrap() {
            let name = path.strip_prefix(&root).unwrap().display().to_string();
            found.extend(check(&name, &std::fs::read_to_string(&path).unwrap()));
        }
        assert!(found.is_empty(), "{}", found.join("\n"));
    }

    #[test]
    fn comments_use_standard_terms() {
        assert_standard("rs", in_comments);
    }

    #[test]
    fn pages_use_standard_terms() {
        assert_standard("md", in_markdown);
    }

    #[test]
    fn only_whole_phrases_outside_code_are_found() {
        let page = "`anew` amended etcd/anew.rs\n```\nanew\n```\n`made\nanew` is gone *For good*.\n";
        assert_eq!(in_markdown("a.md", page), ["a.md:6: \"for good\"; write: permanently"]);
        let source = "let anew = 1;\n    /// It is mended.\n";
        assert_eq!(in_comments("a.rs", source), ["a.rs:2: \"mended\"; write: repaired"]);
    }
}
