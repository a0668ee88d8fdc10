//! `muster tunnel`: a port on loopback that leads to a service, through the leader and an agent.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::connection::TunnelView;
use muster_proto::control::{ConnRequest, TunnelBegin, TunnelInput, View};
use muster_runtime::tunnel::{self, CONNECTIONS_MAX, QUEUE, Socket};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::conn::{self, CaPath, formats};
use crate::app::App;
use crate::args::{ConnFormat, TunnelArgs};
use crate::client::{CALL_RETRY, Client, Control, decode};
use crate::console::Console;
use crate::exit::{self, Exit, Failure};
use crate::images::lookup::is_unknown_call;
use crate::output::clean;

/// The wait after a failed accept, which would otherwise spin when no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

pub async fn run(app: &App, args: &TunnelArgs) -> Result<Exit> {
    let (client, login, console) = (app.client()?, &args.login, &app.console);
    let wanted = args.local_port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)).await.map_err(|error| {
        Failure::new(Exit::Error, format!("cannot listen on 127.0.0.1:{wanted}: {error}"))
            .hint("choose another --local-port, or omit it")
    })?;
    let (local, ca) = (listener.local_addr()?, CaPath::of(&client, login)?);
    let begin = TunnelBegin {
        service: login.service.to_string(),
        port: args.port.unwrap_or(0).into(),
        read: login.read,
        user: login.user.clone().unwrap_or_default(),
        ca: ca.in_url(),
        local_port: local.port().into(),
    };
    let (mut session, view) = open(&client, console, &begin).await?;
    let connection = view.connection.map(|connection| ca.decoded_in(connection));
    console.note(format!(
        "Forwarding {local} to {}:{} through {}. Press Ctrl-C to stop.",
        login.service, view.port, view.through
    ));
    match (&connection, login.format) {
        (_, None) if console.is_json() => {
            let parts = connection.as_ref().map(|connection| &connection.parts);
            console.json_line(
                &json!({ "listen": local, "port": view.port, "through": view.through, "parts": parts }),
            )?;
        }
        (Some(connection), format) => {
            console.say(formats::render(
                view.kind.as_str(),
                connection,
                format.unwrap_or(ConnFormat::Url),
            )?)?;
            conn::notes(console, connection);
        }
        (None, _) => console.say(local.to_string())?,
    }
    // The port stays the same if the app's first one changes.
    let begin = TunnelBegin { port: view.port.into(), ..begin };
    tokio::select! {
        error = accept(&client, console, &begin, &listener, &mut session) => Err(error),
        interrupted = tokio::signal::ctrl_c() => interrupted.map(|()| Exit::Ok).context("cannot wait for Ctrl-C"),
    }
}

/// Hands connections to the session, and opens a new one when it has ended. Returns when that is no longer permitted.
async fn accept(
    client: &Client,
    console: &Console,
    begin: &TunnelBegin,
    listener: &TcpListener,
    session: &mut mpsc::Sender<Socket>,
) -> anyhow::Error {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let place = match Arc::clone(&places).acquire_owned().await {
            Ok(place) => place,
            Err(error) => return error.into(),
        };
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                console.note(format!("warning: cannot accept a connection: {error}"));
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Err(mpsc::error::SendError(socket)) = session.send((socket, place)).await else { continue };
        match open(client, console, begin).await {
            Ok((new, view)) => {
                console.note(format!("Reconnected through {}.", view.through));
                new.send(socket).await.ok();
                *session = new;
            }
            Err(error) if is_final(&error) => return error,
            Err(error) => console.note(format!("warning: cannot reconnect: {}", exit::describe(&error))),
        }
    }
}

/// Whether the service or the permission is gone.
fn is_final(error: &anyhow::Error) -> bool {
    let code = error.downcast_ref::<Status>().map(Status::code);
    matches!(code, Some(Code::NotFound | Code::PermissionDenied | Code::Unauthenticated))
}

/// Opens a stream to an agent. It carries the sockets that are sent to it, and closes the channel when it takes no more.
async fn open(
    client: &Client,
    console: &Console,
    begin: &TunnelBegin,
) -> Result<(mpsc::Sender<Socket>, TunnelView)> {
    let call = async |mut control: Control| {
        let (to, frames) = mpsc::channel(QUEUE);
        let first = tokio_stream::once(TunnelInput { begin: Some(begin.clone()), ..TunnelInput::default() });
        let frames = ReceiverStream::new(frames).map(|frame| TunnelInput { begin: None, frame });
        let mut from = control.tunnel(first.chain(frames)).await?.into_inner();
        let first = from
            .message()
            .await?
            .ok_or_else(|| Status::unavailable("the tunnel ended before it was open"))?;
        Ok(tonic::Response::new((first.opened, from, to)))
    };
    let (opened, from, to) = match client.call(CALL_RETRY, call).await {
        Ok(opened) => opened,
        Err(status) if is_unknown_call(&status) && may_connect(client, begin).await => {
            return Err(conn::too_old("tunnels").into());
        }
        Err(status) => return Err(status.into()),
    };
    let view = decode(&View { json: opened })?;
    let (session, accepted) = mpsc::channel(1);
    let console = console.clone();
    #[expect(clippy::disallowed_methods, reason = "ends with its stream, and reports its own error")]
    tokio::spawn(async move {
        let from = from.map_while(|message| Some(message.ok()?.frame));
        let refused = |why: &str| console.note(format!("warning: {}", clean(why)));
        if let Err(broken) = tunnel::forward(accepted, from, to, refused).await {
            console.note(format!(
                "warning: {broken}; open connections were reset, and the next one reopens the tunnel"
            ));
        }
    });
    Ok((session, view))
}

/// Whether the caller has the role for tunnels. An old coordinator denies unknown calls as it denies a wrong role, but
/// `Conn` needs the same role and has always existed.
async fn may_connect(client: &Client, begin: &TunnelBegin) -> bool {
    let request = ConnRequest { service: begin.service.clone(), ..ConnRequest::default() };
    let reply = client.call(CALL_RETRY, async |mut control| control.conn(request.clone()).await).await;
    reply.map_or_else(|status| status.code() == Code::NotFound, |_| true)
}
