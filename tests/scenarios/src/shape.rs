//! Checks after each scenario that the hosts agree with the status, and that the platform is as before.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use muster_model::ids::MemberId;
use muster_model::reason;
use muster_model::view::{
    CoordinatorView, HealthWord, HostView, Liveness, OperationState, PlatformView, Scheduling, ServiceView,
};
use muster_testbed::Host;
use serde_json::Value;

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::suite::{Effect, Scenario};

/// The time for hosts to return and for retired members to be removed.
const SETTLES: Duration = Duration::from_secs(180);
const DOCKER: Duration = Duration::from_secs(30);
/// Where an agent keeps data, one directory for each member.
const DATA: &str = "/var/lib/muster/agent/members";
/// The format of `docker ps`.
const FIELDS: &str = r#"{{.Label "muster.member"}}|{{.Names}}|{{.Status}}|{{.Label "muster.task"}}"#;
/// The state of a member that its host has yet to remove.
const LEAVES: &str = "retiring";

/// Runs a scenario once, and checks the state in which it leaves the platform.
///
/// # Errors
/// The scenario failed, something is left over, duplicated or missing, or the platform has changed against its [`Effect`].
pub fn run_checked(platform: &Platform, scenario: &Scenario) -> Result<Value> {
    let restores = scenario.effect == Effect::Restores;
    let before = restores.then(|| Shape::settled(platform, None).context("before the run")).transpose()?;
    let samples = (scenario.act)(platform)?;
    // Some scenarios remove their hosts.
    if restores || !platform.hosts()?.is_empty() {
        Shape::settled(platform, before.as_ref()).context("after the run")?;
    }
    Ok(samples)
}

/// The platform according to its status, and according to each host's Docker.
#[derive(Debug)]
pub struct Shape {
    /// Hosts, services, coordinators and operations that need an operator, by name.
    parts: BTreeMap<String, Part>,
    members: BTreeMap<MemberId, Member>,
    /// By host, for those that are running.
    engines: BTreeMap<String, Engine>,
}

#[derive(Debug)]
struct Part {
    /// Its kind and size.
    made: String,
    /// Why it is unhealthy, if it is.
    wrong: Option<String>,
}

/// A member according to the status.
#[derive(Debug)]
struct Member {
    slot: String,
    host: String,
    state: String,
    /// A job's run keeps its container after it has ended.
    is_job: bool,
}

#[derive(Debug, Default)]
struct Engine {
    containers: Vec<Container>,
    /// Members with a data directory.
    data: BTreeSet<MemberId>,
}

#[derive(Debug)]
struct Container {
    member: MemberId,
    name: String,
    runs: bool,
}

impl Shape {
    /// Waits until the status is as before, and then until the hosts agree with it.
    fn settled(platform: &Platform, before: Option<&Self>) -> Result<Self> {
        wait("a platform at rest", SETTLES, || {
            let status = platform.status()?;
            let mut now = Self::of(&status);
            let mut wrong = before.map_or_else(Vec::new, |before| Self::difference(before, &now));
            // Avoids adding load to hosts that are still recovering.
            if wrong.is_empty() {
                now.engines = engines(platform, &status)?;
                wrong = now.contradictions();
            }
            ensure!(wrong.is_empty(), "{}", wrong.join("; "));
            Ok(now)
        })
    }

    fn of(status: &PlatformView) -> Self {
        let hosts = connected(status).map(|host| (format!("host {}", host.name), Part::of_host(host)));
        let services = status.services.iter();
        let services = services.map(|one| (format!("service {}", one.name), Part::of_service(one)));
        let asks = status.operations.iter().filter(|op| op.state == OperationState::NeedsOperator);
        let questions = asks.map(|op| {
            let wrong = Some(format!("waits for an operator: {}", op.step));
            (format!("operation {} of {}", op.kind, op.service), Part { made: String::new(), wrong })
        });
        let coordinators = ("coordinators".to_owned(), Part::of_coordinators(&status.coordinators));
        let members =
            status.services.iter().flat_map(|service| service.members.iter().map(move |one| (service, one)));
        let members = members.map(|(service, one)| {
            let (slot, host, state) = (one.slot.to_string(), one.host.to_string(), one.state.clone());
            (one.member, Member { slot, host, state, is_job: service.kind.as_str() == "job" })
        });
        Self {
            parts: hosts.chain(services).chain(questions).chain([coordinators]).collect(),
            members: members.collect(),
            engines: BTreeMap::new(),
        }
    }

    /// What is gone, worse or new, in plain words. Members may be on other hosts, and of another revision.
    pub fn difference(before: &Self, after: &Self) -> Vec<String> {
        let well = before.parts.iter().filter(|(_, was)| was.wrong.is_none());
        let changed = well.filter_map(|(name, was)| {
            let Some(is) = after.parts.get(name) else { return Some(format!("{name} is gone")) };
            match &is.wrong {
                Some(wrong) => Some(format!("{name}: {wrong}")),
                None => (is.made != was.made).then(|| format!("{name}: {}, before: {}", is.made, was.made)),
            }
        });
        let new = after.parts.iter().filter(|(name, _)| !before.parts.contains_key(*name));
        let new = new.map(|(name, is)| match &is.wrong {
            Some(wrong) => format!("{name} is new: {wrong}"),
            None => format!("{name} is new"),
        });
        changed.chain(new).collect()
    }

    /// Containers and data without a member, members without exactly one container, and members that are still retiring.
    pub fn contradictions(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (host, engine) in &self.engines {
            let is_here = |id: &MemberId| self.members.get(id).is_some_and(|member| member.host == *host);
            let odd = engine.containers.iter().filter(|one| !is_here(&one.member));
            found.extend(odd.map(|one| format!("container {} on {host} is of no member there", one.name)));
            let left = engine.data.iter().filter(|id| !is_here(id));
            found.extend(left.map(|id| format!("data of member {id} on {host} is of no member there")));
        }
        for (id, Member { slot, host, state, is_job }) in &self.members {
            let Some(engine) = self.engines.get(host) else { continue };
            let own = engine.containers.iter().filter(|one| one.member == *id);
            let run = own.clone().filter(|one| one.runs).count();
            let stopped = own.count() - run;
            if state == LEAVES || !matches!((run, stopped, is_job), (1, 0, _) | (0, 1, true)) {
                found.push(format!("{slot} on {host} is {state}: {run} containers run, {stopped} do not"));
            }
        }
        found
    }
}

/// Hosts whose agent has ever connected. Some scenarios only register a name.
pub fn connected(status: &PlatformView) -> impl Iterator<Item = &HostView> {
    status.hosts.iter().filter(|host| !host.run.is_empty())
}

fn engines(platform: &Platform, status: &PlatformView) -> Result<BTreeMap<String, Engine>> {
    let mut engines = BTreeMap::new();
    // A host in maintenance has stopped containers on purpose.
    for row in connected(status).filter(|row| !row.rests) {
        let host = platform.testbed.host(row.name.as_str())?;
        if host.is_running() {
            engines.insert(row.name.to_string(), Engine::read(&host)?);
        }
    }
    Ok(engines)
}

impl Part {
    fn of_host(host: &HostView) -> Self {
        let well = host.liveness == Liveness::Ready && host.scheduling == Scheduling::Open;
        let how = || format!("{:?} and {:?}", host.liveness, host.scheduling).to_lowercase();
        Self { made: String::new(), wrong: (!well).then(how) }
    }

    fn of_service(service: &ServiceView) -> Self {
        let members = service.members.iter().filter(|member| member.state != LEAVES).count();
        let health = &service.health;
        let how = || format!("{}: {}", health.word, reason::join(&health.reasons));
        // A service that is being removed can be healthy, but has a reason.
        let well = health.word == HealthWord::Healthy && health.reasons.is_empty();
        Self { made: format!("{} with {members} members", service.kind), wrong: (!well).then(how) }
    }

    fn of_coordinators(all: &[CoordinatorView]) -> Self {
        let voters = all.iter().filter(|one| one.voter).count();
        let silent = all.iter().filter(|one| one.voter && one.reachable == Some(false)).count();
        let wrong = (silent > 0).then(|| format!("{silent} of {voters} do not answer"));
        Self { made: format!("{voters} with a vote"), wrong }
    }
}

impl Engine {
    fn read(host: &Host) -> Result<Self> {
        let ours = ["ps", "-a", "--filter", "label=muster.member", "--format", FIELDS];
        let listed = host.docker(&ours, DOCKER)?;
        let containers = listed.lines().filter_map(|line| Container::read(line).transpose());
        let data = exec(host, &["ls", DATA])?;
        let data = data.lines().filter_map(|name| Some(MemberId(name.parse().ok()?)));
        Ok(Self { containers: containers.collect::<Result<_>>()?, data: data.collect() })
    }
}

impl Container {
    /// Parses one line of [`FIELDS`]. Ignores the container of a finished task, which the next task removes.
    fn read(line: &str) -> Result<Option<Self>> {
        let fields: Vec<&str> = line.split('|').collect();
        let [member, name, status, task] = fields.as_slice() else { bail!("docker ps said {line}") };
        let member = MemberId(member.parse().with_context(|| format!("docker ps said {line}"))?);
        let runs = status.starts_with("Up");
        Ok((runs || task.is_empty()).then(|| Self { member, name: (*name).to_owned(), runs }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn part(made: &str, wrong: Option<&str>) -> Part {
        Part { made: made.to_owned(), wrong: wrong.map(str::to_owned) }
    }

    fn container(member: u64, runs: bool) -> Container {
        Container { member: MemberId(member), name: format!("m{member}"), runs }
    }

    fn on<'a>(shape: &'a mut Shape, host: &str) -> &'a mut Engine {
        shape.engines.entry(host.to_owned()).or_default()
    }

    /// A member on the first of two hosts.
    fn whole() -> Shape {
        let parts = [("host h1", part("", None)), ("service db", part("postgres with 3 members", None))];
        let [slot, host, state] = ["db/1", "h1", "running"].map(str::to_owned);
        let mut shape = Shape {
            parts: parts.map(|(name, part)| (name.to_owned(), part)).into(),
            members: BTreeMap::from([(MemberId(7), Member { slot, host, state, is_job: false })]),
            engines: BTreeMap::new(),
        };
        on(&mut shape, "h1").containers.push(container(7, true));
        on(&mut shape, "h1").data.insert(MemberId(7));
        shape
    }

    #[test]
    fn what_is_gone_worse_or_new_is_a_difference() {
        let cases = [
            ("service db", None, "service db is gone"),
            (
                "service db",
                Some(part("postgres with 4 members", None)),
                "service db: postgres with 4 members, before: postgres with 3 members",
            ),
            ("host h1", Some(part("", Some("down and open"))), "host h1: down and open"),
            ("service late", Some(part("app with 2 members", None)), "service late is new"),
            ("operation heal of db", Some(part("", Some("asks"))), "operation heal of db is new: asks"),
        ];
        for (name, now, said) in cases {
            let mut after = whole();
            after.parts.remove(name);
            after.parts.extend(now.map(|part| (name.to_owned(), part)));
            assert_eq!(Shape::difference(&whole(), &after), [said]);
        }
    }

    #[test]
    fn what_became_well_or_moved_is_no_difference() {
        let mut before = whole();
        for name in ["host h1", "operation heal of db"] {
            before.parts.insert(name.to_owned(), part("", Some("not well")));
        }
        let after = Shape { members: BTreeMap::new(), engines: BTreeMap::new(), ..whole() };
        assert_eq!(Shape::difference(&before, &after), Vec::<String>::new());
    }

    type Change = fn(&mut Shape);

    #[test]
    fn engines_have_each_member_once_and_nothing_else() {
        assert_eq!(whole().contradictions(), Vec::<String>::new());
        let cases: [(Change, &str); 7] = [
            (|shape| on(shape, "h1").containers.clear(), "db/1 on h1 is running: 0 containers run"),
            (|shape| on(shape, "h1").containers.push(container(7, true)), "2 containers run, 0 do not"),
            (|shape| on(shape, "h1").containers.push(container(7, false)), "1 containers run, 1 do not"),
            (|shape| on(shape, "h1").containers.push(container(8, false)), "container m8 on h1 is of no"),
            (|shape| on(shape, "h2").containers.push(container(7, true)), "container m7 on h2 is of no"),
            (|shape| on(shape, "h2").data.extend([MemberId(7)]), "data of member 7 on h2 is of no member"),
            (|shape| shape.members.values_mut().for_each(|one| one.state = LEAVES.to_owned()), "is retiring"),
        ];
        for (change, said) in cases {
            let mut shape = whole();
            change(&mut shape);
            let found = shape.contradictions();
            assert!(found.len() == 1 && found[0].contains(said), "{said}: {found:?}");
        }
    }

    #[test]
    fn a_member_that_leaves_is_not_counted() {
        let member = |number: u32, state: &str| {
            json!({
                "slot": { "service": "db", "index": number }, "member": number, "host": "h1", "addresses": {},
                "state": state, "role": null, "ready": true, "revision": 1, "running_since": null,
                "restarts": 0, "detail": "",
            })
        };
        let service = json!({
            "name": "db", "kind": "postgres", "owner": null, "revision": 1,
            "health": { "word": "degraded", "reasons": ["db/2 is away"] },
            "members": [member(1, "running"), member(2, "starting"), member(3, LEAVES)],
            "promises": [], "operation": null, "endpoints": {},
        });
        let part = Part::of_service(&serde_json::from_value(service).unwrap());
        assert_eq!(part.made, "postgres with 2 members");
        assert_eq!(part.wrong.as_deref(), Some("degraded: db/2 is away"));
    }

    #[test]
    fn a_task_counts_while_it_runs() {
        let runs = |line: &str| Container::read(line).unwrap().map(|one| one.runs);
        assert_eq!(runs("7|muster-db-1-m7|Up 3 minutes|"), Some(true));
        assert_eq!(runs("7|muster-db-1-m7|Exited (0) 2 minutes ago|"), Some(false));
        assert_eq!(runs("7|muster-db-1-m7-task|Up 3 seconds|12"), Some(true));
        assert_eq!(runs("7|muster-db-1-m7-task|Exited (1) 2 minutes ago|12"), None);
    }
}
