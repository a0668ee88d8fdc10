//! Visitors over IPv6, and managed AAAA records.

use std::collections::BTreeSet;
use std::net::{Ipv6Addr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::bind::{Bind, SECRET, TTL};
use super::{SOON, remove};
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::gateway::https::Client;
use crate::scenarios::gateway::pebble::Pebble;
use crate::{cases, specs};

const NAME: &str = "shop.example.test";
const PAGE: &str = "https://shop.example.test/cgi-bin/client";
/// The same as for A records.
const GAP_MAX: Duration = Duration::from_secs(20);
const SHOP: &str = r##"  shop:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "cd /tmp; mkdir cgi-bin; cp /client cgi-bin; chmod +x cgi-bin/client; touch index.html; exec httpd -f -p 8080 -h /tmp"]
    files: [{ path: /client, content: "#!/bin/sh\nprintf '\\r\\n%s' \"$HTTP_X_FORWARDED_FOR\"" }]
    read_only: false
    replicas: 3
    ports: [{ port: 8080, audience: public, publish: "0.0.0.0:8099" }]
    probe: { http: { port: 8080, path: / } }
    stop: { timeout: 1s }
    routes:
      - { host: shop.example.test }
      - { host: shop.example.test, path: /staff, strip_prefix: true, allow: ["VISITOR"] }
      - { host: shop.example.test, path: /office, strip_prefix: true, allow: [0.0.0.0/0, "fc00::/7", "2001:db8:1::/48"] }
      - { host: shop.example.test, path: /once, strip_prefix: true, rate_limit: { average: 1, period: 1h } }
"##;

struct Site<'a> {
    platform: &'a Platform,
    hosts: Vec<Host>,
    addresses: Vec<Ipv6Addr>,
    visitor: Ipv6Addr,
    bind: Bind,
    client: Client,
    spec: String,
}

pub fn run(platform: &Platform) -> Result<Value> {
    let (bind, hosts, visitor) =
        (Bind::start(platform)?, platform.hosts()?, platform.testbed.config().ipv6_of(0, 2));
    let addresses = hosts.iter().map(Host::join_ipv6).collect::<Result<_>>()?;
    let pebble = Pebble::with_name_server(platform, bind.address)?;
    let edge = format!(
        "  edge:\n    kind: gateway\n    replicas: 3\n    entry: {}\n    acme: {}\n",
        bind.entry(),
        pebble.acme()?
    );
    let spec = specs::platform(&platform.settings, &[edge, SHOP.replace("VISITOR", &visitor.to_string())])
        + "secrets:\n"
        + SECRET;
    let site = Site { platform, hosts, addresses, visitor, bind, client: pebble.client(), spec };
    let all: [(&str, &dyn Fn() -> Result<Value>); 6] = [
        ("certificate", &|| site.certificate().map(Value::from)),
        ("admission", &|| site.admission().map(Value::from)),
        ("nothing-else", &|| site.nothing_else().map(Value::from)),
        ("host-loss", &|| site.host_loss()),
        ("repairs", &|| site.repairs().map(Value::from)),
        ("opt-out", &|| site.opt_out().map(Value::from)),
    ];
    let samples = cases::run(&all)?;
    remove(platform, &["shop", "edge"]).map(|()| samples)
}

fn is_open(address: Ipv6Addr, port: u16) -> bool {
    TcpStream::connect_timeout(&(address, port).into(), Duration::from_secs(1)).is_ok()
}

impl Site<'_> {
    /// Waits until the AAAA records are exactly these, and each serves the page with the visitor's address.
    fn serves_at(&self, addresses: &[Ipv6Addr]) -> Result<()> {
        wait("the site over IPv6", SOON, || {
            let found: BTreeSet<Ipv6Addr> = self.bind.records(NAME, "AAAA")?;
            ensure!(found.iter().eq(addresses), "its AAAA records are {found:?}");
            for address in found {
                let seen = self.client.expect(200, address, PAGE, &["--max-time", "3"])?.body;
                ensure!(seen == self.visitor.to_string(), "the app sees the client {seen:?}");
            }
            Ok(())
        })
    }

    /// Pebble cannot use IPv4, and one host's IPv6 is blocked at first.
    fn certificate(&self) -> Result<()> {
        self.platform.testbed.filter("meta nfproto ipv4 tcp dport 80")?;
        self.platform.testbed.filter(&format!("ip6 daddr {}", self.addresses[2]))?;
        self.platform.apply(&self.spec)?;
        self.serves_at(&self.addresses[..2])?;
        let notices = self.platform.status()?.notices;
        ensure!(notices.iter().any(|it| it.contains("no AAAA record")), "{notices:?}");
        self.platform.testbed.heal()?;
        self.serves_at(&self.addresses)?;
        let notices = self.platform.status()?.notices;
        ensure!(notices.iter().all(|it| !it.contains("AAAA")), "{notices:?}");
        Ok(())
    }

    fn admission(&self) -> Result<()> {
        let gateway = self.addresses[0];
        for (path, status) in [("staff", 200), ("office", 403), ("once", 200), ("once", 429)] {
            self.client.expect(status, gateway, &format!("https://{NAME}/{path}/"), &[])?;
        }
        // Another network has its own limit, which all of its addresses share.
        let (neighbour, second) = (&self.hosts[1], self.platform.testbed.config().ipv6_of(2, 3));
        exec(neighbour, &["ip", "address", "add", &format!("{second}/64"), "dev", "eth0", "nodad"])?;
        for (source, path, status) in
            [(self.addresses[1], "once", "200"), (second, "once", "429"), (second, "staff", "403")]
        {
            let line = format!(
                "curl -sk -o /dev/null -w %{{http_code}} --interface {source} --connect-to ::[{gateway}]: https://{NAME}/{path}/"
            );
            let found = exec(neighbour, &Vec::from_iter(line.split(' ')))?;
            ensure!(found == status, "{line}: {found}");
        }
        Ok(())
    }

    fn nothing_else(&self) -> Result<()> {
        let ports = [80, 443, 7400, 8080, 8082, 8099, 8443, 9471];
        let open = Vec::from_iter(ports.into_iter().filter(|port| is_open(self.addresses[0], *port)));
        ensure!(open == [80, 443], "{open:?} are open");
        let host = exec(
            &self.hosts[0],
            &["sh", "-c", "sysctl -n net.ipv6.conf.eth0.accept_ra; ip6tables -S FORWARD"],
        )?;
        ensure!(
            host.starts_with("2\n-P FORWARD DROP"),
            "it ignores router advertisements, or is a router: {host}"
        );
        Ok(())
    }

    /// A visitor may have looked the name up just before the record was removed.
    fn host_loss(&self) -> Result<Value> {
        let start = Instant::now();
        self.hosts[0].kill()?;
        let served = self.serves_at(&self.addresses[1..]);
        let gap = start.elapsed() + Duration::from_secs(TTL);
        self.hosts[0].start().and(served)?;
        self.serves_at(&self.addresses)?;
        ensure!(gap <= GAP_MAX, "the site was unavailable for {gap:?}");
        Ok(json!({ "longest_gap_s": gap.as_secs_f64() }))
    }

    fn repairs(&self) -> Result<()> {
        exec(&self.hosts[0], &["sh", "-ec", "nft delete table ip6 muster_ipv6; ip6tables -F FORWARD"])?;
        self.serves_at(&self.addresses)?;
        let links = || exec(&self.hosts[1], &["sh", "-c", "cat /sys/class/net/mu6-*/ifindex"]);
        let before = links()?;
        self.hosts[1].unit_stop("muster-agent")?;
        let served = self.client.expect(200, self.addresses[1], PAGE, &[]);
        self.hosts[1].unit_start("muster-agent").and(served)?;
        exec(&self.hosts[2], &["pkill", "-KILL", "traefik"])?;
        wait("the restarted gateway", SOON, || {
            self.client.expect(200, self.addresses[2], PAGE, &["--max-time", "1"])
        })?;
        self.platform.wait_healthy("edge", SOON)?;
        ensure!(links()? == before, "the restarted agent has replaced the link");
        Ok(())
    }

    fn opt_out(&self) -> Result<()> {
        let container = || self.hosts[0].docker(&["ps", "--quiet", "--filter", "name=edge"], SOON);
        let before = container()?;
        self.platform.apply(&self.spec.replace("kind: gateway", "kind: gateway\n    ipv6: false"))?;
        self.serves_at(&[])?;
        wait("closed ports", SOON, || {
            ensure!(!self.addresses.iter().any(|address| is_open(*address, 443)), "one is open");
            Ok(())
        })?;
        ensure!(container()? == before, "the gateway was restarted");
        Ok(())
    }
}
