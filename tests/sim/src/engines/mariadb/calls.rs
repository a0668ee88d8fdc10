//! The interface of a modelled MariaDB member: its HTTP status, commands in its container, and one-shots on its volume.

use muster_model::ids::MemberId;
use muster_model::plan::Ask;
use serde_json::json;

use super::process::{Process, Stage};
use super::rows::Row;
use super::{Galera, View};
use crate::engines::{EngineResponse, no, yes};
use crate::plant::Plant;

/// For this long after its start, a server that has never responded is reported as `Joining`.
const STARTUP: u64 = 20_000;
const BEAT_STALE: u64 = 3_000;
const NO_HISTORY: &str = "00000000-0000-0000-0000-000000000000";

fn uuid(history: u32) -> String {
    format!("{history:08x}-0000-0000-0000-000000000000")
}

impl Galera {
    /// Responds to a probe.
    pub fn ask(&self, member: MemberId, ask: &Ask, now: u64) -> EngineResponse {
        if self.processes.get(&member).is_some_and(|process| process.arbiter) {
            // An arbitrator only accepts connections.
            return if matches!(ask, Ask::Tcp { .. }) { yes("") } else { no("no answer") };
        }
        let (Ask::Http(ask), Some(process)) = (ask, self.processes.get(&member)) else {
            return no("no answer");
        };
        let view = process.view.and_then(|id| self.views.get(&id));
        match ask.path.as_str() {
            "/status" => yes(self.status(member, process, view, now)),
            "/uuid" => match view.filter(|_| process.stage == Stage::Synced) {
                Some(view) => yes(uuid(self.rows.history(view.at))),
                None => no("503"),
            },
            _ => no("404"),
        }
    }

    fn status(&self, member: MemberId, process: &Process, view: Option<&View>, now: u64) -> String {
        let leaving = process.leaving;
        let Some(view) = view else {
            let begins =
                process.stage == Stage::NonPrimary && !process.responded && now - process.begun < STARTUP;
            return match process.stage {
                Stage::NonPrimary if process.responded => {
                    json!({ "state": "Initialized", "primary": false, "leaving": leaving, "why": "no primary component" })
                }
                _ if begins => json!({ "state": "Joining", "leaving": leaving, "why": "waits for the others" }),
                Stage::NonPrimary => json!({ "leaving": leaving, "why": "waits for the others" }),
                _ => json!({ "leaving": leaving, "why": "starting" }),
            }
            .to_string();
        };
        if let Stage::Joining { .. } = process.stage {
            return json!({ "state": "Joining", "leaving": leaving, "why": "joins" }).to_string();
        }
        let copies = |other: &Process| matches!(other.stage, Stage::Joining { complete: true, .. });
        let others = || view.members.iter().filter_map(|id| Some((id, self.processes.get(id)?)));
        let copying = others().any(|(_, other)| copies(other));
        let writer = self.rows.writer(view.at);
        let donor =
            others().find(|(id, other)| other.stage == Stage::Synced && **id != writer).map(|(id, _)| *id);
        let gives = copying && donor.unwrap_or(writer) == member;
        let beats = process.committed_at.is_some_and(|at| now - at <= BEAT_STALE);
        json!({
            "primary": true,
            "state": if gives { "Donor/Desynced" } else { "Synced" },
            "synced": !gives,
            "uuid": uuid(self.rows.history(view.at)),
            "size": view.members.len(),
            "queue": 0,
            "writer": writer == member,
            "writes": writer == member && beats,
            "leaving": leaving,
            "why": "",
        })
        .to_string()
    }

    /// Runs a command in a running container.
    pub fn exec(&mut self, member: MemberId, argv: &[String]) -> EngineResponse {
        let verb = argv.last().map_or("", String::as_str);
        let process = self.processes.get(&member).filter(|process| process.stage == Stage::Synced);
        let view = process.and_then(|process| process.view);
        match (verb, view.and_then(|id| self.views.get_mut(&id))) {
            ("take", Some(view)) if view.missing_since.is_none() => {
                view.at = self.rows.write(view.at, member);
                // The command returns only when the row is on this member's disk.
                let at = view.at;
                for id in view.members.clone() {
                    if let Some(process) = self.processes.get_mut(&id).filter(|p| p.stage == Stage::Synced) {
                        process.at = Some(at);
                    }
                }
                if let Some(disk) = self.disks.get_mut(&member) {
                    disk.at = Some(at);
                }
                yes("it writes")
            }
            ("take", _) => no("this member is not in step"),
            ("converge", _) => yes(""),
            ("check", _) => yes(r#"{"engines":"","keyless":""}"#),
            _ => no("no such verb"),
        }
    }

    /// As `grow.py`: gives a volume a position in the cluster of its own identity, and marks it.
    fn convert(&mut self, member: MemberId, identity: &str, now: u64) -> EngineResponse {
        let is_it = |at: &Row| uuid(self.rows.history(*at)) == identity;
        let Some(disk) = self.disks.get_mut(&member).filter(|disk| disk.at.as_ref().is_some_and(is_it))
        else {
            return no("this volume does not hold that database");
        };
        (disk.standalone, disk.view, disk.mark) = (false, None, disk.at.map(|at| (at, now)));
        yes("marked")
    }

    /// Runs a one-shot on the volume of a stopped member.
    pub fn one_shot(&mut self, member: MemberId, command: &[String], now: u64) -> EngineResponse {
        if let [.., verb, identity] = command
            && verb == "convert"
        {
            return self.convert(member, identity, now);
        }
        let disk = self.disks.get(&member);
        let at = disk.filter(|disk| !disk.standalone).and_then(|disk| disk.at);
        let lies =
            self.plant == Some(Plant::PositionLies) && at == self.disks.values().filter_map(|d| d.at).min();
        let seqno = at.map_or(-1, |row| self.rows.seqno(row)) + if lies { 1_000 } else { 0 };
        let history = at.map_or_else(|| NO_HISTORY.to_owned(), |row| uuid(self.rows.history(row)));
        match command.iter().skip_while(|word| *word != "supervisor").nth(1).map_or("", String::as_str) {
            "position" => yes(json!({
                "data": disk.is_some(),
                "uuid": history,
                "seqno": seqno,
                "last_to_stop": disk.is_some_and(|disk| disk.last_to_stop),
            })
            .to_string()),
            "mark" if command.last() == Some(&format!("{history}:{seqno}")) && at.is_some() => {
                if let Some(disk) = self.disks.get_mut(&member) {
                    disk.mark = at.map(|at| (at, now));
                }
                yes("marked")
            }
            "mark" => no("this volume is elsewhere"),
            _ => no("no such verb"),
        }
    }
}
