//! The `router` setting: the proxy in front of a `mariadb` service.

use schemars::JsonSchema;
use serde::Deserialize;

/// The proxy that clients connect to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Router {
    /// HAProxy, which forwards TCP connections to the member that reports itself as the writer.
    #[default]
    Haproxy,
    /// ProxySQL, an SQL-aware proxy that selects the writer itself. A preview: it has never been run with Muster.
    Proxysql,
    /// MaxScale, an SQL-aware proxy under the Business Source License that selects the writer itself. A preview: it has
    /// never been run with Muster.
    Maxscale,
}

impl Router {
    /// The value in the spec, which is also the kind of the child service.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Haproxy => "haproxy",
            Self::Proxysql => "proxysql",
            Self::Maxscale => "maxscale",
        }
    }

    /// The warning that `muster plan` shows for this router.
    pub fn remark(self) -> Option<String> {
        let own = "it selects the writer itself (`muster service switchover` is rejected), clients cannot use TLS, and it \
                   is untested with Muster: the program itself was not run";
        match self {
            Self::Haproxy => None,
            Self::Proxysql => Some(format!("router `proxysql` (GPL 3, your own image): {own}")),
            Self::Maxscale => Some(format!(
                "router `maxscale` (your own image): licensed under MariaDB's Business Source License 1.1; under \
                 the terms of 24.08, production use is free only with fewer than three server instances, so three \
                 members need a paid licence; check the licence of your image; {own}"
            )),
        }
    }
}
