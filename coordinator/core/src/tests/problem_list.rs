//! Every check has a case here and a line in the manual, and what it finds reaches the status, `doctor`, the metrics and a receiver.

use std::path::Path;

use muster_model::observed::{Condition, DISK_FULL, Failure, FailureCause, Impairment, TRIAL_FAILED};
use muster_model::spec::declared_secret;
use muster_model::view::{
    BackupProblem, BackupView, CoordinatorView, Handling, PlatformBackupView, PlatformView, ProblemKind,
    ProblemType, Scheduling,
};
use serde_json::{Value, json};

use super::health::running;
use super::outages::fixture;
use super::*;
use crate::describe::certificates::Outside;
use crate::plan::certificates::gateway::{acme_jobs, failed};
use crate::problems::{self, Entry, Level};
use crate::report::notifications::Tracker;
use crate::report::{metrics, readiness};
use crate::state::format::{FORMAT_5, decode_state};
use crate::state::notifications::NotifyChange;
use crate::state::{
    CertificateNote, JobResult, LeftBehind, OperationKind, PrimaryChange, RouteSecretChange, RunEnd, Service,
    StatementCleanup, Trigger,
};
use crate::status::view::{self, Local};

/// A platform with one fault. `shown` adds what is not in the state, or what other tests derive from it.
struct Case {
    world: World,
    shown: fn(&mut PlatformView),
    ca_expires: Option<Timestamp>,
}

impl Case {
    fn of(world: World) -> Self {
        Self { world, shown: |_| (), ca_expires: None }
    }

    fn changed(mut world: World, change: impl FnOnce(&mut World)) -> Self {
        change(&mut world);
        Self::of(world)
    }

    fn showing(shown: fn(&mut PlatformView)) -> Self {
        Self { shown, ..Self::of(web()) }
    }

    fn list(&self) -> (Vec<Entry>, PlatformView) {
        let World { state, now, .. } = &self.world;
        let mut view = view::platform(state, &Local { now: *now, ..Local::default() }).unwrap();
        (self.shown)(&mut view);
        let outside = Outside { now: *now, ca_expires: self.ca_expires, certificate_life: Millis::days(30) };
        (problems::entries(state, &view, &outside), problems::complete(state, view, &outside))
    }

    fn found(&self) -> Vec<(String, Level)> {
        self.list().0.into_iter().map(|entry| (entry.view.id, entry.level)).collect()
    }

    /// The messages of the next three minutes, as JSON.
    fn messages(&mut self, view: &PlatformView) -> String {
        let (mut tracker, mut sent) = (Tracker::default(), String::new());
        for second in (0..180).step_by(2) {
            let now = self.world.now.after(Millis::seconds(second));
            if let Some(NotifyChange::Problems { message, .. }) =
                tracker.check(&self.world.state, &view.problems, now)
            {
                sent += &json!(message).to_string();
            }
        }
        sent
    }
}

fn parsed<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn web() -> World {
    running(FORMAT_5, json!({ "web": { "kind": "app", "image": "web:1", "replicas": 3 } }))
}

fn stored(file: &str) -> World {
    let state = decode_state(&std::fs::read(fixture(file)).unwrap()).unwrap();
    World { now: state.at, state, ..World::new(0) }
}

fn host(world: &mut World) -> &mut crate::state::Host {
    world.state.hosts.get_mut(&host_id(1)).unwrap()
}

fn service<'a>(world: &'a mut World, service: &str) -> &'a mut Service {
    world.state.services.get_mut(&name(service)).unwrap()
}

fn with_condition(code: &str) -> Case {
    Case::changed(web(), |world| {
        host(world).conditions = vec![Condition { code: code.to_owned(), text: "bad".to_owned() }];
    })
}

fn with_member(change: impl FnOnce(&mut Observed)) -> Case {
    Case::changed(web(), |world| {
        let id = world.state.members_of(&name("web"))[&1].0;
        change(world.state.members.get_mut(id).unwrap().observed.as_mut().unwrap());
    })
}

fn coordinator(id: u64, reachable: bool) -> CoordinatorView {
    CoordinatorView {
        id,
        endpoint: format!("10.9.0.{id}:7400"),
        leader: id == 1,
        voter: true,
        reachable: Some(reachable),
    }
}

fn of_hosts(check: &str) -> Option<Case> {
    Some(match check {
        "quorum" => Case::showing(|view| {
            view.stale = parsed(
                json!({ "coordinator": "10.9.0.1:7400", "age_ms": 1, "waited_ms": 1, "reachable_hosts": [] }),
            );
        }),
        "coordinator" => {
            Case::showing(|view| view.coordinators = (1..=3).map(|id| coordinator(id, id < 3)).collect())
        }
        "coordinators" => Case::showing(|view| view.coordinators = vec![coordinator(1, true)]),
        "host" => Case::changed(web(), |world| world.down(1)),
        "disk" => with_condition(DISK_FULL),
        "disk-stop" => Case::of(super::disk_space::with_stop()),
        "trial" => with_condition(TRIAL_FAILED),
        "disk-restored" => Case::of(super::changed_hosts::restored()),
        "host-check" => with_condition("clock"),
        "host-size" => {
            Case::changed(web(), |world| Arc::make_mut(&mut host(world).facts).memory_bytes = 1 << 20)
        }
        "host-joining" => Case::changed(web(), |world| {
            (host(world).boot, host(world).liveness) = (None, crate::state::Liveness::Down);
        }),
        "maintenance" => Case::changed(web(), |world| host(world).scheduling = Scheduling::Maintenance),
        "joint-reboot" => Case::changed(web(), |world| {
            let packages =
                json!({ "security": 0, "reboot": false, "listed": world.now, "reboot_time": "02:00" });
            for host in world.state.hosts.values_mut() {
                Arc::make_mut(&mut host.facts).packages = parsed(packages.clone());
            }
        }),
        "unencrypted-host" => Case::changed(web(), |world| {
            Arc::make_mut(&mut service(world, "web").spec).place.encrypted = true;
        }),
        "not-monitored" => Case::of(super::scraping::platform(17, 17, json!({}))),
        "inventory" => Case::changed(web(), |world| host(world).inventory = Some(vec!["old/1".to_owned()])),
        "outage-wait" => Case::changed(stored("state-4-site.json"), |world| {
            let now = world.now;
            world.state.hosts.values_mut().for_each(|host| host.awaited_since = Some(now));
        }),
        "failover-limit" => Case::changed(web(), |world| {
            service(world, "web").primaries.evictions = vec![(world.now, Impairment::LossyNetwork); 3];
        }),
        _ => return None,
    })
}

fn of_services(check: &str) -> Option<Case> {
    Some(match check {
        "crash-loop" => with_member(|seen| {
            let cause = FailureCause::Exited { exit_code: 3, out_of_memory: false };
            (seen.running, seen.restarts, seen.failure) =
                (false, 5, Some(Failure { cause, log: Vec::new() }));
        }),
        "failover" => Case::changed(web(), |world| {
            service(world, "web").primaries.last_failover =
                Some(PrimaryChange { at: world.now, from: 1, to: 2 });
        }),
        "service" => with_member(|seen| seen.ready = false),
        "database-full" => Case::of(super::restrictions::outgrown()),
        "member-warning" => {
            with_member(|seen| seen.findings.warnings = vec![Reason::untyped("a slot holds WAL")])
        }
        "waiting" => {
            Case::changed(web(), |world| {
                let app = json!({ "kind": "app", "image": "web:1", "replicas": 3, "env": { "KEY": "${secret:key}" } });
                let secrets = json!({ "key": { "external": true } });
                world.apply_spec(&Arc::new(parsed(json!({ "muster": 1, "platform": "demo", "secrets": secrets, "services": { "web": app } }))));
            })
        }
        "secrets" => Case::changed(World::new(3), |world| {
            world.apply_spec(&spec(postgres()));
        }),
        "operation" => Case::changed(web(), |world| {
            let start = CommandKind::StartOperation {
                service: name("web"),
                kind: OperationKind::Restart { slot: None },
                seen: None,
            };
            let id = world.must(start).operation.unwrap();
            world.state.operations.get_mut(&id).unwrap().needs_operator =
                Some(paused(Reason::untyped("it is not ready")));
        }),
        "update-stopped" => Case::changed(web(), |world| {
            world.state.members.values_mut().for_each(|row| row.pending = row.rendering.clone());
            let row = service(world, "web");
            row.held = Some(row.revision);
        }),
        "update" => {
            Case::of(running(FORMAT_5, json!({ "proxy": { "kind": "app", "image": "traefik:3.7.8" } })))
        }
        "patch" => {
            Case::changed(super::updates::unpatched(), |world| world.now = world.now.after(Millis::days(9)))
        }
        "receiver" => Case::changed(web(), |world| {
            super::notifications::add_receiver(world);
            Arc::make_mut(&mut world.state.notifications).errors.insert(name("team"), "timed out".to_owned());
        }),
        _ => return None,
    })
}

fn with_job(timezone: &str) -> World {
    let tidy = json!({ "command": ["tidy"], "schedule": "0 0 * * *", "timezone": timezone });
    running(FORMAT_5, json!({ "web": { "kind": "app", "image": "web:1", "jobs": { "tidy": tidy } } }))
}

fn late() -> Vec<BackupProblem> {
    vec![BackupProblem { kind: ProblemKind::Late, text: "it is late".to_owned() }]
}

fn of_data(check: &str) -> Option<Case> {
    Some(match check {
        "job" => Case::changed(with_job("UTC"), |world| {
            let end = RunEnd::Exited { code: 7, hint: String::new() };
            service(world, "web-tidy").job.last =
                Some(JobResult { run: 1, trigger: Trigger::Schedule, at: world.now, end });
        }),
        "job-schedule" => Case::of(with_job("No/Where")),
        "abandoned-statement" => Case::changed(web(), |world| {
            let remaining = Some(vec![Reason::untyped("session 42 cannot be cancelled")]);
            world
                .state
                .statements
                .insert(name("web"), StatementCleanup { remaining, ..StatementCleanup::default() });
        }),
        "refresh" => Case::of(super::clones::with_failed_refresh()),
        "drill" => Case::showing(|view| {
            view.drills = parsed(
                json!([{ "name": "weekly", "service": "web", "schedule": "", "next": 1, "overdue": true }]),
            );
        }),
        "backup" => Case::showing(|view| {
            view.services[0].backup =
                Some(Box::new(BackupView { problems: late(), ..BackupView::default() }));
        }),
        "platform-backup" => Case::showing(|view| {
            view.backup =
                Some(Box::new(PlatformBackupView { problems: late(), ..PlatformBackupView::default() }));
        }),
        "backup-warning" => Case::of(super::backups::with_warning()),
        "image" => Case::changed(super::deploys::deployed(), super::deploy_faults::prune),
        "standby" => {
            Case::changed(stored("state-4-site.json"), |world| world.now = world.now.after(Millis::days(1)))
        }
        "takeover" => Case::changed(stored("state-4-site.json"), |world| {
            let owner = world.state.members.values().find(|row| row.copy.is_some()).unwrap().host.clone();
            world.now = world.now.after(Millis::days(1));
            let host = world.state.hosts.get_mut(&owner).unwrap();
            (host.liveness, host.lost_at) = (crate::state::Liveness::Down, Some(world.now));
        }),
        "left-behind" => Case::changed(web(), |world| {
            let (slot, host_name) = ("web/1".parse().unwrap(), "vps-1".to_owned());
            let row = LeftBehind { slot, host: host_id(1), host_name, from: world.now, until: world.now };
            world.state.left_behind.insert(MemberId(99), row);
        }),
        _ => return None,
    })
}

fn site(route: &Value) -> World {
    let mut world = running(FORMAT_5, json!({}));
    let services = json!({
        "edge": { "kind": "gateway", "acme": { "directory": "https://ca.test/dir" } },
        "web": { "kind": "app", "image": "web:1", "routes": [route] },
    });
    let secrets = json!({ "staff": { "external": true } });
    world.apply_spec(&Arc::new(parsed(
        json!({ "muster": 1, "platform": "demo", "secrets": secrets, "services": services }),
    )));
    world.run_for(Millis::seconds(20));
    world
}

fn acme_site() -> World {
    site(&json!({ "host": "a.test", "port": 80 }))
}

/// Ends the next ACME request.
fn acme(world: &mut World, outcome: Result<Option<CertificateNote>, &str>) {
    let job = acme_jobs(&world.state, world.now).remove(0);
    let change = match outcome {
        Ok(certificate) => RouteSecretChange::Store {
            sealed: "x".to_owned(),
            certificate,
            source: job.source,
            label: "CA".to_owned(),
        },
        Err(error) => RouteSecretChange::Fail(failed(&world.state, &job, error, None, world.now)),
    };
    world.must(CommandKind::RouteSecret { name: job.secret, change: Box::new(change) });
}

fn obtain_certificate(world: &mut World, renew: Timestamp) {
    let expires = world.now.after(Millis::days(90));
    acme(world, Ok(None));
    acme(world, Ok(Some(CertificateNote { names: BTreeSet::new(), renew, expires, ca: String::new() })));
}

fn entry(world: &mut World) -> &mut crate::state::Entry {
    Arc::make_mut(&mut service(world, "edge").entry)
}

fn point_elsewhere(world: &mut World) {
    entry(world).wrong_records.insert("a.test".to_owned(), BTreeSet::from([[10, 99, 2, 9].into()]));
}

fn of_sites(check: &str) -> Option<Case> {
    Some(match check {
        "entry" => Case::changed(acme_site(), |world| entry(world).dns_problem = Some("refused".to_owned())),
        "dns-record" => Case::changed(acme_site(), point_elsewhere),
        "ipv6-unreached" => {
            Case::changed(acme_site(), |world| entry(world).reached = BTreeMap::from([(1.into(), false)]))
        }
        "route" => {
            Case::of(site(&json!({ "host": "a.test", "port": 80, "basic_auth": { "secret": "staff" } })))
        }
        "routes-not-loaded" => Case::changed(acme_site(), |world| {
            world.state.members.values_mut().for_each(|row| row.observed.as_mut().unwrap().facts.clear());
            world.now = world.now.after(Millis::seconds(60));
        }),
        "first-certificate" => Case::changed(acme_site(), |world| acme(world, Err("connection refused"))),
        "certificate" => Case { ca_expires: Some(Timestamp(0)), ..Case::of(web()) },
        "certificate-renewal" => Case::changed(acme_site(), |world| {
            obtain_certificate(world, world.now);
            acme(world, Err("connection refused"));
        }),
        _ => return None,
    })
}

fn follow(check: &str) {
    let case = [of_hosts, of_services, of_data, of_sites].into_iter().find_map(|cases| cases(check));
    let mut case = case.unwrap_or_else(|| panic!("add a case for the check `{check}`"));
    let (entries, view) = case.list();
    let own = entries.iter().find(|entry| entry.check == *check);
    let Entry { level, view: entry, .. } =
        own.unwrap_or_else(|| panic!("{check} found nothing: {entries:#?}"));

    let listed = if *level == Level::Problem { &view.problems } else { view.advice.as_ref().unwrap() };
    assert!(listed.contains(entry) && view.notices.contains(&entry.line()), "{check}: status");
    let is_planned = entry.handling == Handling::Planned;
    let fails_doctor =
        readiness::findings(&case.world.state, &view).iter().any(|it| it.text == entry.description());
    assert_eq!(fails_doctor, !is_planned && entry.code != ProblemType::Failover, "{check}: doctor");
    let has_series = metrics::problems(&view).iter().any(|it| it.labels.contains(&("id", entry.id.clone())));
    assert_eq!(has_series, !is_planned, "{check}: metrics");
    let summary = json!(entry.summary).to_string();
    assert_eq!(
        case.messages(&view).contains(summary.trim_matches('"')),
        *level == Level::Problem,
        "{check}: receiver"
    );

    let manual = std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/problems.md"),
    )
    .unwrap();
    let line = manual.lines().find(|line| line.starts_with(&format!("| `{check}` |")));
    let line = line.unwrap_or_else(|| panic!("add `{check}` to docs/reference/problems.md"));
    let code = format!("`{}`", json!(entry.code).as_str().unwrap());
    assert!(
        entry.code == ProblemType::Advice || line.contains(&code),
        "{check}: the manual lacks the code {code}"
    );
}

#[test]
fn every_check_reaches_the_status_doctor_the_metrics_and_a_receiver() {
    assert_eq!(Case::of(web()).found(), []);
    let names = problems::checks().map(problems::Check::name);
    let failed = Vec::from_iter(names.filter(|check| std::panic::catch_unwind(|| follow(check)).is_err()));
    assert_eq!(failed, [""; 0]);
}

#[test]
fn the_manual_lists_only_checks_that_exist() {
    let manual = include_str!("../../../../docs/reference/problems.md");
    let tables = manual.split_once("## Doctor").unwrap().0;
    let mut listed = Vec::from_iter(
        tables.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0.to_owned())),
    );
    let mut checks = Vec::from_iter(problems::checks().map(problems::Check::name));
    listed.sort();
    checks.sort();
    assert_eq!(listed, checks);
}

#[test]
fn a_first_certificate_is_advice_until_it_fails_or_is_late_and_a_wrong_record_is_its_cause() {
    let (mut case, id) = (Case::of(acme_site()), "first-certificate/a.test".to_owned());
    let temporary = "edge/platform-a.test".to_owned();
    case.world.must(CommandKind::PutSecret {
        name: temporary,
        sealed: "x".to_owned(),
        replaces: 0,
        certificate: None,
    });
    let level = |case: &Case| case.found().into_iter().find(|(it, _)| *it == id).map(|(_, level)| level);
    assert_eq!(level(&case), Some(Level::Advice));
    let findings = readiness::findings(&case.world.state, &case.list().1);
    assert!(findings.iter().any(|it| it.code == "first-certificate"), "{findings:?}");
    case.world.now = case.world.now.after(Millis::seconds(601));
    assert_eq!(level(&case), Some(Level::Problem), "it was never ordered");

    point_elsewhere(&mut case.world);
    let view = case.list().1;
    assert_eq!(
        view.problems.iter().find(|it| it.id == id).unwrap().cause.as_deref(),
        Some("dns-record/a.test")
    );
    let renew = case.world.now.after(Millis::days(60));
    obtain_certificate(&mut case.world, renew);
    assert_eq!(level(&case), None);
}

#[test]
fn a_public_record_is_only_advice_while_the_gateway_has_only_private_addresses() {
    let mut case = Case::of(acme_site());
    entry(&mut case.world).wrong_records.insert("a.test".to_owned(), BTreeSet::from([[192, 0, 2, 9].into()]));
    for (address, level) in
        [([10, 0, 0, 1], Level::Advice), ([100, 100, 0, 1], Level::Advice), ([192, 0, 2, 1], Level::Problem)]
    {
        case.world.state.hosts.values_mut().for_each(|host| host.address = address.into());
        assert!(case.found().contains(&("dns-record/a.test".to_owned(), level)), "{address:?}");
    }
}

#[test]
fn doctor_reports_a_route_whose_certificate_browsers_reject_unless_it_was_chosen() {
    for (certificate, expected) in [(Value::Null, true), (json!("platform"), false)] {
        let route = json!({ "host": "a.test", "port": 80, "certificate": certificate });
        let services = json!({ "edge": { "kind": "gateway" }, "web": { "kind": "app", "image": "web:1", "routes": [route] } });
        let case = Case::of(running(FORMAT_5, services));
        let findings = readiness::findings(&case.world.state, &case.list().1);
        assert_eq!(findings.iter().any(|it| it.code == "untrusted-certificate"), expected, "{findings:?}");
    }
}

#[test]
fn a_receiver_without_its_secret_is_a_problem() {
    let mut case = Case::changed(web(), super::notifications::add_receiver);
    assert_eq!(case.found(), []);
    case.world.state.secrets.remove(&declared_secret(&name("url")));
    assert_eq!(case.found(), [("receiver/team".to_owned(), Level::Problem)]);
}
