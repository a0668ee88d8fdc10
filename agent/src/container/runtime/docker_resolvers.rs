//! Selects the DNS servers of a container that uses the agent's DNS: the agent first, then Docker's defaults.

use std::net::IpAddr;

use crate::container::dns::ADDRESS;

const SETTINGS: &str = "/etc/docker/daemon.json";

/// The servers for the host's current configuration. With `None`, Docker uses its defaults and does not query the agent.
pub(super) fn resolvers() -> Option<Vec<String>> {
    let found = chosen(|path| std::fs::read_to_string(path).unwrap_or_default());
    if found.is_none() {
        tracing::warn!("containers cannot use this host's DNS servers; see docs/concepts/networking.md");
    }
    found
}

fn chosen(read: impl Fn(&str) -> String) -> Option<Vec<String>> {
    let mut servers = in_settings(&read(SETTINGS));
    if servers.is_empty() {
        servers = muster_runtime::net::name_servers(read);
    }
    // An explicit loopback address refers to the container. Docker queries the host's loopback only with its default
    // settings.
    let usable = servers.iter().any(IpAddr::is_ipv4) && !servers.iter().any(IpAddr::is_loopback);
    let others = servers.iter().filter(|server| server.is_ipv4()).map(IpAddr::to_string);
    usable.then(|| std::iter::once(ADDRESS.ip().to_string()).chain(others).collect())
}

fn in_settings(text: &str) -> Vec<IpAddr> {
    let settings: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let servers = settings["dns"].as_array().into_iter().flatten();
    servers.filter_map(|server| server.as_str()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(settings: &str, host: &str) -> Option<String> {
        let read = |path: &str| match path {
            SETTINGS => settings.to_owned(),
            "/etc/resolv.conf" => host.to_owned(),
            _ => "nameserver 192.0.2.9\n".to_owned(),
        };
        chosen(read).map(|servers| servers.join(" "))
    }

    #[test]
    fn the_agent_precedes_dockers_default_servers() {
        let host = "# nameserver 192.0.2.7\nnameserver 2001:db8::1\nnameserver\t192.0.2.1 # ours\n";
        assert_eq!(with("", host).unwrap(), "127.0.0.12 192.0.2.1");
        assert_eq!(with(r#"{"dns": ["192.0.2.2"]}"#, host).unwrap(), "127.0.0.12 192.0.2.2");
        assert_eq!(with("{}", "nameserver 127.0.0.53\n").unwrap(), "127.0.0.12 192.0.2.9");
    }

    #[test]
    fn no_name_server_is_taken_from_a_container() {
        for host in ["", "nameserver 2001:db8::1\n", "nameserver 127.0.0.1\nnameserver 192.0.2.1\n"] {
            assert_eq!(with("", host), None);
        }
    }
}
