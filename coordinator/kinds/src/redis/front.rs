//! The proxy configuration of a replicated service: writes go to the primary, reads to the primary or any connected
//! replica.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::defaults_1;
use super::settings::{Mode, Settings};
use super::{PORT, TLS_PORT, render};
use crate::kind::correction::{Correction, Part, Severity};
use crate::kind::front::{self, Check, Front, Listener, Mode as ProxyMode, Port, Role, Server, WriteCheck};
use crate::kind::tls::Tls;
use crate::kind::{Child, Peer, parts, publish};

/// The proxies' port for reads.
pub const READ_PORT: u16 = 6_380;
/// The proxies' port for reads over TLS.
pub const READ_TLS_PORT: u16 = 6_382;
const PROXIES: u32 = 2;
/// Short check intervals: the proxies learn of a role change only from their health checks, and need two of them.
const FAST_CHECKS: &str = "inter 200ms fastinter 100ms downinter 100ms";
const ANY_MEMBER: &str = "Any member that has the master's data, or is the master.";
const REPLICAS: &str =
    "Replicas that have the primary's data. A slow command on the primary would block all writes.";
/// Only the reply of a primary is a refusal, which ends the sessions.
const REPLICA_CHECK: [&str; 3] =
    ["rstring role:(slave|master)", "error-status L7STS string role:slave", "string master_link_status:up"];

const fn passage(old: &'static str, new: &'static str) -> Part {
    Part::Text { path: "/muster/haproxy.cfg", old, new }
}

/// Moves the readers of the proxies off the primary.
pub const READ_REPLICAS: Correction = Correction {
    code: "redis-read-replicas",
    summary: "the read port leads to the primary only if no replica is in sync, so that a slow read does not block writes",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.content.contains(REPLICAS)),
    parts: &[
        passage(ANY_MEMBER, REPLICAS),
        passage(" read:member:", " read:replica:"),
        passage(" read-tls:member:", " read-tls:replica:"),
        passage(
            "read if { nbsrv(read) eq 0 }",
            "read,write if { nbsrv(read) eq 0 }\n    use_backend write if { nbsrv(read) eq 0 }",
        ),
        passage(
            "read-tls if { nbsrv(read-tls) eq 0 }",
            "read-tls,write-tls if { nbsrv(read-tls) eq 0 }\n    use_backend write-tls if { nbsrv(read-tls) eq 0 }",
        ),
        passage(
            "rstring role:master|master_link_status:up",
            "rstring role:(slave|master)\n    tcp-check expect error-status L7STS string role:slave\n    \
             tcp-check expect string master_link_status:up",
        ),
    ],
};

/// The proxy child service. Only `mode: replicated` has one.
pub fn child(owner: &ServiceSpec, settings: &Settings) -> Option<Child> {
    let child = || {
        let mut proxies = front::child(owner, &settings.network, PROXIES, &settings.proxy_image);
        front::size(&mut proxies.spec.settings, settings.defaults, settings.max_clients().into());
        publish::on_proxies(settings.publish.as_ref(), proxies)
    };
    (settings.mode == Mode::Replicated).then(child)
}

pub fn front(name: &Name, settings: &Settings, members: &[Peer]) -> Front {
    if settings.mode != Mode::Replicated {
        return Front::default();
    }
    // TLS is passed through to the members, which hold the certificate. Health checks use the plaintext port.
    let server = |peer: &Peer, port: u16, checked: bool, role| Server {
        name: parts::member_name(name, peer.slot, peer.member),
        address: parts::address(peer, &settings.network),
        port,
        check_port: (checked && port != PORT).then_some(PORT),
        options: if checked && role == Role::Primary { FAST_CHECKS } else { "" },
    };
    let listener = |name, port, to: u16, note, check: Check, role| Listener {
        name,
        ports: vec![Port::Plain(port)],
        only: None,
        mode: ProxyMode::Tcp,
        note,
        options: vec![format!("balance {}", if role == Role::Primary { "first" } else { "leastconn" })],
        servers: members.iter().map(|p| server(p, to, !matches!(check, Check::As(_)), role)).collect(),
        check,
        role,
        fallbacks: &[],
        vetoed_by: None,
    };
    let write = "The one that says that it takes writes: nobody does unless the platform told it so.";
    let is_split = !defaults_1::reads_from_primary(settings.defaults);
    let (read, reader) = if is_split { (REPLICAS, Role::Replica) } else { (ANY_MEMBER, Role::Member) };
    let or_primary = |listener: Listener, fallbacks: &'static [&'static str]| Listener {
        fallbacks: if is_split { fallbacks } else { &[] },
        ..listener
    };
    // Only the reply of a replica is a refusal. An error, such as BUSY during a script, counts as no response.
    let expected = ["rstring role:(master|slave)", "error-status L7STS string role:master"];
    let masters = || check(defaults_1::primary_check(settings.defaults).unwrap_or(&expected));
    let readable =
        || check(if is_split { &REPLICA_CHECK } else { &["rstring role:master|master_link_status:up"] });
    let mut listeners = Vec::new();
    if settings.tls != Tls::Required {
        listeners.push(listener("write", PORT, PORT, write, masters(), Role::Primary));
        listeners.push(or_primary(listener("read", READ_PORT, PORT, read, readable(), reader), &["write"]));
    }
    if settings.tls != Tls::None {
        let both = settings.tls == Tls::Optional;
        let (masters, readable) =
            if both { (Check::As("write"), Check::As("read")) } else { (masters(), readable()) };
        listeners.push(listener("write-tls", TLS_PORT, TLS_PORT, write, masters, Role::Primary));
        listeners.push(or_primary(
            listener("read-tls", READ_TLS_PORT, TLS_PORT, read, readable, reader),
            &["write-tls"],
        ));
    }
    let vital = if settings.tls == Tls::Required { "write-tls" } else { "write" };
    Front {
        listeners,
        vital: Some(WriteCheck { listener: vital, stands: "master", fails: "no master" }),
        holds: false,
        metrics: settings.metrics.is_some(),
        defaults: settings.defaults,
    }
}

/// A health check whose `INFO replication` reply must meet each of the `expectations`.
fn check(expectations: &[&str]) -> Check {
    let mut lines = vec![
        "option tcp-check".to_owned(),
        format!("tcp-check send \"AUTH {} -\\r\\n\"", render::CHECK),
        "tcp-check expect string +OK".to_owned(),
        // QUIT closes the connection. Otherwise a reply that does not match would fail only at the timeout.
        "tcp-check send \"INFO replication\\r\\nQUIT\\r\\n\"".to_owned(),
    ];
    lines.extend(expectations.iter().map(|expectation| format!("tcp-check expect {expectation}")));
    Check::Lines(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::child_of;
    use crate::kind::correction::withhold;

    #[test]
    fn a_proxy_without_the_correction_keeps_its_released_read_port() {
        let current = child_of(r#"{"kind":"redis","mode":"replicated","defaults":2}"#, "proxy").render(0);
        let released = withhold(&[&READ_REPLICAS], &current, &current);
        assert!(READ_REPLICAS.is_added(&released, &current));
        let config = &released.files[0].content;
        for line in [
            r#""write:primary:write: read:member:read: write-tls:primary:write: read-tls:member:read:""#,
            "lua.wait read if { nbsrv(read) eq 0 }\n    balance leastconn\n",
            "lua.wait read-tls if { nbsrv(read-tls) eq 0 }\n    balance leastconn\n",
            "QUIT\\r\\n\"\n    tcp-check expect rstring role:master|master_link_status:up\n    server ",
        ] {
            assert!(config.contains(line), "{line} is missing in {config}");
        }
    }
}
