//! The images that exist only on the hosts: which hosts have them, and which should.

use muster_model::ids::{HostId, Name, Revision};
use muster_model::image::pin::{Content, tag_digits};
use muster_model::image::reference::Reference;
use muster_model::image::supply_command;

use super::Survey;
use crate::placement::scheduler::not_allowed;
use crate::state::{Host, Service, State};

/// Enough to survive the loss of one host.
const COPIES: usize = 2;

/// An image that was deployed or pushed. Muster's own are excluded, because every host gets them.
#[derive(Debug, Clone, Copy)]
pub struct HostImage<'a> {
    service: &'a Service,
    pub name: &'a str,
    /// Its pin.
    pub content: &'a Content,
    /// The pin's fingerprint.
    pub fingerprint: &'a str,
    architecture: &'a str,
}

impl<'a> HostImage<'a> {
    /// That of one revision of a service.
    #[must_use]
    pub fn at(service: &'a Service, revision: Revision) -> Option<Self> {
        let is_written = service.parent.is_none() && service.removing.is_none();
        let name = service.spec_at(revision).filter(|_| is_written)?.image()?;
        let content =
            service.pins.get(name, revision).filter(|_| Reference::parse(name).own_name().is_none())?;
        let Content::Local { fingerprint, architecture } = content else { return None };
        Some(Self { service, name, content, fingerprint, architecture })
    }

    /// The image with which a lost member would be replaced, and then the newest one.
    pub fn of(service: &'a Service) -> impl Iterator<Item = Self> {
        let served = service.served().map(|served| served.revision).filter(|it| *it != service.revision);
        served.into_iter().chain([service.revision]).filter_map(|revision| Self::at(service, revision))
    }

    /// Whether a host has it. An agent that does not report its images is assumed to.
    #[must_use]
    pub fn is_on(&self, host: &Host) -> bool {
        let digits = tag_digits(self.fingerprint);
        self.fits(host) && host.facts.fingerprints.as_ref().is_none_or(|all| all.contains(&digits))
    }

    /// Whether no host that is up has it.
    #[must_use]
    pub fn is_lost(&self, state: &State) -> bool {
        self.holders(state).next().is_none()
    }

    fn holders(self, state: &State) -> impl Iterator<Item = &Host> {
        state.hosts.values().filter(move |host| host.is_up() && self.is_on(host))
    }

    fn fits(&self, host: &Host) -> bool {
        host.facts.architecture == self.architecture
    }

    /// The hosts that should have it: two, and for a deployed image every host that may run it.
    pub(super) fn wanted_on<'s>(&self, state: &'s State, survey: &Survey) -> Vec<&'s HostId> {
        let is_allowed = |host: &Host| not_allowed(&self.service.spec.place, host).is_none();
        let needs_it = |host: &Host| is_allowed(host) && Reference::parse(self.name).is_deployed();
        let surveyed = state.hosts.iter().filter(|(id, host)| survey.0.contains_key(*id) && self.fits(host));
        let mut hosts = Vec::from_iter(surveyed);
        hosts.sort_by_key(|(id, host)| {
            (!needs_it(host), !survey.holds(id, self.fingerprint), !is_allowed(host))
        });
        let wanted =
            hosts.into_iter().enumerate().filter(|(rank, (_, host))| *rank < COPIES || needs_it(host));
        wanted.map(|(_, (id, _))| id).collect()
    }
}

/// Says that a service's image is on fewer hosts than it could be.
#[must_use]
pub fn shortage(state: &State, service: &Name) -> Option<String> {
    HostImage::of(state.services.get(service)?).find_map(|image| {
        // Hosts report a new image a moment after they have loaded it.
        let is_rolling_out =
            state.holder(service).is_some_and(|(_, it)| it.kind.is_rollout() && it.needs_operator.is_none());
        let able = state.hosts.values().filter(|host| !is_rolling_out && host.is_up() && image.fits(host));
        let (name, holders) = (image.name, Vec::from_iter(image.holders(state)));
        (holders.len() < able.count().min(COPIES)).then(|| match holders.first() {
            Some(host) => format!(
                "the image of {service} is only on host {}; if no copy follows, check the other hosts' disks",
                host.name
            ),
            None => {
                let unrestored = state.platform_backup.unrestored.get(image.fingerprint);
                let backup =
                    unrestored.map(|why| format!(", and cannot be restored ({why})")).unwrap_or_default();
                format!(
                    "the image of {service} is on no reachable host{backup}; run `{}`",
                    supply_command(name)
                )
            }
        })
    })
}
