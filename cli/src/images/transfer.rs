//! Sends an archive to hosts through the leader, and follows their progress.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};
use muster_model::ids::Name;
use muster_model::image::{IMAGE_PART, PushHostView, PushState, PushView};
use muster_model::spec::Span;
use muster_model::time::Timestamp;
use muster_proto::control::{
    BeginImageRequest, ImageBuild, ImageLayersRequest, ImagePushRequest, SendImageRequest,
};
use tonic::{Code, Status};

use crate::archive::Archive;
use crate::archive::image::Image;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::{Tone, clean};
use crate::progress::Progress;

/// Longest pause between two checks of the hosts' progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Most parts that are in flight at once.
const WINDOW: usize = 8;
/// An archive up to this size is sent without waiting for the hosts' responses.
const SMALL: u64 = (WINDOW * IMAGE_PART) as u64;
/// How long hosts have to report whether they already have the image, before the upload starts.
const INVENTORY_WAIT: Duration = Duration::from_secs(5);
/// Added to the push's timeout, so that the coordinator's deadline expires first.
const DEADLINE_MARGIN: Duration = Duration::from_secs(30);
/// The hint for an interrupted push.
const RESUME_HINT: &str = "run the same command again to resume";

/// Where an archive goes.
pub struct Target {
    /// The hosts to send to. If empty, all hosts.
    pub hosts: Vec<Name>,
    /// Hosts that are not done by then have failed.
    pub timeout: Span,
    /// Set if the archive is a build context.
    pub build: Option<ImageBuild>,
    /// The transfer is one step of another command: print little outside a terminal.
    pub brief: bool,
}

/// Sends an archive, and waits until each host has succeeded or failed.
///
/// # Errors
/// The leader refused it, or no coordinator responds.
pub async fn send(
    client: &Client,
    console: &Console,
    archive: &Archive,
    target: &Target,
) -> Result<PushView> {
    Run::new(client, console, archive, target).execute().await
}

/// The result of sending one image.
#[derive(Debug)]
pub struct Delivered {
    /// The outcome on each host; some may have failed.
    pub view: PushView,
    /// See [`muster_model::image::pin::ImageConfig::fingerprint`].
    pub fingerprint: String,
    /// Bytes of archives that this machine sent, including repeated parts.
    pub sent_bytes: u64,
}

/// Sends the layers of an image that the hosts lack. They give it only `names`.
///
/// # Errors
/// The image cannot be read, the leader refused it, or no coordinator responds.
pub async fn send_layers(
    client: &Client,
    console: &Console,
    mut image: Image,
    names: &[String],
    target: &Target,
) -> Result<Delivered> {
    let omitted = layers_present(client, &image, &target.hosts).await?.into_values().min().unwrap_or(0);
    let archive = image.archive(names, omitted).await?;
    let mut run = Run::new(client, console, &archive, target);
    let view = run.execute().await?;
    let mut delivered = Delivered { view, fingerprint: image.config.fingerprint(), sent_bytes: run.sent };
    drop(run);
    let failed = delivered.view.hosts.iter().filter(|host| host.state == PushState::Failed);
    let mut hosts: Vec<Name> = failed.map(|host| host.host.clone()).collect();
    if omitted == 0 || hosts.is_empty() {
        return Ok(delivered);
    }
    // A host may have removed layers since it responded, or may have connected only later.
    let mut present = layers_present(client, &image, &hosts).await?;
    present.retain(|_, count| *count < omitted);
    hosts.retain(|host| present.contains_key(host.as_str()));
    let Some(omitted) = present.into_values().min() else { return Ok(delivered) };
    let (archive, target) = (image.archive(names, omitted).await?, Target { hosts, build: None, ..*target });
    let mut run = Run::new(client, console, &archive, &target);
    let mut view = run.execute().await?;
    view.hosts.extend(std::mem::take(&mut delivered.view.hosts));
    view.hosts.sort_by(|a, b| a.host.cmp(&b.host));
    view.hosts.dedup_by(|a, b| a.host == b.host);
    Ok(Delivered { view, sent_bytes: delivered.sent_bytes + run.sent, ..delivered })
}

/// For each host that responds, how many of the image's lowest layers it has.
async fn layers_present(client: &Client, image: &Image, hosts: &[Name]) -> Result<HashMap<String, usize>> {
    let request = ImageLayersRequest {
        fingerprint: image.config.fingerprint(),
        layers: image.config.layers.clone(),
        hosts: hosts.iter().map(ToString::to_string).collect(),
    };
    match client.call(WATCH_RETRY, async |mut c| c.image_layers(request.clone()).await).await {
        Ok(reply) => {
            let bounded = |(host, count)| (host, request.layers.len().min(count as usize));
            Ok(reply.present.into_iter().map(bounded).collect())
        }
        // An older coordinator does not know the call. If the caller may not push, the next call reports that.
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
            Ok(request.hosts.into_iter().map(|host| (host, 0)).collect())
        }
        Err(status) => Err(with_resume_hint(status)),
    }
}

/// Pauses for a small fraction of the time waited so far, so that a short wait ends promptly.
async fn pause(since: Instant) {
    tokio::time::sleep((since.elapsed() / 20).clamp(Duration::from_millis(20), POLL_INTERVAL)).await;
}

/// One push.
struct Run<'a> {
    client: &'a Client,
    archive: &'a Archive,
    target: &'a Target,
    progress: Progress,
    sent: u64,
}

impl<'a> Run<'a> {
    fn new(client: &'a Client, console: &Console, archive: &'a Archive, target: &'a Target) -> Self {
        Self { client, archive, target, progress: Progress::new(console), sent: 0 }
    }

    /// Runs the push, and resumes it if the coordinator restarts or the leader changes.
    async fn execute(&mut self) -> Result<PushView> {
        let deadline = Instant::now() + Duration::from_millis(self.target.timeout.0.0) + DEADLINE_MARGIN;
        loop {
            match self.attempt(deadline).await {
                Ok(view) => return Ok(view),
                Err(status) if status.code() == Code::Aborted && Instant::now() < deadline => {
                    self.say("coordinator", Tone::Warn, "lost track of this push; retrying");
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(status) => return Err(with_resume_hint(status)),
            }
        }
    }

    async fn attempt(&mut self, deadline: Instant) -> Result<PushView, Status> {
        let have = loop {
            match self.begin().await {
                Err(status)
                    if status.code() == Code::ResourceExhausted
                        && Instant::now() + DEADLINE_MARGIN < deadline =>
                {
                    let (now, text) = (
                        Timestamp(self.client.now_ms()),
                        format!("waiting for a turn: {}", status.message()),
                    );
                    self.progress.show(now, "coordinator", Tone::Plain, &clean(&text));
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                begun => break begun?,
            }
        };
        let begun = Instant::now();
        let mut view = self.poll().await?;
        while self.archive.size > SMALL
            && view.hosts.iter().any(|host| host.state == PushState::Asked)
            && begun.elapsed() < INVENTORY_WAIT
        {
            pause(begun).await;
            view = self.poll().await?;
        }
        if !is_over(&view) {
            self.send(have).await?;
        }
        let uploaded = Instant::now();
        loop {
            let view = self.poll().await?;
            if is_over(&view) {
                return Ok(view);
            }
            if Instant::now() >= deadline {
                return Ok(mark_timed_out(view));
            }
            pause(uploaded).await;
        }
    }

    async fn begin(&self) -> Result<u64, Status> {
        let seconds = self.target.timeout.0.0.div_ceil(1000);
        let request = BeginImageRequest {
            sha256: self.archive.sha256.clone(),
            size: self.archive.size,
            names: self.archive.names.clone(),
            ids: self.archive.ids.clone(),
            hosts: self.target.hosts.iter().map(ToString::to_string).collect(),
            deadline_s: u32::try_from(seconds).unwrap_or(u32::MAX),
            architectures: self.archive.architectures.clone(),
            build: self.target.build.clone(),
            layered: self.archive.layered,
        };
        let begun = self.client.call(WATCH_RETRY, async |mut c| c.begin_image(request.clone()).await).await?;
        Ok(begun.have)
    }

    /// Sends what the coordinator does not have.
    async fn send(&mut self, mut have: u64) -> Result<(), Status> {
        if have > 0 && have < self.archive.size {
            let text = format!("resuming after {} MiB", have >> 20);
            self.say("coordinator", Tone::Plain, &text);
        }
        let mut last_update = Instant::now();
        let mut window = 1;
        while have < self.archive.size {
            let (started, expected) = (Instant::now(), have + (window * IMAGE_PART) as u64);
            match self.send_parts(have, window).await {
                Ok(taken) => {
                    // Parts that share a slow link would time out, and an older leader drops those that arrive early.
                    let keeps_up = taken >= expected && started.elapsed() < Duration::from_secs(1);
                    window = if keeps_up { WINDOW.min(window * 2) } else { window.div_ceil(2) };
                    have = taken;
                }
                Err(status) if status.code() == Code::Aborted => {
                    // The push may have ended on every host meanwhile. Their results explain more than this error.
                    let over = is_over(&self.poll().await?);
                    return if over { Ok(()) } else { Err(status) };
                }
                Err(status) => return Err(status),
            }
            if last_update.elapsed() >= POLL_INTERVAL * 4 {
                last_update = Instant::now();
                self.poll().await?;
            }
        }
        Ok(())
    }

    /// Sends up to `count` parts concurrently, and returns how many bytes the leader then has.
    async fn send_parts(&mut self, from: u64, count: usize) -> Result<u64, Status> {
        let (client, mut calls) = (self.client, Vec::new());
        for offset in (from..self.archive.size).step_by(IMAGE_PART).take(count) {
            let data = self.archive.part(offset).map_err(|error| Status::internal(format!("{error:#}")))?;
            self.sent += data.len() as u64;
            let request = SendImageRequest { sha256: self.archive.sha256.clone(), offset, data: data.into() };
            // One call is enough to find another coordinator.
            let retry_for = if offset == from { CALL_RETRY } else { Duration::ZERO };
            calls.push(async move {
                client.call(retry_for, async |mut c| c.send_image(request.clone()).await).await
            });
        }
        let mut replies = futures::future::join_all(calls).await.into_iter();
        let first = replies.next().transpose()?.map_or(from, |reply| reply.have);
        Ok(replies.flatten().map(|reply| reply.have).fold(first, u64::max))
    }

    async fn poll(&mut self) -> Result<PushView, Status> {
        let request = ImagePushRequest { sha256: self.archive.sha256.clone() };
        let reply = self.client.call(WATCH_RETRY, async |mut c| c.image_push(request.clone()).await).await?;
        let view: PushView = decode(&reply).map_err(|error| Status::internal(error.to_string()))?;
        self.show(&view);
        Ok(view)
    }

    fn show(&mut self, view: &PushView) {
        let waited_for = view.hosts.iter().any(|host| !host.state.is_final());
        // A build's context is small, and its progress is the build's own.
        if view.received > 0 && waited_for && self.target.build.is_none() {
            let text = if view.received < view.bytes {
                format!("{} % of {} MiB sent", percent(view.received, view.bytes), view.bytes >> 20)
            } else {
                format!("upload complete ({} MiB)", view.bytes >> 20)
            };
            self.say("coordinator", Tone::Plain, &text);
        }
        for host in &view.hosts {
            let (tone, text) = match host.state {
                PushState::Loading if self.target.build.is_some() => {
                    let (now, about) = (Timestamp(self.client.now_ms()), self.title(host.host.as_str()));
                    self.progress.log(now, &about, &format!("building: {}", host.text));
                    continue;
                }
                // The caller reports failures, and a brief transfer has nothing to say before it starts.
                PushState::Asked | PushState::Wanted | PushState::Failed if self.target.brief => continue,
                _ => describe_host(host, view.bytes),
            };
            self.say(host.host.as_str(), tone, &text);
        }
    }

    fn say(&mut self, about: &str, tone: Tone, text: &str) {
        let (now, about) = (Timestamp(self.client.now_ms()), self.title(about));
        if self.target.brief {
            self.progress.update(now, &about, tone, text);
        } else {
            self.progress.show(now, &about, tone, text);
        }
    }

    fn title(&self, about: &str) -> String {
        if self.target.brief {
            format!("{} on {about}", self.archive.names.join(", "))
        } else {
            about.to_owned()
        }
    }
}

fn is_over(view: &PushView) -> bool {
    view.hosts.iter().all(|host| host.state.is_final())
}

/// Marks all unfinished hosts as timed out.
fn mark_timed_out(mut view: PushView) -> PushView {
    for host in view.hosts.iter_mut().filter(|host| !host.state.is_final()) {
        let (_, far) = describe_host(host, view.bytes);
        host.text = format!("timed out ({far}); push it again with a longer --timeout");
        host.state = PushState::Failed;
    }
    view
}

/// Adds the hint that the push can be resumed, if the coordinator was unreachable or kept losing track of it.
fn with_resume_hint(status: Status) -> Error {
    match status.code() {
        Code::Aborted => Failure::new(Exit::Error, status.message()).hint(RESUME_HINT).into(),
        Code::Unavailable | Code::DeadlineExceeded => {
            Error::from(status).context(format!("the push was interrupted; {RESUME_HINT}"))
        }
        _ => status.into(),
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100) / whole.max(1)
}

/// What to tell of one host.
#[must_use]
pub fn describe_host(host: &PushHostView, bytes: u64) -> (Tone, String) {
    match host.state {
        PushState::Asked => (Tone::Plain, "checking".to_owned()),
        PushState::Wanted => (Tone::Plain, "waiting for the image".to_owned()),
        PushState::Receiving => {
            (Tone::Plain, format!("receiving, {} %", percent(host.bytes, bytes) / 10 * 10))
        }
        PushState::Loading => (Tone::Plain, "loading into Docker".to_owned()),
        PushState::Had => (Tone::Good, "already present".to_owned()),
        PushState::Loaded => (Tone::Good, "loaded".to_owned()),
        PushState::Failed => (Tone::Bad, format!("failed: {}", host.text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit;

    #[test]
    fn timed_out_hosts_fail_with_their_progress() {
        let host = |name: &str, state, bytes| PushHostView {
            host: Name::new(name).unwrap(),
            state,
            bytes,
            text: String::new(),
        };
        let hosts = vec![host("h1", PushState::Loaded, 100), host("h2", PushState::Receiving, 45)];
        let (sha256, names) = ("a0".repeat(32), vec!["app:1".to_owned()]);
        let view = mark_timed_out(PushView { sha256, names, bytes: 100, received: 100, hosts });
        assert_eq!([0, 1].map(|at| view.hosts[at].state), [PushState::Loaded, PushState::Failed]);
        assert!(view.hosts[1].text.contains("receiving, 40 %") && view.hosts[1].text.contains("--timeout"));
    }

    #[test]
    fn an_interrupted_push_suggests_resuming() {
        let gone = with_resume_hint(Status::unavailable("no coordinator leads at the moment"));
        assert!(exit::describe(&gone).contains(RESUME_HINT) && exit::of(&gone) == Exit::Unreachable);
        let forgotten = with_resume_hint(Status::aborted("this image is not being pushed: begin again"));
        assert!(!exit::describe(&forgotten).contains("the platform was changed"));
        assert_eq!(exit::hint(&forgotten).as_deref(), Some(RESUME_HINT));
        let refused = with_resume_hint(Status::failed_precondition("no room"));
        assert_eq!((exit::describe(&refused).as_str(), exit::of(&refused)), ("no room", Exit::Refused));
    }
}
