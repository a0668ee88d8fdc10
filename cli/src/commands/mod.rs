//! Dispatches a command to the module of its group.

mod activity;
mod api;
mod apply;
mod audit;
mod backup;
mod ca;
mod catalog;
mod check;
mod conn;
mod context;
mod coordinator;
mod cp;
mod data;
mod deploy;
mod doctor;
mod drill;
mod entry;
mod events;
mod exec;
mod explain;
mod exposure;
mod host;
mod host_add;
mod host_replace;
mod host_state;
mod image;
mod image_build;
mod import;
mod import_postgres;
mod import_rdb;
mod init;
mod logs;
mod maintenance;
mod man;
mod metrics;
mod net;
mod notify;
mod op;
mod operator;
mod patch;
mod plan;
mod platform;
mod recover;
mod registry;
mod restore;
mod secret;
mod service;
mod snapshot;
mod spec;
mod status;
mod token;
mod top;
mod tunnel;
mod ui;
mod update;
mod upgrade;
mod upgrade_ssh;

use anyhow::Result;
use clap::CommandFactory;

use crate::app::App;
use crate::args::{Cli, Command};
use crate::exit::Exit;

/// Runs a command.
///
/// # Errors
/// The command failed. `exit::of` maps the error to an exit code.
pub async fn run(app: &App, command: Command) -> Result<Exit> {
    match command {
        Command::Init(args) => init::run(app, &args),
        Command::Import(command) => import::run(app, command).await,
        Command::Context(command) => context::run(app, &command),
        Command::Completion { shell } => completion(app, shell),
        Command::Schema => schema(app),
        Command::Version => version(app),
        Command::Man { directory } => man::run(&directory),
        Command::Token { role, life } => token::run(app, role, life).await,
        Command::Host(command) => host::run(app, command).await,
        Command::Net(command) => net::run(app, command).await,
        Command::Entry(command) => entry::run(app, command).await,
        Command::Image(command) => image::run(app, command).await,
        Command::Registry(command) => registry::run(app, command).await,
        Command::Backup(command) => backup::run(app, command).await,
        Command::Snapshot(command) => snapshot::run(app, command).await,
        Command::Coordinator(command) => coordinator::run(app, command).await,
        Command::Upgrade(args) if args.ssh => upgrade_ssh::run(app, &args).await,
        Command::Upgrade(args) => upgrade::run(app, &args.to, args.back).await,
        Command::Update(args) => Box::pin(update::run(app, &args)).await,
        Command::Patch(args) => Box::pin(patch::run(app, &args)).await,
        Command::Doctor(args) => Box::pin(doctor::run(app, &args)).await,
        Command::Platform(command) => platform::run(app, command).await,
        Command::Operator(command) => operator::run(app, command).await,
        Command::Catalog(command) => catalog::run(app, command),
        Command::Check { file, hosts } => check::run(app, &file, hosts.as_deref()),
        Command::Plan { file, scope } => plan::run(app, &file, &scope).await,
        Command::Apply(args) => Box::pin(apply::run(app, &args)).await,
        Command::Deploy(args) => Box::pin(deploy::run(app, &args)).await,
        Command::Spec(command) => spec::run(app, command).await,
        Command::Status { service, watch } => status::run(app, service.as_ref(), watch).await,
        Command::Ui(args) => Box::pin(ui::run(app, &args)).await,
        Command::Notify(command) => notify::run(app, command).await,
        Command::Api(command) => Box::pin(api::run(app, command)).await,
        Command::Ps { service } => status::ps(app, service.as_ref()).await,
        Command::Logs(args) => logs::run(app, &args).await,
        Command::Top(args) => top::run(app, &args).await,
        Command::Exec(args) => exec::run(app, args).await,
        Command::Run(args) => exec::one_off(app, args).await,
        Command::Cp(args) => Box::pin(cp::run(app, args)).await,
        Command::Events(tail) => events::run(app, &tail).await,
        Command::Op(command) => op::run(app, command).await,
        Command::Service(command) => service::run(app, command).await,
        Command::Conn(args) => conn::run(app, &args).await,
        Command::Tunnel(args) => tunnel::run(app, &args).await,
        Command::Metrics { service } => metrics::run(app, service.as_ref()).await,
        Command::Ca { command } => ca::run(app, command).await,
        Command::Secret(command) => secret::run(app, command).await,
        Command::Recover(args) => recover::run(app, &args).await,
        Command::Restore(args) => restore::run(app, &args).await,
        Command::Data(command) => data::run(app, command).await,
        Command::Drill(command) => drill::run(app, command).await,
        Command::Explain { about } => explain::run(app, &about).await,
        Command::Whatif(command) => explain::what_if(app, command).await,
        Command::Audit(args) => audit::run(app, &args).await,
    }
}

fn completion(app: &App, shell: clap_complete::Shell) -> Result<Exit> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "muster", &mut script);
    app.console.raw(&script)?;
    Ok(Exit::Ok)
}

/// Prints the spec's JSON schema. A test of the coordinator generates it, because the CLI does not know the kinds.
fn schema(app: &App) -> Result<Exit> {
    app.console.raw(include_bytes!("../../../docs/spec.schema.json"))?;
    Ok(Exit::Ok)
}

fn version(app: &App) -> Result<Exit> {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("MUSTER_COMMIT"));
    let protocol = muster_proto::PROTOCOL_MAX;
    if app.console.is_json() {
        app.console
            .json(&serde_json::json!({ "version": version, "commit": commit, "protocol": protocol }))?;
    } else {
        app.console.say(format!("muster {version} (protocol {protocol}, commit {commit})"))?;
    }
    Ok(Exit::Ok)
}
