//! Checks that `tests/README.md` has one row for each entry of its folder.

use std::collections::BTreeSet;

/// The names that start a row of a table, in backticks.
#[must_use]
pub fn listed(page: &str) -> BTreeSet<String> {
    page.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::root;

    #[test]
    fn the_readme_of_the_tests_lists_every_entry() {
        let folder = root().join("tests");
        let listed = listed(&std::fs::read_to_string(folder.join("README.md")).unwrap());
        let entries: BTreeSet<String> = std::fs::read_dir(&folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name != "README.md" && !name.starts_with('.'))
            .collect();
        let differing: Vec<&String> = entries.symmetric_difference(&listed).collect();
        assert!(differing.is_empty(), "in only one of tests/ and tests/README.md: {differing:?}");
    }
}
