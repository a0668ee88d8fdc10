//! The invariants of apps, checked against what the hosts really run.

use std::collections::{BTreeMap, BTreeSet};

use muster_core::state::RunEnd;
use muster_model::ids::MemberId;

use super::{CRON, MIGRATION, PORT};
use crate::engines::{GATEWAY, serves};
use crate::host::{Container, FakeHost};
use crate::uses::APP;
use crate::world::{World, name};

/// State that the checks keep between ticks.
#[derive(Debug, Default)]
pub struct Checks {
    /// The images whose migration has exited with code 0.
    pub migrated: BTreeSet<String>,
    /// While no request may fail: the number of backends that every gateway must have.
    pub least_backends: Option<usize>,
    /// When the container of each run was ready to work; it differs for a second start.
    runs: BTreeMap<MemberId, u64>,
    /// Runs that were given up with their unreachable host.
    lost: BTreeSet<MemberId>,
    /// The member of the newest scheduled run.
    scheduled: Option<MemberId>,
}

impl Checks {
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        for container in running(world, APP).chain(running(world, CRON)).map(|(_, container)| container) {
            let (slot, image) = (&container.seen.slot, &container.created_from.rendered.image);
            if !self.migrated.contains(image) {
                return Err(format!("{slot} runs {image} before its migration has succeeded"));
            }
        }
        self.runs_once(world)?;
        let is_stopped = world.state.services.get(APP).is_some_and(|service| service.stopped);
        if is_stopped && world.state.members.of(&name(APP)).any(|(_, row)| row.is_planned() && row.started) {
            return Err(format!("a member of {APP} is started although the service is stopped"));
        }
        self.least_backends.and_then(|least| routing_error(world, least)).map_or(Ok(()), Err)
    }

    /// No run starts twice, and scheduled runs do not overlap unless the earlier one was lost with its host.
    fn runs_once(&mut self, world: &World) -> Result<(), String> {
        for (_, container) in running(world, MIGRATION).chain(running(world, CRON)) {
            let member = container.seen.member;
            if *self.runs.entry(member).or_insert(container.serves_at) != container.serves_at {
                return Err(format!("the run of member {member} was started twice"));
            }
        }
        let Some(job) = world.state.services.get(CRON).map(|service| &service.job) else { return Ok(()) };
        let member = job.run.as_ref().and_then(|run| run.member);
        if member != self.scheduled {
            let is_lost = job.last.as_ref().is_some_and(|last| matches!(last.end, RunEnd::HostLost { .. }));
            self.lost.extend(self.scheduled.filter(|_| is_lost));
            self.scheduled = member;
        }
        let members = running(world, CRON).map(|(_, container)| container.seen.member);
        let members: Vec<MemberId> = members.filter(|member| !self.lost.contains(member)).collect();
        if members.len() > 1 { Err(format!("runs of {CRON} overlap: {members:?}")) } else { Ok(()) }
    }
}

/// A gateway that has fewer than `least` backends, or one that does not serve.
pub fn routing_error(world: &World, least: usize) -> Option<String> {
    let suffix = format!(":{PORT}");
    let serving = running(world, APP).filter(|(_, container)| serves(container, world.now));
    let serving: BTreeSet<String> = serving
        .flat_map(|(_, container)| container.seen.addresses.values())
        .map(ToString::to_string)
        .collect();
    running(world, GATEWAY).find_map(|(host, gateway)| {
        let files = &host.agent.member(gateway.seen.member)?.rendered.files;
        let words = files
            .iter()
            .flat_map(|file| file.content.split(|c: char| !c.is_ascii_digit() && !".:".contains(c)));
        let backends: BTreeSet<&str> = words.filter_map(|word| word.strip_suffix(suffix.as_str())).collect();
        let slot = &gateway.seen.slot;
        match backends.iter().find(|address| !serving.contains(**address)) {
            Some(address) => Some(format!("{slot} sends requests to {address}, which does not serve")),
            None => {
                (backends.len() < least).then(|| format!("{slot} has {} of {least} backends", backends.len()))
            }
        }
    })
}

/// The number of the app's containers that serve this image.
pub fn serving(world: &World, image: &str) -> usize {
    running(world, APP)
        .filter(|(_, it)| it.created_from.rendered.image == image && serves(it, world.now))
        .count()
}

fn running<'a>(world: &'a World, service: &'a str) -> impl Iterator<Item = (&'a FakeHost, &'a Container)> {
    let all =
        world.hosts.iter().flat_map(|host| host.containers.values().map(move |container| (host, container)));
    all.filter(move |(_, container)| {
        container.seen.running() && container.seen.slot.service.as_str() == service
    })
}
