//! The launcher: adds the variables of a file to its environment, and replaces itself with the program in its arguments.
//!
//! It runs inside application containers. `agent/build.rs` links it statically, so it must have no dependencies.

mod protocol;
mod trial;

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{env, fs, process, thread};

use protocol::{ENV_FILE, EXIT_FAILED, EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND, IDLE, KEEP, PREFIX, TRIAL};

/// An idle container exits after this time without a command, so that none remains if the leader fails before sending one.
const IDLE_LIMIT: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    match env::args_os().nth(1).unwrap_or_default().to_str() {
        Some(IDLE) => idle(),
        Some(KEEP) => loop {
            thread::park();
        },
        Some(TRIAL) => trial::run(),
        _ => {
            let (code, message) = launch();
            eprintln!("{PREFIX}{message}");
            return ExitCode::from(code);
        }
    }
    ExitCode::SUCCESS
}

fn idle() {
    let mut used = Instant::now();
    while used.elapsed() < IDLE_LIMIT {
        thread::sleep(Duration::from_secs(1));
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        if processes.any(|id| id != 1 && id != process::id()) {
            used = Instant::now();
        }
    }
}

/// Returns only on failure, with the exit code and a message.
fn launch() -> (u8, String) {
    let mut arguments = env::args_os().skip(1);
    let Some(program) = arguments.next() else { return (EXIT_FAILED, "no program specified".to_owned()) };
    let variables = match fs::read(ENV_FILE) {
        Ok(variables) => variables,
        Err(error) => return (EXIT_FAILED, format!("cannot read {ENV_FILE}: {error}")),
    };
    let variables = variables.split(|byte| *byte == 0).filter_map(|entry| {
        let equals = entry.iter().position(|byte| *byte == b'=')?;
        Some((OsStr::from_bytes(&entry[..equals]), OsStr::from_bytes(&entry[equals + 1..])))
    });
    let error = Command::new(&program).args(arguments).envs(variables).exec();
    let code = if error.kind() == ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_NOT_EXECUTABLE };
    (code, format!("cannot execute {}: {error}", program.display()))
}
