//! Entry point of `muster`.

use std::process::ExitCode;

use clap::Parser;
use muster_cli::args::Cli;
use muster_cli::console::Console;
use muster_cli::exit::Exit;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The default of Linux. That of macOS, 256, is too low for a port scan or a busy tunnel.
const OPEN_FILES_MIN: u64 = 1024;

fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < OPEN_FILES_MIN) {
        // Fails under a lower hard limit, with which most commands still work.
        setrlimit(Resource::Nofile, Rlimit { current: Some(OPEN_FILES_MIN), ..limit }).ok();
    }
}

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // clap also returns --help and --version as errors. Those exit with 0, even on a closed pipe.
            error.print().ok();
            return if error.use_stderr() { Exit::Usage } else { Exit::Ok }.into();
        }
    };
    raise_open_files_limit();
    let console = Console::standard(cli.globals.output, cli.globals.no_color);
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            console.note(format!("error: cannot start: {error}"));
            return Exit::Error.into();
        }
    };
    let exit = runtime.block_on(muster_cli::run(cli, console));
    // A blocked terminal read or a background connection must not delay the exit.
    runtime.shutdown_background();
    exit.into()
}
