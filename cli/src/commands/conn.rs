//! `muster conn`: how clients connect to a service.

pub mod formats;

use std::collections::BTreeMap;

use anyhow::Result;
use muster_model::connection::{ConnDetails, ConnectionView};
use muster_model::ids::Name;
use muster_model::view::ConnView;
use muster_proto::control::ConnRequest;
use serde::Deserialize;

use crate::app::App;
use crate::args::{ConnArgs, LoginArgs};
use crate::client::{CALL_RETRY, Client, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone};

/// The parts that the table lists first, in this order.
const FIRST_PARTS: [&str; 7] = ["url", "host", "port", "user", "password", "database", "ca"];

#[derive(Deserialize)]
#[serde(untagged)]
enum Reply {
    /// From a coordinator of 0.1.
    Endpoints(Vec<ConnView>),
    Details(ConnDetails),
}

/// The path at which the client keeps the CA certificate.
pub struct CaPath(String);

impl CaPath {
    pub fn of(client: &Client, login: &LoginArgs) -> Result<Self> {
        match &login.ca {
            Some(path) => Ok(Self(path.clone())),
            None => Ok(Self(client.ca_file()?.display().to_string())),
        }
    }

    /// The path as it may stand in a URL.
    pub fn in_url(&self) -> String {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
        let byte = |byte: u8| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
        self.0.bytes().map(byte).collect()
    }

    /// The coordinator knows only the encoded path, but the part `ca` is a file name.
    pub fn decoded_in(&self, mut connection: ConnectionView) -> ConnectionView {
        if let Some(ca) = connection.parts.get_mut("ca") {
            ca.clone_from(&self.0);
        }
        connection
    }
}

pub async fn run(app: &App, args: &ConnArgs) -> Result<Exit> {
    let (client, login, console) = (app.client()?, &args.login, &app.console);
    let (service, ca) = (&login.service, CaPath::of(&client, login)?);
    let request = ConnRequest {
        service: service.to_string(),
        user: login.user.clone().unwrap_or_default(),
        ca: ca.in_url(),
        details: true,
        read: login.read,
    };
    let view = client.call(CALL_RETRY, async |mut control| control.conn(request.clone()).await).await?;
    let selects = login.format.is_some() || args.part.is_some() || login.read || args.published;
    let details = match decode(&view)? {
        Reply::Details(details) => details,
        Reply::Endpoints(_) if selects => return Err(too_old("single-host connections").into()),
        Reply::Endpoints(found) => return endpoints(console, service, found).map(|()| Exit::Ok),
    };
    if !selects {
        endpoints(console, service, details.endpoints.clone())?;
        if let Some(connection) = details.by_name.clone().filter(|_| !console.is_json()) {
            console.say("")?;
            show(console, &ca.decoded_in(connection))?;
            whereabouts(console, service, &details)?;
        }
        return Ok(Exit::Ok);
    }
    let connection = match args.published {
        true => details.published.first().ok_or_else(|| {
            Failure::new(Exit::Error, format!("{service} has no published port"))
                .hint(format!("set `publish` in its spec, or use `muster tunnel {service}`"))
        }),
        false => details
            .by_name
            .as_ref()
            .ok_or_else(|| Failure::new(Exit::Error, format!("{service} has no single-host connection"))),
    };
    let connection = ca.decoded_in(connection?.clone());
    match (&args.part, login.format) {
        (Some(name), _) => console.say(formats::part(&connection, name)?)?,
        (None, Some(format)) => console.say(formats::render(details.kind.as_str(), &connection, format)?)?,
        (None, None) if console.is_json() => console.json(&connection.parts)?,
        (None, None) => return show(console, &connection).map(|()| Exit::Ok),
    }
    if args.part.as_deref().is_none_or(|part| ["url", "read-url", "endpoint"].contains(&part))
        && login.format != Some(crate::args::ConnFormat::Jdbc)
    {
        notes(console, &connection);
    }
    Ok(Exit::Ok)
}

/// The coordinator predates a feature.
pub fn too_old(feature: &str) -> Failure {
    Failure::new(Exit::Error, format!("the coordinator is too old for {feature}"))
        .code("coordinator-too-old")
        .hint("`muster upgrade` lists the coordinators and agents that need an upgrade")
}

/// Writes what the user of the URL must know to standard error.
pub fn notes(console: &Console, connection: &ConnectionView) {
    connection.notes.iter().for_each(|note| console.note(format!("note: {note}")));
}

/// The strings with the addresses of all proxies. In JSON, every key is a role.
fn endpoints(console: &Console, service: &Name, found: Vec<ConnView>) -> Result<()> {
    if console.is_json() {
        let mut by_role: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for one in found {
            by_role.entry(one.role).or_default().push(one.url);
        }
        return console.json(&by_role);
    }
    if found.is_empty() {
        let message = format!("{service} has no connection strings: it has no endpoints, or no members yet");
        return Err(Failure::new(Exit::Error, message)
            .hint(format!("`muster status {service}` shows its members"))
            .into());
    }
    let mut table = Table::new(&["ROLE", "URL"]);
    for one in found {
        table.row(Tone::Plain, [one.role, one.url]);
    }
    console.say(table.render(console.paint))
}

/// Prints all parts as a table, and the notes.
pub fn show(console: &Console, connection: &ConnectionView) -> Result<()> {
    let mut parts: Vec<_> = connection.parts.iter().collect();
    parts.sort_by_key(|(name, _)| FIRST_PARTS.iter().position(|first| first == name).unwrap_or(usize::MAX));
    let mut table = Table::new(&["PART", "VALUE"]);
    for (name, value) in parts {
        table.row(Tone::Plain, [name, value]);
    }
    console.say(table.render(console.paint))?;
    notes(console, connection);
    Ok(())
}

/// Says where the name resolves, and how to connect from elsewhere.
fn whereabouts(console: &Console, service: &Name, details: &ConnDetails) -> Result<()> {
    console.say(format!(
        "\nThe name `{service}` resolves in apps that list it in `uses`. From this machine, run `muster tunnel {service}`."
    ))?;
    if !details.published.is_empty() {
        console.say("Published to the addresses in `publish.allow`:")?;
    }
    let mut urls = details.published.iter().filter_map(|one| one.parts.get("url"));
    urls.try_for_each(|url| console.say(format!("  {url}")))
}
