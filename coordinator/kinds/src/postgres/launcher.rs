//! Starts Patroni with the extensions of `launcher.py`. It is a rendered file, so it also works with earlier images.

use muster_model::plan::{OnChange, Rendered};

use crate::kind::correction::Part;
use crate::kind::{Correction, parts};

const PATH: &str = "/muster/launcher.py";

pub const CORRECTION: Correction = Correction {
    code: "postgres-launcher",
    summary: "Patroni replaces a lost synchronous standby at once, switches over faster, and closes two ways to lose commits",
    is_in: |rendered| rendered.files.iter().any(|file| file.path == PATH),
    parts: &[Part::Command, Part::File(PATH)],
};

pub const OUTAGE_CORRECTION: Correction = Correction {
    code: "postgres-outage-wait",
    summary: "after a full outage, an asynchronous replica waits five minutes for the primary before it is promoted",
    is_in: |rendered| {
        rendered.files.iter().any(|file| file.path == PATH && file.content.contains("OUTAGE_WAIT_SECONDS"))
    },
    parts: &[Part::File(PATH)],
};

pub fn add_to(rendered: &mut Rendered) {
    // Patroni and its configuration are the last two words; a shell may precede them.
    let program = rendered.command.len().saturating_sub(2);
    rendered.command.splice(program..program, ["/opt/patroni/bin/python", "-I", PATH].map(str::to_owned));
    rendered.files.push(parts::file(PATH, include_str!("launcher.py").to_owned(), 0o444, OnChange::Restart));
}
