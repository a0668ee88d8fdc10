//! The roles that may call each RPC; everything else is denied. A test compares it with the proto descriptors.

use muster_runtime::access::{AccessTable, DuplicateRow, Rule};
use muster_runtime::identity::Role;

const COORDINATORS: Rule = Rule::roles(&[Role::Coordinator]).even_expired_if_pinned();
const AGENTS: Rule = Rule::roles(&[Role::Agent]);
const READERS: Rule = Rule::roles(&[Role::Viewer, Role::Operator, Role::Admin]);
const OPERATORS: Rule = Rule::roles(&[Role::Operator, Role::Admin]);
/// A method with one of these two rules must check the caller's `Permit`, or continue a push that has.
const READERS_AND_DEPLOYERS: Rule = Rule::roles(&[Role::Viewer, Role::Deployer, Role::Operator, Role::Admin]);
const DEPLOYERS: Rule = Rule::roles(&[Role::Deployer, Role::Operator, Role::Admin]);
const ADMINS: Rule = Rule::roles(&[Role::Admin]);
const HOLDERS: Rule = Rule::roles(&Role::ALL).even_expired();

/// Every RPC with its rule.
pub const ROWS: &[(&str, Rule)] = &[
    ("/muster.identity.v1.Identity/Hello", Rule::anyone()),
    ("/muster.identity.v1.Identity/Join", Rule::anyone()),
    ("/muster.identity.v1.Identity/Renew", HOLDERS),
    ("/muster.agents.v1.Agents/Session", AGENTS),
    ("/muster.agents.v1.Agents/ImagePart", AGENTS),
    ("/muster.agents.v1.Agents/ImageState", AGENTS),
    ("/muster.agents.v1.Agents/UploadImage", AGENTS),
    ("/muster.agents.v1.Agents/Program", AGENTS),
    ("/muster.agents.v1.Agents/Tunnel", AGENTS),
    ("/muster.agents.v1.Agents/Metrics", AGENTS),
    ("/muster.agents.v1.Agents/Collect", AGENTS),
    ("/muster.control.v1.Control/Status", READERS_AND_DEPLOYERS),
    ("/muster.control.v1.Control/Plan", READERS),
    ("/muster.control.v1.Control/Apply", ADMINS),
    ("/muster.control.v1.Control/Events", READERS),
    ("/muster.control.v1.Control/Logs", DEPLOYERS),
    ("/muster.control.v1.Control/Exec", OPERATORS),
    ("/muster.control.v1.Control/Run", OPERATORS),
    ("/muster.control.v1.Control/Top", READERS),
    ("/muster.control.v1.Control/Tunnel", OPERATORS),
    ("/muster.control.v1.Control/SetScheduling", OPERATORS),
    ("/muster.control.v1.Control/RemoveHost", ADMINS),
    ("/muster.control.v1.Control/StartOperation", DEPLOYERS),
    ("/muster.control.v1.Control/RequestBackup", OPERATORS),
    ("/muster.control.v1.Control/SteerOperation", OPERATORS),
    ("/muster.control.v1.Control/Operation", READERS_AND_DEPLOYERS),
    ("/muster.control.v1.Control/Operations", READERS_AND_DEPLOYERS),
    ("/muster.control.v1.Control/RemoveService", ADMINS),
    ("/muster.control.v1.Control/Restore", ADMINS),
    ("/muster.control.v1.Control/KeptData", OPERATORS),
    ("/muster.control.v1.Control/ReadData", OPERATORS),
    ("/muster.control.v1.Control/DismissData", OPERATORS),
    ("/muster.control.v1.Control/RecallData", ADMINS),
    ("/muster.control.v1.Control/DiscardData", ADMINS),
    ("/muster.control.v1.Control/Conn", OPERATORS),
    ("/muster.control.v1.Control/Secrets", READERS),
    ("/muster.control.v1.Control/SetSecret", ADMINS),
    ("/muster.control.v1.Control/RemoveSecret", ADMINS),
    ("/muster.control.v1.Control/ReadSecret", ADMINS),
    ("/muster.control.v1.Control/ImportPlatform", ADMINS),
    ("/muster.control.v1.Control/CreateToken", ADMINS),
    ("/muster.control.v1.Control/IssueOperator", ADMINS),
    ("/muster.control.v1.Control/Operators", ADMINS),
    ("/muster.control.v1.Control/Revoke", ADMINS),
    ("/muster.control.v1.Control/Explain", READERS),
    ("/muster.control.v1.Control/WhatIf", READERS),
    ("/muster.control.v1.Control/Coordinators", READERS),
    ("/muster.control.v1.Control/RemoveCoordinator", ADMINS),
    ("/muster.control.v1.Control/Ca", READERS),
    ("/muster.control.v1.Control/RotateCa", ADMINS),
    ("/muster.control.v1.Control/SaveSnapshot", ADMINS),
    ("/muster.control.v1.Control/SettleHost", ADMINS),
    ("/muster.control.v1.Control/AdoptService", ADMINS),
    ("/muster.control.v1.Control/ReleaseBrake", ADMINS),
    ("/muster.control.v1.Control/ImageLayers", DEPLOYERS),
    ("/muster.control.v1.Control/BeginImage", DEPLOYERS),
    ("/muster.control.v1.Control/SendImage", DEPLOYERS),
    ("/muster.control.v1.Control/ImagePush", DEPLOYERS),
    ("/muster.control.v1.Control/Images", READERS),
    ("/muster.control.v1.Control/PlanImages", READERS),
    ("/muster.control.v1.Control/ApplyPinned", ADMINS),
    ("/muster.control.v1.Control/ReportApply", ADMINS),
    ("/muster.control.v1.Control/ReportRecoveryDrill", ADMINS),
    ("/muster.control.v1.Control/UpdateImage", OPERATORS),
    ("/muster.control.v1.Control/TakeUpdates", ADMINS),
    ("/muster.control.v1.Control/OwnImages", OPERATORS),
    ("/muster.control.v1.Control/Doctor", READERS),
    ("/muster.control.v1.Control/Bundle", ADMINS),
    ("/muster.control.v1.Control/Activity", OPERATORS),
    ("/muster.control.v1.Control/CancelStatement", OPERATORS),
    ("/muster.control.v1.Control/Rehearse", DEPLOYERS),
    ("/muster.control.v1.Control/Deploy", DEPLOYERS),
    ("/muster.control.v1.Control/History", READERS_AND_DEPLOYERS),
    ("/muster.control.v1.Control/PlanRollback", DEPLOYERS),
    ("/muster.control.v1.Control/Rollback", DEPLOYERS),
    ("/muster.control.v1.Control/LiveSpec", ADMINS),
    ("/muster.control.v1.Control/PlanUpgrade", ADMINS),
    ("/muster.control.v1.Control/UpgradeService", ADMINS),
    ("/muster.control.v1.Control/RegistryLogin", ADMINS),
    ("/muster.control.v1.Control/RegistryLogout", ADMINS),
    ("/muster.control.v1.Control/Registries", READERS),
    ("/muster.control.v1.Control/Net", READERS),
    ("/muster.control.v1.Control/Audit", ADMINS),
    ("/muster.control.v1.Control/TestNotify", OPERATORS),
    ("/muster.raft.v1.Raft/Hello", COORDINATORS),
    ("/muster.raft.v1.Raft/Append", COORDINATORS),
    ("/muster.raft.v1.Raft/Vote", COORDINATORS),
    ("/muster.raft.v1.Raft/Snapshot", COORDINATORS),
    ("/muster.raft.v1.Raft/TransferLeader", COORDINATORS),
    ("/muster.raft.v1.Raft/Propose", COORDINATORS),
    ("/muster.raft.v1.Raft/ReadIndex", COORDINATORS),
];

/// Builds the access table from [`ROWS`].
///
/// # Errors
/// A method has two rows.
pub fn table() -> Result<AccessTable, DuplicateRow> {
    AccessTable::new(ROWS)
}
