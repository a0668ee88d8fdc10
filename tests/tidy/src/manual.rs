//! Checks that links between pages, and page paths in source code, lead somewhere.

use std::collections::BTreeSet;
use std::path::Path;

/// The lines of a Markdown text that are outside code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let fence = line.trim_start().starts_with("```");
        in_code ^= fence;
        !in_code && !fence
    })
}

/// The anchors of a page's headings, as GitHub forms them.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose(text).filter(|(_, line)| line.starts_with('#'));
    let anchor = |heading: &str| {
        let kept = heading.trim_start_matches('#').trim().to_lowercase();
        kept.chars()
            .filter(|c| c.is_alphanumeric() || " -_".contains(*c))
            .collect::<String>()
            .replace(' ', "-")
    };
    headings.map(|(_, line)| anchor(line)).collect()
}

/// The relative links of a page that lead to no file or no heading.
#[must_use]
pub fn broken_links(page: &Path, text: &str) -> Vec<String> {
    let mut broken = Vec::new();
    for (number, line) in prose(text) {
        let targets =
            line.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(target, _)| target);
        for target in targets.filter(|target| !target.contains("://")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let path = page.with_file_name(file);
            let linked = || {
                if file.is_empty() {
                    text.to_owned()
                } else {
                    std::fs::read_to_string(&path).unwrap_or_default()
                }
            };
            if !(file.is_empty() || path.exists())
                || !(anchor.is_empty() || anchors(&linked()).contains(anchor))
            {
                broken.push(format!("{}:{number}: {target}", page.display()));
            }
        }
    }
    broken
}

/// The pages that a source text cites and that do not exist below `root`.
#[must_use]
pub fn missing_pages(root: &Path, text: &str) -> Vec<String> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || "/.-_".contains(c)));
    let pages = words.map(|word| word.trim_end_matches('.')).filter(|word| word.starts_with("docs/"));
    let is_missing =
        |page: &&str| Path::new(page).extension().is_some_and(|end| end == "md") && !root.join(page).exists();
    pages.filter(is_missing).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files;
    use crate::tests::root;

    #[test]
    fn every_link_leads_to_a_page_and_a_heading() {
        let pages = files(&root(), "md").unwrap();
        assert!(pages.len() > 40, "only {} pages found", pages.len());
        let broken: Vec<String> = pages
            .iter()
            .flat_map(|page| broken_links(page, &std::fs::read_to_string(page).unwrap()))
            .collect();
        assert!(broken.is_empty(), "{broken:#?}");
    }

    #[test]
    fn every_page_is_in_the_table_of_contents() {
        let docs = root().join("docs");
        let contents = std::fs::read_to_string(docs.join("README.md")).unwrap();
        // The site has a page only if it is the first link of a list item (see tests/manual).
        let listed: BTreeSet<&str> = contents
            .lines()
            .filter_map(|line| Some(line.strip_prefix("* [")?.split_once("](")?.1.split_once(')')?.0))
            .collect();
        let pages = files(&docs, "md").unwrap();
        let pages = pages.iter().map(|page| page.strip_prefix(&docs).unwrap().display().to_string());
        let unlisted: Vec<String> = pages
            .filter(|page| page != "README.md" && !page.contains("/adr/") && !listed.contains(page.as_str()))
            .collect();
        assert!(unlisted.is_empty(), "{unlisted:?}");
    }

    /// Skipped in a shallow clone.
    #[test]
    fn every_page_of_the_latest_release_exists_or_redirects() {
        let mut git = std::process::Command::new("git");
        let listing =
            git.current_dir(root()).args(["ls-tree", "-r", "--name-only", "8baed2e3:docs"]).output().unwrap();
        if !listing.status.success() {
            return println!("SKIPPED: the pages of the latest release: this clone lacks its commit");
        }
        let (docs, listing) = (root().join("docs"), String::from_utf8(listing.stdout).unwrap());
        let site = std::fs::read_to_string(docs.join("site/book.toml")).unwrap();
        let removed = listing
            .lines()
            .filter(|page| !docs.join(page).exists())
            .filter_map(|page| page.strip_suffix(".md"));
        for page in removed {
            let target = site.lines().find_map(|line| line.strip_prefix(&format!("\"/{page}.html\" = ")));
            let target = target.unwrap_or_else(|| panic!("add a redirect for {page} to docs/site/book.toml"));
            let link = format!("[]({})", target.trim_matches('"').replace(".html", ".md"));
            assert_eq!(broken_links(&docs.join(page), &link), [""; 0]);
        }
    }

    #[test]
    fn messages_and_comments_cite_pages_that_exist() {
        let sources =
            ["rs", "yaml", "toml", "service"].into_iter().flat_map(|end| files(&root(), end).unwrap());
        let missing = sources.flat_map(|path| {
            let pages = missing_pages(&root(), &std::fs::read_to_string(&path).unwrap_or_default());
            pages.into_iter().map(move |page| format!("{}: {page}", path.display()))
        });
        assert_eq!(missing.collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn broken_links_are_found() {
        let text = "# A `b`, c\n[1](#a-b-c) [2](#d) [3](LICENSE) [4](none.md)\n```\n[5](none.md)\n```\n";
        let broken = broken_links(&root().join("page.md"), text);
        assert!(
            matches!(&broken[..], [two, four] if two.ends_with(":2: #d") && four.ends_with(":2: none.md")),
            "{broken:?}"
        );
        assert_eq!(missing_pages(&root(), &["see docs", "none.md."].join("/")).len(), 1);
    }
}
