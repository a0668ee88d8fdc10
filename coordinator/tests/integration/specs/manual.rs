//! Every example spec in the manual is valid.

use std::path::{Path, PathBuf};

use muster_core::spec::validate::validate_spec;

fn pages(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| pages(&entry.path())).collect(),
        Err(_) if path.extension().is_some_and(|end| end == "md") => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

/// A YAML block as a complete spec; absent if it is a fragment or a drill.
fn spec_of(block: &str) -> Option<String> {
    let first = block.lines().find(|line| !line.trim().is_empty() && !line.starts_with('#'))?;
    match first.split(':').next()? {
        "muster" if block.contains("\nplatform:") => Some(block.to_owned()),
        "services" | "backup" | "images" | "networks" | "secrets" => {
            Some(format!("muster: 1\nplatform: shop\n{block}"))
        }
        _ => None,
    }
}

#[test]
fn every_example_spec_is_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (mut checked, mut invalid) = (0, Vec::new());
    for page in pages(&root.join("docs")).into_iter().chain([root.join("README.md")]) {
        let text = std::fs::read_to_string(&page).expect("a readable page");
        let blocks = text.split("\n```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
        for spec in blocks.filter_map(spec_of) {
            checked += 1;
            let errors = validate_spec(&spec).err().unwrap_or_default();
            invalid.extend(
                errors.iter().map(|error| format!("{}: {}: {}", page.display(), error.path, error.message)),
            );
        }
    }
    assert!(checked >= 10, "only {checked} examples were found");
    assert!(invalid.is_empty(), "{invalid:#?}");
}
