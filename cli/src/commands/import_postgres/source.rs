//! The option `--from`, as fields of a request.

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::view::ConnView;
use muster_proto::control::ConnRequest;
use serde_json::{Value, json};

use crate::client::{CALL_RETRY, Client, decode};
use crate::commands::registry;
use crate::console::Console;
use crate::exit::{Exit, Failure};

/// In a member.
const CA_FILE: &str = "/muster/ca.pem";

pub async fn read(client: &Client, console: &Console, from: &str, target: &Name) -> Result<Value> {
    if has_password(from) {
        let failure = Failure::new(
            Exit::Usage,
            "--from must not contain a password, which other users of this machine could read",
        );
        return Err(failure.hint("pass it in PGPASSWORD or on standard input").into());
    }
    if from.contains("://") || from.contains('=') {
        let password = std::env::var("PGPASSWORD")
            .or_else(|_| registry::password(console, "Password at the source: "))?;
        return Ok(json!({ "source": from, "password": password }));
    }
    let (user, rest) = from.split_once('@').unwrap_or(("", from));
    let (service, database) = rest.split_once('/').unwrap_or((rest, ""));
    if !Name::new(service).is_ok_and(|service| service != *target) {
        let failure = Failure::new(Exit::Usage, "--from names neither a URL nor another service");
        return Err(failure.hint("write postgresql://USER@HOST:PORT/DATABASE, or SERVICE").into());
    }
    let request = ConnRequest {
        service: service.to_owned(),
        user: user.to_owned(),
        ca: CA_FILE.to_owned(),
        ..Default::default()
    };
    let all: Vec<ConnView> =
        decode(&client.call(CALL_RETRY, async |mut control| control.conn(request.clone()).await).await?)?;
    let url = all
        .into_iter()
        .find(|it| it.role == "write")
        .with_context(|| format!("{service} is not a database"))?
        .url;
    Ok(json!({ "source": url, "source_database": database }))
}

fn has_password(from: &str) -> bool {
    let login = from.split_once("://").map_or(from, |(_, rest)| rest).split_once('@');
    login.is_some_and(|(login, _)| login.contains(':')) || from.replace(' ', "").contains("password=")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_found_in_each_syntax() {
        assert!(
            ["postgres://a:b@h/d", "postgresql://h/d?user=a&password=b", "host=h password = b"]
                .into_iter()
                .all(has_password)
        );
        assert!(
            !["postgres://a@h:5432/d", "postgresql://[::1]:5/d", "app@old/shop"]
                .into_iter()
                .any(has_password)
        );
    }
}
