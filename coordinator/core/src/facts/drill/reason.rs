//! Why a host fault or an app's drill is refused.

use muster_model::ids::{Name, OperationId};

muster_model::reasons! {
    "drill-load-needs-database" fn load_needs_database(service: &Name) =>
        "`load` needs a database, and `{service}` is an app; raise `writes_per_second` instead";
    "drill-coordinators-too-old" fn coordinators_too_old() =>
        "this drill needs this version of Muster on every coordinator; `muster upgrade` lists those that still need an upgrade";
    "drill-agent-too-old" fn agent_too_old(host: &Name) =>
        "the agent of host {host} is too old to inject this fault; run `muster upgrade`";
    "drill-needs-app" fn needs_app(setting: &str, service: &Name) =>
        "{setting} needs an app with a route, and `{service}` is not an app";
    "drill-no-route" fn no_route(service: &Name) =>
        "`{service}` has no route, and apps are measured through the gateway; add one under `routes`";
    "drill-no-open-route" fn no_open_route(service: &Name, rate: u32) =>
        "`{service}` has no HTTP route that the writer can use: one without `allow`, `basic_auth`, `forward_auth`, `login`, or a `rate_limit` below {rate} requests per second";
    "drill-path-not-routed" fn path_not_routed(path: &str, service: &Name) =>
        "`path: {path}` does not match a route of `{service}` that the writer can use";
    "drill-no-members" fn no_members(service: &Name) => "`{service}` has no members";
    "drill-single-gateway" fn single_gateway(gateway: &Name) =>
        "gateway `{gateway}` has fewer than two ready members, so losing its host would stop all routes";
    "drill-host-drill-running" fn host_drill_running(operation: OperationId) =>
        "another host drill is in progress (operation {operation})";
    "drill-service-fenced" fn fenced(service: &Name, host: &str) =>
        "the members of `{service}` on host {host} are still fenced after a failover";
    "drill-data-not-redundant" fn data_not_redundant(service: &Name, host: &Name, why: &str) =>
        "`{service}` could lose data with host {host}: {why}; run the drill again when `muster status {service}` no longer warns of this";
    "drill-coordinator-quorum" fn coordinator_quorum(host: &Name, left: usize, voters: usize) =>
        "without host {host}, {left} of {voters} coordinators would remain, which is no quorum; see `muster coordinator ls`";
    "drill-coordinator-unknown" fn coordinator_unknown() => "the leading coordinator is not known";
    "drill-coordinator-without-agent" fn coordinator_without_agent(endpoint: &str) =>
        "the leading coordinator ({endpoint}) is not on a host of the platform, so no agent can kill it";
    "drill-coordinator-host-closed" fn coordinator_host_closed(host: &Name) =>
        "the writer must run on the leading coordinator's host {host}, which accepts no new members";
    "drill-coordinator-address" fn coordinator_address(endpoint: &str) =>
        "a partition needs the coordinators' IP addresses, and `{endpoint}` is not one";
}
