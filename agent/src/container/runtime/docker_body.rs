//! Builds Docker's create request from the hardened profile. It is an allowlist: a plan can set only what appears here.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use bollard::models::{
    ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HostConfig, HostConfigLogConfig, Mount,
    MountBindOptions, MountBindOptionsPropagationEnum, MountType, MountVolumeOptions,
    MountVolumeOptionsDriverConfig, NetworkingConfig, PortBinding, PortMap, ResourcesUlimits, RestartPolicy,
    RestartPolicyNameEnum,
};
use muster_model::ids::Name;
use muster_model::network::Protocol;
use muster_model::plan::Ulimit;

use super::docker_resolvers::resolvers;
use super::networks::engine_network;
use super::{Bind, NewContainer};
use crate::container::profile::LABEL_TASK;
use crate::container::user::can_switch;
use crate::container::{open_files, priority};

/// The kernel's default period of a CPU limit.
const CPU_PERIOD_US: i64 = 100_000;

/// The create request. `image` is the resolved reference.
pub(super) fn body(container: &NewContainer, image: String) -> ContainerCreateBody {
    let first = container.addresses.first();
    let networking = first.map(|(network, address)| NetworkingConfig {
        endpoints_config: Some(HashMap::from([(engine_network(network), endpoint(*address))])),
    });
    let exposed: Vec<String> =
        container.ports.iter().map(|(port, protocol, _)| port_key(*port, *protocol)).collect();
    let ids = || format!("{}:{}", container.user.uid, container.user.gid);
    ContainerCreateBody {
        image: Some(image),
        entrypoint: container.deviations.entrypoint.clone(),
        working_dir: container.deviations.working_dir.clone(),
        cmd: (!container.command.is_empty()).then(|| container.command.clone()),
        env: Some(container.env.iter().map(|(key, value)| format!("{key}={value}")).collect()),
        user: Some(container.deviations.user.clone().unwrap_or_else(ids)),
        hostname: Some(container.hostname.clone()),
        labels: Some(container.labels.clone().into_iter().collect()),
        stop_signal: Some(container.stop.signal.clone()),
        // Docker uses this when the daemon or the host shuts down. Its default of 10 s would kill a database.
        stop_timeout: i64::try_from(container.stop.timeout_ms.div_ceil(1_000)).ok(),
        exposed_ports: (!exposed.is_empty()).then_some(exposed),
        host_config: Some(host_config(container, first.map(|(network, _)| network))),
        networking_config: networking,
        ..ContainerCreateBody::default()
    }
}

fn host_config(container: &NewContainer, network: Option<&Name>) -> HostConfig {
    let limits = &container.limits;
    let bytes = |value: u64| Some(i64::try_from(value).unwrap_or(i64::MAX));
    let cpu_quota = (limits.cpu_millis > 0).then(|| i64::from(limits.cpu_millis) * CPU_PERIOD_US / 1_000);
    let switches = can_switch(container.user, &container.capabilities);
    // Init systems refuse a `/run` that everybody can write to.
    let (open, private): (Vec<_>, Vec<_>) =
        container.tmpfs.iter().partition(|(path, _)| switches && *path != "/run");
    let (uid, gid) = (container.user.uid, container.user.gid);
    let options = |size, mode| format!("rw,nosuid,nodev,noexec,size={size},uid={uid},gid={gid},mode={mode}");
    let tmpfs = private.into_iter().map(|(path, size)| (path.clone(), options(size, "0755")));
    let open = open.into_iter().map(|(path, size)| tmpfs_volume(path, options(size, "1777")));
    let of_host = container.deviations.host_mounts.iter().map(host_mount);
    HostConfig {
        memory: bytes(limits.memory_bytes),
        // Equal to the memory limit, which disables swap.
        memory_swap: bytes(limits.memory_bytes),
        // Docker refuses `NanoCpus` above the number of cores, also at a start after the server was made smaller.
        cpu_period: cpu_quota.map(|_| CPU_PERIOD_US),
        cpu_quota,
        cpu_shares: priority::cpu_shares(container.class),
        memory_reservation: priority::memory_reservation(container.class, limits.memory_bytes),
        // The agent sets a negative score after the start. Without `CAP_SYS_RESOURCE`, as in LXC, runc would fail on it.
        oom_score_adj: Some(priority::oom_score(container.class).max(0)),
        pids_limit: Some(i64::from(limits.pids)),
        shm_size: bytes(limits.shm_bytes),
        ulimits: Some(ulimits(container)),
        init: container.deviations.init.then_some(true),
        cap_drop: Some(vec!["ALL".to_owned()]),
        cap_add: Some(container.capabilities.clone()),
        security_opt: Some(vec!["no-new-privileges:true".to_owned()]),
        readonly_rootfs: Some(!container.deviations.writable_root),
        privileged: Some(false),
        tmpfs: Some(tmpfs.collect()),
        mounts: Some(container.mounts.iter().map(mount).chain(open).chain(of_host).collect()),
        network_mode: Some(network.map_or_else(|| "none".to_owned(), engine_network)),
        dns: container.uses_agent_dns.then(resolvers).flatten(),
        port_bindings: Some(published(container)),
        // Only the agent restarts containers.
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::NO),
            maximum_retry_count: None,
        }),
        log_config: Some(log_config(container)),
        ..HostConfig::default()
    }
}

/// While Docker's disk is stalled, a member loses the lines that exceed a buffer, instead of blocking. The output of a task is
/// its result, and must be complete.
fn log_config(container: &NewContainer) -> HostConfigLogConfig {
    let mut options = vec![("max-size", "10m"), ("max-file", "3")];
    if !container.labels.contains_key(LABEL_TASK) {
        options.extend([("mode", "non-blocking"), ("max-buffer-size", "4m")]);
    }
    let options = options.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
    HostConfigLogConfig { typ: Some("json-file".to_owned()), config: Some(options.collect()) }
}

fn ulimits(container: &NewContainer) -> Vec<ResourcesUlimits> {
    let mut limits = container.deviations.ulimits.clone();
    limits.entry("nofile".to_owned()).or_insert_with(open_files::limit);
    // A core dump would write the member's memory, including passwords, to its data directory.
    limits.insert("core".to_owned(), Ulimit { soft: 0, hard: 0 });
    let limit = |(name, Ulimit { soft, hard })| ResourcesUlimits {
        name: Some(name),
        soft: Some(soft),
        hard: Some(hard),
    };
    limits.into_iter().map(limit).collect()
}

fn mount(bind: &Bind) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(bind.source.display().to_string()),
        target: Some(bind.target.clone()),
        read_only: Some(bind.read_only),
        bind_options: Some(MountBindOptions {
            propagation: Some(MountBindOptionsPropagationEnum::RPRIVATE),
            ..MountBindOptions::default()
        }),
        ..Mount::default()
    }
}

/// Not recursive: before Docker 25, the mounts below a read-only one are writable.
fn host_mount(bind: &Bind) -> Mount {
    let mut mount = Mount { read_only: Some(true), ..mount(bind) };
    mount.bind_options.get_or_insert_default().non_recursive = Some(true);
    mount
}

/// A tmpfs as an anonymous volume. For a plain one, runc 1.1.5 (Debian 12) replaces the mode with that of the mount point.
fn tmpfs_volume(path: &str, options: String) -> Mount {
    let driver = [("type", "tmpfs".to_owned()), ("device", "tmpfs".to_owned()), ("o", options)];
    Mount {
        typ: Some(MountType::VOLUME),
        target: Some(path.to_owned()),
        volume_options: Some(MountVolumeOptions {
            no_copy: Some(true),
            driver_config: Some(MountVolumeOptionsDriverConfig {
                name: Some("local".to_owned()),
                options: Some(driver.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()),
            }),
            ..MountVolumeOptions::default()
        }),
        ..Mount::default()
    }
}

fn published(container: &NewContainer) -> PortMap {
    let mut map = PortMap::new();
    for (port, protocol, on) in &container.ports {
        let binding =
            PortBinding { host_ip: Some(on.ip().to_string()), host_port: Some(on.port().to_string()) };
        let bindings = map.entry(port_key(*port, *protocol)).or_default();
        bindings.get_or_insert_default().push(binding);
    }
    map
}

fn port_key(port: u16, protocol: Protocol) -> String {
    match protocol {
        Protocol::Tcp => format!("{port}/tcp"),
        Protocol::Udp => format!("{port}/udp"),
    }
}

/// Endpoint of a fixed address.
pub(super) fn endpoint(address: Ipv4Addr) -> EndpointSettings {
    let ipam =
        EndpointIpamConfig { ipv4_address: Some(address.to_string()), ..EndpointIpamConfig::default() };
    EndpointSettings { ipam_config: Some(ipam), ..EndpointSettings::default() }
}
