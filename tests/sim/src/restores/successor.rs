//! The end of a seed: the app loses data, and its empty successor is backed up while faults continue.

use std::sync::Arc;

use muster_core::facts::backups::expired_lineages;
use muster_core::state::command::{Act, CommandKind};
use muster_core::state::{BackupChange, ServiceBackups};
use muster_model::time::Millis;

use super::{APP, REPAIR, Run, fault};
use crate::world::name;

/// How long faults continue after the loss, in milliseconds.
const FAULTS: u64 = 60_000;
const YEAR: Millis = Millis::seconds(365 * 24 * 3600);

impl Run {
    /// The last lineage with the lost data gets no further backup, and never expires.
    pub(super) fn lose_data(&mut self, whole_service: bool) -> Result<(), String> {
        self.until("a verified backup", |run| Ok(run.back_up(None)))?;
        let last = self.backups().last.clone().ok_or("there is no backup")?;
        if whole_service {
            self.create_again()?;
        } else {
            self.lose_volume();
        }
        let calm = self.world.now + FAULTS;
        self.until("a verified backup of the successor", |run| {
            if run.backups().last.as_ref().is_some_and(|it| it.lineage == last.lineage && it.id != last.id) {
                return Err("empty volumes were backed up into the lineage of the lost data".to_owned());
            }
            let expired = expired_lineages(&run.world.state, run.world.clock().after(YEAR));
            if expired.iter().any(|(_, id)| *id == last.lineage) {
                return Err("the last backups of the lost data expire".to_owned());
            }
            if run.world.now < calm && run.world.now.is_multiple_of(1_000) {
                fault(&mut run.world);
            }
            Ok(run.back_up(Some(&last.lineage)))
        })
    }

    fn backups(&self) -> &ServiceBackups {
        &self.world.state.backups[&name(APP)]
    }

    /// Requests backups until the open lineage, which must not be `old`, has a verified one.
    fn back_up(&mut self, old: Option<&str>) -> bool {
        let row = self.backups();
        if row.is_pending() {
            return false;
        }
        let open = row.open_lineage().filter(|open| Some(open.id.as_str()) != old);
        let is_done = open.zip(row.last_verified()).is_some_and(|(open, it)| it.lineage == open.id);
        if !is_done && row.verify_run.is_none() && self.world.now.is_multiple_of(10_000) {
            let change = BackupChange::Request { full: false };
            self.world.enter(CommandKind::RequestBackup { service: name(APP), change });
        }
        is_done
    }

    fn create_again(&mut self) -> Result<(), String> {
        let spec = self.world.state.spec().cloned().ok_or("there is no spec")?;
        self.until("the removal", |run| {
            let service = run.world.state.services.get(&name(APP));
            if service.is_some_and(|row| row.removing.is_none()) {
                run.world.enter(CommandKind::RemoveService { service: name(APP), destroy: true });
            }
            Ok(!run.world.state.services.contains_key(&name(APP)) && run.world.is_quiescent())
        })?;
        self.world.apply_spec(Arc::unwrap_or_clone(spec));
        Ok(())
    }

    fn lose_volume(&mut self) {
        let (state, service) = (&self.world.state, name(APP));
        let retire = |(member, _)| Act::Retire {
            member,
            why: "its volume is lost".to_owned(),
            destroy: true,
            lost: false,
        };
        let acts = state.members_of(&service).into_values().take(1).map(retire).collect();
        self.world.enter(CommandKind::Service { seen: state.fence(&service), service, acts });
    }

    /// Unlike [`Self::tick`], this lets members start empty.
    fn until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> Result<bool, String>,
    ) -> Result<(), String> {
        let end = self.world.now + 3 * REPAIR;
        while self.world.now < end {
            self.world.tick()?;
            self.containers.tick(&mut self.world);
            if is_done(self)? {
                return Ok(());
            }
        }
        Err(format!("timed out waiting for {what}"))
    }
}
