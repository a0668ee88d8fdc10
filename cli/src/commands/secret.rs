//! `muster secret`: lists secrets and rotates the passwords of services.

pub(super) mod declared;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::{SecretSource, SecretView};
use muster_proto::control::SecretsRequest;
use muster_proto::control::start_operation_request::Parameter;

use super::op;
use crate::age::age;
use crate::app::App;
use crate::args::SecretCommand;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, decode};
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone, clean};

pub async fn run(app: &App, command: SecretCommand) -> Result<Exit> {
    match command {
        SecretCommand::Ls { service } => list(app, service.as_ref()).await,
        SecretCommand::Set(args) => declared::set(app, &args).await,
        SecretCommand::Get { name } => declared::get(app, &name).await,
        SecretCommand::Rm { name } => declared::remove(app, &name).await,
        SecretCommand::Rotate { what: (service, which), wait } => {
            rotate(app, &service, &which, wait.detach).await
        }
    }
}

pub(super) async fn fetch(client: &Client, service: Option<&Name>) -> Result<Vec<SecretView>> {
    let request =
        SecretsRequest { service: service.map(Name::to_string).unwrap_or_default(), declared: true };
    let view = client.call(CALL_RETRY, async |mut control| control.secrets(request.clone()).await).await?;
    decode(&view)
}

async fn list(app: &App, service: Option<&Name>) -> Result<Exit> {
    let client = app.client()?;
    let found = fetch(&client, service).await?;
    if app.console.is_json() {
        app.console.json(&found)?;
        return Ok(Exit::Ok);
    }
    let age = |one: &SecretView| match (one.version, one.changed.0) {
        (0, _) => "not set".to_owned(),
        (_, 0) => "unknown".to_owned(),
        _ => age(Timestamp(client.now_ms()), one.changed),
    };
    let mut passwords = Table::new(&["SECRET", "VERSION", "AGE", "ROTATION"]);
    let mut others = Table::new(&["SECRET", "VERSION", "AGE", "SOURCE", "USED BY"]);
    for one in &found {
        let (name, version) = (clean(&one.name), one.version.to_string());
        let Some(declared) = &one.declared else {
            let rotation = match (one.refused, one.stops) {
                (true, _) => format!("not supported: {}", one.rotation),
                (_, true) => format!("causes downtime: {}", one.rotation),
                _ => one.rotation.clone(),
            };
            passwords.row(Tone::Plain, [name, version, age(one), clean(&rotation)]);
            continue;
        };
        let source = match declared.source {
            SecretSource::Generated => "generated",
            SecretSource::External => "external",
            SecretSource::Undeclared => "not in the spec",
        };
        let users: Vec<&str> = declared.used_by.iter().map(Name::as_str).collect();
        let tone = if one.version == 0 { Tone::Warn } else { Tone::Plain };
        others.row(tone, [name, version, age(one), source.to_owned(), users.join(", ")]);
    }
    let declared = found.iter().filter(|one| one.declared.is_some()).count();
    let tables = [(passwords, declared == 0 || declared < found.len()), (others, declared > 0)];
    let shown = tables.iter().filter(|(_, shown)| *shown).map(|(table, _)| table.render(app.console.paint));
    app.console.say(shown.collect::<Vec<_>>().join("\n"))?;
    Ok(Exit::Ok)
}

async fn rotate(app: &App, service: &Name, which: &str, detach: bool) -> Result<Exit> {
    let client = app.client()?;
    if which.is_empty() && names_declared_secret(service, &fetch(&client, None).await?) {
        return declared::rotate(app, &client, service, detach).await;
    }
    let mut found = fetch(&client, Some(service)).await?;
    found.retain(|one| one.declared.is_none());
    let (risk, question) = question(service, which, &found)?;
    app.confirm(risk, &question)?;
    let request =
        op::request("rotate", service.as_str(), String::new(), Some(Parameter::Secret(which.to_owned())));
    let id = op::start(&client, request).await?;
    op::follow(app, &client, id, detach).await
}

/// A service with passwords takes precedence over a secret of the same name.
fn names_declared_secret(name: &Name, all: &[SecretView]) -> bool {
    all.iter().any(|one| one.declared.is_some() && one.name == name.as_str())
        && all.iter().all(|one| one.service.as_ref() != Some(name))
}

/// The confirmation prompt of a rotation: which secrets change, and how clients are affected.
fn question<'a>(service: &'a Name, which: &str, found: &[SecretView]) -> Result<(Risk<'a>, String), Failure> {
    let named = |one: &&SecretView| {
        let what = one.name.split_once('/').map_or("", |(_, what)| what);
        if which.is_empty() {
            !one.stops && !one.refused
        } else {
            what == which || what == format!("user-{which}")
        }
    };
    // As on the coordinator, a user's password takes precedence over an internal secret of the same name.
    let mut wanted: Vec<&SecretView> = found.iter().filter(named).collect();
    if !which.is_empty() {
        wanted.sort_by_key(|one| !one.name.ends_with(&format!("/user-{which}")));
        wanted.truncate(1);
    }
    let Some(first) = wanted.first() else {
        let message = format!("{service} has no password {which:?} that can be rotated");
        let hint = format!("`muster secret ls {service}` lists its secrets");
        return Err(Failure::new(Exit::Error, message).hint(hint));
    };
    if let Some(refused) = wanted.iter().find(|one| one.refused) {
        return Err(Failure::new(Exit::Refused, format!("{}: {}", refused.name, clean(&refused.rotation))));
    }
    let names: Vec<&str> = wanted.iter().map(|one| one.name.as_str()).collect();
    let mut question = format!("Rotate {}?", names.join(", "));
    let mut said: Vec<&str> = wanted.iter().map(|one| one.rotation.as_str()).collect();
    said.dedup();
    for sentence in said {
        question.push_str(&format!(" {}.", clean(sentence)));
    }
    let risk = if first.stops { Risk::Destructive(service.as_str()) } else { Risk::Disruptive };
    Ok((risk, question))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(name: &str, stops: bool, refused: bool) -> SecretView {
        SecretView {
            name: name.to_owned(),
            service: Name::new("s3").ok(),
            declared: None,
            version: 1,
            changed: Timestamp(1),
            stops,
            refused,
            rotation: format!("about {name}"),
        }
    }

    #[test]
    fn a_rotation_with_downtime_needs_typed_confirmation() {
        let service = Name::new("s3").unwrap();
        let all = [
            secret("s3/root", true, false),
            secret("s3/user-app", false, false),
            secret("s3/old", false, true),
        ];
        let asked = |which: &str| question(&service, which, &all);
        let (risk, text) = asked("root").unwrap();
        assert_eq!((risk, text.as_str()), (Risk::Destructive("s3"), "Rotate s3/root? about s3/root."));
        let (risk, text) = asked("").unwrap();
        assert_eq!((risk, text.as_str()), (Risk::Disruptive, "Rotate s3/user-app? about s3/user-app."));
        assert!(asked("app").unwrap().1.contains("user-app"));
        assert!(asked("old").is_err());
        assert!(asked("nobody").is_err());
    }
}
