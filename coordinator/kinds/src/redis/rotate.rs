//! Password rotation. A Redis user can have two passwords, so the old one stays valid until every member accepts the
//! new one and every app has it.

use muster_model::ids::Name;
use muster_model::plan::{
    Act, Ask, Guard, Predicate, Probe, Rendered, RespAsk, RespCall, TaskKind, next_secret,
};
use muster_model::reason::Reason;
use muster_state::state::command::TaskDraft;

use super::render::{self, ADMIN, REPLICA, USERS_MS};
use super::{PORT, metrics};
use crate::kind::connection::password;
use crate::kind::metrics::WHAT;
use crate::kind::overlap::retained_password;
use crate::kind::rotate::{CONFIRMED_MAX, Rotation, action, check, what};
use crate::kind::{ServiceFacts, tls};

const TIMEOUT_MS: u64 = 5_000;

pub fn rotation(what: &str) -> Result<Rotation, Reason> {
    Ok(Rotation::smooth(match what {
        "admin" | "replica" | WHAT => {
            "clients are not affected: only Muster and the members use this password"
        }
        _ => "existing connections stay open; the old password also works until the rotation ends",
    }))
}

/// The user that logs in with a secret.
fn user(what: &str) -> &str {
    match what {
        "admin" => ADMIN,
        "replica" => REPLICA,
        WHAT => metrics::USER,
        other => other.strip_prefix("user-").unwrap_or(other),
    }
}

/// The secrets other than the certificate, which members reload automatically.
fn passwords(secrets: &[String]) -> Vec<&String> {
    secrets.iter().filter(|name| what(name) != tls::WHAT).collect()
}

/// Tasks that add the new passwords on all members before any member logs in with one.
///
/// Safety: `masterauth` is not changed here, because the new password is in no file yet. If the rotation were
/// abandoned, the member would be locked out of the next primary. It changes together with the users, once the files
/// have the password.
pub fn introduce(service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
    let calls = |(at, name): (usize, &String)| {
        let password = format!(">${{secret:{}}}", next_secret(name));
        let words = vec!["ACL".to_owned(), "SETUSER".to_owned(), user(what(name)).to_owned(), password];
        RespCall { name: at.to_string(), words, ..render::call("", "") }
    };
    let accept: Vec<RespCall> = passwords(secrets).into_iter().enumerate().map(calls).collect();
    let tasks = service.members.iter().filter(|_| !accept.is_empty()).map(|member| {
        let what = TaskKind::Act { act: Act::Resp(render::admin(service.name, accept.clone())) };
        let task = TaskDraft { member: member.member, guard: None, what, timeout_ms: TIMEOUT_MS };
        // A restarted member has read its old file. The start time in the label makes the task run again.
        let started = member.seen.as_ref().and_then(|seen| seen.started_at).unwrap_or_default();
        (format!("{}/{} accepts the new passwords @{}", service.name, member.slot, started.0), task)
    });
    tasks.collect()
}

pub fn enforce(service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
    let passwords = passwords(secrets);
    let login = passwords.iter().find(|name| what(name) == "replica").map(|name| {
        let words =
            ["CONFIG", "SET", "masterauth", &format!("${{secret:{name}}}")].map(str::to_owned).to_vec();
        render::admin(service.name, vec![RespCall { words, ..render::call("masterauth", "") }])
    });
    let only = |member: &crate::kind::MemberFacts| {
        // The `users` action rendered by earlier versions does not set `masterauth`.
        let login = login.clone().map(|ask| {
            let what = TaskKind::Act { act: Act::Resp(ask) };
            let task = TaskDraft { member: member.member, guard: None, what, timeout_ms: TIMEOUT_MS };
            (format!("{}/{} logs in at its master with the new one", service.name, member.slot), task)
        });
        let label = format!("{}/{} takes the new passwords only", service.name, member.slot);
        login.into_iter().chain([(label, action(member.member, "users", USERS_MS))])
    };
    service.members.iter().filter(|_| !passwords.is_empty()).flat_map(only).collect()
}

pub fn confirm(service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
    let Some(member) = service.members.first() else { return Vec::new() };
    let logins = passwords(secrets).into_iter().map(|name| {
        let user = user(what(name));
        let ask = RespAsk {
            port: PORT,
            user: user.to_owned(),
            secret: name.clone(),
            calls: vec![render::call("ping", "PING")],
        };
        let guard = Guard {
            name: format!("{user} logs in with the new password"),
            probe: Probe { timeout_ms: 2_000, ask: Ask::Resp(ask) },
            accept: Predicate::Ok,
        };
        (guard.name.clone(), check(member.member, guard))
    });
    logins.take(CONFIRMED_MAX).collect()
}

pub fn accept_retained(rendered: &mut Rendered, service: &Name, user: &str) {
    let current = format!(">{}", password(service, user));
    for file in rendered.files.iter_mut().filter(|file| file.path == render::USERS_FILE) {
        file.content =
            file.content.replace(&current, &format!("{current} >{}", retained_password(service, user)));
    }
}
