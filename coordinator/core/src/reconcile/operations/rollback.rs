//! Selects the revision that a rollback returns to, and checks that it is allowed.

use muster_model::ids::{Name, Revision};
use muster_model::spec::{RouteSpec, ServiceSpec};

use crate::facts::{growth, kind_of, references, revisions, service_facts, settings};
use crate::kind::Problem;
use crate::kinds::gateway::routes;
use crate::model::claims;
use crate::model::rollback::Scope;
use crate::state::{Member, OperationKind, SERVED_IMAGE, Service, State};

/// The setting for the image of a child service, which keeps its image if it cannot be downgraded; see `expand`.
const CHILD_IMAGE: &str = "etcd_image";

/// Selects the target of a rollback: the previous revision, unless that never served and members still run an earlier
/// one. After two broken images, the target is therefore the last one that worked.
#[must_use]
pub fn rollback_of(state: &State, service: &Name) -> OperationKind {
    let usual = OperationKind::Rollback;
    let Some(row) = state.services.get(service) else { return usual };
    if row.parent.is_some() || row.rolled_back == Some(row.revision) {
        return usual;
    }
    // Claims belong to other services, so revisions that changed only those are skipped.
    let mut accepted =
        row.previous.iter().rev().filter(|(revision, _)| !settings::is_rejected(row, **revision));
    let own_change = accepted.find(|(_, spec)| !claims::differ_only_in_claims(spec, &row.spec));
    let usual = match own_change {
        Some((&revision, _)) if Some(&revision) != row.previous.keys().next_back() => {
            OperationKind::RollbackTo { revision, scope: Scope::default() }
        }
        _ => usual,
    };
    let members = state.members_of(service);
    let serves = members.values().filter(|(_, member)| member.seen().is_some_and(|seen| seen.ready));
    let mut served: Vec<Revision> =
        serves.filter_map(|(_, member)| Some(member.rendering.as_ref()?.revision)).collect();
    if served.is_empty() {
        served.extend(row.served().map(|served| served.revision));
    }
    let before = row.previous.keys().next_back();
    if served.is_empty()
        || served.iter().any(|revision| Some(revision) == before || *revision == row.revision)
    {
        return usual;
    }
    let last = served.into_iter().filter(|revision| row.previous.contains_key(revision)).max();
    last.map_or(usual, |revision| OperationKind::RollbackTo { revision, scope: Scope::default() })
}

/// Why a rollback is refused, for example because an older server may be unable to read data that a newer one wrote.
#[must_use]
pub fn rollback_refusal(state: &State, service: &Name, kind: &OperationKind) -> Option<String> {
    let (row, to) = (state.services.get(service)?, &revisions::restored_by(state, service, kind)?);
    let refused = growth::rollback_refusal(state, service, to)
        .or_else(|| unreadable(service, row, to))
        .or_else(|| irrevocable(state, service, row, to))
        .or_else(|| kind_of(row)?.data_refusal(&service_facts(state, service, state.at)?, to));
    let refused = refused.or_else(|| dangling(state, row, to)).or_else(|| ungranted(state, to));
    let refused = refused
        .or_else(|| lost_reference(state, service, row, to))
        .or_else(|| rerouted(state, service, to))?;
    Some(format!("{}: {}", refused.message, refused.help))
}

/// Refuses a revision with a route that another service now has. Either could receive the requests, under its own
/// access rules.
fn rerouted(state: &State, service: &Name, to: &ServiceSpec) -> Option<Problem> {
    let platform = state.spec()?;
    let gateway = |route: &RouteSpec| routes::gateway_of(platform, route).map(|(name, _)| name.clone());
    let is_restored = |route: &&RouteSpec| {
        to.routes.iter().any(|old| {
            old.host == route.host
                && routes::prefix(old) == routes::prefix(route)
                && gateway(old) == gateway(route)
        })
    };
    platform.services.iter().filter(|(name, _)| *name != service).find_map(|(other, spec)| {
        let route = spec.routes.iter().find(is_restored)?;
        let message = format!("{}{} is now routed to `{other}`", route.host, routes::prefix(route));
        Some(Problem::new("routes", message, "restore the earlier settings in the spec file, and apply it"))
    })
}

/// Refuses a revision with a host mount that is no longer granted. Its members would start without the mount.
fn ungranted(state: &State, to: &ServiceSpec) -> Option<Problem> {
    use crate::model::host_mounts::{KEY, attached, source};
    let platform = state.spec()?;
    let (name, _) = attached(to).find(|(name, _)| source(platform, name).is_none())?;
    let message = format!("that revision has the host mount `{name}`, which is no longer granted");
    Some(Problem::new(KEY, message, "edit the spec and apply it instead"))
}

/// References to a removed service would become empty text, and its volumes could not be mounted.
fn dangling(state: &State, row: &Service, to: &ServiceSpec) -> Option<Problem> {
    let is_gone = |name: &Name| state.services.get(name).is_none_or(|other| other.removing.is_some());
    let gone = kind_of(row)?.configurable()?.requires(to).into_iter().find(is_gone)?;
    let message = format!("that revision refers to `{gone}`, which has been removed");
    Some(Problem::new("uses", message, "edit the spec and apply it instead"))
}

/// References of this service, or of those that use it, would become empty text. A claim brings its user back.
fn lost_reference(state: &State, service: &Name, row: &Service, to: &ServiceSpec) -> Option<Problem> {
    let before = state.spec()?;
    let mut after = (**before).clone();
    *after.services.get_mut(service)? = claims::carried_over(to, &row.spec);
    claims::merge(&mut after);
    after.services.iter().find_map(|(name, spec)| {
        let is_new = |what: &String| name == service || !references::missing(spec, before).contains(what);
        let what = references::missing(spec, &after).into_iter().find(is_new)?;
        let message = match name == service {
            true => format!("that revision refers to {what}, which no longer exists"),
            false => format!("`{name}` refers to {what}, which the rollback would remove"),
        };
        Some(Problem::new("uses", message, "edit the spec and apply it instead"))
    })
}

/// Refuses an image that may be unable to read the data of the last image that served, even if no member serves now.
fn unreadable(service: &Name, row: &Service, to: &ServiceSpec) -> Option<Problem> {
    let image = row.records.get(SERVED_IMAGE)?;
    let mut served = to.clone();
    served.settings.insert("image".to_owned(), image.as_str().into());
    kind_of(row)?.may_become(service, &served, to).err()
}

/// Refuses to revert a one-way change if a member serves at the newest revision, or if a member with data would be
/// removed, whether or not it is serving.
fn irrevocable(state: &State, service: &Name, row: &Service, to: &ServiceSpec) -> Option<Problem> {
    // Even if no member serves: the next refresh would delete their data.
    if let Err(refused) = crate::kind::clone::may_become(service, &row.spec, to) {
        return Some(refused);
    }
    let children_stay = state.children(service).any(|(_, part)| part.records.contains_key(SERVED_IMAGE));
    let to = if children_stay { with_present_child_image(to, &row.spec) } else { to.clone() };
    let kind = kind_of(row)?;
    let refused = kind
        .may_become(service, &growth::baseline_spec(state, service, (*row.spec).clone(), &to), &to)
        .err()?;
    let slots = kind.layout(service, &to).indexes();
    let serves = |member: &Member| {
        let newest = member.rendering.as_ref().is_some_and(|rendering| rendering.revision == row.revision);
        newest && member.seen().is_some_and(|seen| seen.ready)
    };
    let leaves = |slot: &u32, member: &Member| member.has_data && !slots.contains(slot);
    let members = state.members_of(service);
    members.iter().any(|(slot, (_, member))| serves(member) || leaves(slot, member)).then_some(refused)
}

/// The target spec with the child's image unchanged, so that only changes to the service's own members are checked.
fn with_present_child_image(to: &ServiceSpec, present: &ServiceSpec) -> ServiceSpec {
    let mut to = to.clone();
    match present.settings.get(CHILD_IMAGE) {
        Some(image) => to.settings.insert(CHILD_IMAGE.to_owned(), image.clone()),
        None => to.settings.remove(CHILD_IMAGE),
    };
    to
}
