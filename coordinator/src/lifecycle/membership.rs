//! Checks that this node is still a member, and the only process with its identity.
//! Raft does not notify a removed member, so the node polls its peers. A leader also checks that they can reach it.

mod pause;
mod unreached;

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use muster_consensus::Consensus;
use muster_runtime::tls::Tls;

use crate::cluster::checks::Checks;
use crate::cluster::group;
use crate::cluster::hello::{HelloOutcome, WAIT, check, hello};
use crate::data_dir::{DataDir, NodeFile};
use crate::shared::Parts;
use pause::Pause;
use unreached::Unreached;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(6);

/// Checks at startup that no other process runs from a copy of this data directory.
///
/// # Errors
/// A process with this node's key responds at the advertised address.
pub async fn refuse_duplicate(data_dir: &DataDir, node: &NodeFile, tls: &Tls) -> Result<()> {
    let key = data_dir.key()?.digest().to_string();
    if let HelloOutcome::Hello(..) = hello(&node.advertise.to_string(), &key, tls).await {
        bail!(duplicate_message(data_dir, node));
    }
    Ok(())
}

fn duplicate_message(data_dir: &DataDir, node: &NodeFile) -> String {
    format!(
        "another process responds at {} as coordinator {} ({}) with the key from {}: this directory is in \
         use on two machines. A copy must not run, because it could vote twice. Stop the copy and delete \
         its directory; to add a coordinator, run `muster-coordinator join` with an empty directory",
        node.advertise,
        node.name,
        node.node,
        data_dir.path("").display()
    )
}

/// Warns if the advertised address is not local. This is not an error, because it is normal behind NAT.
pub fn warn_of_foreign_address(node: &NodeFile) {
    if UdpSocket::bind((node.advertise.ip(), 0)).is_err() {
        tracing::warn!(
            address = %node.advertise,
            "this coordinator's advertised address is not an address of this machine: if the host's \
             address changed, remove this coordinator and join a new one (docs/guides/coordinators.md)"
        );
    }
}

/// Why this process must stop acting as a coordinator.
#[derive(Debug)]
pub enum StopReason {
    /// It was removed, or its certificate was revoked.
    Removed(String),
    /// Its address differs from the membership, or another process has its identity.
    Misconfigured(String),
}

/// Resolves when this process must stop being a coordinator.
pub async fn lost(data_dir: &DataDir, node: &NodeFile, parts: &Parts) -> StopReason {
    let (mut turn, mut unreached, mut pause) = (0, Unreached::default(), Pause::default());
    loop {
        match check_membership(data_dir, node, parts, turn, &mut unreached, &mut pause).await {
            Ok(Some(lost)) => return lost,
            Ok(None) => {}
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "cannot check whether this coordinator is still a member"
            ),
        }
        turn += 1;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check_membership(
    data_dir: &DataDir,
    node: &NodeFile,
    parts: &Parts,
    turn: usize,
    unreached: &mut Unreached,
    pause: &mut Pause,
) -> Result<Option<StopReason>> {
    let members = parts.consensus.status().members;
    let own = members.iter().find(|member| member.node.id == node.node);
    if let Some(own) = own.filter(|own| own.node.endpoint != node.advertise.to_string()) {
        return Ok(Some(StopReason::Misconfigured(format!(
            "{} gives this coordinator's address as {}, but the other coordinators know it as {}: the \
             address cannot be edited. Remove this coordinator and join a new one: \
             docs/guides/coordinators.md",
            data_dir.path("identity/node.json").display(),
            node.advertise,
            own.node.endpoint
        ))));
    }
    let key = data_dir.key()?.digest().to_string();
    if let HelloOutcome::Hello(reply, _) = hello(&node.advertise.to_string(), &key, &parts.tls).await
        && reply.run != parts.run
    {
        return Ok(Some(StopReason::Misconfigured(duplicate_message(data_dir, node))));
    }
    let others = others(node, &parts.consensus);
    let Some((endpoint, key)) = others.get(turn % others.len().max(1)) else { return Ok(None) };
    let answer = if parts.consensus.status().am_leader {
        check_reachability(node, endpoint, key, parts, unreached).await
    } else {
        unreached.forget();
        hello(endpoint, key, &parts.tls).await
    };
    let HelloOutcome::Revoked = answer else { return Ok(None) };
    if !is_unknown_to_peer(data_dir, endpoint, key, parts).await? {
        return Ok(Some(StopReason::Removed(format!(
            "coordinator {} ({}) was removed from platform {}, according to the coordinator at {endpoint}. \
             It is stopping and will not start again with this identity; to rejoin, move {} away and run \
             `muster-coordinator join`",
            node.name,
            node.node,
            node.platform,
            data_dir.path("").display()
        ))));
    }
    transfer_to_older_voter(endpoint, key, parts, pause).await;
    Ok(None)
}

/// Sends a leader's `Hello`, which has the peer connect back. Transfers leadership if a majority cannot, because agents and
/// operators use the same address.
async fn check_reachability(
    node: &NodeFile,
    endpoint: &str,
    key: &str,
    parts: &Parts,
    unreached: &mut Unreached,
) -> HelloOutcome {
    // The peer's connection attempt takes up to `WAIT`.
    let checks = Checks { reachability: true, ..Checks::default() };
    let answer = check(endpoint, key, &parts.tls, &checks, WAIT * 2).await;
    if let HelloOutcome::Hello(_, findings) = &answer
        && unreached.record(key, !findings.caller_unreachable)
    {
        tracing::warn!(
            address = %node.advertise,
            endpoint,
            "the coordinator at this endpoint cannot connect to this leader's advertised address: if the \
             host's address changed, remove this coordinator and join a new one \
             (docs/guides/coordinators.md); otherwise check the firewall"
        );
    }
    if let Some(next) = unreached.transfer_target(&parts.consensus.status(), parts.clock.monotonic()) {
        tracing::warn!(
            next,
            "transferring leadership: this coordinator is unreachable at its advertised address"
        );
        // The new leader cannot connect to this node either, so a successful transfer may go unconfirmed.
        if let Err(error) = parts.consensus.transfer_leader(Some(next), TRANSFER_TIMEOUT).await {
            tracing::info!(
                %error,
                "the new leader is unknown here, which is expected while other coordinators cannot connect \
                 to this one"
            );
        }
    }
    answer
}

/// Transfers leadership because a member does not know this node's key, and cannot learn it while it rejects the leader.
async fn transfer_to_older_voter(endpoint: &str, key: &str, parts: &Parts, pause: &mut Pause) {
    let older_voter = group::older_voter(&parts.consensus.status(), key);
    let Some(older_voter) = older_voter.filter(|_| pause.is_over(parts.clock.monotonic())) else { return };
    match parts.consensus.transfer_leader(Some(older_voter), TRANSFER_TIMEOUT).await {
        Ok(leader) => {
            tracing::info!(
                leader,
                endpoint,
                "leadership transferred: the coordinator at this endpoint does not know this coordinator's \
                 key yet"
            );
        }
        Err(error) => {
            tracing::warn!(%error, endpoint, "the coordinator at this endpoint does not know this coordinator's key, and the leadership \
                 transfer failed");
        }
    }
}

/// Whether a peer rejects this node's key as unknown rather than revoked. During a CA rotation unknown keys are rejected,
/// and a lagging peer lacks the newest. Acceptance by other peers proves nothing: coordinators that a recovery excluded
/// still accept each other.
async fn is_unknown_to_peer(data_dir: &DataDir, endpoint: &str, key: &str, parts: &Parts) -> Result<bool> {
    let (trust, pins) = (Arc::clone(parts.tls.trust()), Arc::clone(parts.tls.pins()));
    let nobody = Tls::new(None, trust, pins, Arc::clone(&parts.clock));
    let checks = Checks { key_digest: Some(data_dir.key()?.digest().to_string()), ..Checks::default() };
    Ok(match check(endpoint, key, &nobody, &checks, WAIT).await {
        HelloOutcome::Hello(_, findings) => findings.key_unknown,
        // Inconclusive; the next poll tries again.
        HelloOutcome::Revoked | HelloOutcome::Nothing => true,
    })
}

/// The addresses and keys of the peers in the Raft membership and in the node file, since either can be out of date.
fn others(node: &NodeFile, consensus: &Consensus) -> Vec<(String, String)> {
    let present = consensus.status().members.into_iter().map(|m| (m.node.id, m.node.endpoint, m.node.key));
    let before = node.known.iter().map(|k| (k.node, k.endpoint.clone(), k.key_digest.clone()));
    let mut all: Vec<_> = present.chain(before).filter(|(id, ..)| *id != node.node).collect();
    all.sort();
    all.dedup();
    all.into_iter().map(|(_, endpoint, key)| (endpoint, key)).collect()
}
