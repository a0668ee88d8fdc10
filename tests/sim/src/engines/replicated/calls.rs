//! The commands of a modelled replicated Redis, with the replies of a real one.

use std::net::Ipv4Addr;

use muster_model::ids::MemberId;
use muster_model::plan::{RespAsk, RespKeep};
use serde_json::{Map, Value, json};

use super::Replicated;
use super::process::{HandOver, Process, Role};
use super::rows::Content;
use super::script::{BUSY, OOM};
use crate::engines::{EngineResponse, Moment, REPLICATED, links, no, yes};
use crate::host::FakeHost;

/// One command's result: a value, or the server's error.
type Answer = Result<Value, String>;

impl Replicated {
    /// Runs a probe's calls. Returns their replies by name, as an error if any call failed.
    pub fn ask(
        &self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
        ask: &RespAsk,
        now: u64,
    ) -> EngineResponse {
        let answers = ask.calls.iter().map(|call| {
            let answer = match self.target(hosts, at, member, call.address, now) {
                Some(target) if self.processes[&target].busy => Err(BUSY.to_owned()),
                Some(target) => self.read(target, &call.words, &call.keep, now),
                None => Err("connection refused".to_owned()),
            };
            (call.name.clone(), answer)
        });
        to_response(answers.collect())
    }

    /// The same for commands that change state.
    pub fn act(
        &mut self,
        moment: &mut Moment<'_>,
        at: usize,
        member: MemberId,
        ask: &RespAsk,
    ) -> EngineResponse {
        let mut answers = Vec::new();
        for call in &ask.calls {
            let answer = match self.target(moment.hosts, at, member, call.address, moment.now) {
                Some(target) if self.processes[&target].busy => Err(BUSY.to_owned()),
                Some(target) => self.change(moment, target, &call.words, &call.keep),
                None => Err("connection refused".to_owned()),
            };
            answers.push((call.name.clone(), answer));
        }
        to_response(answers)
    }

    fn target(
        &self,
        hosts: &[FakeHost],
        from: usize,
        member: MemberId,
        address: Option<Ipv4Addr>,
        now: u64,
    ) -> Option<MemberId> {
        match address {
            None => self.processes.contains_key(&member).then_some(member),
            Some(address) => self.processes.iter().find_map(|(id, p)| {
                let near = links(&hosts[from], &hosts[p.host], REPLICATED, now);
                (p.at == address && near).then_some(*id)
            }),
        }
    }

    fn read(&self, member: MemberId, words: &[String], keep: &RespKeep, now: u64) -> Answer {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words.as_slice() {
            ["INFO"] => Ok(kept(self.info(member, now), keep)),
            ["INFO", "keyspace"] => {
                let newest = self.disks.get(&member).and_then(|disk| disk.head);
                let count = |row| json!(format!("keys={}", self.rows.number(row)));
                Ok(kept(newest.map(|row| ("db0".to_owned(), count(row))).into_iter().collect(), keep))
            }
            ["GET", "muster:master"] => {
                let term = self.rows.term(self.disks.get(&member).and_then(|disk| disk.head));
                Ok(term.map_or(Value::Null, |(epoch, leads)| json!(format!("{epoch} {leads}"))))
            }
            ["GET", "muster:beat"] => {
                let beats = self.beats(member);
                Ok(if beats == 0 { Value::Null } else { json!(beats.to_string()) })
            }
            // Probes cannot change the model, so `write` adds the heartbeats on a timer.
            ["INCR", "muster:beat"] if self.processes[&member].is_full(now) => {
                self.may_write(member, now).and_then(|()| Err(OOM.to_owned()))
            }
            ["INCR", "muster:beat"] => self.may_write(member, now).map(|()| json!(self.beats(member))),
            ["EVAL", _, "1", "muster:beat"] => Ok(json!("OK")),
            ["SET", "muster:beat", "1"] => self.may_write(member, now).map(|()| json!("OK")),
            _ => Err(format!("ERR not simulated: {}", words.join(" "))),
        }
    }

    fn beats(&self, member: MemberId) -> u64 {
        self.rows.beats(self.disks.get(&member).and_then(|disk| disk.head))
    }

    fn may_write(&self, member: MemberId, now: u64) -> Result<(), String> {
        match self.processes.get(&member) {
            Some(process) if !process.leads() => {
                Err("READONLY You can't write against a read only replica.".to_owned())
            }
            Some(process) if process.holds() => Err("timeout".to_owned()),
            _ if self.takes_writes(member, now) => Ok(()),
            _ => Err("NOREPLICAS Not enough good replicas to write.".to_owned()),
        }
    }

    fn info(&self, member: MemberId, now: u64) -> Map<String, Value> {
        let mut info = Map::new();
        let mut put = |key: &str, value: String| drop(info.insert(key.to_owned(), json!(value)));
        let Some(process) = self.processes.get(&member) else { return info };
        put("loading", "0".to_owned());
        put("aof_last_write_status", "ok".to_owned());
        put("master_repl_offset", process.offset.to_string());
        let Role::Follows(master) = process.role else {
            put("role", "master".to_owned());
            let follows = |other: &&Process| other.role == Role::Follows(process.at) && other.link.is_some();
            for (line, replica) in self.processes.values().filter(follows).enumerate() {
                let state = if replica.linked(now) { "online" } else { "wait_bgsave" };
                let (at, offset, lag) = (replica.at, replica.offset, (now - replica.heard) / 1_000);
                put(
                    &format!("slave{line}"),
                    format!("ip={at},port=6379,state={state},offset={offset},lag={lag}"),
                );
            }
            return info;
        };
        let linked = process.linked(now);
        let copies = process.link.is_some() && !linked;
        let ago = if linked { ((now - process.heard) / 1_000).to_string() } else { "-1".to_owned() };
        put("role", "slave".to_owned());
        put("master_host", master.to_string());
        put("master_link_status", if linked { "up" } else { "down" }.to_owned());
        put("master_sync_in_progress", if copies { "1" } else { "0" }.to_owned());
        put("master_last_io_seconds_ago", ago);
        put("slave_repl_offset", process.offset.to_string());
        info
    }

    fn change(&mut self, moment: &Moment<'_>, member: MemberId, words: &[String], keep: &RespKeep) -> Answer {
        let now = moment.now;
        let ok = || Ok(json!("OK"));
        let list: Vec<&str> = words.iter().map(String::as_str).collect();
        match list.as_slice() {
            ["ACL", "LOAD"] => ok(),
            ["WAIT", ..] => Ok(json!(1)),
            ["CLIENT", "KILL", ..] => Ok(json!(0)),
            ["CONFIG", "SET", "appendfsync", how] => {
                if let Some(process) = self.processes.get_mut(&member) {
                    process.syncs = *how == "always";
                }
                ok()
            }
            ["CONFIG", "SET", "min-replicas-to-write", count] => {
                self.min_replicas = count.parse().map_err(|_| "ERR not a number")?;
                ok()
            }
            ["EVAL", script, "1", "muster:master", term] if script.starts_with("#!lua flags=allow-oom\n") => {
                self.may_write(member, now)?;
                if let Some(planned) = self.processes.get_mut(&member).and_then(|p| p.promotion.take()) {
                    let checked = self.check_loss(moment, member, planned);
                    self.violation = self.violation.take().or_else(|| checked.err());
                    self.last = Some(member);
                }
                let term = term
                    .split_once(' ')
                    .and_then(|(epoch, leads)| Some((epoch.parse().ok()?, MemberId(leads.parse().ok()?))));
                let (epoch, leads) = term.ok_or("ERR not a term")?;
                self.write_term(member, epoch, leads, now);
                ok()
            }
            // This script is blocked during a handover, and refused by a replica.
            ["EVAL", _, "1", "muster:master", _] => {
                let failed = self.processes.get(&member).is_some_and(|p| p.leads() && p.hand_over.is_none());
                if failed {
                    self.reclaim_term(member, now);
                }
                ok()
            }
            // The model already runs all calls of a request atomically.
            ["MULTI" | "EXEC"] => ok(),
            ["FAILOVER", "ABORT"] => self.abort(member),
            ["REPLICAOF", ..] | ["FAILOVER", ..] if self.processes[&member].hand_over.is_some() => {
                Err("ERR REPLICAOF not allowed while failing over.".to_owned())
            }
            ["REPLICAOF", "NO", "ONE"] => {
                self.streams += 1;
                let stream = self.streams;
                if let Some(process) = self.processes.get_mut(&member).filter(|process| !process.leads()) {
                    process.lead(stream, false);
                }
                ok()
            }
            ["REPLICAOF", address, _] => {
                let address = address.parse().map_err(|_| "ERR Invalid master address")?;
                if let Some(process) = self.processes.get_mut(&member) {
                    process.follow(address);
                }
                ok()
            }
            ["FAILOVER", "TO", address, _, "TIMEOUT", limit] => {
                self.failover(member, address.parse().ok(), now, limit.parse().unwrap_or(0))
            }
            _ => self.read(member, words, keep, now),
        }
    }

    /// Writes the term into a master's data. It names that master, or the target of its handover.
    fn write_term(&mut self, member: MemberId, epoch: u64, leads: MemberId, now: u64) {
        let of = *self.terms.entry(epoch).or_insert(leads);
        if of != member {
            let violation = format!("term {epoch} of member {of} is written as {leads}'s at {member}");
            self.violation.get_or_insert(violation);
        }
        let row = self.rows.write(self.disks[&member].head, now, Content::Term(epoch, leads));
        self.put(member, row);
        if self.processes[&member].syncs {
            self.disks.entry(member).or_default().synced = Some(row);
        }
        if self.newest.is_none() || self.last == Some(member) {
            (self.newest, self.last) = (Some(row), Some(member));
        }
    }

    /// Names this master in the term again, after a failed handover.
    pub(super) fn reclaim_term(&mut self, member: MemberId, now: u64) {
        let term = self.rows.term(self.disks.get(&member).and_then(|disk| disk.head));
        if let Some((epoch, _)) = term {
            self.write_term(member, epoch, member, now);
        }
    }

    fn failover(&mut self, member: MemberId, to: Option<Ipv4Addr>, now: u64, limit: u64) -> Answer {
        let own = &self.processes[&member];
        if !own.leads() {
            return Err("ERR FAILOVER is not valid when server is a replica.".to_owned());
        }
        let successor = self
            .processes
            .iter()
            .find(|(_, p)| Some(p.at) == to && p.role == Role::Follows(own.at) && p.linked(now));
        let Some(to) = successor.map(|(id, _)| *id) else {
            return Err("ERR FAILOVER target HOST and PORT is not a replica.".to_owned());
        };
        if let Some(process) = self.processes.get_mut(&member) {
            process.hand_over = Some(HandOver::Waits { to, until: now + limit });
        }
        Ok(json!("OK"))
    }

    /// `FAILOVER ABORT`: a server that already follows the target becomes a master again.
    fn abort(&mut self, member: MemberId) -> Answer {
        let none = || "ERR No failover in progress.".to_owned();
        let process = self.processes.get_mut(&member).ok_or_else(none)?;
        if let HandOver::Asks { .. } = process.hand_over.take().ok_or_else(none)? {
            self.streams += 1;
            process.lead(self.streams, false);
        }
        Ok(json!("OK"))
    }
}

fn to_response(answers: Vec<(String, Answer)>) -> EngineResponse {
    let good = answers.iter().all(|(_, answer)| answer.is_ok());
    let value = |answer: Answer| answer.unwrap_or_else(|why| json!({ "error": why }));
    let all: Map<String, Value> = answers.into_iter().map(|(name, answer)| (name, value(answer))).collect();
    let body = Value::Object(all).to_string();
    if good { yes(body) } else { no(body) }
}

fn kept(mut info: Map<String, Value>, keep: &RespKeep) -> Value {
    if let RespKeep::Fields(names) = keep {
        info.retain(|name, _| names.contains(name));
    }
    Value::Object(info)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn replicaof_is_refused_until_a_stuck_failover_is_aborted() {
        let (old, successor) = (MemberId(1), MemberId(2));
        let mut process = Process::new(0, Ipv4Addr::new(172, 31, 10, 1), 0, 1);
        process.follow(Ipv4Addr::new(172, 31, 10, 2));
        process.hand_over = Some(HandOver::Asks { to: successor });
        let mut redis = Replicated::default();
        redis.processes.insert(old, process);
        let mut tell = |words: &str| {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            let moment = Moment { hosts: &mut [], now: 0, rng: &mut Rng::new(1) };
            redis.change(&moment, old, &words, &RespKeep::Whole)
        };
        let away = "REPLICAOF 127.0.0.2 1";
        assert!(tell(away).unwrap_err().contains("while failing over"));
        assert_eq!(tell("FAILOVER ABORT"), Ok(json!("OK")));
        assert_eq!(tell(away), Ok(json!("OK")));
        assert!(tell("FAILOVER ABORT").is_err(), "it has none any more");
    }
}
