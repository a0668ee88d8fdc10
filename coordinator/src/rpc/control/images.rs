//! Image pushes: the leader receives an archive in parts, and serves it to the agents that need it.

use std::time::Duration;

use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_model::ids::{HostId, Name};
use muster_model::image::layers::{LAYERS_FEATURE, check_layers};
use muster_model::image::pin::PINS_FEATURE;
use muster_model::image::query::ImageQuery;
use muster_model::image::{
    HostImagesView, IMAGE_MAX, IMAGE_NAMES_MAX, check_build_arguments, is_digest, is_image_name,
};
use muster_proto::agents::ImageBuild;
use muster_proto::control as pb;
use muster_runtime::error_code::ErrorCode;
use muster_runtime::identity::Role;
use muster_runtime::{access, simulated};
use tonic::{Code, Request, Response, Status};

use super::{Controls, audited, host_of, view};
use crate::cluster::group;
use crate::leader::image_queries::{add_logins, ask, free_memory};
use crate::rpc::errors;
use crate::rpc::intake::Intake;
use crate::shared::pushes::{Order, Purpose};

/// Longest time for one push.
const DEADLINE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Longest wait for an agent to connect to a new leader, and the pause between two checks.
const RECONNECT: (Duration, Duration) = (Duration::from_secs(3), Duration::from_millis(50));
/// Longest wait for an agent to count its layers.
const COUNT: Duration = Duration::from_secs(5);

/// The owner of a caller's pushes. Every role but admin is restricted; see [`Purpose::Layers`].
pub(super) fn owner<T>(request: &Request<T>) -> Result<Option<String>, Status> {
    let identity = access::identity(request)?;
    Ok((identity.role != Role::Admin).then(|| identity.to_string()))
}

impl Controls {
    pub(super) fn must_lead(&self) -> Result<(), Status> {
        if self.parts.consensus.watch_leadership().borrow().am_leader {
            return Ok(());
        }
        Err(errors::not_leader(group::leader_endpoint(&self.parts.consensus).as_deref()))
    }

    pub(super) async fn layers_on_hosts(
        &self,
        apps: Vec<String>,
        request: pb::ImageLayersRequest,
    ) -> Result<Response<pb::ImageLayersReply>, Status> {
        self.must_lead()?;
        check_layers(&request.layers).map_err(Status::invalid_argument)?;
        if !request.fingerprint.strip_prefix("sha256:").is_some_and(is_digest) {
            return Err(Status::invalid_argument(
                "fingerprint: expected `sha256:` and 64 hexadecimal digits",
            ));
        }
        let state = self.read().await?;
        let hosts = hosts(&state, &request.hosts)?;
        let query = ImageQuery::Layers { fingerprint: request.fingerprint, layers: request.layers, apps };
        let counts =
            futures::future::join_all(hosts.iter().map(|(id, _)| self.layers_on(&state, id, &query))).await;
        let present =
            hosts.iter().zip(counts).filter_map(|((_, name), count)| Some((name.to_string(), count?)));
        Ok(Response::new(pb::ImageLayersReply { present: present.collect() }))
    }

    async fn layers_on(&self, state: &State, host: &HostId, query: &ImageQuery) -> Option<u32> {
        if !state.hosts.get(host)?.facts.supports(LAYERS_FEATURE) {
            return Some(0);
        }
        let connected = async {
            while !self.parts.sessions.views().contains_key(host) {
                tokio::time::sleep(RECONNECT.1).await;
            }
        };
        tokio::time::timeout(RECONNECT.0, connected).await.ok()?;
        ask(&self.parts, host, query, COUNT).await.ok()
    }

    pub(super) async fn begin_push(
        &self,
        actor: String,
        owner: Option<String>,
        apps: Vec<String>,
        request: pb::BeginImageRequest,
    ) -> Result<Response<pb::ImageUpload>, Status> {
        self.must_lead()?;
        let state = self.read().await?;
        let mut order = validate_push(&state, owner, apps, request)?;
        self.parts.pushes.admit(&order, self.parts.clock.monotonic()).map_err(Status::resource_exhausted)?;
        if let Purpose::Build(build) = &mut order.purpose {
            add_logins(&self.parts, &state, build).map_err(Status::invalid_argument)?;
        }
        let (sha256, size) = (order.sha256.clone(), order.size);
        let have = self.have(&sha256, size).await?;
        let names = audited(&order.names.join(", "));
        let hosts = order.hosts.iter().map(|(_, name)| name.as_str()).collect::<Vec<_>>().join(", ");
        let verb = if matches!(order.purpose, Purpose::Build(_)) { "build" } else { "push" };
        let action = format!("{verb} image {names} ({size} bytes, sha256 {sha256}) to {hosts}");
        self.propose(actor, None, CommandKind::Audit { action }).await?;
        let now = self.parts.clock.monotonic();
        self.parts.pushes.begin(order, now).map_err(Status::resource_exhausted)?;
        // Only now is the file known not to be another owner's.
        if have > size {
            self.parts.spool.remove(&sha256);
            return Ok(Response::new(pb::ImageUpload { have: 0 }));
        }
        if have == size {
            self.intake().verify(sha256);
        }
        Ok(Response::new(pb::ImageUpload { have }))
    }

    /// The number of bytes already received. Fails if the disk has no space for the rest.
    async fn have(&self, sha256: &str, size: u64) -> Result<u64, Status> {
        let (spool, sha256) = (self.parts.spool.clone(), sha256.to_owned());
        let looked = simulated::blocking(move || {
            let have = spool.have(&sha256);
            let room = spool.room(size.saturating_sub(have)).map(|()| have);
            room.map_err(|why| format!("on the leading coordinator, {why}"))
        });
        let looked = looked.await.map_err(|error| Status::internal(error.to_string()))?;
        looked.map_err(|message| ErrorCode::LeaderFault.status(Code::FailedPrecondition, message))
    }

    pub(super) async fn receive_part(
        &self,
        owner: Option<String>,
        request: pb::SendImageRequest,
    ) -> Result<Response<pb::ImageUpload>, Status> {
        self.must_lead()?;
        let pb::SendImageRequest { sha256, offset, data } = request;
        let is_own = self.parts.pushes.belongs_to(&sha256, owner.as_deref());
        let size =
            is_own.then(|| self.parts.pushes.expected(&sha256, self.parts.clock.monotonic())).flatten();
        let size = size.ok_or_else(|| Status::aborted("this image is not being pushed: push it again"))?;
        Ok(Response::new(pb::ImageUpload { have: self.intake().add(sha256, size, offset, data).await? }))
    }

    const fn intake(&self) -> Intake<'_> {
        Intake { spool: &self.parts.spool, pushes: &self.parts.pushes, tasks: &self.parts.tasks }
    }

    pub(super) fn push_state(&self, owner: Option<&str>, sha256: &str) -> Result<Response<pb::View>, Status> {
        self.must_lead()?;
        let none = || Status::aborted("this image is not being pushed: push it again");
        if !self.parts.pushes.belongs_to(sha256, owner) {
            return Err(none());
        }
        let received = self.parts.spool.have(sha256);
        let push = self.parts.pushes.view(sha256, received, self.parts.clock.monotonic());
        push.map(|push| view(&push)).ok_or_else(none)
    }

    pub(super) async fn images_on_hosts(&self) -> Result<Response<pb::View>, Status> {
        self.must_lead()?;
        let state = self.read().await?;
        let free = free_memory(&self.parts, &state).await;
        let sessions = self.parts.sessions.views();
        let of_host = |(id, host): (&HostId, &muster_core::state::Host)| HostImagesView {
            host: host.name.clone(),
            free_memory_mib: free.get(id).copied(),
            images: sessions.get(id).and_then(|session| session.report.as_ref()?.images.clone()),
        };
        let mut all: Vec<HostImagesView> = state.hosts.iter().map(of_host).collect();
        all.sort_by(|a, b| a.host.cmp(&b.host));
        Ok(view(&all))
    }
}

/// Validates a push request.
fn validate_push(
    state: &State,
    owner: Option<String>,
    apps: Vec<String>,
    request: pb::BeginImageRequest,
) -> Result<Order, Status> {
    let wrong = |why: String| Err(Status::invalid_argument(why));
    if owner.is_some() && (!request.layered || request.build.is_some()) {
        return Err(Status::permission_denied(
            "only admins can build on hosts or push an archive that hosts cannot verify: push one image, with \
             uncompressed or gzip layers",
        ));
    }
    if !is_digest(&request.sha256) {
        return wrong("sha256: 64 lower-case hexadecimal digits".to_owned());
    }
    if request.size == 0 || request.size > IMAGE_MAX {
        return wrong(format!(
            "the archive has {} bytes, the limit is {} GiB: push its images separately, or reduce their \
             size",
            request.size,
            IMAGE_MAX >> 30
        ));
    }
    let most = 1..=IMAGE_NAMES_MAX;
    if !most.contains(&request.names.len()) || request.ids.len() > 2 * IMAGE_NAMES_MAX {
        return wrong(format!("names: 1 to {IMAGE_NAMES_MAX} images in one archive"));
    }
    if let Some(bad) = request.names.iter().chain(&request.ids).find(|text| !is_image_name(text)) {
        return wrong(format!("`{bad}` is not a valid image name"));
    }
    let deadline =
        Duration::from_secs(u64::from(request.deadline_s)).clamp(Duration::from_secs(1), DEADLINE_MAX);
    let hosts = hosts(state, &request.hosts)?;
    for host in hosts.iter().filter_map(|(id, _)| state.hosts.get(id)) {
        refuse_unfit(host, &request)?;
        if owner.is_some() && !host.facts.supports(LAYERS_FEATURE) {
            return Err(Status::failed_precondition(format!(
                "the agent on {} accepts images only from admins: run `muster upgrade`",
                host.name
            )));
        }
    }
    let purpose = match request.build {
        Some(pb::ImageBuild { arguments, no_cache, needs }) => {
            check_build_arguments(&arguments).map_err(Status::invalid_argument)?;
            Purpose::Build(ImageBuild { arguments, no_cache, needs })
        }
        None if request.layered => Purpose::Layers { owner, apps },
        None => Purpose::Push,
    };
    Ok(Order {
        hosts,
        purpose,
        sha256: request.sha256,
        size: request.size,
        names: request.names,
        ids: request.ids,
        deadline,
    })
}

/// Docker loads an image of another architecture without complaint, and an older agent would load a build context.
fn refuse_unfit(host: &muster_core::state::Host, request: &pb::BeginImageRequest) -> Result<(), Status> {
    let (name, native) = (&host.name, &host.facts.architecture);
    if request.build.is_some() && !host.facts.supports(PINS_FEATURE) {
        return Err(Status::failed_precondition(format!(
            "the agent on {name} cannot build images: run `muster upgrade`"
        )));
    }
    match request.architectures.iter().find(|other| !native.is_empty() && *other != native) {
        Some(other) => Err(Status::invalid_argument(format!(
            "the image is for {}, but host {name} is {native}: build it with `docker build --platform linux/{native}`, or \
             choose hosts with --host",
            audited(other)
        ))),
        None => Ok(()),
    }
}

/// Resolves host names, without duplicates. An empty list selects all hosts.
fn hosts(state: &State, names: &[String]) -> Result<Vec<(HostId, Name)>, Status> {
    if names.is_empty() {
        return Ok(state.hosts.iter().map(|(id, host)| (id.clone(), host.name.clone())).collect());
    }
    let mut found: Vec<(HostId, Name)> = Vec::new();
    for text in names {
        let (id, host) = host_of(state, "host", text)?;
        if !found.iter().any(|(known, _)| known == id) {
            found.push((id.clone(), host.name.clone()));
        }
    }
    Ok(found)
}
