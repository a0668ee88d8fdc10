//! Reports every key that no step has taken, and every variable that is not set.

use std::collections::BTreeSet;

use super::Context;
use crate::import::compose::node::Node;
use crate::import::marks;
use crate::import::report::Level::{self, LeftOut, Todo};

/// By the beginning of a key's path; the first match counts.
const ADVICE: &[(&[&str], Level, &str)] = &[
    (&["privileged"], Todo, "Muster runs no privileged containers; check that the app works without"),
    (
        &["devices", "device_cgroup_rules", "gpus", "runtime", "deploy.resources.reservations.devices"],
        Todo,
        "a container gets no devices or other runtime",
    ),
    (&["network_mode"], Todo, "the container has a network stack of its own; declare its `ports` and `uses`"),
    (
        &["pid", "ipc", "uts", "userns_mode", "cgroup"],
        Todo,
        "a container shares no namespace with the host or with another",
    ),
    (
        &["extra_hosts", "external_links"],
        Todo,
        "only the services in `uses` and public names resolve; use an address or DNS",
    ),
    (&["post_start", "pre_stop"], Todo, "there are no hooks; use a job, or add the step to the command"),
    (
        &["container_name", "hostname", "domainname"],
        LeftOut,
        "Muster names the containers; references to this name now use the service's",
    ),
    (&["healthcheck"], LeftOut, "a probe decides readiness on each result"),
    (
        &["labels", "deploy.labels", "annotations", "label_file"],
        LeftOut,
        "containers get no labels of yours; a tool that reads this one will not see it",
    ),
    (&["logging"], LeftOut, "Muster rotates the logs; read them with `muster logs`"),
    (&["dns", "dns_opt", "dns_search"], LeftOut, "containers use the name servers of their host"),
    (&["sysctls"], LeftOut, "kernel parameters cannot be set for a container"),
    (&["security_opt"], LeftOut, "Docker's default profiles and no-new-privileges always apply"),
    (&["tty", "stdin_open"], LeftOut, "a container has no terminal; use `muster exec`"),
    (&["pull_policy", "platform"], LeftOut, "each apply pins the image for the hosts' architecture"),
    (&["deploy.placement", "deploy.mode"], LeftOut, "choose hosts with `place` and `replicas`"),
    (&["deploy.update_config", "deploy.rollback_config"], LeftOut, "updates are rolling; see `update`"),
    (&["deploy.restart_policy"], LeftOut, "an app is restarted whenever it exits"),
    (
        &["deploy.resources", "mem_reservation", "memswap_limit", "cpu_shares", "cpuset"],
        LeftOut,
        "`resources` has memory, cpus and pids; the memory limit is also reserved",
    ),
    (&["build"], LeftOut, "add the matching option of `docker build` to `build.options`"),
    (&["develop"], LeftOut, "it applies only to `docker compose watch`"),
    (&["group_add"], LeftOut, "a container has one user and one group; see `user`"),
    (&["networks"], LeftOut, "Muster assigns networks and addresses; see `networks`"),
    (&["ulimits"], LeftOut, "this limit cannot be set"),
    (&["version"], LeftOut, "obsolete; Compose ignores it too"),
];

pub fn report(cx: &mut Context<'_>, services: &[&Node]) {
    unset_variables(cx, services);
    definitions(cx);
    for node in cx.project.root.unread() {
        let key = node.origin.key.as_str();
        let is_within = |prefix: &&str| {
            key.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        let is_default = ["privileged", "tty", "stdin_open"].contains(&key) && node.is_false()
            || key == "network_mode" && node.text() == "bridge";
        match ADVICE.iter().find(|(prefixes, ..)| prefixes.iter().any(is_within)) {
            _ if is_default => {}
            Some((_, _, advice)) if key.contains("labels") && !node.entries().is_empty() => {
                node.children().for_each(|label| cx.report.left_out(&label.origin, advice));
            }
            Some((_, level, advice)) => cx.report.note(*level, &node.origin, advice),
            None if key.starts_with("x-") => {
                cx.report.left_out(&node.origin, "an extension for another tool");
            }
            None => cx
                .report
                .left_out(&node.origin, "has no equivalent here; check whether the service depends on it"),
        }
    }
}

fn unset_variables(cx: &mut Context<'_>, services: &[&Node]) {
    let mut seen = BTreeSet::new();
    let configs = cx.project.root.peek("configs");
    for node in services.iter().copied().chain(configs).flat_map(Node::descendants) {
        let value = node.raw().unwrap_or_default();
        // The secret that stands for it has a note of its own.
        let is_secret = |name: &str| {
            cx.secrets.stands_for(&marks::unset(name))
                || super::vocabulary::is_secret(name) && !super::vocabulary::is_foreign(name)
        };
        for name in marks::unset_variables(value).filter(|name| !is_secret(name) && seen.insert(*name)) {
            let effect = if cx.project.required.contains(name) {
                format!("`{}` stands for it", marks::placeholder(name))
            } else {
                "it is empty".to_owned()
            };
            cx.report.todo(
                &node.origin,
                format!("the variable {name} is not set, so {effect}. Set it in .env and import again"),
            );
        }
    }
}

/// The top-level sections.
fn definitions(cx: &mut Context<'_>) {
    let root = &cx.project.root;
    if let Some(volumes) = root.open("volumes") {
        cx.report.changed(
            &volumes.origin,
            "volumes are new, and replicated only with `standby`; copy existing data in with `muster exec -i`",
        );
    }
    for (_, volume) in root.open_entries("volumes") {
        volume.take("name");
        if let Some(driver) = volume.take("driver").filter(|driver| driver.text() != "local") {
            cx.report
                .todo(&driver.origin, "a volume is a directory on its member's host; there are no drivers");
        }
        for node in ["external", "driver_opts"]
            .into_iter()
            .filter_map(|key| volume.take(key))
            .filter(|node| !node.is_false())
        {
            cx.report
                .todo(&node.origin, "existing storage is not attached; copy its data into the new volume");
        }
    }
    if let Some(networks) = root.open("networks") {
        let message =
            "replaced by Muster's networks: the apps share `proxy`, where only declared ports are reachable";
        cx.report.changed(&networks.origin, message);
    }
    for (_, network) in root.open_entries("networks") {
        for key in ["name", "driver", "external", "internal"] {
            network.take(key);
        }
    }
    for unused in
        ["secrets", "configs"].into_iter().filter_map(|section| root.open(section)).flat_map(Node::unread)
    {
        cx.report.left_out(&unused.consume().origin, "no imported service uses it");
    }
}
