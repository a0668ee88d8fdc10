//! `muster platform create`: from empty hosts to a running platform and a stored context.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use muster_model::ids::Name;
use muster_model::view::PlatformView;
use muster_proto::control::SpecRequest;
use muster_runtime::certificate::CaFacts;
use muster_runtime::context::Context;
use muster_runtime::secret::Secret;
use muster_runtime::state_dir::{PRIVATE, write_atomic};

use crate::app::App;
use crate::args::{CreateArgs, PlatformCommand};
use crate::client::{Client, WATCH_RETRY};
use crate::contexts::Contexts;
use crate::exit::{Exit, Failure};
use crate::provision::board::Board;
use crate::provision::checks::{self, Target, UNCHANGED, require_none};
use crate::provision::facts::Facts;
use crate::provision::join::{self, STARTUP, Setup};
use crate::provision::payload::Payload;
use crate::provision::ports::{self, State};
use crate::provision::problem::Problem;
use crate::provision::server::{self, Server};
use crate::provision::{self, COORDINATOR, COORDINATOR_PORT, first, summary, tuning};
use crate::setup::record::Record;
use crate::setup::settings::Settings;
use crate::spec_file::SpecFile;
use crate::ssh::destination::HostArgument;

/// How long a platform that may be only half created gets to respond.
const EXISTING: Duration = Duration::from_secs(5);

pub async fn run(app: &App, command: PlatformCommand) -> Result<Exit> {
    let PlatformCommand::Create(args) = command;
    provision::resumable(Box::pin(create(app, &args))).await
}

/// Everything that is decided before a host is changed.
struct Plan {
    name: Name,
    servers: Vec<Server>,
    /// Index of the host whose coordinator creates the platform, or did.
    first: usize,
    settings: Settings,
    round_trip: Option<Duration>,
    tunnel: bool,
}

/// Where the context is stored.
struct Store {
    path: PathBuf,
    /// Absent if `--context` names a file.
    stored_as: Option<(Contexts, Name)>,
}

impl Store {
    fn new(app: &App, platform: &Name) -> Result<Self> {
        let name = match app.globals.context.as_deref().filter(|wanted| !wanted.is_empty()) {
            Some(file) if file.contains(['/', '.']) => {
                return Ok(Self { path: file.into(), stored_as: None });
            }
            Some(name) => Name::new(name).context("--context")?,
            None => platform.clone(),
        };
        let contexts = Contexts::of_user()?;
        Ok(Self { path: contexts.path(&name), stored_as: Some((contexts, name)) })
    }

    /// Refuses to overwrite the key of another platform, and to continue one whose key is elsewhere.
    fn check(&self, platform: &Name, coordinator: Option<(String, &Facts)>) -> Result<()> {
        let path = self.path.display();
        if !self.path.exists() {
            let Some((host, _)) = coordinator.filter(|(_, facts)| !facts.has_admin_context) else {
                return Ok(());
            };
            let message = format!("platform {platform} exists on {host}, but its context is not in {path}");
            let hint = "run `muster-coordinator admin issue --name NAME --out FILE` there as root, then `muster \
                        context import FILE` here, and repeat this command";
            return Err(Failure::new(Exit::Refused, message).hint(hint).into());
        }
        let stored = Context::load(&self.path).with_context(|| format!("context {path}"))?;
        let trusted = CaFacts::all(&stored.ca_pem).unwrap_or_default();
        let used = coordinator.and_then(|(_, facts)| CaFacts::all(&facts.ca_pem).ok()).unwrap_or_default();
        if used.iter().any(|ca| trusted.iter().any(|known| known.digest == ca.digest)) {
            return Ok(());
        }
        let message = format!(
            "{path} holds the key to a platform {} that does not run on these hosts (its coordinators: {})",
            stored.platform,
            stored.endpoints.join(", ")
        );
        let hint = "to extend that platform, use `muster host add`; if it no longer exists, delete the file; \
                    otherwise pass --context NAME to store the new context under another name";
        Err(Failure::new(Exit::Refused, message).hint(hint).into())
    }
}

/// A platform that was created, or with `--check` could be.
pub(super) struct Established {
    plan: Plan,
    store: Store,
    /// The doctor's warnings.
    pub warnings: Vec<Problem>,
}

async fn create(app: &App, args: &CreateArgs) -> Result<Exit> {
    let Established { plan, store, warnings } = establish(app, args, None).await?;
    let text = if args.setup.check {
        "All checks passed. Nothing was changed.".to_owned()
    } else {
        summary::created(&plan.name, &plan.servers, &store.path, store.stored_as.is_some())
    };
    summary::report(&app.console, &plan.servers, Some(&plan.settings), &warnings, &text)
}

/// Creates the platform, with the `preferred` subnets if they fit the hosts. Prints only progress.
pub(super) async fn establish(
    app: &App,
    args: &CreateArgs,
    preferred: Option<Settings>,
) -> Result<Established> {
    let console = &app.console;
    let name = args.name.clone().map_or_else(|| Name::new("local"), Ok)?;
    let store = Store::new(app, &name)?;
    let payload = Payload::read()?;
    let mut record = Record::load(&store.path)?;
    record.use_ssh_config(args.setup.ssh.ssh_config.as_deref())?;
    let mut plan = plan(app, args, name, &store, &payload, &mut record).await?;
    let fits =
        |wanted: &Settings| plan.servers.iter().all(|server| tuning::collision(wanted, server).is_none());
    if let Some(mut wanted) = preferred.filter(|wanted| record.settings.is_none() && fits(wanted)) {
        (wanted.timings, wanted.mesh.mtu) =
            (plan.settings.timings, wanted.mesh.mtu.min(plan.settings.mesh.mtu));
        plan.settings = wanted;
    }
    let Plan { name, servers, settings, .. } = &plan;
    console.note(
        summary::plan(servers, console.err_paint) + &summary::choices(settings, plan.round_trip, plan.tunnel),
    );
    if args.setup.check {
        return Ok(Established { plan, store, warnings: Vec::new() });
    }

    if let Some((contexts, _)) = &store.stored_as {
        contexts.prepare()?;
    }
    record.settings = Some(settings.clone());
    server::remember(&mut record, servers, plan.tunnel);
    record.store(&store.path)?;
    let board = Board::new(console);
    let (needs_mesh, skipped) = (servers.len() > 1, &args.setup.skip_check);
    let setup = Setup { servers, settings: Some(settings), needs_mesh, skipped, board: &board };
    let warnings = setup.prepare(&payload).await?;
    let founder = &servers[plan.first];
    first::init(founder, name, settings.timings).await?;
    take_context(founder, &store).await?;
    setup.start_coordinator(founder, !plan.tunnel).await?;
    let client = Client::open(&store.path, console)?;
    let view = join::retry(STARTUP, async || client.status(EXISTING).await).await;
    let view = view.map_err(|error| join::not_started(founder.name.as_str(), COORDINATOR, &error))?;
    apply_settings(app, &client, &view, settings).await?;
    setup.join_coordinators(&client, settings.timings, Some(&founder.name)).await?;
    setup.join_agents(&client).await?;
    drop(board);

    if let Some((contexts, name)) = &store.stored_as {
        contexts.set_current(name)?;
    }
    Ok(Established { plan, store, warnings })
}

/// Inspects and checks the hosts, and decides roles and settings. Changes nothing.
async fn plan(
    app: &App,
    args: &CreateArgs,
    name: Name,
    store: &Store,
    payload: &Payload,
    record: &mut Record,
) -> Result<Plan> {
    let local = args.local.clone().map(|overrides| HostArgument { destination: None, overrides });
    let hosts: Vec<HostArgument> = local.into_iter().chain(args.hosts.iter().cloned()).collect();
    let coordinators = args.coordinators.unwrap_or(if hosts.len() >= 3 { 3 } else { 1 });
    if coordinators > hosts.len() {
        let message = format!("{coordinators} coordinators need {coordinators} hosts, not {}", hosts.len());
        return Err(Failure::new(Exit::Usage, message).into());
    }
    let inspected = server::inspect(&hosts, record.ssh_config.as_deref(), &app.console).await?;
    let is_ours = |facts: &Facts| facts.coordinator.as_ref().is_some_and(|one| one.platform == name);
    let existing = inspected.iter().position(|(_, facts)| is_ours(facts));
    store.check(&name, existing.map(|index| (inspected[index].0.label(), &inspected[index].1)))?;
    let view = match existing {
        Some(_) if store.path.exists() => {
            Client::open(&store.path, &app.console)?.status(EXISTING).await.ok()
        }
        Some(_) => None,
        None => {
            *record = Record { ssh_config: record.ssh_config.take(), ..Record::default() };
            None
        }
    };
    let joined = view.as_ref().map_or(&[][..], |view| &view.hosts);
    let mut servers = server::identify(&hosts, inspected, joined).await?;
    let is_listed = |endpoint: &str| servers.iter().any(|server| server.endpoint() == endpoint);
    let elsewhere =
        view.iter().flat_map(|view| &view.coordinators).filter(|one| !is_listed(&one.endpoint)).count();
    server::choose_coordinators(&mut servers, coordinators.saturating_sub(elsewhere));
    let first = existing.unwrap_or(0);
    let identity = existing.and_then(|index| servers[index].facts.coordinator.clone());

    let id = identity.as_ref().map(|identity| identity.platform_id.as_str());
    let target = Target { name: &name, id, hosts: joined, needs_mesh: servers.len() > 1 };
    let mut problems = checks::check(&servers, payload, &target);
    // Two hosts with one address would be reported as a closed port too.
    let (round_trip, tunnel) = if problems.iter().any(|problem| problem.check == "duplicate") {
        (None, false)
    } else {
        measure(&servers, args.tunnel || !record.tunnels.is_empty(), &mut problems).await?
    };
    require_none(problems, &args.setup.skip_check, UNCHANGED)?;

    let measured = tuning::timings(round_trip, servers.iter().all(|server| server.facts.is_bare_metal));
    let timings = identity.map(|identity| identity.timings).or(args.setup.timings).unwrap_or(measured);
    let settings = record.settings.clone().map_or_else(|| tuning::choose(&servers, timings), Ok)?;
    Ok(Plan { name, servers, first, settings, round_trip, tunnel })
}

/// The longest round trip from a host to a coordinator, and whether this machine needs tunnels to reach them.
async fn measure(
    servers: &[Server],
    tunnel: bool,
    problems: &mut Vec<Problem>,
) -> Result<(Option<Duration>, bool)> {
    let coordinators = || servers.iter().filter(|server| server.is_coordinator);
    let endpoints: Vec<String> = coordinators().map(Server::endpoint).collect();
    let mut paths = ports::from_hosts(servers, &endpoints).await?;
    let round_trip = paths.iter().filter_map(|path| path.round_trip).max().filter(|_| servers.len() > 1);
    let direct = if tunnel { Vec::new() } else { ports::from_here(&endpoints).await };
    let is_hidden =
        |(server, path): (&Server, &ports::Path)| server.remote.is_proxied() && path.state == State::Blocked;
    let tunnel = tunnel || coordinators().zip(&direct).any(is_hidden);
    if !tunnel {
        paths.extend(direct);
    }
    problems.extend(ports::closed(servers, &paths, false));
    Ok((round_trip, tunnel))
}

/// Moves the first administrator's context from the host to this machine. It is deleted there only once it is stored.
async fn take_context(founder: &Server, store: &Store) -> Result<()> {
    if !store.path.exists() {
        let text = Secret::new(first::read_context(founder).await?);
        let draft = store.path.with_extension("new");
        write_atomic(&draft, text.expose().as_bytes(), PRIVATE)?;
        let loaded = Context::load(&draft);
        std::fs::remove_file(&draft)?;
        let mut context = loaded.with_context(|| format!("{}: its context is unusable", founder.name))?;
        if founder.remote.destination().is_none() {
            // Still valid when a laptop moves to another network.
            context.endpoints.insert(0, format!("127.0.0.1:{COORDINATOR_PORT}"));
            context.endpoints.dedup();
        }
        context.store(&store.path)?;
    }
    first::delete_context(founder).await
}

/// Stores the settings as a spec without services: the mesh's subnet cannot change once a host has joined.
async fn apply_settings(app: &App, client: &Client, view: &PlatformView, settings: &Settings) -> Result<()> {
    if !view.hosts.is_empty() || !view.services.is_empty() || *settings == Settings::default() {
        return Ok(());
    }
    let yaml = format!("muster: 1\nplatform: \"{}\"\n{}", view.platform, settings.yaml());
    let file = SpecFile::unfilled("the platform's settings", yaml);
    let at = super::plan::of_spec(client, &app.console, &file).await?.index;
    let request =
        SpecRequest { caller: client.caller(), yaml: file.filled.clone(), at: at.0, ..Default::default() };
    let reply = client.call(WATCH_RETRY, async |mut control| control.apply(request.clone()).await).await?;
    let plan = super::plan::decode_plan(&app.console, &file, &reply)?;
    ensure!(reply.index != 0 && plan.refusals.is_empty(), super::plan::refused(&app.console, &file, &plan));
    Ok(())
}
