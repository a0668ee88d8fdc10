//! What the backup containers of a [`World`] report, and a platform that has them.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::backup::{
    ASSIGNMENT_FILE, Archive, Assignment, BackupError, BackupInfo, Order, OrderReport, OrderState, Report,
    Work,
};
use muster_model::ids::MemberId;
use muster_model::plan::MemberPlan;
use muster_model::spec::{
    BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, BACKUP_SERVICE, declared_secret,
};
use muster_model::time::Timestamp;
use serde_json::{Value, json};

use super::runs::with;
use super::{World, name};
use crate::model::backup::REPORT_FACT;
use crate::model::observed::Observed;
use crate::state::command::CommandKind;
use crate::state::platform_backup::PlatformSnapshot;

/// The processes in backup containers. They advance by one step a round.
#[derive(Default)]
pub struct Containers {
    /// Orders stay in this state once they reach it.
    pub hang_at: Option<OrderState>,
    /// Backups ask for the app to be stopped.
    pub stop_apps: bool,
    /// Backups fail.
    pub fail_backups: bool,
    /// Restores and verifications fail.
    pub fail_stages: bool,
    /// The code of those failures, if it is not `damaged`.
    pub code: Option<&'static str>,
    /// The warnings of every order.
    pub warnings: Vec<String>,
    /// They miss their probes, so their last reports are carried over.
    pub frozen: bool,
    /// They are dead, and report nothing.
    pub killed: bool,
    /// What they report about the archive, for whichever lineage they have.
    pub archive: Option<Archive>,
    /// The latest assignment of each.
    pub assignments: BTreeMap<MemberId, Assignment>,
    states: BTreeMap<MemberId, (u64, OrderState)>,
}

impl Containers {
    /// Adds the report to what an agent sees of a backup container.
    pub fn see(&mut self, member: &MemberPlan, seen: &mut Observed) {
        let Some(file) = member.rendered.files.iter().find(|file| file.path == ASSIGNMENT_FILE) else {
            return;
        };
        if self.killed {
            self.states.clear();
            (seen.running, seen.ready) = (false, false);
            return;
        }
        seen.ready &= !self.frozen;
        let assignment: Assignment = serde_json::from_str(&file.content).unwrap();
        let report = Report {
            order: assignment.order.as_ref().map(|order| self.work(member.member, order)),
            archive: self
                .archive
                .clone()
                .zip(assignment.lineage.clone())
                .map(|(it, lineage)| Archive { lineage, ..it }),
        };
        seen.facts.insert(REPORT_FACT.to_owned(), serde_json::to_string(&report).unwrap());
        self.assignments.insert(member.member, assignment);
    }

    fn work(&mut self, member: MemberId, order: &Order) -> OrderReport {
        let before =
            self.states.get(&member).filter(|(number, _)| *number == order.number).map(|(_, state)| *state);
        let state = match (before, &order.work) {
            (None, _) => OrderState::Running,
            (Some(state @ (OrderState::Done | OrderState::Failed)), _) => state,
            (Some(state), _) if before == self.hang_at => state,
            (Some(OrderState::Running), Work::Backup { .. }) if self.stop_apps => OrderState::AwaitingStop,
            (Some(OrderState::AwaitingStop), Work::Backup { stopped: false, .. }) => OrderState::AwaitingStop,
            (_, Work::Backup { .. }) if self.fail_backups => OrderState::Failed,
            (_, Work::Stage { .. } | Work::Clone { .. }) if self.fail_stages => OrderState::Failed,
            (Some(OrderState::AwaitingStop), _) => OrderState::Resumable,
            _ => OrderState::Done,
        };
        self.states.insert(member, (order.number, state));
        let at = Timestamp(order.number);
        let (id, kind) = match &order.work {
            Work::Backup { full, .. } => {
                (order.number.to_string(), if *full { "full" } else { "differential" })
            }
            Work::Stage { source, .. }
            | Work::Clone { source, .. }
            | Work::Serve { source }
            | Work::Load { source } => (source.backup.clone().unwrap_or_default(), "full"),
            Work::Upgrade { .. } => (String::new(), "full"),
        };
        let backup =
            BackupInfo { id, kind: kind.to_owned(), started: at, finished: at, ..BackupInfo::default() };
        let error = BackupError {
            code: self.code.unwrap_or("damaged").to_owned(),
            message: "an object is damaged".to_owned(),
            hint: String::new(),
        };
        OrderReport {
            number: order.number,
            state,
            phase: "copying".to_owned(),
            backup: (state == OrderState::Done).then_some(backup),
            error: (state == OrderState::Failed).then_some(error),
            warnings: self.warnings.clone(),
            ..OrderReport::default()
        }
    }
}

impl World {
    /// Applies these services with a repository and further backup settings, and sets the repository's secrets.
    pub fn apply_with_backups(&mut self, services: &Value, settings: &Value) {
        let backup = with(json!({ "repository": "https://s3.example.com/backups" }), settings);
        let networks = json!({ BACKUP_SERVICE: { "subnet": "172.31.60.0/22" } });
        let spec = json!({ "muster": 1, "platform": "demo", "networks": networks, "backup": backup, "services": services });
        self.apply_spec(&Arc::new(serde_json::from_value(spec).unwrap()));
        for secret in [BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, BACKUP_PASSPHRASE] {
            let name = declared_secret(&name(secret));
            if !self.state.secrets.contains_key(&name) {
                self.must(CommandKind::PutSecret {
                    name,
                    sealed: "value".to_owned(),
                    replaces: 0,
                    certificate: None,
                });
            }
        }
    }

    /// Records a snapshot of the platform that has the keys of all services.
    pub fn save_backup_keys(&mut self) {
        let keys = self.state.services.keys().cloned().collect();
        self.state.platform_backup.last =
            Some(PlatformSnapshot { keys, at: self.now, ..PlatformSnapshot::default() });
        self.settled = None;
    }
}
