//! Recognizes the restriction that a container failed on, from the error strings at the end of its log. Pure.
//!
//! A log can contain secrets, so nothing is taken from it except one path.

use std::path::Path;

use muster_model::observed::{CrashCause, CrashHint};
use muster_model::plan::Rendered;

use crate::container::launcher::{self, protocol};
use crate::container::profile::DEFAULT_TMPFS;
use crate::container::secrets::SecretMap;

// Strings of other software, in lower case. The first three are those of strerror(3).
const EROFS: &str = "read-only file system";
const EACCES: &str = "permission denied";
const EPERM: &str = "operation not permitted";
/// From the dynamic loader, for a library on a `noexec` mount.
const CANNOT_MAP: &str = "failed to map segment from shared object";
/// From s6-overlay.
const NOT_PID_1: &str = "can only run as pid 1";
/// Begins the error of Docker's init process.
const TINI: &str = "[fatal tini";
/// Begins runc's error if `execve` fails.
const RUNC_EXEC: &str = "exec /";
/// Precedes the program in Docker's error if runc rejects it before `execve`.
const RUNC_LOOKUP: &str = "exec: \"";
const NOT_FOUND: [&str; 2] = ["no such file or directory", "executable file not found"];
const EXEC: &str = "exec";
const BIND: [&str; 3] = ["bind(", "bind:", "could not bind"];
const LISTEN: [&str; 2] = ["listen tcp", "listen eacces"];
/// Operations that fail with `EPERM`, in the words of common programs, and the capabilities that permit them.
const OPERATIONS: [(&[&str], CrashCause, &[&str]); 4] = [
    (&["chown", "chgrp", "ownership"], CrashCause::Chown, &["CHOWN"]),
    (
        &[
            "setuid",
            "setgid",
            "seteuid",
            "setegid",
            "setresuid",
            "setresgid",
            "setgroups",
            "initgroups",
            "set groups",
            "group id",
            "group list",
            "failed switching to",
            "change to uid",
        ],
        CrashCause::SwitchUser,
        &["SETUID", "SETGID"],
    ),
    (&["chmod", "permissions", "change mode", "utime", "set times"], CrashCause::Chmod, &["FOWNER"]),
    (&["chroot", "change root"], CrashCause::Chroot, &["SYS_CHROOT"]),
];

const PATH_LEN_MAX: usize = 200;
/// Shorter secrets would match paths by chance.
const SECRET_LEN_MIN: usize = 4;

/// A container that has exited.
#[derive(Clone, Copy)]
pub struct Crash<'a> {
    /// Its definition.
    pub rendered: &'a Rendered,
    /// It started as root.
    pub root: bool,
    /// Its exit code.
    pub code: i64,
}

/// The hint for the last line of `log` that shows a restriction. A path that overlaps with a secret is left out.
#[must_use]
pub fn of_log(crash: Crash<'_>, log: &str, secrets: &SecretMap) -> Option<CrashHint> {
    let (cause, path) = log.lines().rev().find_map(|line| crash.read(line.trim()))?;
    let path = path.filter(|path| !reveals(path, secrets)).map(str::to_owned);
    Some(CrashHint { cause, path, root: crash.root })
}

/// The hint for Docker's refusal to start a container, if it is about the program.
#[must_use]
pub fn of_start_error(message: &str, root: bool) -> Option<CrashHint> {
    let (program, error) = message.split_once(RUNC_LOOKUP)?.1.split_once('"')?;
    let cause = match program {
        launcher::PATH => CrashCause::Launcher,
        _ if contains_any(error, &NOT_FOUND) => CrashCause::ProgramNotFound,
        _ => CrashCause::ProgramNotExecutable,
    };
    Some(CrashHint { cause, path: paths(program).next().map(|(_, path)| path.to_owned()), root })
}

impl Crash<'_> {
    fn read<'l>(&self, line: &'l str) -> Option<(CrashCause, Option<&'l str>)> {
        let lower = line.to_ascii_lowercase();
        let near = |error: &str| lower.find(error).map(|at| path_near(line, at, at + error.len()));
        if [protocol::PREFIX, TINI, RUNC_EXEC].iter().any(|prefix| lower.starts_with(prefix)) {
            let path = paths(line).next().map(|(_, path)| path);
            return Some((self.exec_failure(&lower, path), path));
        }
        if lower.contains(NOT_PID_1) {
            return self.rendered.options.init.then_some((CrashCause::NotPid1, None));
        }
        if let Some(path) = near(EROFS) {
            return Some((self.read_only(path)?, path));
        }
        if let Some(path) = near(CANNOT_MAP) {
            return path.is_some_and(|path| self.on_tmpfs(path)).then_some((CrashCause::NoExec, path));
        }
        if let Some(path) = near(EPERM) {
            let (_, cause, needed) = OPERATIONS.iter().find(|(words, ..)| contains_any(&lower, words))?;
            let path = path.filter(|_| *cause != CrashCause::SwitchUser);
            return (!needed.iter().all(|capability| self.has(capability))).then_some((*cause, path));
        }
        let path = near(EACCES)?;
        Some((self.denied(&lower, path)?, path))
    }

    fn exec_failure(&self, line: &str, path: Option<&str>) -> CrashCause {
        if path.is_some_and(|path| path == launcher::PATH || path == protocol::ENV_FILE) {
            CrashCause::Launcher
        } else if contains_any(line, &NOT_FOUND) {
            CrashCause::ProgramNotFound
        } else if line.contains(EPERM) {
            // The program has a file capability that the container lacks. This is the one that images set.
            CrashCause::BindPort
        } else if path.is_some_and(|path| self.on_tmpfs(path)) {
            CrashCause::NoExec
        } else {
            CrashCause::ProgramNotExecutable
        }
    }

    fn read_only(&self, path: Option<&str>) -> Option<CrashCause> {
        let shared = self.rendered.options.shared_volumes.iter().filter(|shared| shared.read_only);
        let mut mounts =
            shared.map(|shared| &shared.path).chain(self.rendered.files.iter().map(|file| &file.path));
        if path.is_some_and(|path| mounts.any(|mount| Path::new(path).starts_with(mount))) {
            return Some(CrashCause::ReadOnlyMount);
        }
        let kernel = path.is_some_and(|path| path.starts_with("/proc/") || path.starts_with("/sys/"));
        (!self.rendered.options.writable_root && !kernel).then_some(CrashCause::ReadOnlyRoot)
    }

    fn denied(&self, line: &str, path: Option<&str>) -> Option<CrashCause> {
        let Some(path) = path else {
            if contains_any(line, &BIND) || contains_any(line, &LISTEN) {
                return Some(CrashCause::BindPort);
            }
            // Databases use the same words, but go on: "permission denied for table orders".
            return (line.ends_with(EACCES) && !self.has("DAC_OVERRIDE")).then_some(CrashCause::AccessDenied);
        };
        let executes = self.code == i64::from(protocol::EXIT_NOT_EXECUTABLE) || line.contains(EXEC);
        let mut unseeded = self
            .rendered
            .volumes
            .iter()
            .filter(|volume| !self.rendered.options.seeded_volumes.contains(&volume.name));
        if executes && self.on_tmpfs(path) {
            Some(CrashCause::NoExec)
        } else if self.rendered.files.iter().any(|file| file.path == path) {
            Some(CrashCause::FileAccessDenied)
        } else if self.root && !self.has("DAC_OVERRIDE") {
            Some(CrashCause::AccessDenied)
        } else if unseeded.any(|volume| Path::new(path).starts_with(&volume.path)) {
            Some(CrashCause::VolumeAccessDenied)
        } else {
            (!self.root).then_some(CrashCause::AccessDenied)
        }
    }

    fn has(&self, capability: &str) -> bool {
        self.root && self.rendered.capabilities.iter().any(|added| added == capability)
    }

    fn on_tmpfs(&self, path: &str) -> bool {
        let default = DEFAULT_TMPFS.into_iter().filter(|_| !self.rendered.options.writable_root);
        let mut mounts = default.chain(self.rendered.tmpfs.iter().map(|tmpfs| tmpfs.path.as_str()));
        mounts.any(|mount| Path::new(path).starts_with(mount))
    }
}

fn contains_any(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.contains(word))
}

/// The path that the error string at `start..end` is about. It follows in `ERROR: '/path'`, and otherwise precedes.
fn path_near(line: &str, start: usize, end: usize) -> Option<&str> {
    let after = paths(line).find(|(at, _)| *at >= end).filter(|_| line[end..].starts_with([':', ',']));
    // In `/entrypoint.sh: line 3: data: ERROR`, the first path is the program that reports the error.
    let is_subject = |(at, path): &(usize, &str)| *at > 0 || path.len() + ": ".len() >= start;
    let before = || paths(line).filter(|(at, _)| *at < start).last().filter(is_subject);
    after.or_else(before).map(|(_, path)| path)
}

/// Words of the line that are plain absolute paths, with their positions. Parts of URLs are not.
fn paths(line: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    line.match_indices('/').filter_map(move |(at, _)| {
        let begins_word = line[..at].chars().next_back().is_none_or(|c| " \t\"'`([‘“".contains(c));
        let rest = line.get(at..).filter(|_| begins_word)?;
        let (path, tail) = rest.split_at(rest.find(|c| !is_plain(c)).unwrap_or(rest.len()));
        let ends_word = tail.chars().next().is_none_or(|c| " \t\"'`)]’”:,;\\".contains(c));
        (ends_word && path.len() <= PATH_LEN_MAX && !path.starts_with("//")).then_some((at, path))
    })
}

/// Whether the path contains a secret, or is part of one, as a base64 value that begins with a slash would be.
fn reveals(path: &str, secrets: &SecretMap) -> bool {
    let contains = |text: &[u8], part: &[u8]| {
        part.len() >= SECRET_LEN_MIN && text.windows(part.len()).any(|window| window == part)
    };
    let mut values = secrets.values().map(|secret| secret.expose().trim_ascii());
    values.any(|value| contains(path.as_bytes(), value) || contains(value, path.as_bytes()))
}

#[cfg(test)]
#[path = "hints_tests.rs"]
mod tests;
