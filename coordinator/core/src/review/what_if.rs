//! What the loss of hosts would do to every service now: predicted from the placement and from what runs.

use muster_model::ids::{HostId, Name};
use muster_model::image::supply_command;
use muster_model::time::Timestamp;
use muster_model::view::{CoordinatorView, LossView, WhatIfView};

use crate::facts::survivability;
use crate::facts::{kind_of, layout_of, mass_failure_hold, policy_of, service_facts};
use crate::images::holders::HostImage;
use crate::kind::{MemberFacts, REPLACE_DATA_AFTER};
use crate::placement::scheduler::choose;
use crate::state::{Host, Liveness, Service, State};

/// The effect of losing these hosts on the top-level services and the coordinators.
#[must_use]
pub fn hosts_down(
    state: &State,
    hosts: &[HostId],
    now: Timestamp,
    coordinators: &[CoordinatorView],
) -> WhatIfView {
    let written = state.services.iter().filter(|(_, s)| s.parent.is_none() && s.internal.is_none());
    let names: Vec<String> = hosts.iter().map(|host| state.host_name(host)).collect();
    let after = without(state, hosts, now);
    let lost: Vec<u64> = coordinators.iter().filter(|c| is_on(state, hosts, c)).map(|c| c.id).collect();
    let (left, all) = voters_left(&lost, coordinators);
    let has_quorum = all == 0 || left > all / 2;
    let services = written.filter_map(|(name, row)| {
        let mut loss = loss(state, &after, name, row, hosts, now)?;
        crate::describe::standby::adjust(&mut loss, &after, hosts, has_quorum, now);
        crate::describe::standby::adjust_for_leases(&mut loss, &after, has_quorum);
        if after.hosts.values().any(Host::is_up) {
            adjust_for_image(&mut loss, &after, row, hosts);
        }
        if let Some(why) = crate::describe::entry::loss(state, name, hosts, has_quorum).filter(|_| loss.reads)
        {
            loss.why = why;
        }
        Some(loss)
    });
    WhatIfView {
        host: names.join(", "),
        services: services.collect(),
        control_plane: control_plane(&lost, coordinators),
    }
}

/// No member can be replaced, and no standby can take over, without the image.
fn adjust_for_image(loss: &mut LossView, after: &State, row: &Service, hosts: &[HostId]) {
    let loses_all = after.members_of(&loss.service).values().all(|(_, member)| hosts.contains(&member.host));
    let was_there =
        |image: &HostImage<'_>| hosts.iter().filter_map(|id| after.hosts.get(id)).any(|it| image.is_on(it));
    let Some(image) = HostImage::of(row).next().filter(|it| loses_all && was_there(it) && it.is_lost(after))
    else {
        return;
    };
    (loss.writes, loss.reads, loss.moves, loss.bears_another) = (false, false, false, false);
    "no other host has its image".clone_into(&mut loss.why);
    let is_saved =
        after.platform_backup.last.as_ref().is_some_and(|it| it.images.contains(image.fingerprint));
    loss.repair = match is_saved {
        true => "when the host returns, or once its image is restored from the backup".to_owned(),
        false => format!("when the host returns, or after `{}`", supply_command(image.name)),
    };
}

/// The effect of losing only coordinators, which leaves services running.
#[must_use]
pub fn coordinators_down(lost: &[u64], coordinators: &[CoordinatorView]) -> WhatIfView {
    let known = coordinators.iter().filter(|one| lost.contains(&one.id));
    let names: Vec<String> = known.map(|one| one.endpoint.clone()).collect();
    WhatIfView {
        host: names.join(", "),
        services: Vec::new(),
        control_plane: control_plane(lost, coordinators),
    }
}

/// A copy of the state in which these hosts are down.
fn without(state: &State, hosts: &[HostId], now: Timestamp) -> State {
    let mut after = state.clone();
    for host in hosts {
        if let Some(row) = after.hosts.get_mut(host) {
            row.liveness = Liveness::Down;
            row.since = now;
        }
    }
    after
}

fn is_on(state: &State, hosts: &[HostId], coordinator: &CoordinatorView) -> bool {
    let address = |host: &HostId| state.hosts.get(host).map(|row| row.address.to_string());
    hosts
        .iter()
        .filter_map(address)
        .any(|address| survivability::endpoint_is_on(&coordinator.endpoint, &address))
}

/// How many voters still respond, and how many there are.
fn voters_left(lost: &[u64], coordinators: &[CoordinatorView]) -> (usize, usize) {
    let voters = coordinators.iter().filter(|one| one.voter);
    (
        voters.clone().filter(|one| !lost.contains(&one.id) && !survivability::is_silent(one)).count(),
        voters.count(),
    )
}

/// The effect on the coordinators' quorum. `None` if no voter is lost.
fn control_plane(lost: &[u64], coordinators: &[CoordinatorView]) -> Option<String> {
    coordinators.iter().find(|one| one.voter && lost.contains(&one.id))?;
    let (left, all) = voters_left(lost, coordinators);
    let majority = all / 2 + 1;
    Some(if left >= majority {
        format!("{left} of {all} coordinators remain: quorum holds, {} more may be lost", left - majority)
    } else {
        format!(
            "{left} of {all} coordinators remain: quorum is lost, so no changes are possible; services keep running"
        )
    })
}

fn loss(
    state: &State,
    after: &State,
    name: &Name,
    row: &Service,
    hosts: &[HostId],
    now: Timestamp,
) -> Option<LossView> {
    let kind = kind_of(row)?;
    let facts = service_facts(state, name, now).filter(|facts| !facts.per_host)?;
    let result = survivability::of_set(state, name, now, hosts)?;
    let first = hosts.first()?;
    let (writes, reads) = (result.stops_writes.get(first), result.stops_reads.get(first));
    let serves = |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.ready);
    let ready = facts.members.iter().filter(serves);
    let left = ready.clone().filter(|m| !hosts.contains(&m.host)).count();
    // The service may be down already.
    let stopped = ready.clone().count() == 0;
    let here = |m: &&MemberFacts| hosts.contains(&m.host);
    let leads = facts.members.iter().filter(here).any(|m| kind.leads(&facts, m.slot));
    let why = match (writes.or(reads), stopped) {
        (_, true) => format!("{name} is already unavailable"),
        (Some(why), _) => why.clone(),
        (None, _) if leads => "after a failover".to_owned(),
        (None, _) => String::new(),
    };
    let data = layout_of(name, row)?.has_data;
    let goes_on = writes.is_none() && !stopped;
    let now_only = hosts.iter().find_map(|host| result.may_lose_with.get(host).cloned());
    let may_lose = now_only.or_else(|| leads.then(|| result.may_lose.clone())).unwrap_or_default();
    Some(LossView {
        service: name.clone(),
        kind: crate::model::program::kind_name(&row.spec),
        writes: goes_on,
        reads: reads.is_none() && !stopped,
        moves: leads && writes.is_none(),
        data,
        copies: u32::try_from(ready.count()).unwrap_or(u32::MAX),
        copies_left: u32::try_from(left).unwrap_or(u32::MAX),
        bears_another: goes_on && bears_another(after, name, now),
        repair: repair(after, name, row, hosts, result.needs_confirmation.contains(first)),
        why,
        may_lose,
    })
}

/// Whether writes would survive the loss of any one more host.
fn bears_another(after: &State, name: &Name, now: Timestamp) -> bool {
    let left = after.hosts.iter().filter(|(_, host)| host.is_up()).map(|(id, _)| id);
    left.into_iter().all(|host| {
        let set: Vec<HostId> = std::iter::once(host.clone()).collect();
        let result = survivability::of_set(after, name, now, &set);
        result.is_some_and(|result| !result.stops_writes.contains_key(host))
    })
}

/// Describes when the lost members would be restored, and whether that needs an operator's confirmation.
fn repair(after: &State, name: &Name, row: &Service, hosts: &[HostId], needs_confirmation: bool) -> String {
    let Some(layout) = layout_of(name, row) else { return String::new() };
    let members = after.members_of(name);
    let lost: Vec<u32> =
        members.iter().filter(|(_, (_, m))| hosts.contains(&m.host)).map(|(slot, _)| *slot).collect();
    if lost.is_empty() {
        return String::new();
    }
    if mass_failure_hold(after).is_some() {
        return "when the hosts return, or after `muster host release-hold`".to_owned();
    }
    let room =
        |slot: &u32| choose(after, name, &layout, *slot).is_ok_and(|choice| !hosts.contains(&choice.host));
    if layout.exclusive || policy_of(row).keeps_hosts || !lost.iter().all(room) {
        return "when the host returns".to_owned();
    }
    if needs_confirmation {
        return "when the host returns, or after `muster op continue`".to_owned();
    }
    if !layout.has_data && row.spec.replace_after.is_none_or(|span| span.0.0 == 0) {
        let mut targets =
            lost.iter().filter_map(|slot| after.hosts.get(&choose(after, name, &layout, *slot).ok()?.host));
        let has_image = HostImage::of(row).next().is_none_or(|image| targets.all(|host| image.is_on(host)));
        return if has_image { "elsewhere, at once" } else { "elsewhere, once its image is copied" }
            .to_owned();
    }
    let span = row.spec.replace_after.map_or(REPLACE_DATA_AFTER, |span| span.0);
    format!("elsewhere, after {span}")
}
