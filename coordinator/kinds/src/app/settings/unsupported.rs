//! Compose fields that would give a container access to its host. Each is refused with the reason and an alternative.

use crate::kind::Problem;

/// The fields, the reason, and what to do instead.
const FIELDS: &[(&[&str], &str, &str)] = &[
    (
        &["privileged"],
        "a privileged container controls its host",
        "remove it; most images need only `user: root`, `read_only: false` and `cap_add`",
    ),
    (
        &["network_mode"],
        "it bypasses the platform's networks and firewall",
        "use `networks` and `uses` to reach other services, and `routes` or `ports` to receive connections",
    ),
    (
        &["devices", "device_cgroup_rules", "gpus"],
        "host devices bypass the container's isolation, and differ between hosts",
        "remove it, or run this program outside Muster",
    ),
    (
        &["pid", "ipc", "uts", "cgroup", "userns_mode"],
        "containers do not share namespaces",
        "remove it; `shm_size` enlarges shared memory, and `volumes` with `from` shares files",
    ),
    (
        &["sysctls"],
        "kernel parameters cannot be set for a container",
        "remove it; `ulimits` raises limits, and `cap_add: [NET_BIND_SERVICE]` allows low ports",
    ),
    (
        &["extra_hosts", "dns", "dns_search", "dns_opt"],
        "Muster manages name resolution",
        "use `uses` to resolve other services, or supply /etc/hosts under `files`",
    ),
    (&["group_add"], "a container has one user and one group", "write `user: \"UID:GID\"`"),
];

/// Replaces the generic error for such a field.
pub fn explain(problem: Problem) -> Problem {
    match FIELDS.iter().find(|(fields, ..)| fields.contains(&problem.path.as_str())) {
        Some((_, why, help)) => {
            Problem::new(&problem.path, format!("`{}` is not supported: {why}", problem.path), *help)
        }
        None => problem,
    }
}
