//! `muster run`: creates a temporary job, executes the operator's command in its container, and removes it.

use std::convert::Infallible;
use std::time::Duration;

use muster_core::reconcile::one_off;
use muster_core::state::State;
use muster_core::state::command::{Command, CommandKind};
use muster_model::ids::Name;
use muster_proto::control as pb;
use muster_runtime::tasks::OnError;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::streams::{parse_slot, service_in};
use super::{Controls, Outputs, audited, exec};
use crate::rpc::errors;
use crate::shared::Parts;
use crate::shared::exec::ExecStreams;

/// How often the state is checked for the container's start.
const POLL: Duration = Duration::from_millis(50);

impl Controls {
    /// Responds before the container has started, because its host may have to fetch the image.
    pub(super) async fn run_one_off(
        &self,
        actor: String,
        mut from: Streaming<pb::ExecInput>,
    ) -> Result<Response<Outputs>, Status> {
        self.require_sessions()?;
        let begin = exec::first(&mut from).await?;
        let target = begin.run.clone().ok_or_else(|| Status::invalid_argument("run: the app is missing"))?;
        let state = self.read().await?;
        let slot = target.service.contains('/').then(|| parse_slot(&target.service)).transpose()?;
        let app = service_in(&state, slot.as_ref().map_or(&*target.service, |slot| slot.service.as_str()))?;
        let create = |state: &State, number| {
            one_off::create(state, app, slot.as_ref().map(|slot| slot.index), number, target.no_entrypoint)
                .map_err(|why| errors::refused("run the command", &why))
        };
        create(&state, 0)?;
        let action = format!("run in {}: {}", target.service, audited(&begin.argv.join(" ")));
        let entry = self.propose(actor, None, CommandKind::Audit { action }).await?;
        let (job, create) = create(&self.parts.replica.state(), entry.index.0)?;

        let (to, out) = mpsc::channel(exec::QUEUE);
        let (parts, stop) = (self.parts.clone(), self.parts.tasks.token());
        let session = Box::pin(async move {
            let attached = match propose(&parts, create).await {
                Ok(()) => tokio::select! {
                    attached = attach(&parts, &job, begin) => attached,
                    () = to.closed() => Err(Status::cancelled("the client disconnected")),
                },
                // The name may be that of another service, which must not be removed.
                Err(status) => return drop(to.send(Err(status)).await),
            };
            match attached {
                Ok(line) => {
                    to.send(Ok(pb::ExecOutput::default())).await.ok();
                    exec::join(from, line.from, line.to, to).await;
                }
                Err(status) => drop(to.send(Err(status)).await),
            }
            // If this fails, the container still exits, and the job's reconciler removes it.
            propose(&parts, one_off::remove(job)).await.ok();
        });
        self.parts.tasks.spawn("run", OnError::Log, async move {
            stop.run_until_cancelled(session).await;
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(out))))
    }
}

pub(super) async fn propose(parts: &Parts, what: CommandKind) -> Result<(), Status> {
    let answer = parts.proposer.propose_as_leader(&Command::internal(what)).await;
    answer.ok_or_else(leader_changed)?.map(drop).map_err(|error| errors::change(&error))
}

fn leader_changed() -> Status {
    Status::unavailable("the leader changed before the command started; run it again")
}

/// Waits for the job's container, and starts the command in it.
pub(super) async fn attach(parts: &Parts, job: &Name, begin: pb::ExecBegin) -> Result<ExecStreams, Status> {
    while parts.consensus.watch_leadership().borrow().am_leader {
        tokio::time::sleep(POLL).await;
        let started = one_off::started(&parts.replica.state(), job, parts.time.now());
        if let Some((member, host)) = started.map_err(|why| errors::refused("start the container", &why))? {
            return exec::start(parts, member, &host, begin).await;
        }
    }
    Err(leader_changed())
}
