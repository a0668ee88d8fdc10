//! Renews this coordinator's certificate, and keeps its pinned peer keys current.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;
use muster_core::state::command::{Command, CommandKind};
use muster_core::state::{CaFollower, State};
use muster_runtime::clock::next_tick;
use muster_runtime::keys::NodeKey;
use muster_runtime::tasks::OnError;

use crate::data_dir::{DataDir, KnownCoordinator, NodeFile};
use crate::shared::Parts;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The delay after a failure, whose cause, such as a full disk, usually persists.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Timeout of the linearizable read before a renewal.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub fn start(data_dir: &DataDir, node: &NodeFile, parts: &Parts) {
    let (data_dir, parts, mut node) = (data_dir.clone(), parts.clone(), node.clone());
    node.has_log = true;
    let (tasks, stop) = (parts.tasks.clone(), parts.tasks.token());
    tasks.spawn("own certificate", OnError::Log, async move {
        while stop.run_until_cancelled(next_tick(POLL_INTERVAL)).await.is_some() {
            if let Err(error) = follow_group(&data_dir, &mut node, &parts) {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot store the list of coordinators; retrying"
                );
                tokio::time::sleep(RETRY_DELAY).await;
            }
            record_name(&node, &parts).await;
            if let Err(error) = renew(&data_dir, &parts).await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot renew this coordinator's certificate; retrying"
                );
                tokio::time::sleep(RETRY_DELAY).await;
            }
            confirm_ca(&node, &parts).await;
        }
        Ok::<(), Infallible>(())
    });
}

/// Pins and stores the members' keys. A platform that was off until its certificates expired needs them to restart.
fn follow_group(data_dir: &DataDir, node: &mut NodeFile, parts: &Parts) -> Result<()> {
    let members = parts.consensus.status().members;
    // A joining node may have replayed only memberships older than the list in its join reply.
    if !members.iter().any(|member| member.node.id == node.node) {
        return Ok(());
    }
    let known: Vec<KnownCoordinator> = members
        .into_iter()
        .map(|m| KnownCoordinator { node: m.node.id, endpoint: m.node.endpoint, key_digest: m.node.key })
        .collect();
    if known != node.known {
        parts.tls.pins().replace(known.iter().filter_map(|known| known.key_digest.parse().ok()));
        remember(data_dir, node, known)?;
    }
    Ok(())
}

/// Updates `node` only after the file is written, so that the next poll retries a failure.
fn remember(data_dir: &DataDir, node: &mut NodeFile, known: Vec<KnownCoordinator>) -> Result<()> {
    let newer = NodeFile { known, ..node.clone() };
    data_dir.store_node(&newer)?;
    *node = newer;
    Ok(())
}

/// Records this coordinator's name in the state if it is missing there. The Raft membership has no names.
async fn record_name(node: &NodeFile, parts: &Parts) {
    let member = parts.consensus.status().members.iter().any(|member| member.node.id == node.node);
    let known = parts.replica.state().coordinators.get(&node.node) == Some(&node.name);
    if !member || known || parts.consensus.leader().is_none() {
        return;
    }
    let what = CommandKind::NameCoordinator { node: node.node, name: node.name.clone() };
    if let Err(error) = parts.proposer.propose(&Command::internal(what)).await {
        tracing::debug!(%error, "this coordinator's name is not committed yet");
    }
}

/// Records that this coordinator has switched to the new CA. A rotation waits for every coordinator.
async fn confirm_ca(node: &NodeFile, parts: &Parts) {
    let (state, mark) = (parts.replica.state(), parts.authority.ca_mark());
    let Some(credentials) = parts.tls.credentials().filter(|ours| ours.ca() == mark) else { return };
    let key = credentials.certificate().key.as_str();
    let ours = |follower: &CaFollower| is_ours(&state, node, key, follower);
    let Some(follower) = state.ca_waits_for().into_iter().find(ours) else { return };
    if parts.consensus.leader().is_none() {
        return;
    }
    let what = CommandKind::FollowCa { follower, mark };
    if let Err(error) = parts.proposer.propose(&Command::internal(what)).await {
        tracing::debug!(%error, "this coordinator's switch to the new CA is not committed yet");
    }
}

/// Whether `follower` is this node, including an extra ID that a repeated join gave its key and no other node will confirm.
fn is_ours(state: &State, node: &NodeFile, key: &str, follower: &CaFollower) -> bool {
    let CaFollower::Coordinator(number) = follower else { return false };
    let subject = format!("/coordinator/{number}");
    let mut of_key = state.certificates.values().filter(|row| row.key_digest == key);
    *number == node.node || of_key.any(|row| row.subject.ends_with(&subject))
}

async fn renew(data_dir: &DataDir, parts: &Parts) -> Result<()> {
    let Some(credentials) = parts.tls.credentials() else { return Ok(()) };
    let certificate = credentials.certificate();
    let follows = || {
        let rotated = parts.authority.ca_mark();
        rotated.is_empty() || credentials.ca() == rotated
    };
    let due = || !follows() || parts.clock.now_ms() >= certificate.renew_at_ms();
    if !due() || parts.consensus.leader().is_none() {
        return Ok(());
    }
    // A partly replayed log may name CAs that are no longer trusted.
    parts.consensus.linearizable(READ_TIMEOUT).await?;
    if !due() {
        return Ok(());
    }
    // Update trust first: dropping the old CA and accepting the new one must not wait for the renewal.
    parts.tls.trust().replace(&[parts.authority.ca_pem()])?;
    // Every issued certificate stays in the state for a year, so first check that it can be stored.
    data_dir.store_certificate_again()?;
    let key = NodeKey::load(&data_dir.path("node.key"))?;
    let who = certificate.identity.clone();
    let issued = parts.authority.issue(&key.csr(&who.name)?, &who, &who.to_string()).await?;
    data_dir.store_certificate(&issued.pem, &issued.ca_pem)?;
    parts.tls.rotate(data_dir.credentials()?);
    tracing::info!(serial = issued.certificate.serial, "renewed this coordinator's certificate");
    Ok(())
}

#[cfg(test)]
mod tests {
    use muster_model::ids::Name;

    use super::*;

    #[test]
    fn a_failed_write_of_the_member_list_is_retried() {
        let root = std::env::temp_dir().join(format!("muster-renew-{}", std::process::id()));
        let (data_dir, name) = (DataDir::new(&root), Name::new("h1").expect("a name"));
        let mut node = NodeFile {
            node: 1,
            name: name.clone(),
            platform_id: "x".to_owned(),
            platform: name,
            advertise: "10.0.0.1:7400".parse().expect("an address"),
            timings: "lan".to_owned(),
            known: Vec::new(),
            has_log: true,
            incarnation: 1,
        };
        let other =
            KnownCoordinator { node: 8, endpoint: "10.0.0.2:7400".to_owned(), key_digest: "k8".to_owned() };
        let present = vec![other];
        remember(&data_dir, &mut node, present.clone()).expect_err("there is no directory yet");
        assert_ne!(node.known, present);
        std::fs::create_dir_all(data_dir.path("identity")).expect("the directory can be made");
        remember(&data_dir, &mut node, present.clone()).expect("it can be written now");
        assert_eq!(node.known, present);
        assert_eq!(data_dir.node().expect("the file is there").known, present);
        std::fs::remove_dir_all(root).expect("the directory is ours");
    }
}
