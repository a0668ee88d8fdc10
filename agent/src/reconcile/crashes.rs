//! Reads the end of a crashed container's log in the background, and stores the hint that it gives. No restart waits for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use muster_model::ids::MemberId;
use muster_runtime::tasks::{OnError, TaskGroup};

use crate::container::hints::{self, Crash};
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::state::shared::Shared;

/// Lines that are examined: enough to get past a stack trace.
const LINES: u32 = 40;
const BYTES_MAX: usize = 256 << 10;
const DEADLINE: Duration = Duration::from_secs(10);
/// The exit code after SIGKILL, about which a log says nothing.
const KILLED: i64 = 137;

/// Examines each crash that has not been examined yet.
pub fn examine(shared: &Arc<Shared>, group: &TaskGroup) {
    let crashed: Vec<(ContainerStatus, i64)> = {
        let mut state = shared.state();
        let memories = state.host.memory.iter_mut();
        let new: Vec<MemberId> =
            memories.filter_map(|(id, memory)| std::mem::take(&mut memory.unexamined).then_some(*id)).collect();
        let containers = state.seen.iter().filter(|container| new.contains(&container.member));
        let exited = containers.filter_map(|container| match container.state {
            ContainerPhase::Stopped { code } if code != KILLED => Some((container.clone(), code)),
            _ => None,
        });
        exited.collect()
    };
    for (container, code) in crashed {
        let (shared, token) = (Arc::clone(shared), group.token());
        group.spawn("crash", OnError::Log, async move {
            token.run_until_cancelled(tokio::time::timeout(DEADLINE, read(&shared, &container, code))).await;
            Ok::<_, Infallible>(())
        });
    }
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
    if let Some(memory) = shared.state().host.memory.get_mut(&container.member) {
        memory.hint = hint.map(|hint| (container.hash.clone(), hint));
    }
    shared.changed.notify_one();
}
