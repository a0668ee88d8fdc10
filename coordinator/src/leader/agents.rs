//! Sends each connected agent its newest host plan, with the secrets that it names and no others.

use std::cell::LazyCell;
use std::collections::HashMap;

use bytes::Bytes;
use muster_core::plan::{Plans, secret_names};
use muster_core::state::State;
use muster_model::ids::{Generation, HostId};
use muster_model::plan::{HostPlan, RETAINED_SUFFIX, previous_secret};
use muster_model::spec::DECLARED_SECRET_PREFIX;
use muster_proto::agents::{PlanUpdate, to_agent};
use muster_runtime::clock::next_tick;

use super::{Leader, TICK};
use crate::shared::sessions::json;

impl Leader {
    pub(super) async fn distribute_plans(&self) {
        let mut applied = self.parts.consensus.watch_applied();
        let mut sessions = self.parts.sessions.watch();
        loop {
            applied.mark_unchanged();
            sessions.mark_unchanged();
            self.send_plans();
            tokio::select! {
                Ok(()) = applied.changed() => {}
                Ok(()) = sessions.changed() => {}
                () = next_tick(TICK) => {}
            }
        }
    }

    pub(super) fn send_plans(&self) {
        let state = self.parts.replica.state();
        crate::telemetry::traces::tell_agents(&self.parts);
        let incarnation = state.platform.as_ref().map_or(0, |platform| platform.incarnation);
        let plans = LazyCell::new(|| Plans::of(&state));
        for (host, session) in self.parts.sessions.views() {
            // Wait until the state has recorded this run of the agent.
            let row = state.hosts.get(&host);
            let row = row.filter(|row| row.receives_plans() && row.boot.as_ref() == Some(&session.boot));
            // Compare generations first, because building a plan is expensive.
            if row.is_none_or(|row| session.sent == Generation { incarnation, counter: row.plan_counter }) {
                continue;
            }
            let Some(plan) = plans.published(&host) else { continue };
            let unsupported = plan.unsupported_feature(&session.features);
            self.parts.sessions.withhold(&host, session.number, unsupported);
            if unsupported.is_none()
                && let Some(update) = self.update(&state, &host, &plan)
                && self.parts.sessions.send(&host, to_agent::Message::Plan(update))
            {
                self.parts.sessions.sent(&host, session.number, plan.generation);
            }
        }
    }

    /// A plan with its decrypted secrets. Logs an error and returns `None` if one cannot be decrypted.
    fn update(&self, state: &State, host: &HostId, plan: &HostPlan) -> Option<PlanUpdate> {
        let mut secrets = HashMap::new();
        let mut names = secret_names(plan);
        // Without a declared or retained secret, the agent holds only the members that need it.
        let may_lack =
            |name: &str| name.starts_with(DECLARED_SECRET_PREFIX) || name.ends_with(RETAINED_SUFFIX);
        names.retain(|name| !may_lack(name) || state.secrets.contains_key(name));
        let before =
            names.iter().map(|name| previous_secret(name)).filter(|name| state.secrets.contains_key(name));
        let before: Vec<String> = before.collect();
        for name in names.into_iter().chain(before) {
            match self.parts.authority.open(state, &name) {
                Ok(secret) => secrets.insert(name, Bytes::copy_from_slice(secret.expose())),
                Err(error) => {
                    tracing::error!(%host, name, error = format!("{error:#}"), "cannot send a host plan");
                    return None;
                }
            };
        }
        Some(PlanUpdate { plan: json(plan), secrets })
    }
}
