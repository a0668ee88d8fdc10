//! One line per command for the audit log. Never contains a secret.
//!
//! These texts are hashed into the audit chain, which each coordinator computes for itself. Every version must
//! therefore produce the same ones: do not reword them.

use crate::state::OperationKind;
use crate::state::command::CommandKind;

pub fn of(what: &CommandKind) -> String {
    match what {
        CommandKind::Init { name, .. } => format!("init platform {name}"),
        CommandKind::RegisterHost(host) | CommandKind::RegisterFoundHost(host) => {
            format!("register host {} ({}) at {}", host.name, host.id, host.address)
        }
        CommandKind::HostLiveness { host, liveness, .. } => format!("host {host} is {liveness:?}"),
        CommandKind::HostSilence { host, silence } => format!("silence of host {host}: {silence:?}"),
        CommandKind::HostImpaired { host, impaired, .. } => {
            format!("impairment of host {host}: {impaired:?}")
        }
        CommandKind::HostFacts { host, .. } => format!("facts of host {host}"),
        CommandKind::HostInventory { host, found: None } => format!("inventory of host {host} is settled"),
        CommandKind::HostInventory { host, .. } => format!("inventory of host {host}"),
        CommandKind::AdoptService(found) => {
            format!("adopt service {}, which was found with {} members", found.service, found.members.len())
        }
        CommandKind::RemoveHost { host } => format!("removal of host {host}"),
        CommandKind::SetScheduling { host, scheduling, outage } => {
            let outage = if *outage { ", an outage is accepted" } else { "" };
            format!("scheduling of host {host}: {scheduling:?}{outage}")
        }
        CommandKind::RestHost { host, .. } => format!("rest of host {host}"),
        CommandKind::PinImage { service, pin, .. } => format!("pin image {} of service {service}", pin.image),
        CommandKind::RaiseFormat { to } => format!("raise the state format to {to}"),
        CommandKind::RemoveRegistryLogin { registry } => format!("log out of registry {registry}"),
        CommandKind::ApplySpec { spec, yaml, at, .. }
        | CommandKind::ApplyPinnedSpec { spec, yaml, at, .. } => {
            let grants = crate::model::host_mounts::audited(spec);
            format!("apply a spec of {} bytes, planned at {}{grants}", yaml.len(), at.map_or(0, |i| i.0))
        }
        CommandKind::Service { service, acts, .. } => format!("{} steps on service {service}", acts.len()),
        CommandKind::Observe(observation) => format!("report of host {}", observation.host),
        CommandKind::PublishPlan { host, counter, .. } => format!("publish plan {counter} of host {host}"),
        CommandKind::StartOperation {
            service, kind: OperationKind::Replace { slot, confirm_lost }, ..
        } => {
            let lost = if *confirm_lost { ", whose member is said to be lost for good" } else { "" };
            format!("replace of {service}/{slot}{lost}")
        }
        CommandKind::StartOperation { service, kind: OperationKind::Procedure(procedure), .. } => {
            format!("{} of service {service}: {}", procedure.name, procedure.why)
        }
        CommandKind::StartOperation { service, kind, .. } => format!("{} of service {service}", kind.name()),
        CommandKind::Advance(advance) => format!("advance operation {}", advance.operation),
        CommandKind::SteerOperation { operation, verb } => format!("{verb:?} operation {operation}"),
        CommandKind::AnswerOperation { operation, .. } => format!("Continue operation {operation}"),
        CommandKind::PutSecret { name, .. } => format!("put secret {name}"),
        CommandKind::PlatformBackup(change) => super::platform_backup::summary(change),
        CommandKind::RemoveSecret { name } => format!("remove secret {name}"),
        CommandKind::RouteSecret { name, .. } => format!("change secret {name} of a gateway"),
        CommandKind::CreateToken { role, .. } => format!("create a join token for a {role:?}"),
        CommandKind::UseToken { role, user, .. } => format!("use a join token for a {role:?}, key {user}"),
        CommandKind::RecordCertificate { serial, subject, .. } => {
            format!("certificate {serial} for {subject}")
        }
        CommandKind::RevokeCertificate { serial, why } => format!("revoke certificate {serial}: {why}"),
        CommandKind::BeginCaRotation(_) => "begin a rotation of the CA".to_owned(),
        CommandKind::FollowCa { follower, .. } => format!("{follower:?} follows the rotation of the CA"),
        CommandKind::CaWithout { host } => format!("the rotation of the CA does not wait for host {host}"),
        CommandKind::FinishCaRotation { .. } => "end the rotation of the CA".to_owned(),
        CommandKind::NameCoordinator { node, name } => format!("coordinator {node} is called {name}"),
        CommandKind::RaftGroup { .. } => "record the coordinators for drills".to_owned(),
        CommandKind::RemoveCoordinator { node } => format!("remove coordinator {node}"),
        CommandKind::Services { acts, .. } => format!("steps on {} services", acts.len()),
        CommandKind::RemoveService { service, destroy } => {
            format!("remove service {service}, {} its data", if *destroy { "destroy" } else { "keep" })
        }
        CommandKind::RequestBackup { service, change: crate::state::BackupChange::Request { .. } } => {
            format!("back up service {service}")
        }
        CommandKind::RequestBackup { service, change: crate::state::BackupChange::DiscardLineage { id } } => {
            format!("delete backup lineage {id} of service {service}")
        }
        CommandKind::RequestBackup { service, .. } => format!("verify a backup of service {service}"),
        CommandKind::HoldForRestore { services } => format!("hold {} services for a restore", services.len()),
        CommandKind::StartEmpty { service } => format!("start held service {service} empty"),
        CommandKind::AddForRestore(new) => format!("add service {} for a {}", new.service, new.kind.name()),
        CommandKind::DiscardKept { set } => format!("delete kept set {set}"),
        CommandKind::DiscardDirectory { host, purge } => {
            format!("delete the kept directory of member {} on host {host}", purge.member)
        }
        CommandKind::DrillSchedule(change) => format!("step of scheduled drill {}", change.name),
        CommandKind::RunJob { service } => format!("run job {service}"),
        CommandKind::FreeBlocks { network, host } => {
            format!("free the blocks of host {host} in network {network}")
        }
        CommandKind::GiveBlock { host, block } => format!("give block {} to host {host}", block.net),
        CommandKind::ReleaseBrake => "release the brake".to_owned(),
        CommandKind::Audit { action } => action.chars().take(1_000).collect(),
    }
}
