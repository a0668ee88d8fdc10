//! `muster api`: the API's definitions, and a proxy for gRPC clients, most of which cannot verify a pinned key.

use std::path::Path;

use anyhow::Result;
use futures::TryStreamExt;
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;

use crate::app::App;
use crate::args::ApiCommand;
use crate::exit::{self, Exit, Failure};
use crate::interrupt::until_interrupted;

const CONNECTIONS_MAX: usize = 32;

pub async fn run(app: &App, command: ApiCommand) -> Result<Exit> {
    match command {
        ApiCommand::Proto => app.console.raw(include_bytes!("../../../proto/proto/control.proto"))?,
        ApiCommand::Schema => app.console.raw(include_bytes!("../../../docs/api.schema.json"))?,
        ApiCommand::Proxy { socket } => proxy(app, &socket).await?,
    }
    Ok(Exit::Ok)
}

async fn proxy(app: &App, socket: &Path) -> Result<()> {
    let client = &app.client()?;
    // A later `chmod` would leave time for another user to connect.
    let mask = umask(Mode::RWXG | Mode::RWXO);
    let listener = UnixListener::bind(socket);
    umask(mask);
    let listener = listener.map_err(|error| {
        Failure::new(Exit::Error, format!("cannot create {}: {error}", socket.display()))
            .hint("name a new file in an existing directory, with a path of at most 100 bytes")
    })?;
    app.console.note(format!("Serving the API on {}. Stop with Ctrl-C.", socket.display()));
    let forward = |mut local: UnixStream| async move {
        match client.raw_connection().await {
            // The gRPC client reports a broken connection.
            Ok(mut remote) => drop(tokio::io::copy_bidirectional(&mut local, &mut remote).await),
            Err(error) => app.console.note(format!("warning: {}", exit::describe(&error))),
        }
        Ok(())
    };
    let ended = until_interrupted(
        UnixListenerStream::new(listener).try_for_each_concurrent(CONNECTIONS_MAX, forward),
    )
    .await;
    std::fs::remove_file(socket).ok();
    Ok(ended.unwrap_or(Ok(()))?)
}
