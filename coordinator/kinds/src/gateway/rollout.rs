//! How a gateway compares an app's old and new members during an update (ADR 67). The plugin in `rollout/` does it.

use std::net::SocketAddrV4;

use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec, Rendered};
use muster_model::spec::RouteProtocol;
use muster_state::model::observed::Observed;
use serde_json::{Value, json};

use super::render::{INTERNAL_PORT, STATIC_FILE};
use super::routes;
use crate::kind::correction::{Correction, Part, Severity};
use crate::kind::parts;
use crate::kind::routing::Route;

pub(super) const REPORT_PATH: &str = "/rollouts";
const PROBE: &str = "monitor-rollouts";
/// The prefix of the facts with the verdicts. An update's key follows.
const VERDICT: &str = "rollout ";
const DIRECTORY: &str = "/plugins-local/src/muster.invalid/rollout";

pub(super) const CORRECTION: Correction = Correction {
    code: "gateway-rollout-check",
    summary: "an app's update fails if its new members respond with server errors, and the old ones did not",
    severity: Severity::Normal,
    is_in: has_plugin,
    parts: &[
        Part::Directory(DIRECTORY),
        Part::Text {
            path: STATIC_FILE,
            old: "",
            new: "    \"rollout\": {\"moduleName\": \"muster.invalid/rollout\"}\n",
        },
    ],
};

/// Whether a member can load routes with a [`crate::kind::routing::Comparison`].
#[must_use]
pub fn has_plugin(rendered: &Rendered) -> bool {
    rendered.files.iter().any(|file| file.path.starts_with(DIRECTORY))
}

/// Reads the verdicts. Each request also makes the gateway send its own.
#[must_use]
pub fn probe() -> ProbeSpec {
    parts::probe(PROBE, 1_000, 2_000, Ask::Http(parts::http("GET", INTERNAL_PORT, REPORT_PATH)))
}

/// What a gateway member makes of an update's new members, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// They respond no worse than the old ones.
    Passing,
    /// It has too few responses.
    Undecided,
    /// They mostly respond with server errors.
    Failing,
}

/// `None` until the member has a response of the old members.
#[must_use]
pub fn verdict(seen: &Observed, key: &str) -> Option<Verdict> {
    Some(match seen.facts.get(&format!("{VERDICT}{key}"))?.as_str() {
        "passing" => Verdict::Passing,
        "failing" => Verdict::Failing,
        _ => Verdict::Undecided,
    })
}

pub(super) fn facts(status: &MemberStatus) -> impl Iterator<Item = (String, String)> {
    let lines = parts::answer(status, PROBE).filter(|it| it.ok).into_iter().flat_map(|it| it.body.lines());
    let verdicts = lines.filter_map(|line| line.split_once(' '));
    verdicts.map(|(key, verdict)| (format!("{VERDICT}{key}"), verdict.to_owned()))
}

/// The plugin's `Watch` for a route. gRPC reports its errors in trailers, which the plugin does not read.
pub(super) fn watch(route: &Route) -> Option<Value> {
    let (spec, upstream) = (&route.spec, &route.upstream);
    let is_plain = spec.redirect.is_none() && spec.protocol == RouteProtocol::Http && !upstream.tls;
    let comparison = upstream.comparison.as_ref().filter(|_| is_plain)?;
    let (new, old): (Vec<SocketAddrV4>, Vec<_>) =
        upstream.servers.iter().partition(|it| comparison.new.contains(it));
    let root = format!("{}/", if spec.strip_prefix { "" } else { routes::prefix(spec) });
    let host = spec.host.replace('*', "www");
    Some(json!({ "key": comparison.key, "host": host, "root": root, "old": old, "new": new }))
}

pub(super) fn middleware(watches: &[Value], reports: bool) -> Value {
    json!({ "plugin": { "rollout": { "watches": json!(watches).to_string(), "report": reports } } })
}
