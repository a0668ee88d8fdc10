//! Checks on an app that uses other services: it must have their current addresses, and must not be re-created when they
//! move.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;

use crate::engines::file;
use crate::host::{Container, FakeHost};
use crate::world::World;

/// Name of the application.
pub const APP: &str = "web";

/// Whether the application of a seed uses all other services.
#[must_use]
pub const fn has_uses(seed: u64) -> bool {
    seed % 11 == 8
}

/// The hash of the app's containers for each image so far.
#[derive(Debug, Default)]
pub struct Containers(BTreeMap<String, String>);

impl Containers {
    /// Records a container.
    ///
    /// # Errors
    /// Its hash differs from an earlier one with the same image, although only the app's image ever changes.
    pub fn see(&mut self, container: &Container) -> Result<(), String> {
        let (image, hash) = (&container.created_from.rendered.image, &container.seen.hash);
        if container.seen.slot.service.as_str() != APP {
            return Ok(());
        }
        match self.0.get(image) {
            None => drop(self.0.insert(image.clone(), hash.clone())),
            Some(known) if known != hash => {
                return Err(format!("{} was re-created with the same image", container.seen.slot));
            }
            Some(_) => {}
        }
        Ok(())
    }
}

/// A running container, with its host and member.
type Running<'a> = (&'a FakeHost, MemberId, &'a Container);

/// Describes a wrong service address in any of the app's members, if there is one.
#[must_use]
pub fn stale_address(world: &World) -> Option<String> {
    let uses = world.state.services.get(APP)?.spec.settings.get("uses")?.as_array()?;
    let members = running(world, APP);
    uses.iter().filter_map(|used| used["service"].as_str()).find_map(|used| {
        let proxies = running(world, &format!("{used}-proxy"));
        let servers = if proxies.is_empty() { running(world, used) } else { proxies };
        members.iter().find_map(|member| wrong_at(member, used, &servers))
    })
}

fn running<'a>(world: &'a World, service: &str) -> Vec<Running<'a>> {
    let mut found = Vec::new();
    for host in &world.hosts {
        let runs = |c: &Container| c.seen.running() && c.seen.slot.service.as_str() == service;
        let here = host.containers.iter().filter(|(_, container)| runs(container));
        found.extend(here.map(|(id, container)| (host, *id, container)));
    }
    found
}

/// Compares a member's connection string and `/etc/hosts` with the addresses of the used service's servers.
fn wrong_at((host, member, _): &Running<'_>, used: &str, servers: &[Running<'_>]) -> Option<String> {
    let (string, name) = (format!("/muster/{used}/write"), format!(" {used}"));
    let names = file(host, *member, "/etc/hosts").lines();
    let named = names.filter_map(|line| line.strip_suffix(name.as_str()));
    let told = [addresses(file(host, *member, &string)), named.flat_map(addresses).collect()];
    let is_at = |(_, _, c): &Running<'_>, at: &Ipv4Addr| c.seen.addresses.values().any(|own| own == at);
    let is_true = |told: &BTreeSet<Ipv4Addr>| {
        !servers.is_empty()
            && servers.iter().all(|server| told.iter().any(|at| is_at(server, at)))
            && told.iter().all(|at| servers.iter().any(|server| is_at(server, at)))
    };
    let wrong = told.into_iter().find(|told| !is_true(told))?;
    Some(format!("{APP}: member {member} is told that {used} is at {wrong:?}"))
}

/// All IPv4 addresses in a text.
fn addresses(text: &str) -> BTreeSet<Ipv4Addr> {
    let words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    words.filter_map(|word| word.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::unfinished;
    use crate::rng::Rng;
    use crate::spec::Platform;

    /// Seed 74 has a replicated Redis with proxies.
    #[test]
    fn a_stale_address_in_the_app_is_detected() {
        let mut world = World::new(74, 3, None);
        let platform = Platform::of(74, 3, &mut Rng::new(74));
        world.apply_spec(platform.spec("good-0", 2));
        while let Some(missing) = unfinished(&world) {
            assert!(world.now < 200_000, "{missing}");
            world.tick().unwrap();
        }
        assert_eq!(stale_address(&world), None);
        let containers = world.hosts.iter_mut().flat_map(|host| host.containers.values_mut());
        let proxies = containers.filter(|c| c.seen.slot.service.as_str() == "session-proxy");
        let moved = proxies.flat_map(|c| c.seen.addresses.values_mut()).next().unwrap();
        *moved = Ipv4Addr::new(172, 31, 20, 250);
        assert!(stale_address(&world).is_some());
    }
}
