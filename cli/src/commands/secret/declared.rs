//! The secrets of applications and routes: `set`, `get`, `rm`, and the rotation of a generated one.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Read as _};
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::ids::{LogIndex, Name};
use muster_model::spec::{BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, SECRET_LEN_MAX};
use muster_model::view::{Declaration, SECRET_NOT_SET, SecretSource, ServiceView};
use muster_proto::control::{SecretRequest, SetSecretRequest};
use serde_json::json;

use crate::app::App;
use crate::args::SetSecretArgs;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::clean;
use crate::terminal::without_echo;
use crate::wait::{self, Before};

/// Input is read up to this many bytes: the longest value, a line ending, and one more to detect the excess.
const INPUT_MAX: usize = SECRET_LEN_MAX + 3;
/// How long `rotate` waits for the rolling updates.
const ROLLOUT: Duration = Duration::from_secs(600);

pub async fn set(app: &App, args: &SetSecretArgs) -> Result<Exit> {
    let (client, name) = (app.client()?, &args.name);
    if args.generate {
        return rotate(app, &client, name, true).await;
    }
    let value = value_of(read(&app.console, args)?, args.keep_newline)?;
    let changed = store(&client, name, Some(value)).await?.is_some();
    let declaration = declaration(&client, name).await?;
    let users = declaration.as_ref().map_or(&[][..], |it| &it.used_by);
    let undeclared = declaration.as_ref().is_some_and(|it| it.source == SecretSource::Undeclared);
    let text = match (changed, users) {
        (false, _) => format!("Secret {name} already has this value."),
        _ if undeclared
            && [BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, BACKUP_PASSPHRASE].contains(&name.as_str()) =>
        {
            format!("Stored secret {name}. It is used once the spec has a `backup:` section.")
        }
        _ if undeclared => {
            format!(
                "Stored secret {name}. To use it, add `{name}: {{ external: true }}` under `secrets:` in the spec."
            )
        }
        (true, []) => format!("Stored secret {name}."),
        (true, users) => format!("Stored secret {name} for {}. {FOLLOW}", names(users)),
    };
    done(app, &json!({ "name": name, "changed": changed, "used_by": users }), &text)
}

const FOLLOW: &str = "Follow the update with `muster status --watch`.";

pub async fn rotate(app: &App, client: &Client, name: &Name, detach: bool) -> Result<Exit> {
    let declaration = declaration(client, name).await?.filter(|it| it.source == SecretSource::Generated);
    let Some(Declaration { used_by, .. }) = declaration else {
        let message = format!("the spec does not declare secret `{name}` with `generate:`");
        let hint = format!("supply a value with `muster secret set {name}`");
        return Err(Failure::new(Exit::Refused, message).code("secret-not-generated").hint(hint).into());
    };
    let users = if used_by.is_empty() { "no service".to_owned() } else { names(&used_by) };
    let question = format!(
        "Rotate secret {name}, used by {users}? The old value is deleted, so data encrypted with it becomes unreadable."
    );
    app.confirm(Risk::Destructive(name.as_str()), &question)?;
    let before = Before::read(client).await?;
    let index = store(client, name, None).await?.unwrap_or_default();
    let mut text = format!("Rotated secret {name}.");
    if detach && !used_by.is_empty() {
        text = format!("{text} {FOLLOW}");
    } else if !used_by.is_empty() {
        let services: BTreeSet<Name> = used_by.iter().cloned().collect();
        let settled = wait::settled(client, &app.console, &services, &before, index, ROLLOUT).await;
        settled.with_context(|| format!("secret {name} was rotated"))?;
    }
    done(app, &json!({ "name": name, "changed": true, "used_by": used_by }), &text)
}

pub async fn get(app: &App, (first, rest): &(Name, String)) -> Result<Exit> {
    let name = if rest.is_empty() { first.to_string() } else { format!("{first}/{rest}") };
    let request = SecretRequest { caller: None, name: name.clone() };
    let reply = app
        .client()?
        .call(CALL_RETRY, async |mut control| control.read_secret(request.clone()).await)
        .await?;
    if app.console.is_json() {
        app.console.json(&json!({ "name": name, "value": String::from_utf8_lossy(&reply.value) }))?;
    } else {
        let end: &[u8] = if reply.value.ends_with(b"\n") { b"" } else { b"\n" };
        app.console.raw(&[&reply.value, end].concat())?;
    }
    Ok(Exit::Ok)
}

pub async fn remove(app: &App, name: &Name) -> Result<Exit> {
    let client = app.client()?;
    // Otherwise the coordinator refuses, and says why.
    if declaration(&client, name).await?.is_some_and(|it| it.source == SecretSource::Undeclared) {
        app.confirm(
            Risk::Destructive(name.as_str()),
            &format!("Delete secret {name}? Its value cannot be restored."),
        )?;
    }
    let request = SecretRequest { caller: client.caller(), name: name.to_string() };
    client.call(CALL_RETRY, async |mut control| control.remove_secret(request.clone()).await).await?;
    done(app, &json!({ "name": name }), &format!("Deleted secret {name}."))
}

/// Fails if a service waits for a secret that only the operator can supply.
pub fn require_set(services: &[ServiceView]) -> Result<()> {
    let mut lines = Vec::new();
    for service in services {
        let waits = service.health.reasons.iter().filter(|reason| reason.code() == SECRET_NOT_SET);
        lines.extend(waits.map(|reason| format!("{}: {}", service.name, clean(reason.text()))));
    }
    if lines.is_empty() {
        return Ok(());
    }
    let message = format!("the spec is applied, but some services are waiting:\n  {}", lines.join("\n  "));
    let hint = "they continue as soon as the secrets are set; follow them with `muster status --watch`";
    Err(Failure::new(Exit::Paused, message).code(SECRET_NOT_SET).hint(hint).into())
}

/// Stores a value, or has one generated. `None` if the secret already had this value.
pub async fn store(client: &Client, name: &Name, value: Option<Vec<u8>>) -> Result<Option<LogIndex>> {
    let request = SetSecretRequest {
        caller: client.caller(),
        name: name.to_string(),
        generate: value.is_none(),
        value: value.unwrap_or_default().into(),
    };
    let reply =
        client.call(CALL_RETRY, async |mut control| control.set_secret(request.clone()).await).await?;
    Ok((reply.index > 0).then_some(LogIndex(reply.index)))
}

async fn declaration(client: &Client, name: &Name) -> Result<Option<Declaration>> {
    let all = super::fetch(client, None).await?;
    Ok(all.into_iter().filter(|one| one.name == name.as_str()).find_map(|one| one.declared))
}

fn names(services: &[Name]) -> String {
    services.iter().map(Name::as_str).collect::<Vec<_>>().join(", ")
}

fn done(app: &App, result: &serde_json::Value, text: &str) -> Result<Exit> {
    if app.console.is_json() {
        app.console.json(result)?;
    } else {
        app.console.say(text)?;
    }
    Ok(Exit::Ok)
}

fn read(console: &Console, args: &SetSecretArgs) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(path) = &args.from_file {
        let read =
            std::fs::File::open(path).and_then(|file| file.take(INPUT_MAX as u64).read_to_end(&mut bytes));
        read.with_context(|| format!("cannot read {}", path.display()))?;
    } else if std::io::stdin().is_terminal() {
        console
            .raw_note(format!("Value of {} (one line; for more, use --from-file): ", args.name).as_bytes())?;
        bytes = without_echo(|| console.read())??;
    } else {
        while bytes.len() < INPUT_MAX {
            let more = console.read().context("cannot read the value from standard input")?;
            if more.is_empty() {
                break;
            }
            bytes.extend(more);
        }
    }
    Ok(bytes)
}

/// One line of text loses its line ending, which `echo` and editors add. Anything else is kept exactly.
fn value_of(mut bytes: Vec<u8>, keep_newline: bool) -> Result<Vec<u8>, Failure> {
    let line = std::str::from_utf8(&bytes).ok().and_then(|text| text.strip_suffix('\n'));
    if let Some(line) = line.filter(|line| !keep_newline && !line.contains(['\n', '\0'])) {
        bytes.truncate(line.strip_suffix('\r').unwrap_or(line).len());
    }
    if bytes.is_empty() {
        let hint = "pipe the value to this command, pass --from-file, or run it in a terminal";
        return Err(Failure::new(Exit::Usage, "the value is empty").hint(hint));
    }
    if bytes.len() > SECRET_LEN_MAX {
        return Err(Failure::new(
            Exit::Usage,
            format!("the value is longer than {} KiB", SECRET_LEN_MAX / 1024),
        ));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_of_text_loses_its_line_ending() {
        let value = |bytes: &[u8], keep| value_of(bytes.to_vec(), keep).ok();
        for line in [&b"pass "[..], b"pass \n", b"pass \r\n"] {
            assert_eq!(value(line, false).as_deref(), Some(&b"pass "[..]));
        }
        for exact in [&b"one\ntwo\n"[..], b"\xff\xfe\n", b"a\0b\n"] {
            assert_eq!(value(exact, false).as_deref(), Some(exact));
        }
        assert_eq!(value(b"pass\n", true).as_deref(), Some(&b"pass\n"[..]));
        assert_eq!(value(b"\n", false), None);
        assert!(value(&[b'x'; SECRET_LEN_MAX], false).is_some());
        assert_eq!(value(&[b'x'; SECRET_LEN_MAX + 1], false), None);
    }
}
