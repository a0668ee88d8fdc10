//! `muster token`: creates a single-use token, and prints the join command that uses it.

use anyhow::Result;
use muster_model::spec::Span;
use muster_model::time::{Millis, Timestamp};
use muster_proto::control::{CreateTokenRequest, Token};
use serde_json::json;

use crate::age::utc;
use crate::app::App;
use crate::args::TokenRole;
use crate::client::CALL_RETRY;
use crate::exit::{Exit, Failure};

const PROGRAMS: &str = "/usr/local/lib/muster";

pub async fn run(app: &App, role: TokenRole, life: Span) -> Result<Exit> {
    let seconds = u32::try_from(life.0.0 / 1000).ok().filter(|seconds| *seconds > 0);
    let Some(life_seconds) = seconds else {
        return Err(Failure::new(Exit::Usage, format!("a token lifetime of {life} is out of range"))
            .hint("use at least 1s; the default is 15m")
            .into());
    };
    let client = app.client()?;
    let word = match role {
        TokenRole::Host => "host",
        TokenRole::Coordinator => "coordinator",
    };
    let request = CreateTokenRequest { caller: client.caller(), role: word.to_owned(), life_seconds };
    let token =
        client.call(CALL_RETRY, async |mut control| control.create_token(request.clone()).await).await?;
    let command = join_command(role, &token);
    let (own, units) = match role {
        TokenRole::Host => ("its own address for ADDRESS", "muster-mesh muster-agent"),
        TokenRole::Coordinator => (
            "its own address for ADDRESS, its host's name for NAME, and the --timings of `init`, if any",
            "muster-coordinator",
        ),
    };
    let then = format!("systemctl enable --now {units}");
    if app.console.is_json() {
        let expires = Timestamp(token.expires_at_ms);
        let output = json!({ "token": token.token, "expires_at": expires, "command": command, "then": then });
        app.console.json(&output)?;
        return Ok(Exit::Ok);
    }
    let left = Timestamp(token.expires_at_ms).since(Timestamp(client.now_ms()));
    app.console.say(format!("On the new {word}, as root, with {own}:\n\n  {command}\n  {then}\n"))?;
    app.console.note(format!(
        "Valid for one {word} until {} UTC ({}).",
        utc(Timestamp(token.expires_at_ms)),
        Millis(left.0)
    ));
    Ok(Exit::Ok)
}

fn join_command(role: TokenRole, token: &Token) -> String {
    let (program, own) = match role {
        TokenRole::Host => ("muster-agent", "ADDRESS".to_owned()),
        // Coordinators are removed by name. Two with the same name could only be distinguished by node id.
        TokenRole::Coordinator => ("muster-coordinator", format!("ADDRESS:{} --name NAME", port(token))),
    };
    let coordinators: String = token.coordinators.iter().map(|one| format!(" --coordinator {one}")).collect();
    format!("{PROGRAMS}/{program} join{coordinators} --token {} --advertise {own}", token.token)
}

/// The port of the existing coordinators, which is suggested for the new one.
fn port(token: &Token) -> &str {
    token.coordinators.first().and_then(|one| one.rsplit_once(':')).map_or("7400", |(_, port)| port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_names_every_coordinator() {
        let coordinators = vec!["10.0.0.1:7500".to_owned(), "10.0.0.2:7500".to_owned()];
        let token = Token { token: "mt1.h.x.y".to_owned(), expires_at_ms: 0, coordinators };
        assert_eq!(
            join_command(TokenRole::Host, &token),
            "/usr/local/lib/muster/muster-agent join --coordinator 10.0.0.1:7500 --coordinator 10.0.0.2:7500 --token \
             mt1.h.x.y --advertise ADDRESS"
        );
        let coordinator = join_command(TokenRole::Coordinator, &token);
        assert!(coordinator.ends_with("--advertise ADDRESS:7500 --name NAME"), "{coordinator}");
    }
}
