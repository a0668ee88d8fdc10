//! `muster operator`: manages operators. Also revokes the keys of hosts.

use std::path::Path;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::spec::Span;
use muster_model::view::OperatorView;
use muster_proto::control::{IssueOperatorRequest, OperatorsRequest, RevokeRequest};
use muster_runtime::context::Context;
use muster_runtime::keys::NodeKey;
use serde_json::json;

use crate::age::utc;
use crate::app::App;
use crate::args::{OperatorCommand, OperatorRole};
use crate::ask::Risk;
use crate::client::{CALL_RETRY, decode_json};
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone, clean};

pub async fn run(app: &App, command: OperatorCommand) -> Result<Exit> {
    match command {
        OperatorCommand::Ls => list(app).await,
        OperatorCommand::Add { name, role, services, expires, out } => {
            add(app, &name, role, &services, expires, &out).await
        }
        OperatorCommand::Revoke { name, why } => {
            let question = format!(
                "Revoke {name}? All certificates of this operator become invalid within 2 s. This cannot be undone."
            );
            let request = RevokeRequest { operator: name.to_string(), why, ..RevokeRequest::default() };
            revoke(app, &name, &question, request).await
        }
    }
}

async fn list(app: &App) -> Result<Exit> {
    let client = app.client()?;
    let reply =
        client.call(CALL_RETRY, async |mut control| control.operators(OperatorsRequest {}).await).await?;
    let all: Vec<OperatorView> = decode_json(&reply.json)?;
    if app.console.is_json() {
        app.console.json(&all)?;
        return Ok(Exit::Ok);
    }
    let now = client.now_ms();
    let mut table = Table::new(&["NAME", "ROLE", "KEY", "CERTIFICATE (UTC)"]);
    for one in all {
        let (tone, state) = match &one.revoked {
            Some(why) => (Tone::Bad, format!("revoked: {}", clean(why))),
            None if let Some(grant) = &one.grant => {
                let apps = Vec::from_iter(grant.services.iter().map(Name::as_str)).join(", ");
                (
                    if grant.expires.0 <= now { Tone::Bad } else { Tone::Plain },
                    format!("for {apps} until {}", utc(grant.expires)),
                )
            }
            None if one.expires.0 <= now => {
                (Tone::Dim, format!("expired {}; renewed at its next use", utc(one.expires)))
            }
            None => (Tone::Plain, format!("valid until {}", utc(one.expires))),
        };
        table.row(tone, [clean(&one.name), clean(&one.role), clean(&one.key), state]);
    }
    app.console.say(table.render(app.console.paint))?;
    Ok(Exit::Ok)
}

async fn add(
    app: &App,
    name: &Name,
    role: OperatorRole,
    services: &[Name],
    expires: Option<Span>,
    out: &Path,
) -> Result<Exit> {
    // An older coordinator would ignore the limit.
    if !services.is_empty() && !matches!(role, OperatorRole::Deployer) {
        return Err(Failure::new(Exit::Usage, "--services needs --role deployer").into());
    }
    if out.exists() {
        let message = format!("{} already exists", out.display());
        return Err(Failure::new(Exit::Error, message).hint("choose another file with --out").into());
    }
    let client = app.client()?;
    let key = NodeKey::generate().context("cannot generate a key")?;
    let role = match role {
        OperatorRole::Viewer => "viewer",
        OperatorRole::Operator => "operator",
        OperatorRole::Admin => "admin",
        OperatorRole::Deployer => "deployer",
    };
    let request = IssueOperatorRequest {
        caller: client.caller(),
        csr_pem: key.csr(name)?,
        role: role.to_owned(),
        name: name.to_string(),
        services: services.iter().map(ToString::to_string).collect(),
        life_seconds: expires.map_or(0, |span| (span.0.0 / 1000).max(1)),
    };
    let issued =
        client.call(CALL_RETRY, async |mut control| control.issue_operator(request.clone()).await).await?;
    let own = client.context();
    let context =
        Context { ca_pem: issued.ca_pem, certificate_pem: issued.certificate_pem, key_pem: key.pem(), ..own };
    context.store(out).with_context(|| format!("writing {}", out.display()))?;
    if app.console.is_json() {
        app.console.json(&json!({ "name": name, "role": role, "file": out }))?;
    } else {
        let file = out.file_name().map_or(out, Path::new);
        app.console.say(format!(
            "{} holds the private key of {name} (role {role}). Transfer it securely, then delete this copy. To \
             use it: muster context import {}",
            out.display(),
            file.display()
        ))?;
    }
    Ok(Exit::Ok)
}

/// Revokes keys after confirmation, because a revocation is permanent.
pub async fn revoke(app: &App, name: &Name, question: &str, request: RevokeRequest) -> Result<Exit> {
    let risk = Risk::Destructive(name.as_str());
    app.confirm(risk, question)?;
    let client = app.client()?;
    let done = client.call(CALL_RETRY, async |mut control| control.revoke(request.clone()).await).await?;
    if app.console.is_json() {
        app.console.json(&json!({ "revoked": name, "serials": done.serials }))?;
    } else if done.serials.is_empty() {
        app.console.say(format!("{name} was already revoked"))?;
    } else {
        let keys = if done.serials.len() == 1 { "key" } else { "keys" };
        app.console.say(format!("revoked {} {keys} of {name}", done.serials.len()))?;
    }
    Ok(Exit::Ok)
}
