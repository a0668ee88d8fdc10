//! Certificates from all three sources, guarded routes, and routing without coordinators.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::https::{Client, self_signed};
use super::pebble::Pebble;
use super::{SOON, edge, remove_services};
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::control_plane::recovery::UNIT;
use crate::specs;

/// Renewal is due after two thirds of it.
const VALIDITY: Duration = Duration::from_secs(36);
const ACME_URL: &str = "https://shop.example.test/";
const PLATFORM_URL: &str = "https://inner.example.test/";
const OWN_URL: &str = "https://own.example.test/";
/// The user `ann` with the password `password`.
const USERS: &str = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n";
const IDENTITY: &str = "/var/lib/muster/coordinator/identity";
const DOCKER: Duration = Duration::from_secs(30);

fn spec(platform: &Platform, pebble: &Pebble, all_routes: bool) -> Result<String> {
    let mut routes = vec!["host: shop.example.test".to_owned()];
    let (inner, client) = ("host: inner.example.test", platform.testbed.machine_address());
    let more = [
        format!("{inner}, certificate: platform"),
        format!("{inner}, path: /mine, strip_prefix: true, allow: [{client}]"),
        format!("{inner}, path: /theirs, strip_prefix: true, allow: [10.0.0.0/8, 172.16.0.0/12, 127.0.0.1]"),
        format!("{inner}, path: /staff, strip_prefix: true, basic_auth: {{ secret: staff }}"),
        "host: own.example.test, certificate: { secret: own }".to_owned(),
    ];
    routes.extend(more.into_iter().filter(|_| all_routes));
    let routes: String = routes.iter().map(|route| format!("      - {{ {route} }}\n")).collect();
    let app = specs::app(&platform.settings, 2, "routed") + "    routes:\n" + &routes;
    let gateway = edge(&platform.hosts()?, &format!("    acme: {}\n", pebble.acme()?));
    Ok(specs::platform(&platform.settings, &[gateway, app])
        + "secrets: { staff: { external: true }, own: { external: true } }\n")
}

pub fn run(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let (first, last) = (hosts.first().context("no host")?, hosts.last().context("no host")?);
    let pebble = Pebble::start(platform, first.address(), VALIDITY)?;
    step("a gateway on every host, and a routed app", || platform.apply(&spec(platform, &pebble, false)?))?;
    let applied = Instant::now();
    let issued = step("all serve one certificate from ACME", || {
        wait("ACME", SOON, || shared(&pebble.client(), &hosts, ACME_URL))
    })?;
    let issued_s = applied.elapsed().as_secs_f64();
    pebble.resolve_to(last.address())?;
    let before = containers(&hosts)?;

    step("more routes", || platform.apply(&spec(platform, &pebble, true)?))?;
    let client = Client::of_platform(platform)?;
    step("redirect, client address and basic auth", || guards(platform, &client, &hosts))?;
    step("the operator's certificate, invalid and valid", || own_certificate(platform, &client, &hosts))?;
    step("renewal, validated through another gateway", || {
        wait("renewal", SOON, || {
            ensure!(
                shared(&pebble.client(), &hosts, ACME_URL)? != issued,
                "it is still the first certificate"
            );
            ensure!(pebble.log()?.matches("Issued certificate").count() >= 2, "Pebble issued no second one");
            status_has(platform, "certificate for shop.example.test: issued by Pebble")
        })
    })?;
    ensure!(containers(&hosts)? == before, "a change of routes or certificates restarted a container");

    step("no coordinator; a gateway killed, a host rebooted", || without_coordinators(&client, &hosts))?;
    platform.start_coordinators()?;
    platform.wait_healthy("edge", SOON)?;
    remove_services(platform)?;
    Ok(json!({ "certificate_after_s": issued_s }))
}

/// The certificate with which every host serves the page.
fn shared(client: &Client, hosts: &[Host], url: &str) -> Result<String> {
    let mut certificates = Vec::new();
    for host in hosts {
        let response = client.expect(200, host.address(), url, &[])?;
        ensure!(response.body == "routed\n" && !response.certificate.is_empty(), "{response:?}");
        certificates.push(response.certificate);
    }
    certificates.dedup();
    ensure!(certificates.len() == 1, "the gateways serve different certificates");
    Ok(certificates.remove(0))
}

/// The id and start time of every container.
fn containers(hosts: &[Host]) -> Result<Vec<String>> {
    let of_host = |host: &Host| {
        let ids = host.docker(&["ps", "--quiet"], DOCKER)?;
        let inspect = ["inspect", "--format", "{{.Id}} {{.State.StartedAt}}"];
        host.docker(&inspect.into_iter().chain(ids.split_whitespace()).collect::<Vec<_>>(), DOCKER)
    };
    hosts.iter().map(of_host).collect()
}

fn status_has(platform: &Platform, text: &str) -> Result<()> {
    let details = platform.service("edge")?.details.join("\n");
    ensure!(details.contains(text), "status lacks `{text}`:\n{details}");
    Ok(())
}

fn set_secret(platform: &Platform, name: &str, value: &str) -> Result<()> {
    let file = platform.write_spec("secret", value)?;
    platform.cli.run(&["--yes", "secret", "set", name, "--from-file", &file.to_string_lossy()]).map(drop)
}

fn guards(platform: &Platform, client: &Client, hosts: &[Host]) -> Result<()> {
    wait("the platform's certificate", SOON, || shared(client, hosts, PLATFORM_URL))?;
    let (gateway, url) = (hosts[0].address(), |path: &str| format!("{PLATFORM_URL}{path}/index.html"));
    let redirect = client.expect(301, gateway, "http://inner.example.test/a?b", &[])?;
    ensure!(redirect.location == "https://inner.example.test/a?b", "{redirect:?}");
    client.expect(200, gateway, "http://any.test/.muster/health", &[])?;
    client.expect(200, gateway, &url("mine"), &[])?;
    client.expect(403, gateway, &url("theirs"), &["--header", "X-Forwarded-For: 10.0.0.1"])?;

    client.expect(503, gateway, &url("staff"), &[])?;
    status_has(platform, "run `muster secret set staff`")?;
    set_secret(platform, "staff", USERS)?;
    wait("the user list", SOON, || client.expect(200, gateway, &url("staff"), &["--user", "ann:password"]))?;
    set_secret(platform, "staff", &USERS.replace("ann", "bob"))?;
    wait("the changed user list", SOON, || {
        client.expect(401, gateway, &url("staff"), &["--user", "ann:password"])
    })?;
    client.expect(200, gateway, &url("staff"), &["--user", "bob:password"]).map(drop)
}

fn own_certificate(platform: &Platform, client: &Client, hosts: &[Host]) -> Result<()> {
    client.expect(503, hosts[0].address(), OWN_URL, &[])?;
    let (key, certificate) = self_signed(&platform.testbed.config().dir.join("own"), "DNS:*.example.test")?;
    let (own, chain) = (Client::new(&certificate), fs::read_to_string(&certificate)?);
    set_secret(platform, "own", &format!("{chain}{}", fs::read_to_string(key)?))?;
    let served = wait("the operator's certificate", SOON, || shared(&own, hosts, OWN_URL))?;
    set_secret(platform, "own", &chain)?;
    wait("the error", SOON, || {
        status_has(platform, "secret `own` is invalid: it contains no unencrypted private key")
    })?;
    ensure!(shared(&own, hosts, OWN_URL)? == served, "an invalid certificate replaced the valid one");
    // The operator's wildcard also matches this name, which must keep its own certificate.
    shared(client, hosts, PLATFORM_URL).map(drop)
}

fn without_coordinators(client: &Client, hosts: &[Host]) -> Result<()> {
    // Pebble's short-lived certificate may expire meanwhile, so it is compared and not verified.
    let acme = |host: &Host| {
        Ok::<_, anyhow::Error>(client.expect(200, host.address(), ACME_URL, &["--insecure"])?.certificate)
    };
    let (killed, rebooted) = (&hosts[hosts.len() - 1], &hosts[0]);
    for host in hosts {
        host.unit_stop(UNIT)?;
    }
    // A boot enables every unit, but the coordinator's does not start without its identity.
    let hidden = format!("{IDENTITY}.hidden");
    exec(rebooted, &["mv", IDENTITY, &hidden])?;
    let id = killed.docker(&["ps", "--quiet", "--filter", "name=edge"], DOCKER)?;
    killed.docker(&["kill", id.trim()], DOCKER)?;
    let certificate = acme(rebooted)?;
    rebooted.kill()?;
    rebooted.start()?;
    wait("routes on every host", SOON, || shared(client, hosts, PLATFORM_URL))?;
    ensure!(acme(rebooted)? == certificate, "the rebooted host lost its ACME certificate");
    for host in hosts {
        ensure!(host.unit_status(UNIT)?.pid.is_none(), "a coordinator runs on {}", host.name());
    }
    exec(rebooted, &["mv", &hidden, IDENTITY]).map(drop)
}
