//! Password rotation of a PostgreSQL service. A role has one password at a time: `converge.py` sets the new one on the
//! primary, and Patroni reloads its own. Open sessions are not authenticated again.

use muster_model::ids::Name;
use muster_model::plan::{Ask, Guard, Predicate, Probe, Rendered, SqlAsk, TaskKind};
use muster_model::reason::Reason;
use muster_state::state::command::TaskDraft;

use super::decide;
use super::render::{self, CONVERGE_MS, RELOAD_MS};
use super::settings::Settings;
use crate::kind::overlap::{interim_user, retained_password};
use crate::kind::rotate::{CONFIRMED_MAX, Rotation, action, check, what};
use crate::kind::tls::Tls;
use crate::kind::{ServiceFacts, metrics};
use crate::pgbouncer;

/// The name prefix of a user's secret.
const USER: &str = "user-";
/// The secrets of Patroni's own logins and of its REST API.
const PATRONI_SECRETS: [&str; 4] = ["superuser", "replication", "rewind", "restapi"];

pub fn rotation(what: &str) -> Result<Rotation, Reason> {
    Ok(Rotation::smooth(if what.starts_with(USER) {
        "open sessions stay connected; a role has one password, so other clients need the new one for new logins"
    } else {
        "clients are not affected: only Muster uses this password"
    }))
}

pub fn enforce(service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
    let leader = decide::leader(service).map(|leader| {
        let label = format!("{}/{} is given the new passwords", service.name, leader.slot);
        (label, action(leader.member, "converge", CONVERGE_MS))
    });
    let affects_patroni = secrets.iter().any(|name| PATRONI_SECRETS.contains(&what(name)));
    let reloads = service.members.iter().filter(|_| affects_patroni).map(|member| {
        let label = format!("Patroni of {}/{} reads its passwords", service.name, member.slot);
        (label, action(member.member, "reload", RELOAD_MS))
    });
    leader.into_iter().chain(reloads).collect()
}

pub fn confirm(service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
    let Some(leader) = decide::leader(service) else { return Vec::new() };
    let logins = secrets.iter().filter_map(|name| {
        let user = match what(name) {
            "probe" => render::PROBE_USER,
            metrics::WHAT => metrics::USER,
            // The agent connects without TLS, which the server then allows only for Muster's own users.
            _ if Settings::of(service.spec).tls == Tls::Required => return None,
            what => what.strip_prefix(USER)?,
        };
        let ask = Ask::Sql(SqlAsk {
            secret: name.clone(),
            user: user.to_owned(),
            ..render::sql(service.name, "SELECT 1")
        });
        let guard = Guard {
            name: format!("{user} logs in with the new password"),
            probe: Probe { timeout_ms: 3_000, ask },
            accept: Predicate::Ok,
        };
        Some((guard.name.clone(), check(leader.member, guard)))
    });
    logins.take(CONFIRMED_MAX).collect()
}

pub fn set_interim(service: &ServiceFacts<'_>, user: &str, exists: bool) -> Option<TaskDraft> {
    let (script, verb) = (include_str!("interim_login.py"), if exists { "add" } else { "remove" });
    let argv = ["/opt/patroni/bin/python", "-c", script, verb, user, &interim_user(user)]
        .map(str::to_owned)
        .to_vec();
    let member = decide::leader(service)?.member;
    Some(TaskDraft { member, guard: None, what: TaskKind::Exec { argv }, timeout_ms: CONVERGE_MS })
}

/// Poolers authenticate their clients themselves.
pub fn accept_retained(rendered: &mut Rendered, service: &Name, user: &str) {
    for file in rendered.files.iter_mut().filter(|file| file.path == pgbouncer::USERS_FILE) {
        file.content.push_str(&format!(
            "\"{}\" \"{}\"\n",
            interim_user(user),
            retained_password(service, user)
        ));
    }
}
