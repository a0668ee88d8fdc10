//! The processes in backup containers: they follow their orders, and start again when their container does.

use std::collections::BTreeMap;

use muster_agent::container::status::ContainerPhase;
use muster_model::backup::{
    ASSIGNMENT_FILE, Assignment, BackupError, BackupInfo, Order, OrderReport, OrderState, Report, Work,
};
use muster_model::ids::MemberId;

use crate::engines::{file, serves};
use crate::host::Volume;
use crate::world::{World, stamp};

/// The backup that cannot be restored, and the database whose masking script fails.
pub const DAMAGED: &str = "damaged";
/// Set in the content of a volume that was masked.
pub const MASKED: u64 = 1 << 32;
/// How long a phase of an order takes, in milliseconds.
const PHASE: u64 = 6_000;

#[derive(Debug, Clone)]
struct Progress {
    number: u64,
    state: OrderState,
    since: u64,
    container: ContainerPhase,
}

/// All backup containers.
#[derive(Debug, Default)]
pub struct Containers(BTreeMap<MemberId, Progress>);

/// The content that the order with this number restores. Initial data is 0.
pub const fn restored(order: u64) -> u64 {
    order + 1
}

impl Containers {
    /// Advances the orders, and sets what the containers report.
    pub fn tick(&mut self, world: &mut World) {
        let now = world.now;
        for host in &mut world.hosts {
            let running = host.containers.iter().filter(|(_, container)| serves(container, now));
            let running: Vec<_> =
                running.map(|(id, container)| (*id, container.seen.state.clone())).collect();
            for (id, container) in running {
                let Ok(assignment) = serde_json::from_str::<Assignment>(file(host, id, ASSIGNMENT_FILE))
                else {
                    continue;
                };
                let order = assignment.order.as_ref().map(|order| {
                    let state = self.advance(id, order, container, now);
                    if let Work::Stage { .. } | Work::Clone { .. } = order.work {
                        let masked = if let Work::Clone { .. } = order.work { MASKED } else { 0 };
                        let is_done = state == OrderState::Done;
                        let position = if is_done { restored(order.number) | masked } else { u64::MAX };
                        host.volumes.insert(id, Volume { data: true, position });
                    }
                    report(order, state, self.0.get(&id).map_or(now, |it| it.since))
                });
                let report =
                    serde_json::to_string(&Report { order, ..Report::default() }).expect("plain data");
                world.engines.reports.insert(id, report);
            }
        }
    }

    fn advance(&mut self, id: MemberId, order: &Order, container: ContainerPhase, now: u64) -> OrderState {
        let fresh = Progress { number: order.number, state: OrderState::Running, since: now, container };
        let progress = self.0.entry(id).or_insert_with(|| fresh.clone());
        // A result is stored in the work volume, and survives a restart.
        let has_ended = matches!(progress.state, OrderState::Done | OrderState::Failed);
        if progress.number != order.number || progress.container != fresh.container && !has_ended {
            *progress = fresh;
        }
        let next = match (progress.state, &order.work) {
            (state @ (OrderState::Done | OrderState::Failed), _) => state,
            (state, _) if now - progress.since < PHASE => state,
            (OrderState::Running, Work::Backup { .. })
            | (OrderState::AwaitingStop, Work::Backup { stopped: false, .. }) => OrderState::AwaitingStop,
            (OrderState::AwaitingStop, _) => OrderState::Resumable,
            (_, Work::Stage { source, .. }) if source.backup.as_deref() == Some(DAMAGED) => {
                OrderState::Failed
            }
            (_, Work::Clone { mask, .. }) if mask.contains_key(DAMAGED) => OrderState::Failed,
            _ => OrderState::Done,
        };
        if next != progress.state {
            (progress.state, progress.since) = (next, now);
        }
        next
    }
}

fn report(order: &Order, state: OrderState, since: u64) -> OrderReport {
    let id = match &order.work {
        Work::Stage { source, .. } => source.backup.clone().unwrap_or_default(),
        _ => order.number.to_string(),
    };
    let (started, finished) = (stamp(since), stamp(since));
    let backup = BackupInfo { id, kind: "snapshot".to_owned(), started, finished, ..BackupInfo::default() };
    let error = BackupError { code: DAMAGED.to_owned(), ..BackupError::default() };
    OrderReport {
        number: order.number,
        state,
        phase: "copying".to_owned(),
        backup: (state == OrderState::Done).then_some(backup),
        error: (state == OrderState::Failed).then_some(error),
        ..OrderReport::default()
    }
}
