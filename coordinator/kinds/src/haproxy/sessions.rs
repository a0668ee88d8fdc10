//! The configuration lines that connect listeners to `sessions.lua`, which admits and ends sessions from generation 2 on.

use crate::kind::front::{Check, Front, Listener, Mode, Role};

pub const SCRIPT: &str = include_str!("sessions.lua");
/// The script's path in the container.
pub const PATH: &str = "/muster/sessions.lua";
/// Longer than the script lets a client wait.
const INSPECT_DELAY: &str = "tcp-request inspect-delay 35s";

/// The value of the script's variable `MUSTER_BACKENDS`.
pub fn backends(front: &Front) -> String {
    let entry = |listener: &Listener| {
        let role = match listener.role {
            Role::Primary => "primary",
            Role::Replica => "replica",
            Role::Member => "member",
        };
        let checked_by = match listener.check {
            Check::As(other) => other,
            Check::Http { .. } | Check::Lines(_) => listener.name,
        };
        format!("{}:{role}:{checked_by}:{}", listener.name, listener.vetoed_by.unwrap_or_default())
    };
    front.listeners.iter().map(entry).collect::<Vec<_>>().join(" ")
}

/// The rules that make a new client wait while the listener has no server.
pub fn waits(listener: &Listener) -> Vec<String> {
    let name = listener.name;
    match listener.mode {
        Mode::Http => vec![wait_for_checks(name)],
        Mode::Tcp => {
            let backends = [&[name], listener.fallbacks].concat().join(",");
            let wait = format!("tcp-request content lua.wait {backends} if {{ nbsrv({name}) eq 0 }}");
            vec![INSPECT_DELAY.to_owned(), wait]
        }
    }
}

/// The rule that delays a request until a new process has checked this listener's servers.
pub fn wait_for_checks(listener: &str) -> String {
    format!("http-request lua.wait-for-checks {listener} if {{ nbsrv({listener}) eq 0 }}")
}
