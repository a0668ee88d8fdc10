//! `muster ui`: serves the web console on the loopback address.

mod backend;

use std::io::Write;
use std::net::Ipv4Addr;
use std::process::Stdio;

use anyhow::{Context, Result};
use muster_runtime::identity::Role;
use muster_ui::{Server, Session};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::app::App;
use crate::args::UiArgs;
use crate::drills;
use crate::exit::{Exit, Failure};
use crate::interrupt::until_interrupted;

pub async fn run(app: &App, args: &UiArgs) -> Result<Exit> {
    let client = app.client()?;
    let operator = client.operator().context("the context has no certificate")?;
    if operator.role == Role::Deployer {
        let failure = Failure::new(Exit::Refused, "a deployer's key cannot use the console");
        return Err(failure.hint("use the context of a viewer, an operator or an admin").into());
    }
    let session = Session {
        platform: operator.platform.clone(),
        operator: format!("{} ({})", operator.name, operator.role),
        may_operate: matches!(operator.role, Role::Operator | Role::Admin),
        may_audit: operator.role == Role::Admin,
        context: app.globals.context.clone(),
        drills: drills::ALL.iter().map(|drill| (drill.name, drill.summary)).collect(),
    };
    let port = args.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
        Failure::new(Exit::Error, format!("cannot listen on port {port}: {error}"))
            .hint("choose another with --port, or omit it")
    })?;
    let server = Server::new(listener, session)?;
    let mut links = server.links();
    let mut launcher =
        if args.no_browser || !app.console.is_interactive() { None } else { open_browser(&links.borrow()) };
    let announce = async {
        let mut label =
            format!("Serving the console of {} until Ctrl-C. This link works once:", operator.platform);
        loop {
            let url = links.borrow_and_update().clone();
            match app.console.is_json() {
                true => app.console.json_line(&json!({ "url": url })).ok(),
                false => app.console.say(format!("{label}\n  {url}")).ok(),
            };
            links.changed().await?;
            drop(launcher.take());
            "A browser signed in. For another one:".clone_into(&mut label);
        }
    };
    let backend = backend::Coordinators { client, console: app.console.clone() };
    tokio::select! {
        ended = until_interrupted(Box::pin(server.run(&backend))) => Ok(ended.transpose().map(|_| Exit::Ok)?),
        error = announce => error,
    }
}

/// Opens a private file that redirects to the link, because other users can read the arguments of a process.
fn open_browser(url: &str) -> Option<NamedTempFile> {
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let opener = if cfg!(target_os = "macos") { "open" } else { has_display.then_some("xdg-open")? };
    // A browser that is installed as a snap can read neither /tmp nor hidden directories.
    let mut file = tempfile::Builder::new()
        .prefix("muster-ui-")
        .suffix(".html")
        .tempfile_in(std::env::home_dir()?)
        .ok()?;
    write!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={url}">"#).ok()?;
    let mut command = Command::new(opener);
    // In its own process group, a browser that this starts survives Ctrl-C.
    command
        .arg(file.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .ok()?;
    Some(file)
}
