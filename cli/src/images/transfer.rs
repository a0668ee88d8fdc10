//! Sends an archive to hosts through the leader, and follows their progress.

use std::time::{Duration, Instant};

use anyhow::{Error, Result};
use muster_model::ids::Name;
use muster_model::image::{PushHostView, PushState, PushView};
use muster_model::spec::Span;
use muster_model::time::Timestamp;
use muster_proto::control::{BeginImageRequest, ImageBuild, ImagePushRequest, SendImageRequest};
use tonic::{Code, Status};

use crate::archive::Archive;
use crate::client::{Client, PATIENCE, WATCHING, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::Tone;
use crate::progress::Progress;

/// Between two looks at how far the hosts are.
const LOOK: Duration = Duration::from_millis(500);
/// Hosts have so long to say whether they have it already, before it is sent.
const ANSWERS: Duration = Duration::from_secs(5);
/// How long the coordinator's own deadline may be waited for beyond ours.
const BEYOND: Duration = Duration::from_secs(30);
/// What an operator can do about a push that was cut off.
const AGAIN: &str = "run the same command again to resume";

/// Where an archive goes.
pub struct Target {
    /// Empty = all hosts.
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
    Run { client, archive, target, progress: Progress::new(console) }.carry_out().await
}

/// One push.
struct Run<'a> {
    client: &'a Client,
    archive: &'a Archive,
    target: &'a Target,
    progress: Progress,
}

impl Run<'_> {
    /// Again from where it stopped if the coordinator went away or another one leads.
    async fn carry_out(&mut self) -> Result<PushView> {
        let give_up = Instant::now() + Duration::from_millis(self.target.timeout.0.0) + BEYOND;
        loop {
            match self.attempt(give_up).await {
                Ok(view) => return Ok(view),
                Err(status) if status.code() == Code::Aborted && Instant::now() < give_up => {
                    self.say("coordinator", Tone::Warn, "lost track of this push; retrying");
                    tokio::time::sleep(LOOK).await;
                }
                Err(status) => return Err(cut_off(status)),
            }
        }
    }

    async fn attempt(&mut self, give_up: Instant) -> Result<PushView, Status> {
        let have = self.begin().await?;
        let answers = Instant::now() + ANSWERS;
        let mut view = self.look().await?;
        while view.hosts.iter().any(|host| host.state == PushState::Asked) && Instant::now() < answers {
            tokio::time::sleep(LOOK).await;
            view = self.look().await?;
        }
        if !is_over(&view) {
            self.send(have).await?;
        }
        loop {
            let view = self.look().await?;
            if is_over(&view) {
                return Ok(view);
            }
            if Instant::now() >= give_up {
                return Ok(late(view));
            }
            tokio::time::sleep(LOOK).await;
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
        };
        let begun = self.client.call(WATCHING, async |mut c| c.begin_image(request.clone()).await).await?;
        Ok(begun.have)
    }

    /// Sends what the coordinator does not have.
    async fn send(&mut self, mut have: u64) -> Result<(), Status> {
        if have > 0 && have < self.archive.size {
            let text = format!("resuming after {} MiB", have >> 20);
            self.say("coordinator", Tone::Plain, &text);
        }
        let mut told = Instant::now();
        while have < self.archive.size {
            let data = self.archive.part(have).map_err(|error| Status::internal(format!("{error:#}")))?;
            let sha256 = self.archive.sha256.clone();
            let request = SendImageRequest { sha256, offset: have, data: data.into() };
            let taken = self.client.call(PATIENCE, async |mut c| c.send_image(request.clone()).await).await;
            match taken {
                Ok(taken) => have = taken.have,
                Err(status) if status.code() == Code::Aborted => {
                    // Perhaps every host was given up meanwhile: then each is told with the reason.
                    let over = is_over(&self.look().await?);
                    return if over { Ok(()) } else { Err(status) };
                }
                Err(status) => return Err(status),
            }
            if told.elapsed() >= LOOK * 4 {
                told = Instant::now();
                self.look().await?;
            }
        }
        Ok(())
    }

    async fn look(&mut self) -> Result<PushView, Status> {
        let request = ImagePushRequest { sha256: self.archive.sha256.clone() };
        let reply = self.client.call(WATCHING, async |mut c| c.image_push(request.clone()).await).await?;
        let view: PushView = decode(&reply).map_err(|error| Status::internal(error.to_string()))?;
        self.show(&view);
        Ok(view)
    }

    fn show(&mut self, view: &PushView) {
        let waited_for = view.hosts.iter().any(|host| !host.state.is_final());
        if view.received > 0 && waited_for {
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
                    (Tone::Plain, format!("building: {}", host.text))
                }
                // The caller reports failures, and a brief transfer has nothing to say before it starts.
                PushState::Asked | PushState::Wanted | PushState::Failed if self.target.brief => continue,
                _ => said(host, view.bytes),
            };
            self.say(host.host.as_str(), tone, &text);
        }
    }

    fn say(&mut self, about: &str, tone: Tone, text: &str) {
        if self.target.brief {
            let about = format!("{} on {about}", self.archive.names.join(", "));
            self.progress.update(Timestamp(self.client.now_ms()), &about, tone, text);
        } else {
            self.progress.show(Timestamp(self.client.now_ms()), about, tone, text);
        }
    }
}

fn is_over(view: &PushView) -> bool {
    view.hosts.iter().all(|host| host.state.is_final())
}

/// Nobody waits any longer for the hosts that are left.
fn late(mut view: PushView) -> PushView {
    for host in view.hosts.iter_mut().filter(|host| !host.state.is_final()) {
        let (_, far) = said(host, view.bytes);
        host.text = format!("timed out ({far}); push it again with a longer --timeout");
        host.state = PushState::Failed;
    }
    view
}

/// Nobody answered, or it began anew for too long: what was sent is not lost.
fn cut_off(status: Status) -> Error {
    match status.code() {
        Code::Aborted => Failure::new(Exit::Error, status.message()).hint(AGAIN).into(),
        Code::Unavailable | Code::DeadlineExceeded => {
            Error::from(status).context(format!("the push was interrupted; {AGAIN}"))
        }
        _ => status.into(),
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100) / whole.max(1)
}

/// What to tell of one host.
#[must_use]
pub fn said(host: &PushHostView, bytes: u64) -> (Tone, String) {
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
    fn hosts_that_were_not_done_in_time_did_not_get_it_and_say_how_far_they_were() {
        let host = |name: &str, state, bytes| PushHostView {
            host: Name::new(name).unwrap(),
            state,
            bytes,
            text: String::new(),
        };
        let hosts = vec![host("h1", PushState::Loaded, 100), host("h2", PushState::Receiving, 45)];
        let (sha256, names) = ("a0".repeat(32), vec!["app:1".to_owned()]);
        let view = late(PushView { sha256, names, bytes: 100, received: 100, hosts });
        assert_eq!([0, 1].map(|at| view.hosts[at].state), [PushState::Loaded, PushState::Failed]);
        assert!(view.hosts[1].text.contains("receiving, 40 %") && view.hosts[1].text.contains("--timeout"));
    }

    #[test]
    fn whoever_was_cut_off_is_told_that_nothing_of_it_is_lost() {
        let gone = cut_off(Status::unavailable("no coordinator leads at the moment"));
        assert!(exit::describe(&gone).contains(AGAIN) && exit::of(&gone) == Exit::Unreachable);
        let forgotten = cut_off(Status::aborted("this image is not being pushed: begin again"));
        assert!(!exit::describe(&forgotten).contains("the platform was changed"));
        assert_eq!(exit::hint(&forgotten).as_deref(), Some(AGAIN));
        let refused = cut_off(Status::failed_precondition("no room"));
        assert_eq!((exit::describe(&refused).as_str(), exit::of(&refused)), ("no room", Exit::Refused));
    }
}
