//! The senders whose `X-Forwarded-For` header a service believes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use ipnet::IpNet;
use serde::Serialize;

/// The file with [`Forwarders::gateway_list`] in a proxy.
pub const GATEWAYS_FILE: &str = "/muster/gateways";
/// The file with [`Forwarders::table`] in a server.
pub const TABLE_FILE: &str = "/muster/forwarders";
/// The directives of a proxy's HTTP listener, indented as they are rendered. Only a gateway may name a client.
pub const PROXY_RULES: &str = "    http-request del-header X-Forwarded-For unless { src -f /muster/gateways }
    http-request del-header X-Real-Ip
    http-request del-header Forwarded
    option forwardfor
";

/// The addresses from which requests are forwarded to a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Forwarders {
    /// The members of the service and of its children.
    pub own: BTreeSet<Ipv4Addr>,
    /// The gateways in its networks, each with the proxies whose headers that gateway passes on.
    pub gateways: BTreeMap<Ipv4Addr, Vec<IpNet>>,
}

impl Forwarders {
    /// A pattern file for HAProxy.
    #[must_use]
    pub fn gateway_list(&self) -> String {
        self.gateways.keys().fold(String::new(), |text, address| format!("{text}{address}\n"))
    }

    /// The input of `deploy/images/minio/fixes/client_address.go`. The web console forwards requests over loopback.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = String::new();
        for address in [&Ipv4Addr::LOCALHOST].into_iter().chain(&self.own) {
            let _ = writeln!(text, "proxy {address}");
        }
        for (address, ranges) in &self.gateways {
            let words: Vec<String> = ranges.iter().map(|range| format!(" {range}")).collect();
            let _ = writeln!(text, "gateway {address}{}", words.concat());
        }
        text
    }
}
