//! Why a drill cannot run now, and why a service waits for a secret.

use muster_model::ids::{Name, OperationId};
use muster_model::spec::Span;
use muster_model::view::HealthWord;

muster_model::reasons! {
    "secret-not-set" fn secret_not_set(secret: &Name) =>
        "secret `{secret}` is not set; run `muster secret set {secret}`";

    "drill-file-invalid" fn drill_file_invalid(error: &str) => "invalid drill file: {error}";
    "drill-observe-too-short" fn drill_observe_too_short(least: Span) =>
        "`observe` must be longer than {least}: the service is not counted as healthy before then";
    "drill-host-down" fn drill_host_down(host: &Name) => "host {host} is down";
    "drill-docker-not-responding" fn drill_docker_not_responding(host: &Name) =>
        "Docker is not responding on host {host}";
    "drill-service-busy" fn drill_service_busy(operation: OperationId, kind: &str) =>
        "operation {operation} ({kind}) is in progress on the service";
    "drill-service-not-found" fn drill_service_not_found(service: &Name) => "service `{service}` does not exist";
    "drill-kind-unknown" fn drill_kind_unknown() => "this version of Muster does not support the service's kind";
    "drill-kind-unsupported" fn drill_kind_unsupported(kind: &str) =>
        "drills are not supported for a service of kind `{kind}`";
    "drill-service-unhealthy" fn drill_service_unhealthy(health: HealthWord, reasons: &str) =>
        "the service is {health}: {reasons}";
    "drill-target-not-found" fn drill_target_not_found() => "no member has the role that `target` names";
    "drill-neighbour-busy" fn drill_neighbour_busy(operation: OperationId, kind: &str, service: &Name) =>
        "operation {operation} ({kind}) is in progress on `{service}`, which shares the host";
    "drill-neighbour-unhealthy" fn drill_neighbour_unhealthy(service: &Name, health: HealthWord) =>
        "`{service}` on the same host is {health}";
    "drill-neighbour-would-stop" fn drill_neighbour_would_stop(service: &Name, why: &str) =>
        "`{service}` on the same host would stop: {why}";
    "drill-neighbour-would-replace" fn drill_neighbour_would_replace(service: &Name, after: Span, outage: Span, owner: &Name) =>
        "`{service}` on the same host replaces members after {after}, and the host may be down for {outage}; use a shorter `hold`, or a longer `replace_after` for `{owner}`";
}
