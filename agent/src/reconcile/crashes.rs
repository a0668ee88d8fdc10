//! Reads the end of a failed container's log in the background, and stores the hint that it gives. No restart waits for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use muster_model::time::{Millis, Timestamp};
use muster_runtime::tasks::{OnError, TaskGroup};

use crate::container::hints::{self, Crash};
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::reconcile::restart::{HEALTHY_AFTER, Phase};
use crate::state::shared::{Shared, State};

/// Lines that are examined: enough to get past a stack trace.
const LINES: u32 = 40;
const BYTES_MAX: usize = 256 << 10;
const DEADLINE: Duration = Duration::from_secs(10);
/// The exit code after SIGKILL, about which a log says nothing.
const KILLED: i64 = 137;
/// Between two examinations of a running container.
const AGAIN: Millis = Millis(10_000);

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

/// The containers whose logs are to be read, with their exit codes. Also drops the hints of members that have recovered.
fn due(state: &mut State, now: Timestamp) -> Vec<(ContainerStatus, i64)> {
    let mut failed = Vec::new();
    for container in &state.seen {
        let id = container.member;
        let root = state
            .host
            .member(id)
            .and_then(|member| state.host.user(member))
            .is_some_and(|user| user.uid == 0);
        let Some(memory) = state.host.memory.get_mut(&id) else { continue };
        let crashed = std::mem::take(&mut memory.unexamined);
        match (&container.state, &memory.phase) {
            (ContainerPhase::Stopped { code }, _) if crashed && *code != KILLED => {
                failed.push((container.clone(), *code));
            }
            (ContainerPhase::Running { .. }, Phase::Running { since }) => {
                let failing = state.probes.iter().any(|((of, _), result)| *of == id && !result.answer.ok);
                if !failing && now.since(*since) >= HEALTHY_AFTER {
                    memory.hint = None;
                }
                // A master process that runs as root, such as nginx or s6, outlives the workers that it cannot start.
                if failing && root && memory.next_examination <= now {
                    memory.next_examination = now.after(AGAIN);
                    failed.push((container.clone(), 0));
                }
            }
            _ => {}
        }
    }
    failed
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
            log.drain(..log.len().saturating_sub(BYTES_MAX));
        }
    }
    let root = container.setup.user.unwrap_or(member.rendered.user).uid == 0;
    let secrets = Arc::clone(&shared.state().secrets);
    let crash = Crash { rendered: &member.rendered, root, code };
    let hint = hints::of_log(crash, &String::from_utf8_lossy(&log), &secrets);
    // In the log of a running container, the error may have been pushed out by later lines.
    let replaces = hint.is_some() || !container.running();
    if replaces && let Some(memory) = shared.state().host.memory.get_mut(&container.member) {
        memory.hint = hint.map(|hint| (container.hash.clone(), hint));
    }
    shared.changed.notify_one();
}
