//! Starts Patroni with the extensions of `launcher.py`. It is a rendered file, so it also works with earlier images.

use muster_model::plan::{OnChange, Rendered};

use crate::kind::correction::Part;
use crate::kind::{Correction, parts};

const PATH: &str = "/muster/launcher.py";
const REWIND_PATH: &str = "/muster/rewind.py";
const FIRST_START_PATH: &str = "/muster/first_start.py";

pub const CORRECTION: Correction = Correction {
    code: "postgres-launcher",
    summary: "Patroni replaces a lost synchronous standby at once, switches over faster, and closes two ways to lose commits",
    is_in: |rendered| rendered.files.iter().any(|file| file.path == PATH),
    parts: &[Part::Command, Part::File(PATH)],
};

pub const RECOVERY_CORRECTION: Correction = Correction {
    code: "postgres-recovery",
    summary: "a former primary rejoins in seconds, an interrupted clone is repeated, and after a full outage asynchronous replicas wait for their primary",
    is_in: |rendered| rendered.files.iter().any(|file| file.path == REWIND_PATH),
    parts: &[Part::File(PATH), Part::File(REWIND_PATH), Part::File(FIRST_START_PATH)],
};

pub fn add_to(rendered: &mut Rendered) {
    // Patroni and its configuration are the last two words; a shell may precede them.
    let program = rendered.command.len().saturating_sub(2);
    rendered.command.splice(program..program, ["/opt/patroni/bin/python", "-I", PATH].map(str::to_owned));
    for (path, text) in [
        (PATH, include_str!("launcher.py")),
        (REWIND_PATH, include_str!("rewind.py")),
        (FIRST_START_PATH, include_str!("first_start.py")),
    ] {
        rendered.files.push(parts::file(path, text.to_owned(), 0o444, OnChange::Restart));
    }
}
