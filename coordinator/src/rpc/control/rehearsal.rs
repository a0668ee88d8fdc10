//! `muster deploy --rehearse`: runs an app's before-rollout jobs against clones of its databases, and records their locks.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::time::Duration;

use muster_core::facts;
use muster_core::kinds::Rehearsal;
use muster_core::reconcile::one_off;
use muster_core::reconcile::rehearsal::{self, Job, LEASE};
use muster_core::state::command::CommandKind;
use muster_model::image::query::Pin;
use muster_model::view::{RehearsalView, RehearsedJobView, TableLockView};
use muster_proto::control as pb;
use muster_runtime::tasks::OnError;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::revisions::{SURVEY, app_of, pushed};
use super::run::{attach, propose};
use super::script::Script;
use super::{Controls, Views, exec, view};
use crate::leader::image_queries::survey;
use crate::rpc::errors;
use crate::shared::Parts;

const POLL: Duration = Duration::from_millis(500);

struct Session {
    parts: Parts,
    rehearsal: Rehearsal,
    jobs: Vec<Job>,
    client: mpsc::Sender<Result<pb::View, Status>>,
}

impl Controls {
    pub(super) async fn start_rehearsal(
        &self,
        request: Request<pb::DeployedImage>,
    ) -> Result<Response<Views>, Status> {
        let (permit, image) = (self.permit(&request).await?, request.into_inner());
        self.require_sessions()?;
        let state = self.read_in_format_5().await?;
        let app = app_of(&state, &permit, &image)?;
        let found = survey(&self.parts, &state, [image.name.clone()].into(), SURVEY).await;
        let pin = Pin { content: pushed(&found, &image)?, image: image.name };
        let plan = |number| {
            rehearsal::plan(&state, &app, pin.clone(), number, self.now(&state))
                .map_err(|why| errors::refused("rehearse", &why))
        };
        plan(0)?;
        let action = format!("rehearse the deploy of {}", pin.image);
        let entry = self.propose(permit.identity.to_string(), None, CommandKind::Audit { action }).await?;
        let ((rehearsal, jobs), (client, messages)) = (plan(entry.index.0)?, mpsc::channel(exec::QUEUE));
        let (session, stop) =
            (Session { parts: self.parts.clone(), rehearsal, jobs, client }, self.parts.tasks.token());
        self.parts.tasks.spawn("rehearsal", OnError::Log, async move {
            stop.run_until_cancelled(Box::pin(session.run())).await;
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }
}

impl Session {
    async fn run(&self) {
        for job in &self.jobs {
            // The name may be that of another service, which must not be removed. The leases of the earlier jobs expire.
            if let Err(status) = propose(&self.parts, job.create.clone()).await {
                return self.send(Err(status)).await;
            }
        }
        let result = tokio::select! {
            result = self.run_jobs() => result,
            Err(status) = self.renew_leases() => Err(status),
            () = self.client.closed() => Err(Status::cancelled("the client disconnected")),
        };
        for job in &self.jobs {
            propose(&self.parts, one_off::remove(job.service.clone())).await.ok();
        }
        self.send(result.map(RehearsalView::Jobs)).await;
    }

    async fn send(&self, message: Result<RehearsalView, Status>) {
        self.client.send(message.map(|it| view(&it).into_inner())).await.ok();
    }

    async fn renew_leases(&self) -> Result<Infallible, Status> {
        loop {
            sleep(Duration::from_millis(LEASE.0 / 4)).await;
            for job in &self.jobs {
                propose(&self.parts, rehearsal::renew(job, self.parts.time.now())).await?;
            }
        }
    }

    async fn run_jobs(&self) -> Result<Vec<RehearsedJobView>, Status> {
        for database in self.rehearsal.sources.keys() {
            let preparation =
                || rehearsal::preparation(&self.parts.replica.state(), database, self.rehearsal.number);
            while let Some(phase) =
                preparation().map_err(|why| errors::refused(&format!("clone {database}"), &why))?
            {
                self.send(Ok(RehearsalView::Progress(format!("cloning {database}: {phase}")))).await;
                sleep(POLL).await;
            }
        }
        let mut results = Vec::<RehearsedJobView>::new();
        for job in &self.jobs {
            if results.iter().all(|earlier| earlier.exit_code == 0) {
                results.push(self.run_job(job).await?);
            }
        }
        Ok(results)
    }

    async fn run_job(&self, job: &Job) -> Result<RehearsedJobView, Status> {
        self.send(Ok(RehearsalView::Progress(format!("running {}", job.role)))).await;
        let (state, mut samplers) = (self.parts.replica.state(), Vec::new());
        let lost = || Status::unknown("the clone has stopped");
        for database in self.rehearsal.sources.keys() {
            let (id, member) = facts::rehearsal::member(&state, database).ok_or_else(lost)?;
            let mut sampler = Script::start(
                &self.parts,
                id,
                &member.host,
                &["python3", "-m", "muster_backup.postgres.locks"],
            )
            .await?;
            // It prints an empty line after its first sample.
            while sampler.next().await.map_err(|_| lost())?.data.is_empty() {}
            samplers.push(sampler);
        }
        propose(&self.parts, rehearsal::start(job)).await?;
        let begin = pb::ExecBegin {
            argv: job.command.clone(),
            run: Some(pb::RunTarget::default()),
            ..Default::default()
        };
        let (mut program, started) =
            (Script(attach(&self.parts, &job.service, begin).await?), Instant::now());
        let exit_code = loop {
            let pb::ExecOutput { data, errors, end } = program.next().await?;
            self.send(Ok(RehearsalView::Output(
                String::from_utf8_lossy(&[data, errors].concat()).into_owned(),
            )))
            .await;
            if let Some(end) = end {
                break end.code;
            }
        };
        let (duration_ms, mut locks) =
            (u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX), Vec::new());
        for sampler in samplers {
            locks.extend(
                serde_json::from_str::<Vec<TableLockView>>(&sampler.finish(String::new()).await?)
                    .map_err(|_| lost())?,
            );
        }
        locks.sort_by_key(|lock| Reverse((lock.writes_blocked_ms, lock.rows_locked_ms)));
        Ok(RehearsedJobView { job: job.role.clone(), exit_code, duration_ms, locks })
    }
}
