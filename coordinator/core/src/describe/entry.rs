//! What `plan`, `status` and `whatif` show about entry points.

use std::fmt::Display;

use muster_model::capabilities::ENTRY_POINTS;
use muster_model::ids::{HostId, Name};
use muster_model::spec::Span;
use muster_model::view::{EntryView, PlanSection, PlanView};
use muster_spec::Places;

use crate::facts::entry::{EntryPoint, is_rehearsal};
use crate::state::State;

pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Adds the records to set to a plan. `after` is the state once the members are placed.
pub fn review(after: &State, places: &Places, view: &mut PlanView) {
    for point in EntryPoint::all(after) {
        let (name, settings) = (point.name, point.settings);
        records(&point).into_iter().for_each(|line| view.note(PlanSection::ENTRY, format!("{name}: {line}")));
        if settings.acme.as_ref().is_some_and(|acme| acme.contact() != acme.email.as_deref()) {
            view.warnings.push(format!(
                "{name}: Let's Encrypt refuses the example address in `acme.email`, so it is not used"
            ));
        }
        let unknown = settings.entry.addresses.keys().filter(|host| after.host_named(host).is_none());
        view.warnings
            .extend(unknown.map(|host| format!("{name}: `entry.addresses` names the unknown host `{host}`")));
        if point.floating().is_none()
            && (point.dns().is_some() || point.has_manual_records())
            && point.all_addresses().iter().any(|it| it.is_private())
        {
            view.warnings
                .push(format!("{name}: DNS gets private addresses; for public ones, set `entry.addresses`"));
        }
        view.warnings.extend(uncovered_names(&point).map(|names| {
            format!("{name}: Cloudflare's free certificate covers one level below the zone; order another there for {names}")
        }));
        if let Some((message, help)) = floating_conflict(after, &point) {
            view.refusals.push(places.diagnostic(&format!("services.{name}.entry.floating"), message, help));
        }
    }
}

fn uncovered_names(point: &EntryPoint<'_>) -> Option<String> {
    let dns = point.dns().filter(|dns| dns.is_proxied())?;
    let is_deep =
        |name: &&str| dns.contains(name) && name.matches('.').count() > dns.zone.matches('.').count() + 1;
    Some(list(point.route_names().into_iter().filter(is_deep))).filter(|names| !names.is_empty())
}

fn floating_conflict(state: &State, point: &EntryPoint<'_>) -> Option<(String, &'static str)> {
    let address = point.floating()?.address;
    let mut hosts = point.members().filter_map(|row| state.hosts.get(&row.host));
    if let Some(old) = hosts.find(|host| host.is_up() && !ENTRY_POINTS.is_supported_by(&host.facts)) {
        return Some((
            format!("a floating address needs a newer agent on host {}", old.name),
            "run `muster upgrade`",
        ));
    }
    let platform = state.spec()?;
    let networks = state.blocks.keys().filter_map(|name| Some(platform.network(name)?.subnet));
    let is_taken = state
        .hosts
        .iter()
        .any(|(id, host)| host.address == address || point.public_address(id) == Some(address))
        || EntryPoint::all(state)
            .any(|it| it.name != point.name && it.floating().is_some_and(|it| it.address == address))
        || networks.chain([platform.mesh.subnet]).any(|subnet| subnet.contains(&address));
    is_taken.then(|| {
        (format!("{address} belongs to a host, a network or another gateway"), "use an additional address")
    })
}

fn records(point: &EntryPoint<'_>) -> Vec<String> {
    let (addresses, managed) = (list(point.all_addresses()), point.managed_names());
    if addresses.is_empty() {
        return Vec::new();
    }
    let usable = point.all_ipv6().into_iter().filter(|it| point.entry.reached.get(it) != Some(&false));
    let (mut lines, ipv6) = (Vec::new(), list(usable));
    let aaaa = (!ipv6.is_empty() && point.floating().is_none()).then(|| format!("AAAA {ipv6}"));
    if let Some(dns) = point.dns().filter(|_| !managed.is_empty()) {
        let more = match point.publishes_ipv6() && !ipv6.is_empty() {
            true => format!(", and {}", aaaa.as_deref().unwrap_or("the AAAA record of its host")),
            false => String::new(),
        };
        lines.push(format!("Muster sets {}: A {addresses}{more} (TTL {})", list(&managed), Span(dns.ttl)));
    }
    let alias = managed.iter().find(|name| !name.starts_with('*') && point.floating().is_none());
    let record = alias.map_or_else(
        || format!("A {addresses}, and {}", aaaa.as_deref().unwrap_or("no AAAA record")),
        |name| format!("CNAME {name}"),
    );
    if point.is_proxied() && point.dns().is_none() {
        lines.push(format!("point the load balancer to {addresses}"));
    } else {
        let others = point.route_names().into_iter().filter(|name| !managed.contains(*name));
        lines.extend(others.map(|name| format!("set {name}: {record}")));
    }
    lines.extend((point.members().count() > 1).then(|| format!("if a host is lost, {}", on_loss(point))));
    lines
}

fn on_loss(point: &EntryPoint<'_>) -> String {
    let mut others = point.members().filter(|row| !point.entry.hosts.contains(&row.host)).peekable();
    match (point.floating(), point.dns(), point.problem()) {
        (_, _, Some(_)) => "its clients fail, because the entry point's provider is failing".to_owned(),
        (Some(_), ..)
            if others.peek().is_some() && others.all(|row| point.entry.unfit.contains_key(&row.host)) =>
        {
            "its clients fail, because no other host can take the address".to_owned()
        }
        (Some(floating), ..) => format!("{} moves to another host", floating.address),
        (_, Some(dns), _) => format!("its address leaves DNS, and clients follow within {}", Span(dns.ttl)),
        _ if point.is_proxied() => "the load balancer must stop using it".to_owned(),
        _ => "clients that DNS sends there fail until it returns; `entry` prevents that".to_owned(),
    }
}

/// What the loss of hosts does to the clients of a gateway that has other members.
pub fn loss(state: &State, name: &Name, hosts: &[HostId], has_quorum: bool) -> Option<String> {
    let point = EntryPoint::of(state, name)?;
    let mut used =
        point.members().filter(|row| point.managed().is_none() || point.entry.hosts.contains(&row.host));
    used.any(|row| hosts.contains(&row.host)).then(|| match point.managed() {
        Some(_) if !has_quorum => {
            "its clients fail, because the entry point cannot change without a quorum".to_owned()
        }
        _ => on_loss(&point),
    })
}

/// The entry point of each gateway.
pub fn views(state: &State) -> Vec<EntryView> {
    let view = |point: EntryPoint<'_>| {
        let managed = point.managed().is_some();
        let used = point.members().filter(|row| !managed || point.entry.hosts.contains(&row.host));
        let addresses = if managed { point.addresses() } else { point.all_addresses() };
        EntryView {
            gateway: point.name.clone(),
            managed,
            hosts: used.map(|row| state.host_name(&row.host)).collect(),
            addresses: addresses.iter().map(ToString::to_string).collect(),
            names: point.route_names().into_iter().map(str::to_owned).collect(),
        }
    };
    EntryPoint::all(state).map(view).collect()
}

/// The line on a gateway's status page.
pub fn details(state: &State, name: &Name) -> Option<String> {
    let point = EntryPoint::of(state, name).filter(|point| point.settings.entry.is_managed())?;
    let names = |hosts: Vec<&HostId>| list(hosts.into_iter().map(|host| state.host_name(host)));
    let hosts = names(point.entry.hosts.iter().collect());
    let mut line = match point.floating() {
        _ if is_rehearsal(state) => {
            return Some("entry point: not managed, because this platform is a rehearsal".to_owned());
        }
        _ if hosts.is_empty() => return Some("entry point: waiting for a ready member".to_owned()),
        Some(floating) => format!("entry point: {} on {hosts}", floating.address),
        None => format!("entry point: DNS lists {hosts} ({})", list(point.records())),
    };
    if !point.is_in_effect() {
        line += "; not confirmed yet";
    }
    let waiting =
        names(point.entry.probation.keys().filter(|host| !point.entry.hosts.contains(*host)).collect());
    if !waiting.is_empty() && point.floating().is_none() {
        line += &format!("; withdrawn until healthy for a minute: {waiting}");
    }
    Some(line)
}
