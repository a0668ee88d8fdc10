//! A replicated Redis that is out of memory, and one whose replica runs a script without end.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, OperationState, OperationView};
use serde_json::{Value, json};

use super::replicated::{is_master, name, spec};
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::readers::{Background, event, run};
use crate::suite::{Effect, Scenario};
use crate::{image_sets, specs};

pub const SCENARIO: Scenario = Scenario {
    name: "redis-replicated-full",
    what: "a full Redis fails over, switches over, and gets more memory while its replica is down; readers stay off its primary",
    images: image_sets::REDIS,
    effect: Effect::Spends,
    act,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(90);
/// Exceeds the `maxmemory` of a container with 128MiB, because a script is checked only at its first write.
const FILL: &str = "for i = 1, 82 do redis.call('SETRANGE', 'big:' .. i, 1040000, 'x') end";

fn cli(platform: &Platform, member: &MemberView, words: &[&str]) -> Result<String> {
    Ok(run(platform, member, &[&["sh", "/muster/cli.sh"], words].concat())?.trim().to_owned())
}

/// The primary and the replica, once the primary is ready and is not `old`.
fn roles(platform: &Platform, old: Option<&MemberView>) -> Result<(MemberView, MemberView)> {
    wait("a primary", SOON, || {
        let is_new = |it: &MemberView| is_master(it) && it.ready && old.is_none_or(|old| old.slot != it.slot);
        let members = platform.service(&name(platform))?.members;
        let (mut primary, mut others): (Vec<_>, Vec<_>) = members.into_iter().partition(is_new);
        primary.pop().zip(others.pop()).context("there is none")
    })
}

fn act(platform: &Platform) -> Result<Value> {
    let service = name(platform);
    let (first, _) = roles(platform, None)?;
    cli(platform, &first, &["EVAL", FILL, "0"])?;
    ensure!(cli(platform, &first, &["SET", "note", "1"])?.starts_with("OOM"), "it is not full");
    let second = step("a failover writes its term", || fail_over(platform, &first))?;
    step("a switchover", || platform.cli.run(&["--yes", "service", "switchover", &service]))?;
    let (primary, replica) = roles(platform, Some(&second))?;
    ensure!(cli(platform, &primary, &["SET", "note", "1"])?.starts_with("OOM"), "it is no longer full");
    let raised_ms = step("more memory while the replica is down", || raise(platform, &primary, &replica))?;
    let (primary, replica) = roles(platform, None)?;
    let kept = cli(platform, &primary, &["EVAL", "return #redis.call('KEYS', 'big:*')", "0"])?;
    ensure!(kept == "82", "{kept} keys are left");
    step("readers", || readers(platform, &primary, &replica))?;
    Ok(json!({ "writes_after_apply_ms": raised_ms }))
}

fn fail_over(platform: &Platform, old: &MemberView) -> Result<MemberView> {
    let (term, host) =
        (cli(platform, old, &["GET", "muster:master"])?, platform.testbed.host(old.host.as_str())?);
    host.kill()?;
    wait("the confirmation", SOON, || {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
        let paused = operations
            .iter()
            .find(|it| it.state == OperationState::NeedsOperator)
            .context("none is paused")?;
        platform.cli.run(&["--yes", "op", "continue", &paused.id.to_string()])
    })?;
    let (new, _) = roles(platform, Some(old))?;
    ensure!(
        cli(platform, &new, &["GET", "muster:master"])? != term,
        "the new primary has the old term, {term}"
    );
    host.start()?;
    wait("the old primary as a replica", SOON, || {
        let view = platform.service(&name(platform))?;
        ensure!(view.members.iter().all(|it| it.ready) && view.operation.is_none(), "{view:?}");
        Ok(())
    })?;
    Ok(new)
}

/// Returns the milliseconds from the apply to the first write.
fn raise(platform: &Platform, primary: &MemberView, replica: &MemberView) -> Result<u64> {
    let host = platform.testbed.host(replica.host.as_str())?;
    host.kill()?;
    let path =
        platform.write_spec("more.yaml", &spec(platform, specs::REDIS, 1).replace("128MiB", "256MiB"))?;
    wait("the apply", SOON, || platform.cli.run(&["--yes", "apply", "--detach", &path.to_string_lossy()]))?;
    let begin = now_ms();
    wait("a write", Duration::from_secs(30), || {
        let reply = cli(platform, primary, &["SET", "note", "1"])?;
        ensure!(reply == "OK", "{reply}");
        Ok(())
    })?;
    let took = now_ms() - begin;
    host.start()?;
    wait("the end of the update", 2 * SOON, || {
        let view = platform.wait_healthy(&name(platform), SOON)?;
        ensure!(
            view.members.iter().all(|it| it.revision == view.revision) && view.operation.is_none(),
            "{view:?}"
        );
        Ok(took)
    })
}

fn readers(platform: &Platform, primary: &MemberView, replica: &MemberView) -> Result<()> {
    let proxies = platform.service(&format!("{}-proxy", name(platform)))?.members;
    let address =
        proxies.first().and_then(|proxy| proxy.addresses.values().next()).context("no proxy")?.to_string();
    for _ in 0..4 {
        let role = cli(platform, primary, &["-h", &address, "-p", "6380", "ROLE"])?;
        ensure!(role.starts_with("slave"), "the read port leads to {role}");
    }
    let begin = now_ms();
    let _script =
        Background::start(platform, replica, &["sh", "/muster/cli.sh", "EVAL", "while true do end", "0"])?;
    event(platform, "redis-script-ended", begin)?;
    platform.wait_healthy(&name(platform), SOON).map(drop)
}
