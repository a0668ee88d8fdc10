//! `muster host`: the servers of the platform.

use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::spec::Span;
use muster_model::view::{HostView, KeptView, Liveness, MemberView, OperationState, Scheduling};
use muster_proto::control::{
    KeptDataRequest, ReleaseBrakeRequest, RemoveHostRequest, RevokeRequest, SettleHostRequest,
};
use serde::Serialize;

use crate::app::App;
use crate::args::HostCommand;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, decode};
use crate::commands::host_state::{find, named, set};
use crate::commands::{explain, host_add, host_replace, maintenance, operator};
use crate::exit::{Exit, Failure};
use crate::images::lookup::is_unknown_call;
use crate::output::clean;
use crate::pages;
use crate::progress::Progress;

/// The poll interval of a drain. The wait ends after [`QUIET_POLLS`] consecutive polls in which nothing is moving.
const POLL_INTERVAL: Duration = Duration::from_millis(1_000);
const QUIET_POLLS: u32 = 5;

/// The JSON output of `host show`.
#[derive(Serialize)]
struct HostDetails<'a> {
    #[serde(flatten)]
    host: &'a HostView,
    /// The members on the host. The field `members` has only their count.
    placed: &'a [MemberView],
}

pub async fn run(app: &App, command: HostCommand) -> Result<Exit> {
    match command {
        HostCommand::Add(args) => host_add::run(app, &args).await,
        HostCommand::Replace(args) => host_replace::run(app, &args).await,
        HostCommand::Ls => list(app).await,
        HostCommand::Show { host } => show(app, &host).await,
        HostCommand::Cordon { host } => schedule(app, &host, Scheduling::Cordoned).await,
        HostCommand::Drain { host, timeout, wait } => drain(app, &host, timeout, wait.detach).await,
        HostCommand::Revoke { host, why } => {
            let host = named(&app.client()?, &host).await?;
            let question = format!(
                "Revoke {host}? Its agent is disconnected within 2 s and needs a new key to reconnect. The host \
                 counts as down, but its containers keep running."
            );
            let request = RevokeRequest { host: host.to_string(), why, ..RevokeRequest::default() };
            operator::revoke(app, &host, &question, request).await
        }
        HostCommand::Remove { host } => remove(app, &host).await,
        HostCommand::Settle { host } => settle(app, &host).await,
        HostCommand::ReleaseBrake => release_brake(app).await,
        HostCommand::Maintenance(args) => maintenance::maintenance(app, &args).await,
        HostCommand::Reboot(args) => maintenance::reboot(app, &args).await,
        HostCommand::Uncordon { host } => schedule(app, &host, Scheduling::Open).await,
    }
}

async fn list(app: &App) -> Result<Exit> {
    let view = app.client()?.status(CALL_RETRY).await?;
    if app.console.is_json() {
        app.console.json(&view.hosts)?;
    } else if view.hosts.is_empty() {
        app.console.say(
            "No hosts yet: `muster host add USER@HOST` adds one over SSH; `muster token host` \
            prints the manual commands.",
        )?;
    } else {
        app.console.say(pages::hosts(&view.hosts, view.at, app.console.paint))?;
    }
    Ok(Exit::Ok)
}

async fn show(app: &App, name: &Name) -> Result<Exit> {
    let view = app.client()?.status(CALL_RETRY).await?;
    let host = find(&view, name)?;
    let on_it = |member: &&MemberView| member.host == host.name;
    let members: Vec<MemberView> =
        view.services.iter().flat_map(|one| one.members.iter().filter(on_it)).cloned().collect();
    if app.console.is_json() {
        app.console.json(&HostDetails { host, placed: &members })?;
        return Ok(Exit::Ok);
    }
    app.console.say(pages::hosts(std::slice::from_ref(host), view.at, app.console.paint))?;
    app.console.say(details(host))?;
    if !members.is_empty() {
        app.console.say(pages::members(&members, view.at, app.console.paint))?;
    }
    Ok(Exit::Ok)
}

fn details(host: &HostView) -> String {
    let labels: Vec<String> = host.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let mut text = format!("\nagent   {}\n", clean(&host.facts.agent_version));
    if !labels.is_empty() {
        text.push_str(&format!("labels  {}\n", clean(&labels.join(" "))));
    }
    if let Some(packages) = &host.facts.packages {
        let reboot = if packages.reboot { "; a reboot is required" } else { "" };
        let count = if packages.listed.0 == 0 { "unknown".to_owned() } else { packages.security.to_string() };
        text.push_str(&format!("apt     security updates pending: {count}{reboot}\n"));
    }
    for image in &host.facts.images {
        text.push_str(&format!("image   {}\n", clean(image)));
    }
    for condition in &host.conditions {
        text.push_str(&format!("{}: {}\n", clean(&condition.code), clean(&condition.text)));
    }
    text
}

/// Starts a drain, waits for it, and reports the members that cannot move.
async fn drain(app: &App, name: &Name, timeout: Span, detach: bool) -> Result<Exit> {
    let question = format!(
        "Drain {name}? Its members are replaced on other hosts; writes pause briefly during each switchover."
    );
    app.confirm(Risk::Disruptive, &question)?;
    let client = app.client()?;
    let status = client.status(CALL_RETRY).await?;
    let host = find(&status, name)?;
    let name = &host.name;
    if host.liveness == Liveness::Down {
        let message = format!("cannot drain {name}: the host is down");
        let hint = format!(
            "its members are replaced automatically after a delay if other hosts have capacity (`muster explain \
             {name}`); if it is permanently lost, run `muster host replace {name} HOST`"
        );
        return Err(Failure::new(Exit::Refused, message).hint(hint).into());
    }
    set(&client, name, "draining", false).await?;
    if detach {
        if app.console.is_json() {
            app.console.json(&serde_json::json!({ "host": name, "stays": null }))?;
        } else {
            app.console.note(format!("draining {name}; `muster explain {name}` shows the progress"));
        }
        return Ok(Exit::Ok);
    }
    let left = wait_for_drain(app, &client, name, Duration::from_millis(timeout.0.0)).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "host": name, "stays": left }))?;
    } else if left.is_empty() {
        app.console.say(format!(
            "{name} is drained and accepts no new members until `muster host uncordon {name}`"
        ))?;
    }
    if left.is_empty() {
        return Ok(Exit::Ok);
    }
    let message = format!("{name} is not fully drained:\n  {}", left.join("\n  "));
    Err(Failure::new(Exit::Refused, message)
        .code("drain-incomplete")
        .hint(format!("to cancel the drain, run `muster host uncordon {name}`"))
        .into())
}

/// Names the kept data that is lost with a host.
fn kept_warning(host: &Name, kept: &[KeptView]) -> Option<String> {
    let describe = |one: &KeptView| match &one.service {
        Some(service) => format!("{} ({service})", clean(&one.id)),
        None => clean(&one.id),
    };
    let lost: Vec<String> = kept.iter().filter(|one| one.hosts.contains(host)).map(describe).collect();
    (!lost.is_empty()).then(|| {
        format!(
            "warning: the kept data on {host} cannot be brought back after its removal: {}; see `muster data ls`",
            lost.join(", ")
        )
    })
}

/// Removes a host permanently.
async fn remove(app: &App, name: &Name) -> Result<Exit> {
    let client = app.client()?;
    let status = client.status(CALL_RETRY).await?;
    let host = find(&status, name)?;
    let name = &host.name;
    let question = if host.liveness == Liveness::Down {
        format!(
            "Permanently remove {name}? It is down; confirm only if the server will not return with its current data."
        )
    } else {
        format!("Permanently remove {name}? Its agent is disconnected and its key is revoked.")
    };
    let kept = client.call(CALL_RETRY, async |mut control| control.kept_data(KeptDataRequest {}).await).await;
    let kept: Vec<KeptView> = match kept {
        Err(status) if is_unknown_call(&status) => Vec::new(),
        kept => decode(&kept?)?,
    };
    if let Some(warning) = kept_warning(name, &kept) {
        app.console.note(warning);
    }
    app.confirm(Risk::Destructive(name.as_str()), &question)?;
    let request = RemoveHostRequest { caller: client.caller(), host: name.to_string(), give_up: false };
    let changed = client
        .call(crate::client::WATCH_RETRY, async |mut control| control.remove_host(request.clone()).await)
        .await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "index": changed.index }))?;
    } else {
        app.console.say(format!("removed host {name} from the platform"))?;
    }
    let on_it = |endpoint: &str| endpoint.rsplit_once(':').is_some_and(|(at, _)| at == host.address);
    if let Some(left) = status.coordinators.iter().find(|one| on_it(&one.endpoint)) {
        app.console.note(format!(
            "its coordinator still counts towards the quorum; remove it with `muster coordinator remove {}`",
            left.endpoint
        ));
    }
    if host.liveness != Liveness::Down {
        app.console
            .note("nothing was changed on the server; to uninstall Muster, see docs/guides/uninstall.md");
    }
    Ok(Exit::Ok)
}

/// Retires the members that a recovery found on the host and that are not in the spec.
async fn settle(app: &App, name: &Name) -> Result<Exit> {
    let client = app.client()?;
    let name = &named(&client, name).await?;
    let question = format!(
        "Retire the orphaned members on {name}? Members that are not in the spec are stopped, and their data is \
         quarantined on the host."
    );
    let risk = Risk::Destructive(name.as_str());
    app.confirm(risk, &question)?;
    let request = SettleHostRequest { caller: client.caller(), host: name.to_string() };
    let changed =
        client.call(CALL_RETRY, async |mut control| control.settle_host(request.clone()).await).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "index": changed.index }))?;
    } else {
        app.console
            .say(format!("retiring the orphaned members on {name}; the host is fully managed again"))?;
    }
    Ok(Exit::Ok)
}

/// Releases the mass-failure hold, once the operator confirms that the down hosts are powered off.
async fn release_brake(app: &App) -> Result<Exit> {
    let client = app.client()?;
    let status = client.status(CALL_RETRY).await?;
    let down = status.hosts.iter().filter(|host| host.liveness == Liveness::Down);
    let down: Vec<&str> = down.map(|host| host.name.as_str()).collect();
    let question = format!(
        "Release the hold? The members on {} are replaced on other hosts, without the writes that only they have. Confirm only if these \
         hosts are powered off: an unreachable host may still be running its members.",
        down.join(", ")
    );
    if !down.is_empty() {
        app.confirm(Risk::Disruptive, &question)?;
    }
    let request = ReleaseBrakeRequest { caller: client.caller() };
    let changed =
        client.call(CALL_RETRY, async |mut control| control.release_brake(request.clone()).await).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "index": changed.index, "down": down }))?;
    } else {
        app.console.say("released the hold; `muster op ls` shows the replacements")?;
    }
    Ok(Exit::Ok)
}

/// Waits until the drain ends, stalls or times out. Returns the reason for each remaining member.
async fn wait_for_drain(app: &App, client: &Client, name: &Name, timeout: Duration) -> Result<Vec<String>> {
    let deadline = tokio::time::Instant::now() + timeout;
    let mut progress = Progress::new(&app.console);
    let mut quiet = 0;
    loop {
        let status = client.status(CALL_RETRY).await?;
        // Members of per-host services never move, so they are not counted.
        let per_host =
            status.services.iter().filter(|one| one.per_host.is_some()).flat_map(|one| &one.members);
        let bound = u32::try_from(per_host.filter(|member| member.host == *name).count())?;
        let here = find(&status, name)?.members.saturating_sub(bound);
        if here == 0 {
            return Ok(Vec::new());
        }
        let left = explain::fetch(client, name.as_str()).await?.members;
        // Paused operations do not count: they can wait for days, and may concern another host.
        let runs = status.operations.iter().any(|one| one.state == OperationState::Running);
        let moves = runs || left.iter().any(|member| !member.stays);
        quiet = if moves { 0 } else { quiet + 1 };
        if quiet >= QUIET_POLLS || tokio::time::Instant::now() >= deadline {
            if left.is_empty() {
                return Ok(vec![format!("members still on the host: {here}")]);
            }
            return Ok(left.iter().map(|member| clean(&member.text)).collect());
        }
        let step = status.operations.first().map(|one| &one.step);
        let doing = step.or_else(|| left.first().map(|member| &member.text)).map(|text| format!("; {text}"));
        let phase = format!("draining, members left: {here}");
        progress.waiting(status.at, name.as_str(), &phase, &format!("{phase}{}", doing.unwrap_or_default()));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Cordons or uncordons a host. This stops nothing, so it needs no confirmation.
async fn schedule(app: &App, name: &Name, scheduling: Scheduling) -> Result<Exit> {
    let word = if scheduling == Scheduling::Open { "open" } else { "cordoned" };
    let client = app.client()?;
    let name = &named(&client, name).await?;
    let index = set(&client, name, word, false).await?;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "index": index }))?;
    } else {
        let effect = if scheduling == Scheduling::Open {
            "accepts new members again"
        } else {
            "accepts no new members; existing members stay"
        };
        app.console.say(format!("{name} is {word}: it {effect}"))?;
    }
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use muster_model::time::Timestamp;
    use muster_model::view::KeptReason;

    use super::*;

    #[test]
    fn only_the_kept_data_on_the_removed_host_is_named() {
        let name = |text: &str| Name::new(text).unwrap();
        let set = |id: &str, host: &str| KeptView {
            id: id.to_owned(),
            service: Some(name("wiki")),
            kind: "app".to_owned(),
            version: None,
            reason: KeptReason::Restore,
            at: Timestamp(0),
            hosts: vec![name(host)],
            bytes: 1,
            restorable: true,
            slots: Vec::new(),
            volumes: Vec::new(),
            note: None,
        };
        let kept = [set("3", "h1"), set("4", "h2")];
        assert!(kept_warning(&name("h2"), &kept).unwrap().contains("removal: 4 (wiki); see"));
        assert_eq!(kept_warning(&name("h3"), &kept), None);
    }
}
