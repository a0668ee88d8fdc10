//! The console's reads and actions, as calls to the coordinators.

use std::any::Any;
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::{MemberId, Name, OperationId, Revision, Slot};
use muster_model::view::{
    ActivityView, AuditView, CaView, EventView, HistoryView, OperationView, PlatformView, RollbackView,
    TopView, WhatIfView,
};
use muster_proto::control::{
    ActivityRequest, CaRequest, CancelStatementRequest, EventsRequest, RollbackRequest, StatusRequest, View,
    WhatIfRequest,
};
use muster_ui::{Action, Backend, DrillResult, LogLine};
use serde::de::DeserializeOwned;
use tonic::{Response, Status};

use crate::client::{CALL_RETRY, Client, Control, collect, decode};
use crate::commands::service::revisions;
use crate::commands::{activity, drill, events, logs, op};
use crate::console::Console;
use crate::{drills, exit};

/// Reads are repeated anyway, so they fail early.
const READ: Duration = Duration::from_secs(3);
const TIMELINE: EventsRequest = EventsRequest { from: 0, tail: 300, follow: false, allow_stale: true };

pub struct Coordinators {
    pub client: Client,
    pub console: Console,
}

impl Coordinators {
    async fn view<T: DeserializeOwned + Any>(
        &self,
        call: impl AsyncFn(Control) -> Result<Response<View>, Status>,
    ) -> Result<T> {
        decode(&self.client.call(READ, call).await?)
    }
}

fn rollback(service: &Name, to: Option<Revision>) -> RollbackRequest {
    RollbackRequest {
        service: service.to_string(),
        to: to.map_or(0, |to| to.0),
        ..RollbackRequest::default()
    }
}

#[async_trait::async_trait(?Send)]
impl Backend for Coordinators {
    async fn status(&self) -> Result<PlatformView> {
        self.client.status_or_last_known(READ).await
    }

    async fn events(&self) -> Result<Vec<EventView>> {
        events::fetch(&self.client, TIMELINE).await
    }

    async fn audit(&self) -> Result<Vec<AuditView>> {
        let mut stream = self.client.call(READ, async |mut control| control.audit(TIMELINE).await).await?;
        collect(&mut stream).await?.iter().map(decode).collect()
    }

    async fn operations(&self) -> Result<Vec<(OperationView, Option<DrillResult>)>> {
        let with_result = |view: OperationView| {
            let run = drill::history::Run::of(&view).filter(|_| view.kind == "drill" && view.ended.is_some());
            (view, run.map(|run| run.report.for_console()))
        };
        Ok(op::fetch(&self.client, true).await?.into_iter().map(with_result).collect())
    }

    async fn certificates(&self) -> Result<CaView> {
        self.view(async |mut control| control.ca(CaRequest {}).await).await
    }

    async fn what_if(&self, host: Name) -> Result<WhatIfView> {
        let request = WhatIfRequest { host: host.into(), ..WhatIfRequest::default() };
        self.view(async |mut control| control.what_if(request.clone()).await).await
    }

    async fn usage(&self, service: Name) -> Result<TopView> {
        let request = StatusRequest { service: service.into(), allow_stale: false };
        self.view(async |mut control| control.top(request.clone()).await).await
    }

    async fn activity(&self, service: Name) -> Result<ActivityView> {
        activity::fetch(&self.client, ActivityRequest { target: service.into(), interval_ms: 2_000 }).await
    }

    async fn history(&self, service: Name) -> Result<HistoryView> {
        revisions::fetch(&self.client, &service, READ).await
    }

    async fn logs(&self, slot: Slot, member: MemberId) -> Result<Vec<LogLine>> {
        let lines = logs::recent(&self.client, &slot, member).await?.into_iter();
        Ok(lines.map(|line| LogLine::new(line.at, &line.text)).collect())
    }

    async fn plan_rollback(&self, service: Name, to: Option<Revision>) -> Result<RollbackView> {
        self.view(async |mut control| control.plan_rollback(rollback(&service, to)).await).await
    }

    async fn act(&self, action: Action) -> Result<OperationId> {
        let client = &self.client;
        match action {
            Action::Restart { service } => {
                op::start(client, op::request("restart", service.as_str(), String::new(), None)).await
            }
            Action::Switchover { service, to } => {
                let slot = to.map(|index| format!("{service}/{index}")).unwrap_or_default();
                op::start(client, op::request("switchover", service.as_str(), slot, None)).await
            }
            Action::Rollback { service, from, to } => {
                let request =
                    RollbackRequest { caller: client.caller(), from: from.0, ..rollback(&service, to) };
                let started = client
                    .call(CALL_RETRY, async |mut control| control.rollback(request.clone()).await)
                    .await?;
                Ok(OperationId(started.operation))
            }
            Action::Continue { id, question } => {
                op::answer(client, id, "continue", question).await.map(|()| id)
            }
            Action::Cancel { id } => op::steer(client, id, "cancel").await.map(|()| id),
            Action::Interrupt { slot, session, terminate } => activity::cancel(
                client,
                CancelStatementRequest { target: slot.to_string(), session, terminate },
            )
            .await
            .map(|()| OperationId(0)),
            Action::Drill { service, drill } => {
                let yaml = drill::replace(drills::named(drill.as_str())?.yaml, "service", service.as_str());
                drill::start(client, &self.console, service.as_str(), yaml).await
            }
        }
    }

    fn describe(&self, error: &anyhow::Error) -> String {
        exit::describe(error) + &exit::hint(error).map(|hint| format!("\nHint: {hint}")).unwrap_or_default()
    }
}
