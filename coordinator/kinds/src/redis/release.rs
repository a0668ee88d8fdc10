//! Starts a failover as soon as a primary's process exits, without waiting for the cluster's node timeout.

use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, ReleaseSpec, RespCall, RespKeep};

use super::cluster::shard_of;
use super::render::{admin, call, cluster_info};
use super::settings::Settings;
use crate::kind::{RenderContext, parts};

/// The longest that the replica's link may have been down, in seconds. Writes accepted since then are only on the
/// primary's disk.
const LINK_DOWN_MAX: u64 = 1;

/// The fields of `INFO` that describe a replica's link.
pub fn link() -> RespCall {
    let fields = [
        "role",
        "loading",
        "master_host",
        "master_link_status",
        "master_link_down_since_seconds",
        "master_sync_in_progress",
    ];
    RespCall { keep: RespKeep::Fields(fields.map(str::to_owned).to_vec()), ..call("info", "INFO") }
}

/// Holds if the answer to [`link`] shows that it went down within so many seconds.
pub fn down_for_at_most(seconds: u64) -> Predicate {
    let down_for = |seconds: u64| parts::equals("/info/master_link_down_since_seconds", &seconds.to_string());
    Predicate::Any((0..=seconds).map(down_for).collect())
}

/// The action that makes the shard's first other member start an election without waiting for failure detection. The
/// primaries vote as usual. `None` if the shard has one member.
///
/// The guard holds if that member replicates from this one, has applied all it received, and has just lost the link.
/// Only one member is asked, because two would split the vote. Any other replica needs a regular election.
pub fn release(context: &RenderContext<'_>, settings: &Settings) -> Option<ReleaseSpec> {
    let me = context.me;
    let near = context.peers.iter().filter(|peer| shard_of(peer.slot) == shard_of(me.slot));
    let candidate = near.filter(|peer| peer.member != me.member).min_by_key(|peer| peer.slot)?;
    let at = parts::address(candidate, &settings.network);
    let there = |call: RespCall| RespCall { address: Some(at), ..call };
    let accept = Predicate::All(vec![
        parts::equals("/info/role", "slave"),
        parts::equals("/info/loading", "0"),
        parts::equals("/info/master_host", &parts::address(me, &settings.network).to_string()),
        parts::equals("/info/master_link_status", "down"),
        parts::equals("/info/master_sync_in_progress", "0"),
        down_for_at_most(LINK_DOWN_MAX),
        parts::equals("/cluster/cluster_state", "ok"),
    ]);
    let ask = |calls| admin(context.service, calls);
    Some(ReleaseSpec {
        guard: Guard {
            name: "a replica has just lost its link to this master".to_owned(),
            probe: Probe {
                timeout_ms: 1_000,
                ask: Ask::Resp(ask(vec![there(link()), there(cluster_info())])),
            },
            accept,
        },
        act: Act::Resp(ask(vec![there(call("failover", "CLUSTER FAILOVER FORCE"))])),
        timeout_ms: 2_000,
        // Restarted in place, the primary has more data than a lagging replica.
        hopeless_after: u32::MAX,
    })
}

#[cfg(test)]
mod tests {
    use muster_model::observed::Answer;
    use serde_json::json;

    use crate::golden::{alone, peer};

    #[test]
    fn only_a_replica_that_had_everything_until_a_moment_ago_takes_over() {
        let spec = r#"{"kind":"redis","network":"dbnet"}"#;
        let peers =
            [(11, 17), (12, 33), (21, 49), (22, 18)].map(|(slot, last)| peer(slot, slot.into(), last));
        let release = alone(spec, peers.to_vec()).render(0).release.unwrap();
        let holds = |role: &str, master: &str, link: &str, since: &str| {
            let info = json!({ "role": role, "loading": "0", "master_host": master, "master_link_status": link,
                "master_link_down_since_seconds": since, "master_sync_in_progress": "0" });
            let body = json!({ "info": info, "cluster": { "cluster_state": "ok" } }).to_string();
            release.guard.accept.holds(&Answer { ok: true, code: None, body })
        };
        assert!(holds("slave", "172.31.10.17", "down", "0"));
        assert!(!holds("slave", "172.31.10.17", "up", "0"), "not all may have been read yet");
        assert!(
            !holds("slave", "172.31.10.17", "down", "60") && !holds("slave", "172.31.10.17", "down", "-1")
        );
        assert!(!holds("slave", "172.31.10.49", "down", "0"), "it follows another one");
        assert!(!holds("master", "", "", ""));
    }
}
