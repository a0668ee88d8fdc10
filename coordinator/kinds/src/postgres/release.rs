//! The guarded actions that move the primary role: releasing a stopped primary's leader lock, and a switchover.

use std::net::SocketAddr;

use muster_model::ids::{MemberId, Name, TaskId};
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, ReleaseSpec, Task, TaskKind};
use serde_json::{Value, json};

use super::settings::Settings;
use super::{REST_PORT, defaults_1, render};
use crate::etcd;
use crate::kind::{RenderContext, parts};

/// Largest lag of a candidate in `/cluster`, in bytes. That value is up to a loop's WAL too high; the old primary sends the
/// rest before it stops.
const LAG_MAX: f64 = 1_073_741_824.0;
/// Restarts in place that must fail before the lock is released without a synchronous standby.
const HOPELESS_AFTER: u32 = 3;
/// Patroni responds only when the switchover has ended, or after its `ttl`.
const SWITCHOVER_TIMEOUT_MS: u64 = 45_000;

/// Deletes the lock of this member, if it has it, once its container is confirmed to have stopped.
///
/// The guard passes if `/sync` names this member as the primary, and only standbys that are running. They have
/// every acknowledged write. With asynchronous replication the key does not exist, and the member is restarted in
/// place.
pub fn release(context: &RenderContext<'_>, settings: &Settings) -> ReleaseSpec {
    let (endpoints, prefix) = lock_store(context, settings);
    let me = parts::member_name(context.service, context.me.slot, context.me.member);
    let must_stream = defaults_1::releases_only_to_streaming_standby(settings.defaults);
    let can_lead = |name: &str| {
        // `/` is written `~1` in a pointer.
        let member = format!("/members~1{name}");
        let mut checks = vec![parts::equals(format!("{member}/state"), "running")];
        checks.extend(must_stream.then(|| parts::equals(format!("{member}/replication_state"), "streaming")));
        checks
    };
    let others = context.peers.iter().filter(|peer| peer.member != context.me.member);
    let others =
        Vec::from_iter(others.map(|peer| parts::member_name(context.service, peer.slot, peer.member)));
    let has_pairs = !defaults_1::lacks_replication_monitor(settings.defaults);
    let accept = Predicate::All(vec![
        parts::equals("/leader", &me),
        parts::equals("/sync/leader", &me),
        standbys_are_among(&others, has_pairs, can_lead),
    ]);
    let ask = Ask::EtcdRange { endpoints: endpoints.clone(), prefix: prefix.clone() };
    ReleaseSpec {
        guard: Guard {
            name: format!("a synchronous standby {}", if must_stream { "streams" } else { "runs" }),
            probe: Probe { timeout_ms: 1_000, ask },
            accept,
        },
        act: Act::EtcdDelete { endpoints, key: format!("{prefix}leader"), value: me },
        timeout_ms: 3_000,
        hopeless_after: HOPELESS_AFTER,
    }
}

/// Holds if `/sync` names one of these members or, with `has_pairs`, two, and each passes its checks.
pub fn standbys_are_among(
    names: &[String],
    has_pairs: bool,
    checks: impl Fn(&str) -> Vec<Predicate>,
) -> Predicate {
    let names = || names.iter().map(String::as_str);
    // Patroni sorts the names.
    let pairs = names().flat_map(|one| {
        names().filter(move |other| has_pairs && one < *other).map(move |other| vec![one, other])
    });
    let are_named = |set: Vec<&str>| {
        let named = parts::equals("/sync/sync_standby", &set.join(","));
        Predicate::All(std::iter::once(named).chain(set.into_iter().flat_map(&checks)).collect())
    };
    Predicate::Any(names().map(|name| vec![name]).chain(pairs).map(are_named).collect())
}

/// The etcd endpoints to try in order, and the service's key prefix.
fn lock_store(context: &RenderContext<'_>, settings: &Settings) -> (Vec<SocketAddr>, String) {
    // Try the local member first: each attempt on an unreachable host costs time.
    let mut etcd_members: Vec<_> = render::etcd_peers(context).collect();
    etcd_members.sort_by_key(|peer| (peer.host != context.me.host, peer.slot));
    let endpoints = etcd_members
        .into_iter()
        .map(|peer| SocketAddr::from((parts::address(peer, &settings.network), etcd::CLIENT_PORT)))
        .collect();
    (endpoints, format!("/muster/{}/{}/", context.platform_id, context.service))
}

/// A guard that passes if another member holds the leader lock and, with three or more members, another replica is
/// streaming. `None` for a single member.
pub fn stop_guard(context: &RenderContext<'_>, settings: &Settings) -> Option<Guard> {
    let names = |peer: &crate::kind::Peer| parts::member_name(context.service, peer.slot, peer.member);
    let others: Vec<String> =
        context.peers.iter().filter(|peer| peer.member != context.me.member).map(names).collect();
    if others.is_empty() {
        return None;
    }
    let (endpoints, prefix) = lock_store(context, settings);
    let leads = |name: &String| parts::equals("/leader", name);
    let streams = |name: &String| parts::equals(format!("/members~1{name}/replication_state"), "streaming");
    let mut accept = vec![Predicate::Any(others.iter().map(leads).collect())];
    if others.len() > 1 {
        accept.push(Predicate::Any(others.iter().map(streams).collect()));
    }
    Some(Guard {
        name: "another member leads, and another one streams".to_owned(),
        probe: Probe { timeout_ms: 2_000, ask: Ask::EtcdRange { endpoints, prefix } },
        accept: Predicate::All(accept),
    })
}

/// The switchover task. Its guard checks the candidate again immediately before the request.
pub fn switchover(service: &Name, to_standby: bool, from: (u32, MemberId), to: (u32, MemberId)) -> Task {
    let leader = parts::member_name(service, from.0, from.1);
    let candidate = parts::member_name(service, to.0, to.1);
    let role = if to_standby { "sync_standby" } else { "replica" };
    let member = |parts: Vec<Predicate>| Predicate::Count {
        pointer: "/members".to_owned(),
        accept: Box::new(Predicate::All(parts)),
        at_least: 1,
    };
    let accept = Predicate::All(vec![
        member(vec![parts::equals("/name", &leader), parts::equals("/role", "leader")]),
        member(vec![
            parts::equals("/name", &candidate),
            parts::equals("/role", role),
            parts::equals("/state", "streaming"),
            Predicate::AtMost { pointer: "/lag".to_owned(), value: LAG_MAX },
        ]),
        Predicate::Not(Box::new(Predicate::Equals {
            pointer: "/pause".to_owned(),
            value: Value::Bool(true),
        })),
    ]);
    let ask = Ask::Http(parts::http("GET", REST_PORT, "/cluster"));
    let body = json!({ "leader": leader, "candidate": candidate }).to_string();
    Task {
        id: TaskId(0),
        member: from.1,
        guard: Some(Guard {
            name: format!("{candidate} streams, and the cluster is not paused"),
            probe: Probe { timeout_ms: 3_000, ask },
            accept,
        }),
        what: TaskKind::Act { act: Act::Http(render::patroni_post(service, "/switchover", Some(body))) },
        timeout_ms: SWITCHOVER_TIMEOUT_MS,
    }
}
