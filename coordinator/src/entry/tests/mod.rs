//! The provider clients against local fakes. `tests/programs/run providers` checks the fakes' contract against the official SDKs.

mod cloudflare;
mod fake;
mod hetzner;
mod webhook;

use std::net::Ipv4Addr;

use muster_model::ids::Name;

use super::Assignment;

fn assignment(host_address: &str) -> Assignment {
    Assignment {
        platform: Name::new("shop").unwrap(),
        gateway: Name::new("edge").unwrap(),
        address: Ipv4Addr::new(192, 0, 2, 50),
        host: Name::new("h1").unwrap(),
        host_address: host_address.parse().unwrap(),
    }
}
