//! Sets the platform's time back.
//!
//! Every time from which a timer counts is capped, so that the timer starts again, and schedules are computed again. Times
//! that identify something, such as those of backups and of kept data, stay as they are.

use std::sync::Arc;

use muster_model::time::{Millis, Timestamp};

use super::{event, reason};
use crate::state::command::LogMeta;
use crate::state::{Host, Member, Operation, Phase, Service, ServiceBackups, State, Step};

pub fn correct(state: &mut State, to: Timestamp, meta: LogMeta) {
    let (ahead, to) = (state.at.since(to), to.min(state.at));
    (state.at, state.time_corrected) = (to, Some(meta.index));
    let mut past = Vec::from_iter(state.brake_released.as_mut());
    past.extend(state.hosts.values_mut().flat_map(of_host));
    past.extend(state.members.values_mut().flat_map(of_member));
    past.extend(state.backups.values_mut().flat_map(of_backups));
    past.extend(state.operations.values_mut().flat_map(|it| of_operation(it, ahead)));
    past.extend(state.statements.values_mut().map(|it| &mut it.since));
    past.extend(state.platform_backup.last.as_mut().map(|it| &mut it.at));
    past.extend(state.route_secrets.values_mut().filter_map(|it| it.failure.as_mut()?.retry.as_mut()));
    past.extend(Arc::make_mut(&mut state.notifications).accepted.values_mut());
    for service in state.services.values_mut() {
        service.version = meta.index;
        past.extend(of_service(service));
    }
    for schedule in state.drill_schedules.values_mut() {
        schedule.schedule.clear();
        past.push(&mut schedule.since);
    }
    for at in past {
        *at = to.min(*at);
    }
    event(state, LogMeta { at: to, ..meta }, "platform", &reason::time_corrected(ahead));
}

fn of_host(host: &mut Host) -> impl Iterator<Item = &mut Timestamp> {
    let shutdown = host.shutdown.as_mut().map(|it| &mut it.since);
    let disk = host.disk.as_mut().map(|it| &mut Arc::make_mut(it).at);
    [Some(&mut host.since), host.lost_at.as_mut(), host.awaited_since.as_mut(), shutdown, disk]
        .into_iter()
        .flatten()
}

fn of_member(member: &mut Member) -> Vec<&mut Timestamp> {
    let mut past = vec![&mut member.observed_at, &mut member.placed_at];
    past.extend(member.last_start.as_mut().map(|it| &mut it.first_seen));
    past.extend(member.shut_out.as_mut());
    past.extend(member.drain.as_mut().and_then(|it| it.withdrawn.as_mut()));
    past.extend(member.superseded.iter_mut().map(|it| &mut it.at));
    if let Phase::Retiring { since, .. } = &mut member.phase {
        past.push(since);
    }
    if let Some(copy) = member.copy.as_deref_mut() {
        past.extend(copy.as_of.iter_mut().chain([&mut copy.since]));
    }
    past
}

fn of_service(service: &mut Service) -> Vec<&mut Timestamp> {
    service.job.next = None;
    let mut past = Vec::from_iter(service.fences.values_mut().map(|it| &mut it.since));
    past.extend(service.job.run.as_mut().map(|it| &mut it.requested));
    past.extend(service.job.last.as_mut().map(|it| &mut it.at));
    past.extend(service.primaries.vacant_since.values_mut());
    past.extend(service.primaries.evictions.iter_mut().map(|(at, _)| at));
    past.extend(service.primaries.last_failover.as_mut().map(|it| &mut it.at));
    past
}

fn of_backups(backups: &mut ServiceBackups) -> Vec<&mut Timestamp> {
    (backups.next, backups.next_verify) = (None, None);
    let mut past = Vec::from_iter(backups.due.iter_mut().chain(&mut backups.verify_due));
    past.extend(backups.request.as_mut().map(|it| &mut it.since));
    past.extend(backups.attempt.as_mut().map(|it| &mut it.at));
    past.extend(backups.run.iter_mut().flat_map(|it| [&mut it.started, &mut it.progress.at]));
    past
}

fn of_operation(operation: &mut Operation, ahead: Millis) -> Vec<&mut Timestamp> {
    if let Some(deadline) = &mut operation.deadline {
        deadline.0 = deadline.0.saturating_sub(ahead.0);
    }
    let mut past = vec![&mut operation.started, &mut operation.step_since];
    past.extend(operation.outcome.as_mut().map(|(at, _)| at));
    if let Step::Settle { good_since, .. } = &mut operation.step {
        past.extend(good_since);
    }
    past
}
