//! `muster registry`: the credentials with which hosts pull private images.

use std::io::IsTerminal as _;

use anyhow::{Context as _, Result};
use muster_model::image::query::RegistryView;
use muster_model::image::reference::{canonical_registry, is_registry_host};
use muster_proto::control::{RegistriesRequest, RegistryLoginRequest, RegistryLogoutRequest};

use crate::age::utc;
use crate::app::App;
use crate::args::RegistryCommand;
use crate::client::{CALL_RETRY, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone};
use crate::terminal::without_echo;

/// Standard input is read up to this many bytes; the coordinator states the exact limit.
const INPUT_MAX: usize = 64 * 1024;

pub async fn run(app: &App, command: RegistryCommand) -> Result<Exit> {
    match command {
        RegistryCommand::Login { registry, username, .. } => {
            let (registry, client) = (host_of(&registry)?, app.client()?);
            let password = password(&app.console, "Password or token: ")?;
            let request = RegistryLoginRequest { caller: client.caller(), registry, username, password };
            client
                .call(CALL_RETRY, async |mut control| control.registry_login(request.clone()).await)
                .await?;
            done(app, &request.registry, "Stored the login for")
        }
        RegistryCommand::Logout { registry } => {
            let (registry, client) = (host_of(&registry)?, app.client()?);
            let request = RegistryLogoutRequest { caller: client.caller(), registry };
            client
                .call(CALL_RETRY, async |mut control| control.registry_logout(request.clone()).await)
                .await?;
            done(app, &request.registry, "Deleted the login for")
        }
        RegistryCommand::Ls => list(app).await,
    }
}

fn done(app: &App, registry: &str, what: &str) -> Result<Exit> {
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "registry": registry }))?;
    } else {
        app.console.say(format!("{what} {registry}."))?;
    }
    Ok(Exit::Ok)
}

/// The host name in what `docker login` accepts: a URL, or a name with a path.
fn host_of(text: &str) -> Result<String> {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let host = rest.split('/').next().unwrap_or(rest).to_ascii_lowercase();
    if !is_registry_host(&host) {
        let hint = "use its host name, such as registry.example:5000 or docker.io";
        return Err(Failure::new(Exit::Usage, format!("`{text}` is not a valid registry")).hint(hint).into());
    }
    Ok(canonical_registry(&host).to_owned())
}

/// Reads a password at a prompt, or from standard input.
pub(super) fn password(console: &Console, prompt: &str) -> Result<String> {
    let mut bytes = Vec::new();
    if std::io::stdin().is_terminal() {
        console.raw_note(prompt.as_bytes())?;
        bytes = without_echo(|| console.read())??;
    } else {
        while bytes.len() < INPUT_MAX {
            let more = console.read().context("cannot read the password from standard input")?;
            if more.is_empty() {
                break;
            }
            bytes.extend(more);
        }
    }
    let text = String::from_utf8(bytes).ok().context("the password is not UTF-8 text")?;
    let text = text.trim_end_matches(['\r', '\n']);
    if text.is_empty() {
        let hint = "pipe the password or token to this command, or run it in a terminal";
        return Err(Failure::new(Exit::Usage, "the password is empty").hint(hint).into());
    }
    Ok(text.to_owned())
}

async fn list(app: &App) -> Result<Exit> {
    let reply = app
        .client()?
        .call(CALL_RETRY, async |mut control| control.registries(RegistriesRequest {}).await)
        .await?;
    let logins: Vec<RegistryView> = decode(&reply)?;
    if app.console.is_json() {
        app.console.json(&logins)?;
        return Ok(Exit::Ok);
    }
    let mut table = Table::new(&["REGISTRY", "USERNAME", "STORED (UTC)"]);
    for login in &logins {
        table.row(Tone::Plain, [login.registry.as_str(), &login.username, &utc(login.changed)]);
    }
    app.console.raw(table.render(app.console.paint).as_bytes())?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_is_accepted_as_docker_login_accepts_it() {
        assert_eq!(host_of("https://index.docker.io/v1/").unwrap(), "docker.io");
        assert_eq!(host_of("Registry.Example:5000/team").unwrap(), "registry.example:5000");
        assert_eq!(crate::exit::of(&host_of("my registry").unwrap_err()), Exit::Usage);
    }
}
