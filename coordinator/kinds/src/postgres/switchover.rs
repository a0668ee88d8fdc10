//! Wraps a switchover in `switchover.py` if poolers must pause, the candidate must become synchronous first, or WAL is archived.

use muster_model::plan::{Act, Task, TaskKind};
use serde_json::json;

use super::observe::SYNC_STANDBY;
use super::settings::Settings;
use super::{PORT, REST_PORT, WRITE_PORT, pool};
use crate::kind::{MemberFacts, ServiceFacts, parts};
use crate::pgbouncer::{self, PoolMode};

const SWITCHOVER: &str = include_str!("muster_postgres/tasks/switchover.py");
/// Seconds that open transactions get to finish before a switchover. All other clients wait meanwhile.
const DRAIN_SECONDS: f64 = 5.0;
/// The same in session mode, where a server connection is not released until its client leaves.
const SESSION_DRAIN_SECONDS: f64 = 0.1;

pub fn scripted(service: &ServiceFacts<'_>, settings: &Settings, to: &MemberFacts, task: Task) -> Task {
    let address = |member: &MemberFacts, port: u16| {
        Some(format!("{}:{port}", member.addresses.get(&settings.network)?))
    };
    let ready = |role: &str, port: u16| -> Vec<String> {
        let members =
            service.children.get(&parts::known_name(role)).into_iter().flat_map(|child| &child.members);
        members.filter(|member| parts::is_ready(member)).filter_map(|member| address(member, port)).collect()
    };
    let poolers = ready(pool::ROLE, pgbouncer::PORT);
    let poolers = if settings.pool.is_some() { poolers } else { Vec::new() };
    let standbys =
        (settings.synchronous && !parts::has_role(to, SYNC_STANDBY)).then(|| service.members.len() - 1);
    let is_needed = !poolers.is_empty() || standbys.is_some() || service.spec.is_backed_up();
    let (Some(candidate), TaskKind::Act { act: Act::Http(request) }, true) =
        (address(to, PORT), &task.what, is_needed)
    else {
        return task;
    };
    let has_sessions = settings.pool.as_ref().is_some_and(|pool| pool.mode == PoolMode::Session);
    let plan = json!({
        "standbys": standbys,
        "patroni": format!("127.0.0.1:{REST_PORT}"),
        "request": request.body,
        "candidate": candidate,
        "poolers": poolers,
        "proxies": ready("proxy", WRITE_PORT),
        "drain_seconds": if has_sessions { SESSION_DRAIN_SECONDS } else { DRAIN_SECONDS },
        "pause_seconds": pgbouncer::PAUSE_LIMIT_SECONDS,
    });
    let argv = ["/opt/patroni/bin/python", "-c", SWITCHOVER, &plan.to_string()].map(str::to_owned).to_vec();
    // The script's checkpoint and its filling of the WAL segment come before the pause.
    Task { what: TaskKind::Exec { argv }, timeout_ms: task.timeout_ms + 15_000, ..task }
}
