//! The commands of modelled Redis cluster nodes, with the replies of real ones.

use std::net::Ipv4Addr;

use muster_model::ids::MemberId;
use muster_model::plan::{RespAsk, RespKeep};
use serde_json::{Map, Value, json};

use super::node::{HASH_SLOTS, Id, Open, has, slot_of, without};
use super::{Redis, is_fenced};
use crate::engines::{EngineResponse, Moment, REDIS, links, no, yes};
use crate::host::FakeHost;
use crate::plant::Plant;

/// How long gossip about a node is ignored after `CLUSTER FORGET`.
const BAN: u64 = 60_000;

/// The number of node timeouts before a replica retries a failed election.
const RETRY: u64 = 4;

/// The longest time without its master after which a replica may still be forced behind a fence.
const FORCED_APART_MAX: u64 = 16_000;

/// One command's result: a value, or the server's error.
type Answer = Result<Value, String>;

impl Redis {
    /// Runs a probe's calls. Returns their replies by name, as an error if any call failed.
    pub fn ask(
        &self,
        hosts: &[FakeHost],
        at: usize,
        member: MemberId,
        ask: &RespAsk,
        now: u64,
    ) -> EngineResponse {
        let mut all = Map::new();
        let mut good = true;
        for call in &ask.calls {
            let answer = match self.target(hosts, at, member, call.address, now) {
                Some(target) => self.read(target, &call.words, &call.keep, now),
                None => Err("connection refused".to_owned()),
            };
            good &= answer.is_ok();
            all.insert(call.name.clone(), answer.unwrap_or_else(|why| json!({ "error": why })));
        }
        let body = Value::Object(all).to_string();
        if good { yes(body) } else { no(body) }
    }

    /// The same for commands that change state.
    pub fn act(
        &mut self,
        moment: &mut Moment<'_>,
        at: usize,
        member: MemberId,
        ask: &RespAsk,
    ) -> EngineResponse {
        let mut all = Map::new();
        let mut good = true;
        for call in &ask.calls {
            let answer = match self.target(moment.hosts, at, member, call.address, moment.now) {
                Some(target) => self.change(moment, target, &call.words),
                None => Err("connection refused".to_owned()),
            };
            good &= answer.is_ok();
            all.insert(call.name.clone(), answer.unwrap_or_else(|why| json!({ "error": why })));
        }
        let body = Value::Object(all).to_string();
        if good { yes(body) } else { no(body) }
    }

    /// The member that a host reaches at an address, or `member` itself without one.
    fn target(
        &self,
        hosts: &[FakeHost],
        from: usize,
        member: MemberId,
        address: Option<Ipv4Addr>,
        now: u64,
    ) -> Option<MemberId> {
        let process = |id: &MemberId| self.processes.get(id).filter(|process| !process.held);
        match address {
            None => process(&member).map(|_| member),
            Some(address) => self.processes.iter().find_map(|(id, p)| {
                let near = links(&hosts[from], &hosts[p.host], REDIS, now);
                (p.at == address && !p.held && near).then_some(*id)
            }),
        }
    }

    fn read(&self, member: MemberId, words: &[String], keep: &RespKeep, now: u64) -> Answer {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let node = &self.nodes[&member];
        let process = &self.processes[&member];
        match words.as_slice() {
            ["INFO"] if *keep != RespKeep::Whole => {
                let linked = process.link.is_some_and(|until| until <= now);
                let mut info = json!({ "loading": "0", "aof_last_write_status": "ok" });
                info["uptime_in_seconds"] = json!(((now - process.since) / 1_000).to_string());
                match node.own().master {
                    None => {
                        info["role"] = json!("master");
                        if matches!(keep, RespKeep::Fields(names) if names.iter().any(|name| name == "slave0"))
                        {
                            self.list_replicas(&mut info, node.id, now);
                        }
                    }
                    Some(id) => {
                        let master = node.table.get(&id).map_or_else(String::new, |row| row.at.to_string());
                        let apart = (now - process.heard) / 1_000;
                        info["role"] = json!("slave");
                        info["master_host"] = json!(master);
                        info["master_link_status"] = json!(if linked { "up" } else { "down" });
                        let copying = process.link.is_some() && !linked;
                        info["master_sync_in_progress"] = json!(if copying { "1" } else { "0" });
                        info["master_last_io_seconds_ago"] = json!(apart.to_string());
                        info["master_link_down_since_seconds"] = json!(apart.to_string());
                    }
                }
                Ok(info)
            }
            ["CLUSTER", "INFO"] if *keep != RespKeep::Whole => {
                let state = if process.ok_since.is_some() { "ok" } else { "fail" };
                Ok(json!({ "cluster_state": state, "cluster_known_nodes": node.table.len().to_string() }))
            }
            ["CLUSTER", "NODES"] if *keep != RespKeep::Whole => Ok(self.nodes_table(member, now)),
            ["DBSIZE"] => Ok(json!(node.data.iter().filter(|value| **value > 0).count())),
            ["SET", key, _] => self.set(member, key),
            _ => Err(format!("ERR not simulated: {}", words.join(" "))),
        }
    }

    /// Adds a master's lines about its replicas. Offsets are not modelled: a linked replica is one step behind.
    fn list_replicas(&self, info: &mut Value, master: Id, now: u64) {
        info["master_repl_offset"] = json!("0");
        let replicas = self.processes.iter().filter(|(id, _)| self.nodes[*id].own().master == Some(master));
        let links = replicas.filter_map(|(_, replica)| Some((replica, replica.link?)));
        for (line, (replica, until)) in links.enumerate() {
            let state = if until <= now { "online" } else { "wait_bgsave" };
            let (at, lag) = (replica.at, (now - replica.heard) / 1_000);
            info[format!("slave{line}")] =
                json!(format!("ip={at},port=6379,state={state},offset=0,lag={lag}"));
        }
    }

    fn nodes_table(&self, member: MemberId, now: u64) -> Value {
        let (node, process) = (&self.nodes[&member], &self.processes[&member]);
        let line = |(id, row): (&Id, &super::node::Row)| {
            let role = if row.master.is_some() { "slave" } else { "master" };
            let failed = process.failed.contains_key(id);
            let suspect = self.suspects(member, *id, now);
            let flags = match () {
                () if *id == node.id => format!("myself,{role}"),
                () if failed => format!("{role},fail"),
                () if suspect => format!("{role},fail?"),
                () => role.to_owned(),
            };
            let master = row.master.map_or_else(|| "-".to_owned(), |id| id.to_string());
            let state = if process.silent.contains_key(id) { "disconnected" } else { "connected" };
            let mut words =
                vec![id.to_string(), format!("{}:6379@16379", row.at), flags, master, state.to_owned()];
            words.extend(row.slots.iter().map(|(from, to)| format!("{from}-{to}")));
            if *id == node.id {
                words.extend(node.open.iter().map(|(slot, open)| format!("[{slot}-{open}]")));
            }
            words
        };
        json!(node.table.iter().map(line).collect::<Vec<_>>())
    }

    /// The write check, on a key in one sixteenth of the hash slots, or on a single server.
    fn set(&self, member: MemberId, key: &str) -> Answer {
        let (node, process) = (&self.nodes[&member], &self.processes[&member]);
        if self.alone {
            return Ok(json!("OK"));
        }
        let tag = key.split(['{', '}']).nth(1).unwrap_or_default();
        let place = [
            "18", "249", "72", "223", "19", "2", "64", "222", "265", "34", "404", "155", "264", "22", "219",
            "48",
        ];
        let slot = slot_of(place.iter().position(|known| *known == tag).unwrap_or(0));
        match () {
            () if process.ok_since.is_none() => Err("CLUSTERDOWN The cluster is down".to_owned()),
            () if node.own().master.is_none() && has(&node.own().slots, slot) => Ok(json!("OK")),
            () => Err(format!("MOVED {slot} elsewhere")),
        }
    }

    fn change(&mut self, moment: &mut Moment<'_>, member: MemberId, words: &[String]) -> Answer {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let now = moment.now;
        let ok = || Ok(json!("OK"));
        match words.as_slice() {
            ["ACL", "LOAD"] => ok(),
            ["CLUSTER", "ADDSLOTSRANGE", from, to] => {
                let range = (from.parse().unwrap_or(0), to.parse().unwrap_or(0));
                let node = self.nodes.get_mut(&member).ok_or("gone")?;
                if range.0 > range.1 || range.1 >= HASH_SLOTS {
                    return Err("ERR Invalid or out of range slot".to_owned());
                }
                if node.table.values().any(|row| without(&vec![range], &row.slots) != [range]) {
                    return Err("ERR Slot is already busy".to_owned());
                }
                node.own_mut().slots.push(range);
                ok()
            }
            ["CLUSTER", "SET-CONFIG-EPOCH", epoch] => {
                let node = self.nodes.get_mut(&member).ok_or("gone")?;
                if node.table.len() > 1 || node.own().epoch != 0 {
                    return Err("ERR The user can assign a config epoch only when the node does not know any other node".to_owned());
                }
                node.own_mut().epoch = epoch.parse().unwrap_or(1);
                node.epoch = node.epoch.max(node.own().epoch);
                ok()
            }
            // The offset of a replica that has lost its master.
            ["INFO"] => {
                let read: u64 = self.nodes[&member].data.iter().sum();
                Ok(json!({ "role": "slave", "slave_repl_offset": read.to_string() }))
            }
            ["CLUSTER", "SETSLOT", slot, how, id] => {
                let other = Id::parse(id).ok_or("ERR Unknown node")?;
                self.set_slot(member, slot.parse().map_err(|_| "ERR Invalid slot")?, how, other)
            }
            ["CLUSTER", "MEET", address, _] => {
                let address = address.parse().ok();
                let host = self.processes[&member].host;
                let other = self.target(moment.hosts, host, member, address, now);
                if other.is_none() && self.is_foreign(moment, host, address) {
                    self.lost =
                        Some(format!("member {member} was introduced to a foreign server at {address:?}"));
                }
                if let Some(other) = other {
                    // An agent that fell back to an older plan does not know yet which containers are members.
                    let agent = &moment.hosts[self.processes[&other].host].agent;
                    if agent.member(other).is_none() && !agent.ledger.unconfirmed {
                        self.lost =
                            Some(format!("member {other}, which is no member any more, was introduced"));
                    }
                    self.meet(member, other, now);
                }
                ok()
            }
            ["CLUSTER", "REPLICATE", id] => self.replicate(member, Id::parse(id).ok_or("ERR Unknown node")?),
            ["CLUSTER", "FORGET", id] => self.forget(member, Id::parse(id).ok_or("ERR Unknown node")?, now),
            ["CLUSTER", "FAILOVER"] => self.failover(moment, member),
            ["CLUSTER", "FAILOVER", "FORCE"] => self.force_failover(moment, member),
            ["CLUSTER", "FAILOVER", "TAKEOVER"] => self.take_over(moment, member),
            _ => Err(format!("ERR not simulated: {}", words.join(" "))),
        }
    }

    /// Whether a reachable container of another service has this address.
    fn is_foreign(&self, moment: &Moment<'_>, from: usize, address: Option<Ipv4Addr>) -> bool {
        moment.hosts.iter().enumerate().any(|(at, host)| {
            let here = host.containers.values().filter(|c| c.seen.running());
            let mut taken = here.flat_map(|c| c.seen.addresses.values());
            moment.reach(from, at)
                && taken.any(|a| Some(*a) == address)
                && !self.processes.values().any(|p| Some(p.at) == address)
        }) && !moment.hosts.iter().any(|host| {
            let redis = |c: &&crate::host::Container| c.seen.slot.service.as_str() == REDIS;
            host.containers
                .values()
                .filter(redis)
                .any(|c| c.seen.addresses.values().any(|a| Some(*a) == address))
        })
    }

    /// `CLUSTER SETSLOT`: assigns a hash slot, or marks it as importing or migrating.
    fn set_slot(&mut self, member: MemberId, slot: u32, how: &str, other: Id) -> Answer {
        let node = self.nodes.get_mut(&member).ok_or("gone")?;
        let owns = has(&node.own().slots, slot);
        match node.table.get(&other) {
            _ if node.own().master.is_some() => {
                return Err("ERR Please use SETSLOT only with masters.".to_owned());
            }
            None => return Err(format!("ERR I don't know about node {other}")),
            Some(row) if row.master.is_some() => return Err("ERR Target node is not a master".to_owned()),
            Some(_) => {}
        }
        match how {
            "NODE" if owns && other != node.id && node.has_keys(slot) => {
                return Err(
                    "ERR Can't assign hashslot to a different node while I still hold keys".to_owned()
                );
            }
            "NODE" => node.assign(slot, other),
            "IMPORTING" if !owns => drop(node.open.insert(slot, Open { importing: true, with: other })),
            "MIGRATING" if owns => drop(node.open.insert(slot, Open { importing: false, with: other })),
            _ => return Err("ERR I'm not the owner of hash slot, or already".to_owned()),
        }
        Ok(json!("OK"))
    }

    fn replicate(&mut self, member: MemberId, master: Id) -> Answer {
        let node = self.nodes.get_mut(&member).ok_or("gone")?;
        match node.table.get(&master) {
            None => return Err("ERR Unknown node".to_owned()),
            Some(_) if master == node.id => return Err("ERR Can't replicate myself".to_owned()),
            Some(row) if row.master.is_some() => return Err("ERR I can only replicate a master".to_owned()),
            Some(_) => {}
        }
        let own = node.own();
        if own.master.is_none() && (!own.slots.is_empty() || node.data.iter().any(|value| *value > 0)) {
            return Err("ERR To set a master the node must be empty and without assigned slots.".to_owned());
        }
        node.follow(master);
        if let Some(process) = self.processes.get_mut(&member) {
            process.link = None;
        }
        Ok(json!("OK"))
    }

    fn forget(&mut self, member: MemberId, id: Id, now: u64) -> Answer {
        let first = self.processes.keys().next() == Some(&member);
        if first && self.plant == Some(Plant::ForgetsNot) {
            return Ok(json!("OK"));
        }
        let node = self.nodes.get_mut(&member).ok_or("gone")?;
        match () {
            () if id == node.id => return Err("ERR I tried hard but I can't forget myself...".to_owned()),
            () if node.own().master == Some(id) => return Err("ERR Can't forget my master!".to_owned()),
            () if node.table.remove(&id).is_none() => return Err("ERR Unknown node".to_owned()),
            () => {}
        }
        if let Some(process) = self.processes.get_mut(&member) {
            process.banned.insert(id, now + BAN);
        }
        Ok(json!("OK"))
    }

    /// `CLUSTER FAILOVER`: the master waits until the replica has caught up, and then the masters vote.
    fn failover(&mut self, moment: &Moment<'_>, member: MemberId) -> Answer {
        let Some(master) = self.nodes[&member].own().master else {
            return Err("ERR You should send CLUSTER FAILOVER to a replica".to_owned());
        };
        let seen = self.seen(moment);
        let old = self.member_of(master).filter(|old| seen.contains(&(member, *old)));
        let Some(old) = old else { return Err("ERR Master is down or failed".to_owned()) };
        let linked = self.processes[&member].link.is_some_and(|until| until <= moment.now);
        if linked && self.votes(&seen, member, master) {
            let data = self.nodes[&old].data;
            if let Some(node) = self.nodes.get_mut(&member) {
                node.data = data;
                node.taken = moment.now;
            }
            self.promote(member, master);
            let (id, row) = (self.nodes[&member].id, self.nodes[&member].own().clone());
            if let Some(node) = self.nodes.get_mut(&old) {
                node.learn(id, &row);
            }
        }
        Ok(json!("OK"))
    }

    /// `CLUSTER FAILOVER FORCE`: starts an election without waiting for failure detection.
    fn force_failover(&mut self, moment: &Moment<'_>, member: MemberId) -> Answer {
        let Some(master) = self.nodes[&member].own().master else {
            return Err("ERR You should send CLUSTER FAILOVER to a replica".to_owned());
        };
        // After a failed election, the command has no effect until the retry delay has passed.
        if self.processes[&member].quiet_until > moment.now {
            return Ok(json!("OK"));
        }
        let seen = self.seen(moment);
        if self.votes(&seen, member, master) {
            self.check_loss(member, master);
            self.supersede(moment, member, master);
            self.promote(member, master);
            self.broadcast(&seen, member);
        } else if let Some(process) = self.processes.get_mut(&member) {
            process.quiet_until = moment.now + RETRY * self.timeout;
        }
        Ok(json!("OK"))
    }

    /// A forced election skips the check of the data's age, and the master may still run.
    fn supersede(&mut self, moment: &Moment<'_>, member: MemberId, master: Id) {
        let old = self.nodes.iter().find(|(_, node)| node.id == master).map(|(old, _)| *old);
        let Some(old) = old.filter(|old| is_fenced(moment.hosts, *old)) else { return };
        let apart = moment.now - self.processes[&member].heard;
        if apart > FORCED_APART_MAX {
            self.lost = Some(format!("member {member} was forced after {apart} ms without its master"));
        }
        self.processes.entry(old).and_modify(|process| process.superseded = Some(moment.now));
    }

    /// `CLUSTER FAILOVER TAKEOVER`: promotes a replica without an election.
    fn take_over(&mut self, moment: &Moment<'_>, member: MemberId) -> Answer {
        let Some(master) = self.nodes[&member].own().master else {
            return Err("ERR You should send CLUSTER FAILOVER to a replica".to_owned());
        };
        let seen = self.seen(moment);
        self.check_loss(member, master);
        self.promote(member, master);
        self.broadcast(&seen, member);
        Ok(json!("OK"))
    }
}
