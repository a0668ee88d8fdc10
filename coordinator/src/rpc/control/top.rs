//! `muster top`: requests the members' usage from their agents. Nothing is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use muster_core::describe::disk_space;
use muster_core::kinds::kind;
use muster_core::state::Member;
use muster_model::ids::{HostId, MemberId};
use muster_model::plan::COMMANDS_FEATURE;
use muster_model::view::{MemberUsageView, TopView, Usage, UsageUnavailable};
use muster_proto::agents::LogRequest;
use tonic::Status;

use super::Controls;
use super::streams::service_in;

/// The longest wait for an agent, including its measurement of half a second.
const DEADLINE: Duration = Duration::from_millis(1_800);

impl Controls {
    /// Of a service and its child services, or of all services if the name is empty.
    pub(super) async fn usage(&self, service: &str) -> Result<TopView, Status> {
        self.require_sessions()?;
        let state = self.parts.replica.state();
        let only = (!service.is_empty()).then(|| service_in(&state, service)).transpose()?;
        let mut rows: Vec<_> =
            state.members.iter().filter(|(_, row)| row.started && row.is_planned()).collect();
        if let Some(only) = only {
            rows.retain(|(_, row)| row.slot.service == *only || state.root(&row.slot.service) == only);
        }
        let hosts: BTreeSet<&HostId> = rows.iter().map(|(_, row)| &row.host).collect();
        let answers = join_all(hosts.iter().map(|host| self.usage_on(host))).await;
        let answers: BTreeMap<_, _> = hosts.into_iter().zip(answers).collect();
        let sessions = self.parts.sessions.views();
        let lag = |id: &MemberId, row: &Member| {
            let status =
                sessions.get(&row.host)?.report.as_ref()?.members.iter().find(|it| it.member == *id)?;
            kind(state.services.get(&row.slot.service)?.spec.kind.as_str())?.failover()?.lag_bytes(status)
        };
        let members = rows.iter().filter_map(|&(id, row)| {
            let limits = &row.rendering.as_ref()?.rendered.limits;
            let missing = match row.observed.as_ref().is_some_and(|seen| seen.running) {
                true => UsageUnavailable::NotMeasured,
                false => UsageUnavailable::NotRunning,
            };
            let answer = answers.get(&row.host)?.as_ref().map_err(|why| *why);
            let usage = answer.and_then(|all| all.get(id).copied().ok_or(missing));
            Some(MemberUsageView {
                slot: row.slot.clone(),
                member: *id,
                host: state.hosts.get(&row.host)?.name.clone(),
                cpu_limit_millis: Some(limits.cpu_millis).filter(|limit| *limit > 0),
                memory_limit_bytes: Some(limits.memory_bytes).filter(|limit| *limit > 0),
                usage: usage.ok(),
                unavailable: usage.err(),
                lag_bytes: lag(id, row),
                disk: disk_space::member(
                    &state,
                    *id,
                    sessions.get(&row.host).and_then(|it| it.report.as_ref()?.disk.as_ref()),
                ),
            })
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by(|a, b| a.slot.cmp(&b.slot));
        Ok(TopView { at: self.now(&state), members })
    }

    async fn usage_on(&self, host: &HostId) -> Result<BTreeMap<MemberId, Usage>, UsageUnavailable> {
        if self.agent_has(host, COMMANDS_FEATURE) == Some(false) {
            return Err(UsageUnavailable::AgentTooOld);
        }
        let request = LogRequest { usage: true, ..LogRequest::default() };
        let (number, mut from) =
            self.parts.sessions.logs(host, request).ok_or(UsageUnavailable::NoResponse)?;
        let chunk = tokio::time::timeout(DEADLINE, from.recv()).await;
        self.parts.sessions.end_logs(number);
        let chunk = chunk.ok().flatten().ok_or(UsageUnavailable::NoResponse)?;
        serde_json::from_slice(&chunk.data).map_err(|_| UsageUnavailable::NotMeasured)
    }
}
