//! `muster host maintenance` and `muster host reboot`: stop a host's members gracefully, and start them again.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::observed::{DISK_FULL, DISK_NEARLY_FULL};
use muster_model::reason;
use muster_model::view::{ExplainView, HealthWord, HostView, Liveness, PlatformView, Scheduling};
use tokio::time::Instant;

use super::{explain, host_state};
use crate::app::App;
use crate::args::{MaintenanceArgs, RebootArgs};
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY};
use crate::exit::{self, Exit, Failure};
use crate::output::clean;
use crate::pages::{health_word, operation_title};
use crate::progress::Progress;
use crate::shell;

const POLL_INTERVAL: Duration = Duration::from_millis(1_000);
/// The number of consecutive healthy polls required, so that an operation that is about to start is noticed.
const HEALTHY_POLLS: u32 = 3;
/// If a host still responds this long after the reboot command failed, it was not rebooted.
const NOT_REBOOTED: Duration = Duration::from_secs(120);

/// Puts a host into maintenance, and reports when its members have stopped.
pub async fn maintenance(app: &App, args: &MaintenanceArgs) -> Result<Exit> {
    let name = &args.host;
    let question = format!(
        "Prepare {name} for maintenance? Its primaries are switched over, then all its members are stopped. \
         They are not replaced during maintenance."
    );
    let risk = if args.accept_outage { Risk::Destructive(name.as_str()) } else { Risk::Disruptive };
    app.confirm(risk, &question)?;
    let client = app.client()?;
    let name = &host_state::named(&client, name).await?;
    let begin = Instant::now();
    host_state::set(&client, name, "maintenance", args.accept_outage).await?;
    if args.wait.detach {
        if app.console.is_json() {
            app.console.json(&serde_json::json!({ "host": name, "rests": false }))?;
        } else {
            app.console
                .note(format!("{name} is entering maintenance; `muster explain {name}` shows the progress"));
        }
        return Ok(Exit::Ok);
    }
    wait_until_stopped(app, &client, name, begin + Duration::from_millis(args.timeout.0.0)).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "host": name, "rests": true }))?;
    } else {
        app.console.say(format!(
            "{name} is in maintenance: all its members are stopped and will not be replaced\n\
             When you are done: muster host uncordon {name}"
        ))?;
    }
    Ok(Exit::Ok)
}

/// Reboots hosts one at a time: enters maintenance, runs the operator's command, leaves maintenance, and waits until the
/// platform is healthy.
pub async fn reboot(app: &App, args: &RebootArgs) -> Result<Exit> {
    let client = app.client()?;
    let view = client.status(WATCH_RETRY).await?;
    let hosts: Vec<&HostView> = if args.all {
        view.hosts.iter().collect()
    } else {
        args.hosts.iter().map(|name| host_state::find(&view, name)).collect::<Result<_>>()?
    };
    if let Some(own) = hosts.iter().find(|host| is_this_machine(host)) {
        return Err(self_reboot_error(&own.name));
    }
    let names: Vec<Name> = hosts.iter().map(|host| host.name.clone()).collect();
    let list: Vec<&str> = names.iter().map(Name::as_str).collect();
    let question = format!(
        "Reboot {} one at a time? Primaries are switched over first, and all services must be healthy before the next reboot.",
        list.join(", ")
    );
    let risk = if args.accept_outage { Risk::Destructive("reboot") } else { Risk::Disruptive };
    app.confirm(risk, &question)?;
    let mut took = Vec::new();
    for name in &names {
        let begin = Instant::now();
        reboot_host(app, &client, name, args).await?;
        let seconds = begin.elapsed().as_secs();
        app.console.note(format!("rebooted {name}; all services are healthy after {seconds} s"));
        took.push(serde_json::json!({ "host": name, "seconds": seconds }));
    }
    if app.console.is_json() {
        app.console.json(&took)?;
    } else {
        app.console.say(format!("rebooted: {}", list.join(", ")))?;
    }
    Ok(Exit::Ok)
}

pub(super) fn is_this_machine(host: &HostView) -> bool {
    // Behind some providers' NAT, no interface has the public address.
    let own = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    is_local_address(&host.address) || own.split('.').next() == Some(host.name.as_str())
}

/// Whether this machine has the address. The kernel then also selects it as the source address for packets to it.
fn is_local_address(address: &str) -> bool {
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        // Sends nothing.
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address)
}

fn self_reboot_error(name: &Name) -> anyhow::Error {
    let message = format!("cannot reboot {name}: this command is running on it");
    let hint = format!(
        "list only the other hosts, and reboot {name} from another machine or manually: `muster host maintenance \
         {name}`, `systemctl reboot`, `muster host uncordon {name}`"
    );
    Failure::new(Exit::Refused, message).hint(hint).into()
}

async fn reboot_host(app: &App, client: &Client, name: &Name, args: &RebootArgs) -> Result<()> {
    let span = Duration::from_millis(args.timeout.0.0);
    wait_before_maintenance(app, client, name, Instant::now() + span, &[DISK_FULL]).await?;
    let was = host_state::find(&client.status(WATCH_RETRY).await?, name)?.scheduling;
    host_state::set(client, name, "maintenance", args.accept_outage).await?;
    wait_until_stopped(app, client, name, Instant::now() + span).await?;
    let view = client.status(WATCH_RETRY).await?;
    let before = host_state::find(&view, name)?;
    let command = args.command.replace("{host}", before.name.as_str()).replace("{address}", &before.address);
    // The reboot can close the command's connection, which looks like a failure. Only the agent's restart proves success.
    let failed = shell::run(&app.console, &command).await.err();
    if let Some(error) = &failed {
        app.console.note(format!("{error:#}; waiting for {name} anyway"));
    }
    wait_for_reboot(app, client, before, span, failed).await?;
    leave(client, name, was).await?;
    wait_for_health(app, client, name, Instant::now() + span).await
}

/// Ends maintenance. A host that was cordoned or draining before remains so.
pub(super) async fn leave(client: &Client, name: &Name, was: Scheduling) -> Result<()> {
    let word = match was {
        Scheduling::Cordoned => "cordoned",
        Scheduling::Draining => "draining",
        Scheduling::Open | Scheduling::Maintenance => "open",
    };
    host_state::set(client, name, word, false).await.map(drop)
}

/// Waits until all members on the host have stopped.
pub(super) async fn wait_until_stopped(
    app: &App,
    client: &Client,
    name: &Name,
    deadline: Instant,
) -> Result<()> {
    let mut progress = Progress::new(&app.console);
    loop {
        let status = client.status(WATCH_RETRY).await?;
        if host_state::find(&status, name)?.rests {
            progress.end(name.as_str());
            return Ok(());
        }
        let view = explain::fetch(client, name.as_str()).await?;
        let lines = waits(&view);
        if Instant::now() >= deadline {
            let message =
                format!("timed out waiting for the members on {name} to stop:\n  {}", lines.join("\n  "));
            let hint = format!(
                "it is still entering maintenance (`muster explain {name}`); to cancel, run `muster host uncordon {name}`"
            );
            return Err(Failure::new(Exit::Paused, message).code("timeout").hint(hint).into());
        }
        progress.waiting(
            status.at,
            name.as_str(),
            "stopping",
            &format!("entering maintenance: {}", lines.join("; ")),
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What a host's maintenance waits for.
fn waits(view: &ExplainView) -> Vec<String> {
    view.maintenance.iter().map(|line| clean(line)).collect()
}

/// Waits until the host's agent has restarted; not for long if the command `failed` and the host never went away.
pub(super) async fn wait_for_reboot(
    app: &App,
    client: &Client,
    before: &HostView,
    span: Duration,
    failed: Option<anyhow::Error>,
) -> Result<()> {
    let (name, mut progress, begin) = (&before.name, Progress::new(&app.console), Instant::now());
    loop {
        let status = client.status(WATCH_RETRY).await?;
        let now = host_state::find(&status, name)?;
        if now.run != before.run && now.liveness == Liveness::Ready {
            progress.end(name.as_str());
            return Ok(());
        }
        let untouched = now.run == before.run && now.liveness == Liveness::Ready;
        if let Some(error) = failed.as_ref().filter(|_| untouched && begin.elapsed() >= NOT_REBOOTED) {
            let hint = format!("it stays in maintenance; to end that, run `muster host uncordon {name}`");
            let message = format!("{name} was not rebooted: {error:#}");
            return Err(Failure::new(exit::of(error), message).hint(hint).into());
        }
        if begin.elapsed() >= span {
            let hint = format!("it stays in maintenance; once it is up, run `muster host uncordon {name}`");
            return Err(Failure::new(Exit::Paused, format!("{name} did not come back before the timeout"))
                .code("timeout")
                .hint(hint)
                .into());
        }
        progress.waiting(status.at, name.as_str(), "rebooting", "waiting for the agent to restart");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until every host is ready, every service is healthy, and no operation is open.
pub(super) async fn wait_for_health(
    app: &App,
    client: &Client,
    name: &Name,
    deadline: Instant,
) -> Result<()> {
    wait_until(app, client, name, deadline, trouble).await
}

/// The disk conditions that stop the installation of packages and images.
pub(super) const LOW_DISK: &[&str] = &[DISK_FULL, DISK_NEARLY_FULL];

/// Also waits until the standbys are current, and no host has one of these disk conditions.
pub(super) async fn wait_before_maintenance(
    app: &App,
    client: &Client,
    name: &Name,
    deadline: Instant,
    disks: &[&str],
) -> Result<()> {
    let any = |status: &PlatformView| {
        disk_trouble(status, disks).or_else(|| trouble(status)).or_else(|| standby_trouble(status))
    };
    wait_until(app, client, name, deadline, any).await
}

async fn wait_until(
    app: &App,
    client: &Client,
    name: &Name,
    deadline: Instant,
    trouble: impl Fn(&PlatformView) -> Option<String>,
) -> Result<()> {
    let (mut progress, mut healthy_polls) = (Progress::new(&app.console), 0);
    loop {
        let status = client.status(WATCH_RETRY).await?;
        let trouble = trouble(&status);
        healthy_polls = if trouble.is_none() { healthy_polls + 1 } else { 0 };
        if healthy_polls >= HEALTHY_POLLS {
            progress.end(name.as_str());
            return Ok(());
        }
        let Some(why) = trouble else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        if Instant::now() >= deadline {
            let hint =
                "nothing further is restarted; fix the problem, then run the command again for what remains";
            return Err(Failure::new(Exit::Paused, why).code("timeout").hint(hint).into());
        }
        progress.waiting(
            status.at,
            name.as_str(),
            "recovering",
            &format!("waiting for a healthy platform: {why}"),
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Refuses a platform that does not become healthy and idle within a few seconds.
pub(super) async fn require_healthy(app: &App, client: &Client, hint: &str) -> Result<()> {
    let view = client.status(WATCH_RETRY).await?;
    let why = match view.hosts.iter().find(|host| host.scheduling == Scheduling::Maintenance) {
        Some(HostView { name, .. }) => {
            format!("host {name} is in maintenance, which `muster host uncordon {name}` ends")
        }
        None => match wait_for_health(app, client, &view.platform, Instant::now() + CALL_RETRY).await {
            Err(error) if exit::of(&error) == Exit::Paused => error.to_string(),
            other => return other,
        },
    };
    Err(unhealthy(&why, hint))
}

/// Refuses a platform in which a host is low on disk space.
pub(super) fn require_disk_space(status: &PlatformView) -> Result<()> {
    disk_trouble(status, LOW_DISK).map_or(Ok(()), |why| Err(unhealthy(&why, "see `muster status`")))
}

fn unhealthy(why: &str, hint: &str) -> anyhow::Error {
    Failure::new(Exit::Refused, format!("nothing was changed: {why}"))
        .code("platform-unhealthy")
        .hint(hint)
        .into()
}

fn disk_trouble(status: &PlatformView, codes: &[&str]) -> Option<String> {
    status.hosts.iter().find_map(|host| {
        let condition = host.conditions.iter().find(|condition| codes.contains(&condition.code.as_str()))?;
        Some(format!("host {}: {}", host.name, clean(&condition.text)))
    })
}

/// The first standby that is incomplete or outdated. One that has long had no host is not awaited, because none fits.
fn standby_trouble(status: &PlatformView) -> Option<String> {
    let mut all = status.services.iter().filter(|service| !service.stopped).flat_map(|it| &it.standby);
    all.find_map(|standby| {
        let state = match (&standby.host, standby.as_of, standby.stale) {
            (None, _, true) | (_, Some(_), false) => return None,
            (_, Some(_), true) => "outdated",
            (_, None, _) => "not complete",
        };
        let problem = standby.problem.as_ref().map(|why| format!(": {}", clean(why))).unwrap_or_default();
        Some(format!("the standby of {} is {state}{problem}", standby.slot))
    })
}

/// The first reason why the platform is not healthy and idle.
fn trouble(status: &PlatformView) -> Option<String> {
    let host = status.hosts.iter().find(|host| host.liveness != Liveness::Ready);
    let service = status.services.iter().find(|service| service.health.word != HealthWord::Healthy);
    let operation = status.operations.first();
    let coordinator = status.coordinators.iter().find(|one| one.reachable == Some(false));
    host.map(|host| format!("host {} is not ready", host.name))
        .or_else(|| coordinator.map(|one| format!("coordinator {} is unreachable", one.endpoint)))
        .or_else(|| {
            service.map(|one| {
                format!("{} is {}: {}", one.name, health_word(one).0, reason::join(&one.health.reasons))
            })
        })
        .or_else(|| operation.map(|one| format!("{} has not finished: {}", operation_title(one), one.step)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    #[test]
    fn only_addresses_of_this_machine_are_local() {
        assert!(is_local_address("127.0.0.1"));
        for elsewhere in ["192.0.2.1", "2001:db8::1", "h1"] {
            assert!(!is_local_address(elsewhere), "{elsewhere}");
        }
    }

    #[test]
    fn maintenance_waits_for_standbys_and_disks() {
        let mut view = sample::platform();
        for (host, as_of, stale, awaited) in [
            (Some("h2"), Some(1), false, false),
            (Some("h2"), Some(1), true, true),
            (Some("h2"), None, false, true),
            (None, None, false, true),
            (None, None, true, false),
        ] {
            let standby = serde_json::json!({
                "slot": "wiki/1".parse::<muster_model::ids::Slot>().unwrap(), "host": host, "as_of": as_of,
                "stale": stale, "automatic": false, "bytes": 0, "files": 0,
            });
            view.services[0].standby = vec![serde_json::from_value(standby).unwrap()];
            assert_eq!(standby_trouble(&view).is_some(), awaited, "{host:?} {as_of:?} {stale}");
        }
        let code = DISK_NEARLY_FULL.to_owned();
        view.hosts.iter_mut().for_each(|host| host.conditions.clear());
        view.hosts[0].conditions.push(muster_model::observed::Condition { code, text: String::new() });
        assert!(require_disk_space(&view).is_err() && disk_trouble(&view, &[DISK_FULL]).is_none());
    }

    #[test]
    fn the_first_health_problem_is_reported() {
        let mut view = sample::platform();
        view.operations.clear();
        for host in &mut view.hosts {
            host.liveness = Liveness::Ready;
        }
        for service in &mut view.services {
            service.health.word = HealthWord::Healthy;
        }
        view.coordinators[0].reachable = Some(false);
        assert!(trouble(&view).is_some_and(|why| why.starts_with("coordinator ")));
        view.coordinators.clear();
        assert_eq!(trouble(&view), None);
        view.services[0].health.word = HealthWord::Degraded;
        assert!(trouble(&view).is_some_and(|why| why.contains(view.services[0].name.as_str())));
        view.hosts[0].liveness = Liveness::Suspect;
        assert!(trouble(&view).is_some_and(|why| why.starts_with("host ")));
    }
}
