//! `muster host add`: installs Muster on more hosts over SSH and joins them to the platform.

use anyhow::Result;
use muster_model::spec::Detection;
use muster_model::view::PlatformView;

use crate::app::App;
use crate::args::AddArgs;
use crate::client::{CALL_RETRY, Client};
use crate::exit::Exit;
use crate::provision::board::Board;
use crate::provision::checks::{self, Target, UNCHANGED, require_none};
use crate::provision::join::Setup;
use crate::provision::payload::Payload;
use crate::provision::problem::Problem;
use crate::provision::server::{self, Server};
use crate::provision::{self, ports, summary, tuning};
use crate::setup::record::Record;
use crate::setup::settings::Settings;

pub async fn run(app: &App, args: &AddArgs) -> Result<Exit> {
    provision::resumable(Box::pin(add(app, args))).await
}

async fn add(app: &App, args: &AddArgs) -> Result<Exit> {
    let (console, path) = (&app.console, app.context_path()?);
    let payload = Payload::read()?;
    let mut record = Record::load(&path)?;
    record.use_ssh_config(args.setup.ssh.ssh_config.as_deref())?;
    let client = Client::open(&path, console)?;
    let view = client.status(CALL_RETRY).await?;
    let inspected = server::inspect(&args.hosts, record.ssh_config.as_deref(), console).await?;
    let mut servers = server::identify(&args.hosts, inspected, &view.hosts).await?;
    for server in &mut servers {
        server.is_coordinator |= args.coordinator;
    }
    let is_new = |server: &&Server| view.hosts.iter().all(|host| host.name != server.name);
    let hosts = view.hosts.len() + servers.iter().filter(is_new).count();
    let (id, needs_mesh) = (client.platform_id().await?, hosts > 1);
    let target = Target { name: &view.platform, id: Some(&id), hosts: &view.hosts, needs_mesh };
    let mut problems = checks::check(&servers, &payload, &target);
    problems.extend(servers.iter().filter_map(|server| collision(server, record.settings.as_ref()?)));
    let measured = measure(&servers, &view, &mut problems).await?;
    require_none(problems, &args.setup.skip_check, UNCHANGED)?;
    console.note(summary::plan(&servers, console.err_paint));
    if args.setup.check {
        return summary::report(console, &servers, None, &[], "All checks passed. Nothing was changed.");
    }

    let tunnel = !record.tunnels.is_empty();
    server::remember(&mut record, &servers, tunnel);
    if let Err(error) = record.store(&path) {
        console.note(format!("warning: the SSH destinations are not remembered: {error}"));
    }
    let board = Board::new(console);
    let (settings, skipped) = (record.settings.as_ref(), &args.setup.skip_check);
    let setup = Setup { servers: &servers, settings, needs_mesh, skipped, board: &board };
    let warnings = setup.prepare(&payload).await?;
    let timings = args.setup.timings.or_else(|| Some(settings?.timings)).unwrap_or(measured);
    setup.join_coordinators(&client, timings, None).await?;
    setup.join_agents(&client).await?;
    drop(board);

    let voters = client.status(CALL_RETRY).await?.coordinators.iter().filter(|one| one.voter).count();
    summary::report(
        console,
        &servers,
        None,
        &warnings,
        &summary::added(&view.platform, &servers, hosts, voters),
    )
}

fn collision(server: &Server, settings: &Settings) -> Option<Problem> {
    let (route, subnet) = tuning::collision(settings, server)?;
    let message = format!("its route to {route} overlaps the platform's subnet {subnet}");
    let fix =
        "move the host to another network; if the spec no longer uses that subnet, pass --skip-check subnets";
    Some(Problem::new(&server.name, "subnets", message, fix))
}

/// Tests the paths to the present and the new coordinators. Returns the timings that their round trips call for.
async fn measure(servers: &[Server], view: &PlatformView, problems: &mut Vec<Problem>) -> Result<Detection> {
    let running = view.coordinators.iter().filter(|one| one.voter && one.reachable != Some(false));
    let running: Vec<String> = running.map(|one| one.endpoint.clone()).collect();
    let new = servers.iter().filter(|server| server.is_coordinator).map(Server::endpoint);
    let new: Vec<String> = new.filter(|endpoint| !running.contains(endpoint)).collect();
    let paths = ports::from_hosts(servers, &running).await?;
    problems.extend(ports::closed(servers, &paths, true));
    problems.extend(ports::closed(servers, &ports::from_hosts(servers, &new).await?, false));
    Ok(tuning::timings(paths.iter().filter_map(|path| path.round_trip).max(), false))
}
