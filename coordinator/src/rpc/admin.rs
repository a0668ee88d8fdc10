//! `muster-coordinator admin`: lets root on a coordinator issue and revoke operator certificates over a local socket.
//!
//! The socket is in the data directory (mode 0700), so it needs no further authentication.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use muster_core::state::command::{Command, CommandKind};
use muster_model::ids::Name;
use muster_runtime::context::Context;
use muster_runtime::identity::{Identity, Role};
use muster_runtime::keys::NodeKey;
use muster_runtime::tasks::OnError;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};

use crate::cluster::group;
use crate::data_dir::DataDir;
use crate::shared::Parts;

const SOCKET: &str = "admin.sock";
/// The longest request or response, in bytes.
const LINE_MAX: u64 = 64 * 1024;
/// The longest reason for a revocation, in bytes.
const WHY_MAX: usize = 200;
/// The actor's name in the audit log.
const ROOT: &str = "root on a coordinator";
/// Timeout of a request, on both sides of the socket.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AdminRequest {
    Issue { name: Name, role: Role, csr_pem: String },
    Revoke { serial: String, why: String },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AdminResponse {
    Issued {
        platform: Name,
        certificate_pem: String,
        ca_pem: String,
        endpoints: Vec<String>,
        pins: Vec<String>,
    },
    Revoked,
    Refused(String),
}

/// Creates the admin socket. Connections wait until [`serve`] accepts them.
///
/// # Errors
/// The socket cannot be created.
pub fn bind(data_dir: &DataDir) -> Result<UnixListener> {
    let path = data_dir.path(SOCKET);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    UnixListener::bind(&path).with_context(|| format!("listening on {}", path.display()))
}

/// Answers root's requests on the admin socket.
pub fn serve(listener: UnixListener, parts: &Parts) {
    let (parts, stop) = (parts.clone(), parts.tasks.token());
    let tasks = parts.tasks.clone();
    tasks.spawn("admin socket", OnError::Log, async move {
        while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
            let Ok((stream, _)) = accepted else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            if let Err(error) = tokio::time::timeout(TIMEOUT, answer(stream, &parts)).await {
                tracing::warn!(%error, "an admin socket request timed out");
            }
        }
        Ok::<(), Infallible>(())
    });
}

async fn answer(mut stream: UnixStream, parts: &Parts) {
    let mut line = String::new();
    let (reader, _) = stream.split();
    let read = BufReader::new(reader.take(LINE_MAX)).read_line(&mut line).await;
    let answer = match read
        .map_err(anyhow::Error::from)
        .and_then(|_| Ok(serde_json::from_str::<AdminRequest>(&line)?))
    {
        Ok(request) => {
            let done = match request {
                AdminRequest::Issue { name, role, csr_pem } => issue(&name, role, &csr_pem, parts).await,
                AdminRequest::Revoke { serial, why } => revoke(serial, why, parts).await,
            };
            done.unwrap_or_else(|error| AdminResponse::Refused(format!("{error:#}")))
        }
        Err(error) => AdminResponse::Refused(format!("cannot decode the request: {error}")),
    };
    let mut text = serde_json::to_vec(&answer).expect("plain data always has a JSON form");
    text.push(b'\n');
    if let Err(error) = stream.write_all(&text).await {
        tracing::warn!(%error, "cannot respond to an admin socket request");
    }
}

async fn revoke(serial: String, why: String, parts: &Parts) -> Result<AdminResponse> {
    if why.len() > WHY_MAX {
        bail!("the reason has {} bytes, the limit is {WHY_MAX}", why.len());
    }
    parts
        .proposer
        .propose(&Command::from_actor(ROOT, None, CommandKind::RevokeCertificate { serial, why }))
        .await?;
    Ok(AdminResponse::Revoked)
}

async fn issue(name: &Name, role: Role, csr_pem: &str, parts: &Parts) -> Result<AdminResponse> {
    if !matches!(role, Role::Admin | Role::Operator | Role::Viewer) {
        bail!("an operator's role must be admin, operator or viewer");
    }
    let state = parts.replica.state();
    let platform = state.platform.as_ref().context("the platform is not ready")?.name.clone();
    let who = Identity { platform: platform.clone(), role, id: name.clone(), name: name.clone() };
    let issued = parts.authority.issue(csr_pem, &who, ROOT).await?;
    let members = parts.consensus.status().members;
    Ok(AdminResponse::Issued {
        platform,
        certificate_pem: issued.pem,
        ca_pem: issued.ca_pem,
        endpoints: group::endpoints(&parts.consensus),
        pins: members.into_iter().map(|member| member.node.key).collect(),
    })
}

/// The client of `admin issue`: requests a certificate from the running coordinator and writes a context file.
///
/// # Errors
/// No coordinator runs here, it refuses, or the file cannot be written.
pub async fn request_issue(data_dir: &DataDir, name: &Name, role: Role, out: &Path) -> Result<()> {
    let key = NodeKey::generate()?;
    let request = AdminRequest::Issue { name: name.clone(), role, csr_pem: key.csr(name)? };
    let AdminResponse::Issued { platform, certificate_pem, ca_pem, endpoints, pins } =
        send_request(data_dir, &request).await?
    else {
        bail!("unexpected response from the coordinator");
    };
    let pins = pins.iter().filter_map(|pin| pin.parse().ok()).collect();
    let context = Context { platform, endpoints, pins, ca_pem, certificate_pem, key_pem: key.pem() };
    Ok(context.store(out)?)
}

/// Converts the output of `openssl x509 -noout -serial` to the stored form of a serial number.
#[must_use]
pub fn serial_of(printed: &str) -> String {
    let text = printed.trim().to_ascii_lowercase();
    text.strip_prefix("serial=").unwrap_or(&text).to_owned()
}

/// The client of `admin revoke`. Connections that use the certificate are closed within two seconds.
///
/// # Errors
/// No coordinator runs here, or it refuses.
pub async fn request_revoke(data_dir: &DataDir, serial: &str, why: &str) -> Result<()> {
    send_request(data_dir, &AdminRequest::Revoke { serial: serial.to_owned(), why: why.to_owned() })
        .await
        .map(drop)
}

async fn send_request(data_dir: &DataDir, request: &AdminRequest) -> Result<AdminResponse> {
    let path = data_dir.path(SOCKET);
    let mut stream = UnixStream::connect(&path).await.map_err(|error| {
        let path = path.display();
        let context = match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                format!("no coordinator is listening on {path}: start it with `systemctl start muster-coordinator`")
            }
            _ => format!("cannot connect to {path}"),
        };
        anyhow::Error::new(error).context(context)
    })?;
    let mut text = serde_json::to_vec(request)?;
    text.push(b'\n');
    stream.write_all(&text).await?;
    let mut line = String::new();
    let mut reader = BufReader::new(stream.take(LINE_MAX));
    tokio::time::timeout(TIMEOUT, reader.read_line(&mut line))
        .await
        .context("the coordinator did not respond")??;
    match serde_json::from_str(&line).context("cannot decode the coordinator's response")? {
        AdminResponse::Refused(why) => bail!("{why}"),
        answer => Ok(answer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serial_number_is_taken_as_openssl_prints_it() {
        for printed in ["serial=4A0F", "4A0F", "4a0f"] {
            assert_eq!(serial_of(printed), "4a0f");
        }
    }
}
