//! Applies commands, the only way in which the state changes. It checks preconditions and writes, and contains no policy.
//!
//! During a rolling upgrade, old and new coordinators must apply each entry identically. So nothing here may call a kind,
//! the scheduler or a reconciler.

mod acts;
mod adopt;
mod audited_refusals;
mod backups;
mod ca;
mod claims;
mod coordinator;
mod disk;
mod drill_history;
mod drill_schedule;
mod entry;
mod fence;
mod host;
mod images;
mod job;
mod kept;
mod left_behind;
mod notifications;
mod observe;
mod operation;
mod platform;
mod platform_backup;
mod primaries;
mod reason;
mod refusals;
mod reserve;
mod revisions;
mod route_secrets;
mod security;
mod statements;
mod summary;
mod swap;
mod time;
mod traffic;
mod upgrade;
mod volume_copy;

use std::sync::Arc;

use self::disk::record as disk;
use self::host::scheduling;
use self::images::apply_spec as apply_pinned;
use self::operation::answer;
use self::security::create_token;
use crate::state::format::REASONS_FORMAT;
pub use acts::SERVICES_MAX;
pub use job::run_end;
use muster_model::compat;
use muster_model::ids::{HostId, LogIndex, Name};
use muster_model::reason::{Reason, UNTYPED};
use muster_model::time::Timestamp;
use muster_model::view::EventView;
pub use reason::{DOCKER_STOPPED, HOST_DOWN, MEMBER_CHANGED, MEMBER_READY, SERVICE_CREATED};
pub use swap::supersedes;

use crate::state::command::{Act, Caller, Command, CommandKind as Kind, LogMeta, Rejected, Reply};
use crate::state::{EVENTS_KEPT, State};

/// The actor name of automatic actions.
pub const PLATFORM: &str = "muster";

/// Replies kept per client.
const REPLIES_KEPT: usize = 64;
/// The number of clients whose replies are kept for deduplication.
const CLIENTS_KEPT: usize = 256;
/// Longest `client` text that is remembered, in bytes.
pub const CLIENT_LEN_MAX: usize = 128;

/// Applies one entry. A rejected command has no effect except for its audit entry.
pub fn apply(state: &mut State, command: &Command, meta: LogMeta) -> Result<Reply, Rejected> {
    let meta = LogMeta { index: meta.index, at: state.at.max(meta.at) };
    state.index = meta.index;
    state.at = meta.at;
    if let Some(earlier) = command.caller.as_ref().and_then(|caller| remembered(state, caller)) {
        return Ok(earlier);
    }
    let result = dispatch(state, command, meta);
    revisions::record(state, command, meta);
    if let Some(actor) = &command.actor {
        let ending = result.as_ref().err().map(audited_refusals::ending).unwrap_or_default();
        let action = format!("{}{ending}", summary::of(&command.what));
        Arc::make_mut(&mut state.audit).append(meta.index, meta.at, actor, &action);
    }
    if let (Ok(reply), Some(caller)) = (&result, &command.caller) {
        remember(state, caller, reply, meta);
    }
    result.map_err(Refusal::into_rejected)
}

/// Returns why a command would be rejected now, without applying it. Call it before an operator starts an operation: a start
/// that is rejected in the log has already cancelled the housekeeping that yields to it.
#[must_use]
pub fn refusal(state: &State, command: &Command, at: Timestamp) -> Option<Rejected> {
    apply(&mut state.clone(), command, LogMeta { index: state.index.next(), at }).err()
}

fn dispatch(state: &mut State, command: &Command, meta: LogMeta) -> Result<Reply, Refusal> {
    let done = Reply { index: meta.index, operation: None, mesh_address: None };
    let actor = command.actor.as_deref().unwrap_or(PLATFORM);
    let started = |id| Reply { operation: Some(id), ..done.clone() };
    let joined = |address| Reply { mesh_address: Some(address), ..done.clone() };
    match &command.what {
        Kind::Init { id, name } => platform::init(state, id, name, meta)?,
        _ if state.platform.is_none() => return Err(Rejected::NotInitialised.into()),
        Kind::RegisterHost(host) => return host::register(state, host, meta).map(joined),
        Kind::RegisterFoundHost(host) => return host::register_found(state, host, meta).map(joined),
        Kind::HostLiveness { host, liveness, boot } => host::liveness(state, host, *liveness, boot, meta)?,
        Kind::HostImpaired { host, impaired, boot } => host::impair(state, host, impaired, boot, meta)?,
        Kind::HostSilence { host, silence, after_outage } => {
            fence::silence(state, host, *silence, *after_outage, meta)?;
        }
        Kind::HostFacts { host, boot, facts, engine, conditions } => {
            host::facts(state, host, boot, facts, *engine, conditions, meta)?;
        }
        Kind::HostDisk { host, boot, report, forecast } => disk(state, host, boot, report, *forecast, meta)?,
        Kind::AwaitReports(awaited) => state.awaited.clone_from(awaited),
        Kind::HostInventory { host, found } => host::inventory(state, host, found.as_deref(), meta)?,
        Kind::AdoptService(found) => adopt::service(state, found, meta)?,
        Kind::SetScheduling { host, scheduling: to, outage } => scheduling(state, host, *to, *outage, meta)?,
        Kind::HostShutdown { host, boot, change } => host::shutdown(state, host, boot, *change, meta)?,
        Kind::RestHost { host, seen } => host::rest(state, host, *seen, meta)?,
        Kind::RemoveHost { host } => host::remove(state, host, meta)?,
        Kind::GiveUpHost { host } => host::give_up(state, host, meta)?,
        Kind::CorrectTime { to } => time::correct(state, *to, meta),
        Kind::ApplySpec { spec, yaml, at } => platform::apply_spec(state, spec, yaml, *at, meta)?,
        Kind::ApplyPinnedSpec { spec, yaml, at, pins } => apply_pinned(state, (spec, yaml, *at), pins, meta)?,
        Kind::PinImage { service, revision, replaces, pin } => {
            images::pin(state, service, *revision, replaces.as_ref(), pin, meta)?;
        }
        Kind::Deploy { pins, commits, began } => revisions::deploy(state, pins, commits, *began, meta)?,
        Kind::Grant { key_digest, grant, .. } => security::grant(state, key_digest, grant),
        Kind::RecordPull(pulled) => images::record_pull(state, pulled)?,
        Kind::RaiseFormat { to } => raise_format(state, *to, meta),
        Kind::RemoveRegistryLogin { registry } => images::remove_login(state, registry)?,
        Kind::Service { service, seen, acts } => act_on_one(state, *seen, service, acts, meta)?,
        Kind::Services { seen, acts } => act_on(state, *seen, acts, meta)?,
        Kind::Observe(observation) => observe::observe(state, observation, meta)?,
        Kind::PublishPlan { host, counter, hash, dropped, told } => {
            host::publish(state, host, *counter, hash, (dropped, told))?;
        }
        Kind::StartOperation { service, kind, seen } => {
            seen.map(|seen| fresh(state, service, seen)).transpose()?;
            return operation::start(state, service, kind, actor, meta).map(started);
        }
        Kind::Advance(advance) => operation::advance(state, advance, meta)?,
        Kind::SteerOperation { operation, verb } => operation::steer(state, *operation, *verb, actor, meta)?,
        Kind::AnswerOperation { operation, question } => answer(state, *operation, question, actor, meta)?,
        Kind::PutSecret { name, sealed, replaces, certificate } => {
            security::put_secret(state, name, sealed, *replaces, certificate.as_ref(), meta)?;
        }
        Kind::PlatformBackup(change) => platform_backup::change(state, change, meta)?,
        Kind::RemoveSecret { name } => security::remove_secret(state, name)?,
        Kind::RouteSecret { name, change } => route_secrets::change(state, name, change, meta)?,
        Kind::CreateToken { hash, role, expires } => create_token(state, hash, *role, *expires, meta)?,
        Kind::UseToken { hash, role, user } => security::use_token(state, hash, *role, user, meta)?,
        Kind::RecordCertificate { serial, subject, key_digest, expires } => {
            security::record_certificate(state, serial, subject, key_digest, *expires, meta)?;
        }
        Kind::RevokeCertificate { serial, why } => security::revoke(state, serial, why, meta)?,
        Kind::BeginCaRotation(new) => ca::begin(state, new, meta)?,
        Kind::FollowCa { follower, mark } => ca::follow(state, follower, mark, meta)?,
        Kind::CaWithout { host } => ca::without(state, host, meta)?,
        Kind::FinishCaRotation { version } => ca::finish(state, *version, meta)?,
        Kind::NameCoordinator { node, name } => coordinator::name(state, *node, name),
        Kind::RaftGroup { members } => state.raft_group.clone_from(members),
        Kind::RemoveCoordinator { node } => coordinator::remove(state, *node, meta)?,
        Kind::RemoveService { service, destroy } => {
            return operation::remove_service(state, service, *destroy, actor, meta).map(started);
        }
        Kind::RequestBackup { service, change } => backups::change(state, service, change, meta)?,
        Kind::HoldForRestore { services } => swap::hold(state, services, meta)?,
        Kind::StartEmpty { service } => swap::start_empty(state, service, meta)?,
        Kind::AddForRestore(new) => return swap::add(state, new, actor, meta).map(started),
        Kind::DiscardKept { set } => kept::discard(state, *set, meta)?,
        Kind::DiscardDirectory { host, purge } => kept::discard_directory(state, host, *purge, meta)?,
        Kind::RecallDirectory(it) => return kept::recall_directory(state, it, actor, meta).map(started),
        Kind::DismissLeftBehind { service } => left_behind::dismiss(state, service, meta)?,
        Kind::DrillSchedule(change) => drill_schedule::change(state, change, meta)?,
        Kind::Notify(change) => notifications::change(state, change, meta.at),
        Kind::RunJob { service } => job::request(state, service, meta)?,
        Kind::FreeBlocks { network, host } => host::free_blocks(state, network, host)?,
        Kind::GiveBlock { host, block } => host::give_block(state, host, block)?,
        Kind::ReleaseBrake => release_hold(state, meta),
        Kind::Audit { .. } => {}
    }
    Ok(done)
}

fn raise_format(state: &mut State, to: u32, meta: LogMeta) {
    state.format = state.format.max(to);
    primaries::begin(state, meta.at);
}

fn release_hold(state: &mut State, meta: LogMeta) {
    state.brake_released = Some(meta.at);
    event(state, meta, "platform", &reason::mass_failure_hold_released());
}

/// The stored reply to this call, if it is a retry.
#[must_use]
pub fn remembered(state: &State, caller: &Caller) -> Option<Reply> {
    let row = state.clients.get(&caller.client)?;
    row.replies.iter().find(|(serial, _)| *serial == caller.serial).map(|(_, reply)| reply.clone())
}

fn remember(state: &mut State, caller: &Caller, reply: &Reply, meta: LogMeta) {
    if caller.client.len() > CLIENT_LEN_MAX {
        return;
    }
    if state.clients.len() >= CLIENTS_KEPT && !state.clients.contains_key(&caller.client) {
        let oldest = state.clients.iter().min_by_key(|(name, row)| (row.used, *name));
        if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
            state.clients.remove(&oldest);
        }
    }
    let row = state.clients.entry(caller.client.clone()).or_default();
    row.used = meta.at;
    row.replies.push_back((caller.serial, reply.clone()));
    if row.replies.len() > REPLIES_KEPT {
        row.replies.pop_front();
    }
}

fn act_on(
    state: &mut State,
    seen: LogIndex,
    acts: &[(Name, Vec<Act>)],
    meta: LogMeta,
) -> Result<(), Refusal> {
    acts.iter().try_for_each(|(service, _)| fresh(state, service, seen))?;
    acts::all(state, acts, meta)
}

/// Rejects a decision if the service group has changed since index `seen`.
fn fresh(state: &State, service: &Name, seen: LogIndex) -> Result<(), Refusal> {
    let now = state.fence(service);
    if now > seen {
        return Err(Rejected::Stale { about: format!("service {service}"), seen, now }.into());
    }
    Ok(())
}

/// A reason as the state may hold it: a coordinator of 0.1 can receive an older format as a snapshot.
fn storable(state: &State, reason: &Reason) -> Reason {
    if state.format < REASONS_FORMAT { compat::reason::untyped(reason) } else { reason.clone() }
}

/// Adds an event to the history.
fn event(state: &mut State, meta: LogMeta, about: &str, reason: &Reason) {
    let text = storable(state, reason).to_string();
    let (code, signals) = (reason.code().to_owned(), reason.signals());
    push_event(
        state,
        EventView { index: meta.index, at: meta.at, about: about.to_owned(), text, code, signals },
    );
}

/// Adds an event that quotes an operation's note or final status, under the code of what it quotes.
fn operation_event(state: &mut State, meta: LogMeta, service: &Name, reason: &Reason) {
    let code =
        reason.codes().nth(1).filter(|code| *code != UNTYPED).unwrap_or_else(|| reason.code()).to_owned();
    let (about, text, signals) = (service.to_string(), reason.to_string(), reason.signals());
    push_event(state, EventView { index: meta.index, at: meta.at, about, text, code, signals });
}

fn push_event(state: &mut State, line: EventView) {
    let events = Arc::make_mut(&mut state.events);
    events.push_back(Arc::new(line));
    while events.len() > EVENTS_KEPT {
        events.pop_front();
    }
}

/// Records an action that happened outside the Raft log, as an event and an audit entry.
pub fn record(state: &mut State, meta: LogMeta, actor: &str, about: &str, reason: &Reason) {
    Arc::make_mut(&mut state.audit).append(meta.index, meta.at, actor, reason.text());
    event(state, meta, about, reason);
}

/// Invalidates pending decisions about the services that have members on this host.
fn touch_services_on(state: &mut State, host: &HostId, index: LogIndex) {
    let names: Vec<Name> = state.members_on(host).map(|(_, m)| m.slot.service.clone()).collect();
    for name in names {
        if let Some(service) = state.services.get_mut(&name) {
            service.version = index;
        }
    }
}

/// Why a command was not applied. Unlike [`Rejected`] it keeps the reason's data, which the audit log needs.
#[derive(Debug, PartialEq, Eq)]
enum Refusal {
    Rejected(Rejected),
    Unfit(Reason),
}

impl Refusal {
    fn into_rejected(self) -> Rejected {
        match self {
            Self::Rejected(rejected) => rejected,
            Self::Unfit(why) => Rejected::Unfit { why: why.to_string(), code: why.code().to_owned() },
        }
    }
}

impl From<Rejected> for Refusal {
    fn from(rejected: Rejected) -> Self {
        Self::Rejected(rejected)
    }
}

fn unknown(what: &str, name: impl ToString) -> Refusal {
    Rejected::Unknown { what: what.to_owned(), name: name.to_string() }.into()
}

fn unfit(why: &Reason) -> Refusal {
    Refusal::Unfit(why.clone())
}

fn act_on_one(
    state: &mut State,
    seen: LogIndex,
    service: &Name,
    acts: &[Act],
    meta: LogMeta,
) -> Result<(), Refusal> {
    act_on(state, seen, &[(service.clone(), acts.to_vec())], meta)
}
