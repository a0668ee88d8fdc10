//! Generates the manual's command reference from the help texts, and checks that the committed page is current.

use std::fmt::Write as _;
use std::path::Path;

use clap::{Arg, Command, CommandFactory};

use super::Cli;

const HEAD: &str = "\
# Command reference

This page is generated from the help texts: `MUSTER_BLESS=1 cargo test -p muster-cli reference` rewrites it.

| exit code | meaning |
|---|---|
| 0 | success |
| 1 | error |
| 2 | the plan has changes, or upgrade steps remain |
| 3 | refused for safety |
| 4 | an operation paused, failed or was rolled back |
| 5 | a drill missed a threshold |
| 6 | no coordinator responds |
| 64 | invalid command line, or a confirmation is needed and there is no terminal |

Every command accepts these options:
";

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn row(argument: &Arg) -> String {
    let values =
        argument.get_value_names().filter(|_| argument.get_action().takes_values()).unwrap_or_default();
    let flag = argument.get_long().map(|long| format!("--{long}"));
    let name: Vec<String> = flag.into_iter().chain(values.iter().map(ToString::to_string)).collect();
    let mut help = one_line(
        &argument
            .get_long_help()
            .or_else(|| argument.get_help())
            .map(ToString::to_string)
            .unwrap_or_default(),
    );
    if !values.is_empty() {
        let choices: Vec<String> =
            argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        if !choices.is_empty() {
            write!(help, " ({})", choices.join(", ")).unwrap();
        }
        if let Some(default) =
            argument.get_default_values().first().filter(|_| !argument.is_hide_default_value_set())
        {
            write!(help, " [default: {}]", default.to_string_lossy()).unwrap();
        }
    }
    format!("* `{}`: {help}\n", name.join(" "))
}

fn arguments(command: &Command, global: bool) -> String {
    let shown = |argument: &&Arg| {
        let built_in = ["help", "version"].contains(&argument.get_id().as_str());
        argument.is_global_set() == global && !argument.is_hide_set() && !built_in
    };
    let rows: String = command.get_arguments().filter(shown).map(row).collect();
    if rows.is_empty() { rows } else { format!("\n{rows}") }
}

fn sections(parent: &Command, path: &str, page: &mut String) {
    for command in
        parent.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
    {
        let path = format!("{path} {}", command.get_name());
        let about = command
            .get_long_about()
            .or_else(|| command.get_about())
            .map(ToString::to_string)
            .unwrap_or_default();
        let sentences: Vec<String> =
            about.split("\n\n").map(|part| one_line(part).trim_end_matches('.').to_owned()).collect();
        let level = "#".repeat(path.split(' ').count());
        write!(page, "\n{level} {path}\n\n{}.\n{}", sentences.join(". "), arguments(command, false)).unwrap();
        sections(command, &path, page);
    }
}

#[test]
fn the_reference_is_current() {
    let mut command = Cli::command();
    command.build();
    let mut page = format!("{HEAD}{}", arguments(&command, true));
    sections(&command, "muster", &mut page);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/cli.md");
    if std::env::var_os("MUSTER_BLESS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(page.contains("\n### muster drill run\n") && page.contains("* `--service"), "{page}");
    assert!(
        std::fs::read_to_string(&path).unwrap() == page,
        "docs/reference/cli.md is outdated: run this test with MUSTER_BLESS=1"
    );
}
