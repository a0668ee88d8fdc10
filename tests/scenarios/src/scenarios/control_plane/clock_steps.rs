//! Steps the wall clock of a running coordinator and agent by an hour and by ten years, and starts coordinators with a wrong
//! clock. No effect may persist.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::EventView;
use muster_testbed::Host;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::membership::all_vote;
use super::recovery::{UNIT, faketime, three, writer};
use crate::cases;
use crate::cli::Cli;
use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::partial_faults::{called_down, condition, databases, wait_well};
use crate::scenarios::security::ca::said;
use crate::scenarios::security::certificates::ENVIRONMENT;
use crate::scenarios::security::identity::{join, token};
use crate::suite::Scenario;
use crate::witnesses::{Witnesses, longest_pause};
use crate::writer::judge_losses;

pub const STEPS: Scenario = Scenario {
    name: "clock-steps",
    what: "clock steps of ±1 hour and ±10 years in a coordinator and an agent cause no lost write or database restart; a coordinator that starts 8 hours ahead does not lead, and a platform that is ahead returns",
    runs: 15,
    act: clock_steps,
    ..Scenario::DEFAULT
};

const HOUR_S: i64 = 3_600;
const TEN_YEARS_S: i64 = 3_652 * 24 * HOUR_S;
/// The offsets, in the order in which they are applied.
const OFFSETS_S: [i64; 4] = [HOUR_S, -HOUR_S, TEN_YEARS_S, -TEN_YEARS_S];
/// How long each offset lasts, so that the process reads its clock meanwhile.
const HELD: Duration = Duration::from_millis(2_500);
/// The tolerance between two readings of a clock on a busy machine.
const SAME_S: u64 = 60;
const SOON: Duration = Duration::from_secs(30);

/// A daemon whose clock can be set.
struct Program {
    unit: &'static str,
    /// Its environment file.
    environment: &'static str,
}

const COORDINATOR: Program = Program { unit: UNIT, environment: ENVIRONMENT };
const AGENT: Program = Program { unit: "muster-agent", environment: "/etc/muster/agent.env" };

fn clock_steps(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let name = platform.settings.service.as_str();
    let (_, primary) = platform.leader(name)?;
    let (running, members) = (databases(platform)?, members(platform)?);
    let all: [(&str, &dyn Fn() -> Result<Value>); 3] = [
        ("steps", &|| under_writes(platform, &primary)),
        ("starts-ahead", &|| starts_ahead(platform, &primary)),
        ("all-ahead", &|| all_ahead(platform, &primary)),
    ];
    let shown = restart(platform, &primary, Program::loosen).and_then(|()| cases::run(&all));
    // The restart also proves that the stored certificates are still accepted.
    let usual = restart(platform, &primary, Program::fasten);
    let samples = shown?;
    usual?;
    let after = databases(platform)?;
    ensure!(after == running, "databases were started again: {running:?} became {after:?}");
    let now = self::members(platform)?;
    ensure!(now == members, "members were replaced: {members:?} became {now:?}");
    Ok(samples)
}

fn members(platform: &Platform) -> Result<Vec<String>> {
    let service = platform.service(platform.settings.service.as_str())?;
    Ok(service.members.iter().map(|member| member.member.to_string()).collect())
}

/// Reconfigures and restarts this host's agent and all coordinators, since any may become the leader. The leader is last.
fn restart(platform: &Platform, primary: &Host, change: fn(&Program, &Host) -> Result<()>) -> Result<()> {
    let mut coordinators = three(platform)?;
    change(&AGENT, primary)?;
    coordinators.iter().try_for_each(|host| change(&COORDINATOR, host))?;
    primary.unit_restart(AGENT.unit)?;
    let leader = wait("who leads", SOON, || platform.leading_coordinator())?;
    coordinators.sort_by_key(|host| host.name() == leader.name());
    for host in &coordinators {
        host.unit_restart(COORDINATOR.unit)?;
        all_vote(platform, coordinators.len())?;
    }
    wait_well(platform)
}

/// Runs all checks before any restart, because in production nothing restarts after a clock is corrected.
fn under_writes(platform: &Platform, primary: &Host) -> Result<Value> {
    let witnesses = Witnesses::of_postgres(platform, None)?;
    let (leader, begin) = (platform.leading_coordinator()?, now_ms());
    let coordinator = stepped(platform, &COORDINATOR, &leader)?;
    let agent = stepped(platform, &AGENT, primary)?;
    wait_well(platform)?;
    all_vote(platform, 3)?;
    let ahead_s = as_before(platform, primary)?;
    let writes = witnesses.judge_lossless(200)?;
    Ok(json!({
        "changes_taken": { "coordinator": coordinator, "agent": agent }, "same_host": leader.name() == primary.name(),
        "called_down": called_down(platform, begin)?, "platform_ahead_s": ahead_s, "acked": writes.len(),
        "max_gap_ms": longest_pause(&writes),
    }))
}

fn seconds_ahead(platform: &Platform) -> Result<u64> {
    Ok(platform.status()?.at.0.saturating_sub(now_ms()) / 1_000)
}

/// One host boots with a wrong clock, and each stop of a leader gives its coordinator a chance to lead.
fn starts_ahead(platform: &Platform, host: &Host) -> Result<Value> {
    let programs = [&COORDINATOR, &AGENT];
    for program in programs {
        program.set(host, 8 * HOUR_S)?;
        host.unit_restart(program.unit)?;
    }
    let shown = (0..4).try_for_each(|_| {
        all_vote(platform, 3)?;
        wait("a leader", SOON, || platform.leading_coordinator())?.unit_restart(UNIT)?;
        wait("a change", SOON, || platform.cli.run(&["token", "host"]))?;
        // A coordinator shows its own time until it has read its peers' clocks. The log's time would stay ahead for a minute.
        wait("the platform's time", SOON / 3, || {
            let ahead_s = seconds_ahead(platform)?;
            ensure!(ahead_s <= SAME_S, "it is {ahead_s} s ahead");
            Ok(())
        })?;
        wait("another leader, and a status that names the clock", SOON, || {
            ensure!(platform.leading_coordinator()?.name() != host.name(), "it leads");
            condition(&platform.status()?, host, "wrong-clock").map(drop).context("no condition")
        })
    });
    programs.iter().try_for_each(|program| program.set(host, 0))?;
    shown?;
    Ok(json!({ "platform_ahead_s": as_before(platform, host)? }))
}

/// All clocks are wrong, so the platform follows them, until they are corrected.
fn all_ahead(platform: &Platform, host: &Host) -> Result<Value> {
    let hosts = three(platform)?;
    let set = |offset_s| hosts.iter().try_for_each(|host| COORDINATOR.set(host, offset_s));
    set(8 * HOUR_S)?;
    let followed = wait("the platform follows", SOON, || {
        for verb in ["cordon", "uncordon"] {
            platform.cli.run(&["--yes", "host", verb, host.name()])?;
        }
        let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "2"])?;
        ensure!(events.iter().any(|event| event.at.0 > now_ms() + 3_600_000), "the log's time is not ahead");
        Ok(())
    });
    set(0).and(followed)?;
    let begin = now_ms();
    wait("the platform's time returns", 5 * SOON, || {
        (seconds_ahead(platform)? <= SAME_S).then_some(()).context("it is ahead")
    })?;
    let returned_s = (now_ms() - begin) / 1_000;
    wait_well(platform)?;
    as_before(platform, host).map(|_| json!({ "returned_s": returned_s }))
}

/// Applies each offset, and then none. Returns for each whether the leader accepted, and so timestamped, a change.
fn stepped(platform: &Platform, program: &Program, host: &Host) -> Result<Vec<bool>> {
    let before = program.lines_ahead(host)?;
    let step = |offset_s: &i64| {
        program.set(host, *offset_s)?;
        sleep(HELD);
        if *offset_s == TEN_YEARS_S {
            wait("a line of its log that is dated ten years ahead", SOON, || {
                ensure!(program.lines_ahead(host)? > before, "{} wrote none", program.unit);
                Ok(())
            })?;
        }
        Ok(platform.cli.run(&["token", "host"]).is_ok())
    };
    let taken = OFFSETS_S.iter().map(step).collect();
    program.set(host, 0)?;
    taken
}

/// Checks that new tokens and certificates work. Returns the seconds by which the platform's time is ahead.
fn as_before(platform: &Platform, host: &Host) -> Result<u64> {
    let joined = join(platform, host, &token(platform, "host", "15m")?).context("a new token")?;
    platform.cli.run(&["--yes", "host", "remove", &joined])?;
    new_operator(platform).context("a new certificate")?;
    let client = writer(platform, host).context("a new client that checks the service's certificate")?;
    judge_losses(&client.finish()?, 1)?;
    let ahead_s = seconds_ahead(platform)?;
    ensure!(ahead_s <= SAME_S, "the platform's time stays {ahead_s} s ahead");
    Ok(ahead_s)
}

fn new_operator(platform: &Platform) -> Result<()> {
    let (config, name) = (platform.testbed.config(), format!("try-{}", now_ms()));
    let context = config.dir.join(format!("{name}.json"));
    platform.cli.run(&["operator", "add", &name, "--role", "viewer", "--out", &context.to_string_lossy()])?;
    let seen = Cli::new(&config.bin_dir.join("muster"), &context).run(&["status"]);
    fs::remove_file(&context)?;
    platform.cli.run(&["--yes", "operator", "revoke", &name, "--why", "only tried"])?;
    seen.map(drop)
}

impl Program {
    /// The file with its clock offset, which faketime reads on every call.
    fn offset_file(&self) -> String {
        format!("{}.clock", self.environment)
    }

    /// Enables faketime from its next start on.
    fn loosen(&self, host: &Host) -> Result<()> {
        let (file, environment) = (self.offset_file(), self.environment);
        let mut settings = faketime(host)?.context("this needs the package faketime")?;
        settings.extend([format!("FAKETIME_TIMESTAMP_FILE={file}"), "FAKETIME_NO_CACHE=1".to_owned()]);
        let lines = settings.join(" ");
        let script = format!("umask 022; echo +0 > {file}; printf '%s\\n' {lines} >> {environment}");
        exec(host, &["sh", "-ec", &script]).map(drop)
    }

    /// Disables faketime from its next start on, and removes the offset at once.
    fn fasten(&self, host: &Host) -> Result<()> {
        let (file, environment) = (self.offset_file(), self.environment);
        let script = format!("touch {environment}; sed -i /fake/Id {environment}; rm -f {file}");
        exec(host, &["sh", "-ec", &script]).map(drop)
    }

    /// Sets the offset, and verifies it with the running process's environment.
    fn set(&self, host: &Host, offset_s: i64) -> Result<()> {
        let (file, unit) = (self.offset_file(), self.unit);
        let process = host.unit_status(unit)?.pid.with_context(|| format!("{unit} does not run"))?;
        let script = format!(
            "umask 022; echo {offset_s:+} > {file}.new; mv {file}.new {file}; \
             env $(tr '\\0' '\\n' < /proc/{process}/environ | grep -i fake | grep -v _SHARED=) date +%s"
        );
        let read: i64 = exec(host, &["sh", "-ec", &script])?.trim().parse()?;
        let wrong_s = read - i64::try_from(now_ms() / 1_000)?;
        ensure!(
            wrong_s.abs_diff(offset_s) <= SAME_S,
            "the clock of {unit} is wrong by {wrong_s} s, not {offset_s}"
        );
        Ok(())
    }

    /// Counts its log lines that are dated ten years ahead, which prove that it saw the step.
    fn lines_ahead(&self, host: &Host) -> Result<usize> {
        let then = OffsetDateTime::from_unix_timestamp(i64::try_from(now_ms() / 1_000)? + TEN_YEARS_S)?;
        said(host, self.unit, &format!("{}-{:02}-", then.year(), u8::from(then.month())))
    }
}
