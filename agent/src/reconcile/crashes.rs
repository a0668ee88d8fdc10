//! Reads the end of a failed container's log in the background, and stores its last lines and the hint that they give.
//! No restart waits for it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use muster_model::plan::{Ask, MemberPlan};
use muster_model::time::{Millis, Timestamp};
use muster_runtime::tasks::{OnError, TaskGroup};

use crate::container::hints::{self, Crash};
use crate::container::last_lines;
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::decide::restart::{HEALTHY_AFTER, Phase};
use crate::shared::{Shared, State};

/// Lines that are read: enough to get past a supervisor's output after its server's error.
const LINES: u32 = 200;
/// Lines that are examined for a hint: enough to get past a stack trace.
const HINT_LINES: usize = 40;
const BYTES_MAX: usize = 256 << 10;
const DEADLINE: Duration = Duration::from_secs(10);
/// The exit code after SIGKILL, which a log cannot explain.
const KILLED: i64 = 137;
/// Time between two examinations of a running container.
const EXAMINE_PERIOD: Millis = Millis(10_000);

/// Examines each failure that is due.
pub fn examine(shared: &Arc<Shared>, group: &TaskGroup) {
    let failed = due(&mut shared.state(), shared.clock.now());
    for (container, code) in failed {
        let (shared, token) = (Arc::clone(shared), group.token());
        group.spawn("crash", OnError::Log, async move {
            token.run_until_cancelled(tokio::time::timeout(DEADLINE, read(&shared, &container, code))).await;
            Ok::<_, Infallible>(())
        });
    }
}

/// Records that the kernel killed a process of this container.
pub fn out_of_memory(shared: &Shared, container: &str) {
    let mut state = shared.state();
    let listed = state.seen.iter().find(|seen| seen.id == container).map(|seen| seen.member);
    // A container that was just created is in no list yet.
    let member = listed.or_else(|| state.starting.get(container).copied());
    if let Some(memory) = member.and_then(|member| state.host.memory.get_mut(&member)) {
        memory.failures.ran_out_of_memory(shared.clock.now());
    }
}

/// The containers whose logs are to be read, with their exit codes. Also drops the hints of members that have recovered.
fn due(state: &mut State, now: Timestamp) -> Vec<(ContainerStatus, i64)> {
    let mut failed = Vec::new();
    for container in &state.seen {
        let id = container.member;
        let Some(member) = state.host.member(id) else { continue };
        let root = state.host.user(member).is_some_and(|user| user.uid == 0);
        let runs_once = member.rendered.options.run_once;
        let results = state.probes.iter().filter(|((of, _), result)| *of == id && !result.answer.ok);
        let failing: BTreeSet<String> = results.map(|((_, name), _)| name.clone()).collect();
        let checks = health_checks(member, &failing);
        let Some(memory) = state.host.memory.get_mut(&id) else { continue };
        memory.failures.belong_to(&container.hash);
        let crashed = std::mem::take(&mut memory.unexamined);
        match (&container.state, &memory.phase) {
            (ContainerPhase::Stopped { code }, _) => {
                memory.failures.stopped();
                if crashed {
                    memory.failures.exited(now, (*code != 0 || !runs_once).then_some(*code));
                    failed.push((container.clone(), *code));
                }
            }
            (ContainerPhase::Running { .. }, Phase::Running { since }) => {
                if failing.is_empty() && now.since(*since) >= HEALTHY_AFTER {
                    memory.hint = None;
                }
                // A master process that runs as root, such as nginx or s6, outlives the workers that it cannot start.
                let for_hint = !failing.is_empty() && root && memory.next_examination <= now;
                if for_hint {
                    memory.next_examination = now.after(EXAMINE_PERIOD);
                }
                if memory.failures.running(now, checks) || for_hint {
                    failed.push((container.clone(), 0));
                }
            }
            _ => {}
        }
    }
    failed
}

/// The failing probes that indicate a fault. An exec probe counts only if it is the member's first probe: a later one
/// may merely test for a rare condition.
fn health_checks(member: &MemberPlan, failing: &BTreeSet<String>) -> BTreeSet<String> {
    let probes = member.rendered.probes.iter().enumerate();
    let checks = probes.filter(|(index, spec)| *index == 0 || !matches!(spec.probe.ask, Ask::Exec { .. }));
    checks.map(|(_, spec)| &spec.name).filter(|name| failing.contains(*name)).cloned().collect()
}

async fn read(shared: &Shared, container: &ContainerStatus, code: i64) {
    let Some((_, member)) = shared.planned(container.member) else { return };
    if container.hash != member.container_hash() {
        return;
    }
    let mut log = Vec::new();
    // A job that succeeded gets no hint. A service can exit with 0 after a failure, as init systems do.
    if code != 0 || !member.rendered.options.run_once {
        let mut parts = shared.runtime.logs(&container.id, LINES, false);
        while let Some(part) = parts.next().await {
            let Ok(part) = part else { return };
            log.extend_from_slice(&part);
            if let Some(surplus) = log.len().checked_sub(BYTES_MAX) {
                // A partial line is dropped, because it could begin with the end of a secret.
                let rest = log[surplus..].iter().position(|byte| *byte == b'\n');
                log.drain(..rest.map_or(log.len(), |rest| surplus + rest));
            }
        }
    }
    let log = String::from_utf8_lossy(&log);
    let root = container.setup.user.unwrap_or(member.rendered.user).uid == 0;
    let secrets = Arc::clone(&shared.state().secrets);
    let recent = log.rmatch_indices('\n').nth(HINT_LINES).map_or(&*log, |(at, _)| &log[at..]);
    let hint = hints::of_log(Crash { rendered: &member.rendered, root, code }, recent, &secrets);
    // In the log of a running container, the error may have been pushed out by later lines.
    let replaces = if container.running() { root && hint.is_some() } else { code != KILLED };
    let lines = last_lines::select(&log, &secrets);
    if let Some(memory) = shared.state().host.memory.get_mut(&container.member) {
        memory.failures.read(container.running(), lines);
        if replaces {
            memory.hint = hint.map(|hint| (container.hash.clone(), hint));
        }
    }
    shared.changed.notify_one();
}
