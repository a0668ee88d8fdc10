//! Floating IPs at Hetzner Cloud.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use http::Method;
use muster_core::kinds::gateway::entry::Api;
use serde_json::{Value, json};

use super::Assignment;
use super::api::{Refused, Session, TokenRejected};

const TIMEOUT: Duration = Duration::from_secs(5);
const LAST_PAGE: &str = "/meta/pagination/last_page";
const POLL: Duration = Duration::from_millis(500);
const POLLS_MAX: u32 = 60;

/// Assigns the address to the host's server, unless that has it.
///
/// # Errors
/// The API cannot be reached or refuses, or the project has no such address or server.
pub async fn assign(api: &Api, token: &[u8], wanted: &Assignment) -> Result<()> {
    let session = Session::new(api, token, TIMEOUT)?;
    let (floating, servers) = read_project(&session, wanted).await?;
    let path = format!("/floating_ips/{}", floating["id"]);
    let server = server_of(&servers, wanted)?["id"].as_u64().context("the provider's response is invalid")?;
    if floating["server"] == server {
        return Ok(());
    }
    let (assign, body) = (format!("{path}/actions/assign"), json!({ "server": server }));
    if let Err(error) = act(&session, &assign, &body).await {
        if error.downcast_ref::<Refused>().and_then(|it| it.code.as_deref()) != Some("floating_ip_assigned") {
            return Err(error);
        }
        act(&session, &format!("{path}/actions/unassign"), &json!({})).await?;
        act(&session, &assign, &body).await?;
    }
    ensure!(
        session.call(&path, None).await?["floating_ip"]["server"] == server,
        "the assignment did not take effect"
    );
    Ok(())
}

/// Why each of these assignments would fail. With `must_write`, an update that changes nothing tests the token.
///
/// # Errors
/// The API cannot be reached, or the project has no such address.
pub async fn obstacles(
    api: &Api,
    token: &[u8],
    candidates: &[Assignment],
    must_write: bool,
) -> Result<Vec<Option<String>>> {
    let session = Session::new(api, token, TIMEOUT)?;
    let (floating, servers) = read_project(&session, candidates.first().context("there is no host")?).await?;
    if must_write {
        match session
            .request(Method::PUT, &format!("/floating_ips/{}", floating["id"]), Some(&json!({})))
            .await
        {
            Err(error) if error.is::<TokenRejected>() => {
                return Ok(vec![Some(error.to_string()); candidates.len()]);
            }
            other => drop(other?),
        }
    }
    let check = |candidate| {
        let server = server_of(&servers, candidate)?;
        ensure!(!server["public_net"]["ipv4"].is_null(), "its server has no primary IPv4 address");
        let zones = server["location"]["network_zone"]
            .as_str()
            .zip(floating["home_location"]["network_zone"].as_str());
        ensure!(zones.is_none_or(|(own, data_dir)| own == data_dir), "its server is in another network zone");
        Ok(())
    };
    Ok(candidates.iter().map(|candidate| check(candidate).err().map(|error| error.to_string())).collect())
}

/// The floating IP, and all servers.
async fn read_project(session: &Session<'_>, wanted: &Assignment) -> Result<(Value, Vec<Value>)> {
    let list =
        async |what: &str| session.list::<Value>(&format!("/{what}?per_page=50"), what, LAST_PAGE).await;
    let (addresses, servers) = tokio::try_join!(list("floating_ips"), list("servers"))?;
    let floating = addresses.into_iter().find(|it| it["ip"] == json!(wanted.address));
    Ok((
        floating.with_context(|| format!("the token's project has no floating IP {}", wanted.address))?,
        servers,
    ))
}

/// Starts an action, and waits for it.
async fn act(session: &Session<'_>, path: &str, body: &Value) -> Result<()> {
    let mut reply = session.call(path, Some(body)).await?;
    for _ in 0..POLLS_MAX {
        match reply["action"]["status"].as_str() {
            Some("running") => tokio::time::sleep(POLL).await,
            Some("error") => bail!("the assignment failed: {}", reply["action"]["error"]["message"]),
            _ => break,
        }
        reply = session.call(&format!("/actions/{}", reply["action"]["id"]), None).await?;
    }
    Ok(())
}

fn server_of<'a>(servers: &'a [Value], wanted: &Assignment) -> Result<&'a Value> {
    let has = |server: &Value, address: IpAddr| {
        let mut networks =
            server["private_net"].as_array().into_iter().flatten().chain([&server["public_net"]["ipv4"]]);
        networks.any(|network| network["ip"] == json!(address))
    };
    // Two private networks of a project can have the same range.
    match servers.iter().filter(|server| has(server, wanted.host_address)).collect::<Vec<_>>()[..] {
        [server] => Ok(server),
        _ => bail!(
            "the token's project has no single server with the address {} of host {}; set `entry.addresses`",
            wanted.host_address,
            wanted.host
        ),
    }
}
