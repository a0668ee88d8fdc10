//! Checks that this node is still a member, and the only process with its identity.
//! Raft does not notify a removed member, so the node polls its peers. A leader also checks that they can reach it.

mod pause;
mod unreached;

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use muster_consensus::Consensus;
use muster_proto::identity::identity_client::IdentityClient;
use muster_proto::identity::{HelloReply, HelloRequest};
use muster_proto::{PROTOCOL_MAX, PROTOCOL_MIN};
use muster_runtime::dial::connect_to;
use muster_runtime::keys::KeyDigest;
use muster_runtime::rpc;
use muster_runtime::tls::Tls;
use tonic::Code;

use crate::cluster::group;
use crate::lifecycle::data_dir::{DataDir, NodeFile};
use crate::lifecycle::run::Parts;
use crate::rpc::identity::{PROGRAM, UNKNOWN_KEY, UNREACHED};
use pause::Pause;
use unreached::Unreached;

/// Between two looks.
const LOOK: Duration = Duration::from_secs(2);
/// Longest wait for one coordinator.
pub const WAIT: Duration = Duration::from_millis(1_200);
/// Longest wait for another leader.
const HANDOVER: Duration = Duration::from_secs(6);

/// What a coordinator answered.
#[derive(Debug)]
pub enum Answered {
    /// It greets.
    Hello(Box<HelloReply>),
    /// It says that our certificate was revoked.
    Revoked,
    /// Nothing, or nothing that counts.
    Nothing,
}

/// Asks the coordinator with this key.
pub async fn hello(endpoint: &str, key: &str, tls: &Tls) -> Answered {
    greet(endpoint, key, tls, Vec::new(), WAIT).await
}

/// The same with questions, as features.
pub async fn greet(endpoint: &str, key: &str, tls: &Tls, features: Vec<String>, wait: Duration) -> Answered {
    let (Ok(key), Ok(config)) = (key.parse::<KeyDigest>(), tls.client_config()) else {
        return Answered::Nothing;
    };
    let request = HelloRequest {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        features,
        program: PROGRAM.to_owned(),
    };
    let ask = async {
        let channel = connect_to(endpoint, &key, config).await.ok()?;
        Some(rpc::within(wait, IdentityClient::new(channel).hello(request)).await)
    };
    match tokio::time::timeout(wait, ask).await {
        Ok(Some(Ok(reply))) => Answered::Hello(Box::new(reply.into_inner())),
        Ok(Some(Err(status))) if status.code() == Code::PermissionDenied => {
            if status.message().contains("was revoked") { Answered::Revoked } else { Answered::Nothing }
        }
        _ => Answered::Nothing,
    }
}

/// Before anything is served: nobody answers at our address with our key, unless the directory is used twice.
///
/// # Errors
/// Somebody does.
pub async fn refuse_double(home: &DataDir, node: &NodeFile, tls: &Tls) -> Result<()> {
    let key = home.key()?.digest().to_string();
    if let Answered::Hello(_) = hello(&node.advertise.to_string(), &key, tls).await {
        bail!(double(home, node));
    }
    Ok(())
}

fn double(home: &DataDir, node: &NodeFile) -> String {
    format!(
        "another process answers at {} as coordinator {} ({}), with the key of {}: this directory is in use on two \
         machines. A copy of it must not run, it could vote twice. Stop the copy and delete its directory; a further \
         coordinator joins with `muster-coordinator join` in an empty one",
        node.advertise,
        node.name,
        node.node,
        home.path("").display()
    )
}

/// Said in the log when the address that others use is none of this machine's. Behind a translation that is right.
pub fn warn_of_foreign_address(node: &NodeFile) {
    if UdpSocket::bind((node.advertise.ip(), 0)).is_err() {
        tracing::warn!(
            address = %node.advertise,
            "others reach this coordinator at an address that this machine does not have: if the host got a new address, \
             remove this coordinator and join a new one (docs/guides/coordinators.md)"
        );
    }
}

/// How this process ceases to be a coordinator.
#[derive(Debug)]
pub enum Lost {
    /// It was taken out, or its certificate was revoked.
    Removed(String),
    /// It must not go on as it is.
    Unfit(String),
}

/// Resolves when this process must stop being a coordinator.
pub async fn lost(home: &DataDir, node: &NodeFile, parts: &Parts) -> Lost {
    let (mut turn, mut unreached, mut pause) = (0, Unreached::default(), Pause::default());
    loop {
        match look(home, node, parts, turn, &mut unreached, &mut pause).await {
            Ok(Some(lost)) => return lost,
            Ok(None) => {}
            Err(error) => tracing::warn!(error = format!("{error:#}"), "not known whether this still is one"),
        }
        turn += 1;
        tokio::time::sleep(LOOK).await;
    }
}

async fn look(
    home: &DataDir,
    node: &NodeFile,
    parts: &Parts,
    turn: usize,
    unreached: &mut Unreached,
    pause: &mut Pause,
) -> Result<Option<Lost>> {
    let members = parts.consensus.status().members;
    let own = members.iter().find(|member| member.node.id == node.node);
    if let Some(own) = own.filter(|own| own.node.endpoint != node.advertise.to_string()) {
        return Ok(Some(Lost::Unfit(format!(
            "{} says that this coordinator is at {}, but the others know it at {}: an address is not changed by hand. \
             Remove it and join a new one: docs/guides/coordinators.md",
            home.path("identity/node.json").display(),
            node.advertise,
            own.node.endpoint
        ))));
    }
    let key = home.key()?.digest().to_string();
    if let Answered::Hello(reply) = hello(&node.advertise.to_string(), &key, &parts.tls).await
        && reply.run != parts.run
    {
        return Ok(Some(Lost::Unfit(double(home, node))));
    }
    let others = others(node, &parts.consensus);
    let Some((endpoint, key)) = others.get(turn % others.len().max(1)) else { return Ok(None) };
    let answer = if parts.consensus.status().am_leader {
        ask_the_way(node, endpoint, key, parts, unreached).await
    } else {
        unreached.forget();
        hello(endpoint, key, &parts.tls).await
    };
    let Answered::Revoked = answer else { return Ok(None) };
    if !never_heard(home, endpoint, key, parts).await? {
        return Ok(Some(Lost::Removed(format!(
            "coordinator {} ({}) was removed from platform {}, says the one at {endpoint}. It stops and does not start \
             again under this identity; to let this host be one again: move {} away, then `muster-coordinator join`",
            node.name,
            node.node,
            node.platform,
            home.path("").display()
        ))));
    }
    give_way(endpoint, key, parts, pause).await;
    Ok(None)
}

/// Greets another coordinator as a leader, which also asks whether that one can connect to it, and makes way
/// if too many cannot: agents and operators look for the leader at the same address.
async fn ask_the_way(
    node: &NodeFile,
    endpoint: &str,
    key: &str,
    parts: &Parts,
    unreached: &mut Unreached,
) -> Answered {
    // The other one tries for as long as `WAIT`.
    let answer = greet(endpoint, key, &parts.tls, vec![UNREACHED.to_owned()], WAIT * 2).await;
    if let Answered::Hello(reply) = &answer
        && unreached.hear(key, !reply.features.iter().any(|feature| feature == UNREACHED))
    {
        tracing::warn!(
            address = %node.advertise,
            endpoint,
            "this coordinator leads, and the one at this endpoint cannot connect to it at its address: if \
             the host got a new one, remove this coordinator and join a new one \
             (docs/guides/coordinators.md); else look for a firewall"
        );
    }
    if let Some(next) = unreached.make_way(&parts.consensus.status(), parts.clock.monotonic()) {
        tracing::warn!(next, "another coordinator is to lead, since this one is not reached at its address");
        // The next leader cannot connect to this one either, so it may not be heard of here.
        if let Err(error) = parts.consensus.transfer_leader(Some(next), HANDOVER).await {
            tracing::info!(
                %error,
                "who leads next is not known here: expected while others cannot connect to this coordinator"
            );
        }
    }
    answer
}

/// A member that does not know our key cannot follow us, and would never learn it while we lead.
async fn give_way(endpoint: &str, key: &str, parts: &Parts, pause: &mut Pause) {
    let elder = group::elder(&parts.consensus.status(), key);
    let Some(elder) = elder.filter(|_| pause.is_over(parts.clock.monotonic())) else { return };
    match parts.consensus.transfer_leader(Some(elder), HANDOVER).await {
        Ok(leader) => {
            tracing::info!(
                leader,
                endpoint,
                "another one leads now: the coordinator at this endpoint does not know this one yet"
            );
        }
        Err(error) => {
            tracing::warn!(%error, endpoint, "the coordinator at this endpoint does not know this one, and none that it knows leads");
        }
    }
}

/// While the CA is rotated, a coordinator refuses keys that it does not know, and one that is behind does not know the newest.
/// The others' word against it would not do: those that a recovery left behind greet each other, too.
async fn never_heard(home: &DataDir, endpoint: &str, key: &str, parts: &Parts) -> Result<bool> {
    let (trust, pins) = (Arc::clone(parts.tls.trust()), Arc::clone(parts.tls.pins()));
    let nobody = Tls::new(None, trust, pins, Arc::clone(&parts.clock));
    let asked = format!("{UNKNOWN_KEY}{}", home.key()?.digest());
    let answer = greet(endpoint, key, &nobody, vec![asked.clone()], WAIT).await;
    Ok(match answer {
        Answered::Hello(reply) => reply.features.contains(&asked),
        // Asked again soon.
        Answered::Revoked | Answered::Nothing => true,
    })
}

/// Those of the group, and those that were known at the last start: one that was away for long knows only the latter.
fn others(node: &NodeFile, consensus: &Consensus) -> Vec<(String, String)> {
    let present = consensus.status().members.into_iter().map(|m| (m.node.id, m.node.endpoint, m.node.key));
    let before = node.known.iter().map(|k| (k.node, k.endpoint.clone(), k.key_digest.clone()));
    let mut all: Vec<_> = present.chain(before).filter(|(id, ..)| *id != node.node).collect();
    all.sort();
    all.dedup();
    all.into_iter().map(|(_, endpoint, key)| (endpoint, key)).collect()
}
