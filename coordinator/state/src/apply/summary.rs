//! One line per command for the audit log. Never contains a secret.
//!
//! These texts are hashed into the audit chain, which each coordinator computes for itself. Every version must
//! therefore produce the same ones: do not reword them.

use muster_model::ids::Name;

use crate::state::OperationKind;
use crate::state::command::CommandKind as Kind;

pub fn of(what: &Kind) -> String {
    match what {
        Kind::Init { name, .. } => format!("init platform {name}"),
        Kind::RegisterHost(host) | Kind::RegisterFoundHost(host) => {
            format!("register host {} ({}) at {}", host.name, host.id, host.address)
        }
        Kind::HostLiveness { host, liveness, .. } => format!("host {host} is {liveness:?}"),
        Kind::HostSilence { host, silence, .. } => format!("silence of host {host}: {silence:?}"),
        Kind::HostImpaired { host, impaired, .. } => format!("impairment of host {host}: {impaired:?}"),
        Kind::AwaitReports(awaited) => format!("await the reports of {} hosts", awaited.hosts.len()),
        Kind::HostFacts { host, .. } => format!("facts of host {host}"),
        Kind::HostDisk { host, .. } => format!("disk space of host {host}"),
        Kind::HostInventory { host, found: None } => format!("inventory of host {host} is settled"),
        Kind::HostInventory { host, .. } => format!("inventory of host {host}"),
        Kind::AdoptService(found) => {
            format!("adopt service {}, which was found with {} members", found.service, found.members.len())
        }
        Kind::RemoveHost { host } => format!("removal of host {host}"),
        Kind::GiveUpHost { host } => format!("host {host} is given up for a successor"),
        Kind::CorrectTime { .. } => "correction of the time".to_owned(),
        Kind::SetScheduling { host, scheduling, outage } => {
            let outage = if *outage { ", an outage is accepted" } else { "" };
            format!("scheduling of host {host}: {scheduling:?}{outage}")
        }
        Kind::HostShutdown { host, change, .. } => format!("shutdown of host {host}: {change:?}"),
        Kind::RestHost { host, .. } => format!("rest of host {host}"),
        Kind::PinImage { service, pin, .. } => format!("pin image {} of service {service}", pin.image),
        Kind::Deploy { pins, .. } => format!("deploy {}", list(pins.values().map(|pin| &pin.image))),
        Kind::Grant { name, grant, .. } => format!("let {name} deploy {}", list(&grant.services)),
        Kind::RecordPull(pulled) => format!("record the pulled image of service {}", pulled.service),
        Kind::RaiseFormat { to } => format!("raise the state format to {to}"),
        Kind::RemoveRegistryLogin { registry } => format!("log out of registry {registry}"),
        Kind::ApplySpec { spec, yaml, at, .. } | Kind::ApplyPinnedSpec { spec, yaml, at, .. } => {
            let grants = crate::model::host_mounts::audited(spec);
            format!("apply a spec of {} bytes, planned at {}{grants}", yaml.len(), at.map_or(0, |i| i.0))
        }
        Kind::Service { service, acts, .. } => format!("{} steps on service {service}", acts.len()),
        Kind::Observe(observation) => format!("report of host {}", observation.host),
        Kind::PublishPlan { host, counter, .. } => format!("publish plan {counter} of host {host}"),
        Kind::StartOperation { service, kind, .. } => operation(service, kind),
        Kind::Advance(advance) => format!("advance operation {}", advance.operation),
        Kind::SteerOperation { operation, verb } => format!("{verb:?} operation {operation}"),
        Kind::AnswerOperation { operation, .. } => format!("Continue operation {operation}"),
        Kind::PutSecret { name, .. } => format!("put secret {name}"),
        Kind::PlatformBackup(change) => super::platform_backup::summary(change),
        Kind::RemoveSecret { name } => format!("remove secret {name}"),
        Kind::RouteSecret { name, .. } => format!("change secret {name} of a gateway"),
        Kind::CreateToken { role, .. } => format!("create a join token for a {role:?}"),
        Kind::UseToken { role, user, .. } => format!("use a join token for a {role:?}, key {user}"),
        Kind::RecordCertificate { serial, subject, .. } => format!("certificate {serial} for {subject}"),
        Kind::RevokeCertificate { serial, why } => format!("revoke certificate {serial}: {why}"),
        Kind::BeginCaRotation(_) => "begin a rotation of the CA".to_owned(),
        Kind::FollowCa { follower, .. } => format!("{follower:?} follows the rotation of the CA"),
        Kind::CaWithout { host } => format!("the rotation of the CA does not wait for host {host}"),
        Kind::FinishCaRotation { .. } => "end the rotation of the CA".to_owned(),
        Kind::NameCoordinator { node, name } => format!("coordinator {node} is called {name}"),
        Kind::RaftGroup { .. } => "record the coordinators for drills".to_owned(),
        Kind::RemoveCoordinator { node } => format!("remove coordinator {node}"),
        Kind::Services { acts, .. } => format!("steps on {} services", acts.len()),
        Kind::RemoveService { service, destroy } => {
            format!("remove service {service}, {} its data", if *destroy { "destroy" } else { "keep" })
        }
        Kind::RequestBackup { service, change: crate::state::BackupChange::Request { .. } } => {
            format!("back up service {service}")
        }
        Kind::RequestBackup { service, change: crate::state::BackupChange::DiscardLineage { id } } => {
            format!("delete backup lineage {id} of service {service}")
        }
        Kind::RequestBackup { service, .. } => format!("verify a backup of service {service}"),
        Kind::HoldForRestore { services } => format!("hold {} services for a restore", services.len()),
        Kind::StartEmpty { service } => format!("start held service {service} empty"),
        Kind::AddForRestore(new) => format!("add service {} for a {}", new.service, new.kind.name()),
        Kind::DiscardKept { set } => format!("delete kept set {set}"),
        Kind::DiscardDirectory { host, purge } => {
            format!("delete the kept directory of member {} on host {host}", purge.member)
        }
        Kind::RecallDirectory(it) => {
            format!("restore the kept directory of member {} on host {} into {}", it.member, it.host, it.slot)
        }
        Kind::DismissLeftBehind { service } => {
            format!("dismiss the writes that service {service} left behind")
        }
        Kind::Notify(_) => "update notifications".to_owned(),
        Kind::DrillSchedule(change) => format!("step of scheduled drill {}", change.name),
        Kind::RunJob { service } => format!("run job {service}"),
        Kind::FreeBlocks { network, host } => format!("free the blocks of host {host} in network {network}"),
        Kind::GiveBlock { host, block } => format!("give block {} to host {host}", block.net),
        Kind::ReleaseBrake => "release the brake".to_owned(),
        Kind::Audit { action } => action.chars().take(1_000).collect(),
    }
}

fn operation(service: &Name, kind: &OperationKind) -> String {
    match kind {
        OperationKind::Replace { slot, confirm_lost } => {
            let lost = if *confirm_lost { ", whose member is said to be lost for good" } else { "" };
            format!("replace of {service}/{slot}{lost}")
        }
        OperationKind::Procedure(procedure) => {
            format!("{} of service {service}: {}", procedure.name, procedure.why)
        }
        _ => format!("{} of service {service}", kind.name()),
    }
}

fn list(items: impl IntoIterator<Item: ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}
