//! The `muster` command line client. All decisions about the platform are made by the coordinators.

pub mod age;
pub mod app;
pub mod archive;
pub mod args;
pub mod ask;
pub mod client;
pub mod commands;
pub mod console;
pub mod contexts;
pub mod drills;
pub mod elf;
pub mod exit;
pub mod images;
pub mod import;
pub mod installed;
mod instant;
mod interrupt;
pub mod manifests;
pub mod output;
pub mod pages;
pub mod profiles;
mod progress;
pub mod provision;
mod rdb;
pub mod setup;
mod shell;
pub mod spec_file;
pub mod ssh;
pub mod terminal;
mod trace;
pub mod wait;

use app::App;
use args::Cli;
use console::Console;
use exit::Exit;
use output::Tone;

/// Runs one command, and prints its error if it fails.
pub async fn run(cli: Cli, mut console: Console) -> Exit {
    console.verbose = cli.globals.verbose;
    let app = App { console: console.clone(), globals: cli.globals };
    let error = match commands::run(&app, cli.command).await {
        Ok(exit) => return exit,
        Err(error) => error,
    };
    if exit::is_closed_pipe(&error) {
        return Exit::Ok;
    }
    let paint = console.err_paint;
    let mut text = exit::describe(&error);
    if !exit::has_heading(&error) {
        text = format!("{} {text}", paint.tone(Tone::Bad, "error:"));
    }
    if let Some(hint) = exit::hint(&error) {
        text.push_str(&format!("\n{} {hint}", paint.tone(Tone::Strong, "hint:")));
    }
    console.note(text);
    if console.is_json() {
        // Standard output is for results only, so this is the last line of standard error.
        let (code, hint) = (exit::code(&error), exit::hint(&error));
        console.note(
            serde_json::json!({ "code": code, "error": exit::describe(&error), "hint": hint }).to_string(),
        );
    }
    exit::of(&error)
}
