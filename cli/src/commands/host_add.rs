//! `muster host add`: installs Muster on more hosts over SSH and joins them to the platform.

use anyhow::Result;
use muster_model::spec::Detection;
use muster_model::view::PlatformView;

use crate::app::App;
use crate::args::{AddArgs, SetupArgs};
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
use crate::ssh::destination::HostArgument;

pub async fn run(app: &App, args: &AddArgs) -> Result<Exit> {
    provision::resumable(Box::pin(add(app, args))).await
}

async fn add(app: &App, args: &AddArgs) -> Result<Exit> {
    let client = app.client()?;
    let view = client.status(CALL_RETRY).await?;
    let mut addition = Addition::inspect(app, &args.hosts, &args.setup, &view).await?;
    for server in &mut addition.servers {
        server.is_coordinator |= args.coordinator;
    }
    addition.check(&client, &view).await?;
    if args.setup.check {
        return addition.report_unchanged();
    }
    let warnings = addition.join(&client, async || Ok(())).await?;
    let now = client.status(CALL_RETRY).await?;
    let voters = now.coordinators.iter().filter(|one| one.voter).count();
    let added = summary::added(&view.platform, &addition.servers, now.hosts.len(), voters);
    summary::report(&app.console, &addition.servers, None, &warnings, &added)
}

/// Servers that are to join a running platform.
pub struct Addition<'a> {
    pub servers: Vec<Server>,
    app: &'a App,
    args: &'a SetupArgs,
    payload: Payload,
    record: Record,
    needs_mesh: bool,
    measured: Detection,
}

impl<'a> Addition<'a> {
    /// Connects to the servers, and changes nothing.
    pub async fn inspect(
        app: &'a App,
        hosts: &[HostArgument],
        args: &'a SetupArgs,
        view: &PlatformView,
    ) -> Result<Self> {
        let payload = Payload::read()?;
        let mut record = Record::load(&app.context_path()?)?;
        record.use_ssh_config(args.ssh.ssh_config.as_deref())?;
        let inspected = server::inspect(hosts, record.ssh_config.as_deref(), &app.console).await?;
        let servers = server::identify(hosts, inspected, &view.hosts).await?;
        Ok(Self { servers, app, args, payload, record, needs_mesh: true, measured: Detection::default() })
    }

    /// Checks that they can join the hosts of `view`, and prints the plan.
    pub async fn check(&mut self, client: &Client, view: &PlatformView) -> Result<()> {
        let (servers, console) = (&self.servers, &self.app.console);
        let is_new = |server: &&Server| view.hosts.iter().all(|host| host.name != server.name);
        self.needs_mesh = view.hosts.len() + servers.iter().filter(is_new).count() > 1;
        let id = client.platform_id().await?;
        let target =
            Target { name: &view.platform, id: Some(&id), hosts: &view.hosts, needs_mesh: self.needs_mesh };
        let mut problems = checks::check(servers, &self.payload, &target);
        problems
            .extend(servers.iter().filter_map(|server| collision(server, self.record.settings.as_ref()?)));
        self.measured = measure(servers, view, &mut problems).await?;
        require_none(problems, &self.args.skip_check, UNCHANGED)?;
        console.note(summary::plan(servers, console.err_paint));
        Ok(())
    }

    /// The result of `--check`.
    pub fn report_unchanged(&self) -> Result<Exit> {
        summary::report(
            &self.app.console,
            &self.servers,
            None,
            &[],
            "All checks passed. Nothing was changed.",
        )
    }

    /// Installs Muster, runs `before_joining`, and joins them. Returns the warnings about them.
    pub async fn join(
        &mut self,
        client: &Client,
        before_joining: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<Vec<Problem>> {
        let (console, tunnel) = (&self.app.console, !self.record.tunnels.is_empty());
        server::remember(&mut self.record, &self.servers, tunnel);
        if let Err(error) = self.record.store(&self.app.context_path()?) {
            console.note(format!("warning: the SSH destinations are not remembered: {error}"));
        }
        let (board, settings) = (Board::new(console), self.record.settings.as_ref());
        let (servers, needs_mesh, skipped) = (&self.servers, self.needs_mesh, &self.args.skip_check);
        let setup = Setup { servers, settings, needs_mesh, skipped, board: &board };
        let warnings = setup.prepare(&self.payload).await?;
        before_joining().await?;
        let timings = self.args.timings.or_else(|| Some(settings?.timings)).unwrap_or(self.measured);
        setup.join_coordinators(client, timings, None).await?;
        setup.join_agents(client).await?;
        Ok(warnings)
    }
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
