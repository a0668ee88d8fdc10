//! Design rules: the direction of imports in the core, the coordinator, the agent and the CLI, and unique reason codes.

use std::collections::BTreeMap;

/// The modules of `muster-state`. Each may import only those before it.
pub const STATE_LAYERS: &[&str] = &["model", "state", "apply"];

/// The modules of `muster-core`. Each may import only those before it.
pub const CORE_LAYERS: &[&str] = &[
    "facts",
    "observe",
    "placement",
    "images",
    "plan",
    "reconcile",
    "recovery",
    "spec",
    "describe",
    "updates",
    "status",
    "review",
    "problems",
    "report",
];

/// The modules of `muster-coordinator`. Each may import only those before it.
pub const COORDINATOR_LAYERS: &[&str] = &[
    "data_dir",
    "cluster",
    "pki",
    "secrets",
    "entry",
    "shared",
    "status",
    "snapshots",
    "notify",
    "telemetry",
    "leader",
    "rpc",
    "lifecycle",
];

/// The modules of `muster-agent`. Each may import only those before it.
pub const AGENT_LAYERS: &[&str] = &[
    "container",
    "storage",
    "state",
    "decide",
    "shared",
    "network",
    "probes",
    "faults",
    "images",
    "copies",
    "telemetry",
    "reconcile",
    "control",
    "doctor",
    "lifecycle",
];

/// The modules of `muster-cli`. Each may import only those before it.
pub const CLI_LAYERS: &[&str] = &[
    "age",
    "instant",
    "interrupt",
    "terminal",
    "output",
    "exit",
    "console",
    "ask",
    "progress",
    "shell",
    "elf",
    "installed",
    "archive",
    "rdb",
    "spec_file",
    "drills",
    "import",
    "ssh",
    "setup",
    "contexts",
    "client",
    "trace",
    "pages",
    "wait",
    "images",
    "args",
    "manifests",
    "profiles",
    "app",
    "provision",
    "commands",
];

/// The code of a file before its test module, without comments. Empty for a file of tests.
#[must_use]
pub fn product_code(path: &str, text: &str) -> String {
    let helpers = ["golden.rs", "examples.rs", "injection.rs", "properties.rs"];
    if path.contains("tests/")
        || path.ends_with("tests.rs")
        || helpers.iter().any(|name| path.ends_with(name))
    {
        return String::new();
    }
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// Imports against the order of `layers` in a file whose path is relative to its crate's `src`.
#[must_use]
pub fn upward_imports(layers: &[&str], path: &str, code: &str) -> Vec<String> {
    let layer = |name: &str| layers.iter().position(|layer| *layer == name);
    // A file directly in `src` is checked if it is a listed layer.
    let top_level =
        path.strip_suffix(".rs").filter(|name| layers.contains(name)).map(|name| (name, "mod.rs"));
    let Some((module, below)) = path.split_once('/').or(top_level) else { return Vec::new() };
    let Some(own) = layer(module) else { return vec![format!("{path}: `{module}` is not a listed layer")] };
    let depth = 1 + below.matches('/').count() + usize::from(!below.ends_with("mod.rs"));
    let roots = ["crate::".to_owned(), "super::".repeat(depth)];
    let paths = roots.iter().flat_map(|root| code.split(root.as_str()).skip(1));
    let is_boundary = |c: char| !c.is_alphanumeric() && c != '_';
    let imported = paths.flat_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap_or(group).split(',').collect(),
        None => vec![rest],
    });
    let names = imported.filter_map(|item| item.trim_start().split(is_boundary).next());
    names.filter(|name| layer(name) > Some(own)).map(|name| format!("{path} imports `{name}`")).collect()
}

/// The codes that `reasons!` declares in this code.
pub fn reason_codes(code: &str) -> impl Iterator<Item = &str> {
    code.lines().filter_map(|line| Some(line.trim_start().strip_prefix('"')?.split_once("\" fn ")?.0))
}

/// Codes that are declared more than once, or are not in kebab case.
#[must_use]
pub fn bad_codes<'a>(codes: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut counts = BTreeMap::new();
    codes.for_each(|code| *counts.entry(code).or_insert(0) += 1);
    let is_kebab =
        |code: &str| code.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    counts.into_iter().filter(|(code, count)| *count > 1 || !is_kebab(code)).map(|(code, _)| code).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::root;

    /// Path relative to `folder`, and product code, of each file below it.
    fn product(folder: &str) -> Vec<(String, String)> {
        let folder = root().join(folder);
        let read = |file: std::path::PathBuf| {
            let path = file.strip_prefix(&folder).unwrap().display().to_string();
            let code = product_code(&path, &std::fs::read_to_string(&file).unwrap());
            (path, code)
        };
        crate::sources(&folder).unwrap().into_iter().map(read).filter(|(_, code)| !code.is_empty()).collect()
    }

    fn assert_layered(folder: &str, layers: &[&str]) {
        let files = product(folder);
        assert!(files.len() > layers.len());
        let wrong: Vec<String> =
            files.iter().flat_map(|(path, code)| upward_imports(layers, path, code)).collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    /// Also requires a layer for each file directly in `folder`.
    fn assert_fully_layered(folder: &str, layers: &[&str]) {
        assert_layered(folder, layers);
        for (path, _) in product(folder) {
            let module = path.split(['/', '.']).next().unwrap();
            assert!(layers.contains(&module) || ["lib", "main"].contains(&module), "{path} is in no layer");
        }
    }

    #[test]
    fn the_coordinator_imports_only_downwards() {
        assert_fully_layered("coordinator/src", COORDINATOR_LAYERS);
    }

    #[test]
    fn the_core_imports_only_downwards() {
        assert_layered("coordinator/state/src", STATE_LAYERS);
        assert_layered("coordinator/core/src", CORE_LAYERS);
    }

    #[test]
    fn the_interface_of_kinds_imports_no_kind() {
        let (interface, kinds): (Vec<_>, Vec<_>) =
            product("coordinator/kinds/src").into_iter().partition(|(path, _)| path.starts_with("kind/"));
        let folders = kinds.iter().filter_map(|(path, _)| Some(path.split_once('/')?.0));
        let layers: Vec<&str> = ["kind", "ALL"].into_iter().chain(folders).collect();
        assert!(!interface.is_empty() && layers.contains(&"redis"));
        for (path, code) in &interface {
            assert_eq!(upward_imports(&layers, path, code), [""; 0]);
        }
    }

    #[test]
    fn the_agent_imports_only_downwards() {
        assert_layered("agent/src", AGENT_LAYERS);
    }

    #[test]
    fn the_cli_imports_only_downwards() {
        assert_fully_layered("cli/src", CLI_LAYERS);
    }

    #[test]
    fn reason_codes_are_unique() {
        let files = product("");
        let codes: Vec<&str> = files.iter().flat_map(|(_, code)| reason_codes(code)).collect();
        assert!(codes.contains(&"host-down"));
        assert_eq!(bad_codes(codes.into_iter()), [""; 0]);
    }

    #[test]
    fn the_rules_catch_violations() {
        for import in ["use crate::plan::of;", "use crate::{facts, status};", "super::super::plan::of()"] {
            assert_eq!(upward_imports(CORE_LAYERS, "observe/reports.rs", import).len(), 1, "{import}");
        }
        assert_eq!(upward_imports(CORE_LAYERS, "status/view.rs", "use crate::{facts, plan};"), [""; 0]);
        for import in ["use crate::app::App;", "use super::commands;"] {
            assert_eq!(upward_imports(CLI_LAYERS, "client.rs", import).len(), 1, "{import}");
        }
        assert_eq!(bad_codes(["a-b", "c", "c", "D_e"].into_iter()), ["D_e", "c"]);
    }
}
