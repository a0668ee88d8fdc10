//! Steady HTTPS load through the gateways during a rolling update and the loss of a host.

use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use rustls::ClientConfig;
use serde_json::{Value, json};

use super::https::{Client, connect};
use super::{SOON, edge, remove_services};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;

pub const NAME: &str = "shop.example.test";
/// Requests begin at this interval, however long earlier ones take.
const INTERVAL: Duration = Duration::from_millis(25);
const REQUESTS_MAX: usize = 12_000;
/// Requests that began this long after the loss of a host must succeed.
const RECOVERY: Duration = Duration::from_secs(3);
/// Load continues until the coordinators have noticed the loss and changed the routes.
const AFTER_LOSS: Duration = Duration::from_secs(12);

pub struct Request {
    began: Instant,
    page: Result<String>,
}

fn spec(platform: &Platform, text: &str) -> Result<String> {
    let hosts = platform.hosts()?;
    let app = specs::app(&platform.settings, u32::try_from(hosts.len())?, text)
        + &format!("    routes: [{{ host: {NAME} }}]\n");
    Ok(specs::platform(&platform.settings, &[edge(&hosts, ""), app]))
}

pub fn run(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    step("a gateway and a backend on every host", || platform.apply(&spec(platform, "one")?))?;
    let client = Client::of_platform(platform)?;
    for host in &hosts {
        wait("the route", SOON, || client.expect(200, host.address(), &format!("https://{NAME}/"), &[]))?;
    }
    let update = step("rolling update under load", || update(platform, &client, &hosts))?;
    let loss = step("a host with a gateway and a backend is lost", || lose_host(platform, &client, &hosts))?;
    platform.wait_healthy("edge", SOON)?;
    remove_services(platform)?;
    Ok(json!({ "update": update, "host_lost": loss }))
}

fn update(platform: &Platform, client: &Client, hosts: &[Host]) -> Result<Value> {
    let (_, requests) =
        under_load(client, NAME, &hosts.iter().map(Host::address).collect::<Vec<_>>(), || {
            sleep(Duration::from_secs(1));
            platform.apply(&spec(platform, "two")?)?;
            sleep(Duration::from_secs(2));
            Ok(())
        })?;
    all_succeeded(requests.iter(), 100)?;
    let page = |request: Option<&Request>| request.and_then(|request| request.page.as_ref().ok().cloned());
    let (first, last) = (page(requests.first()), page(requests.last()));
    ensure!(
        first.as_deref() == Some("one\n") && last.as_deref() == Some("two\n"),
        "from {first:?} to {last:?}"
    );
    Ok(json!({ "requests": requests.len(), "failed": 0 }))
}

/// Runs `act` under load for [`NAME`], and returns the number of requests, all of which must succeed.
pub fn without_failure(
    client: &Client,
    gateways: &[Ipv4Addr],
    act: impl FnOnce() -> Result<()>,
) -> Result<usize> {
    all_succeeded(under_load(client, NAME, gateways, act)?.1.iter(), 100)
}

fn lose_host(platform: &Platform, client: &Client, hosts: &[Host]) -> Result<Value> {
    let backends = platform.service(platform.settings.app.as_str())?.members;
    let member = backends.iter().rfind(|member| member.ready).context("no backend is ready")?;
    let victim = platform.testbed.host(member.host.as_str())?;
    let others: Vec<Ipv4Addr> =
        hosts.iter().map(Host::address).filter(|address| *address != victim.address()).collect();
    let outcome = under_load(client, NAME, &others, || {
        sleep(Duration::from_secs(2));
        let lost = Instant::now();
        victim.kill()?;
        sleep(AFTER_LOSS);
        Ok(lost)
    });
    victim.start()?;
    let (lost, requests) = outcome?;
    let later = all_succeeded(requests.iter().filter(|request| request.began >= lost + RECOVERY), 100)?;
    let failed: Vec<&Request> = requests.iter().filter(|request| request.page.is_err()).collect();
    let last = failed.last().map(|request| request.began.saturating_duration_since(lost).as_millis());
    Ok(
        json!({ "requests": requests.len(), "after_3_s": later, "failed_before": failed.len(), "last_failure_began_ms": last }),
    )
}

pub fn all_succeeded<'a>(requests: impl Iterator<Item = &'a Request> + Clone, least: usize) -> Result<usize> {
    let errors: Vec<String> =
        requests.clone().filter_map(|one| Some(format!("{:#}", one.page.as_ref().err()?))).collect();
    let count = requests.count();
    ensure!(errors.is_empty(), "{} of {count} requests failed, the first with: {}", errors.len(), errors[0]);
    ensure!(count >= least, "only {count} requests were sent");
    Ok(count)
}

/// Sends requests to the gateways in turn while `act` runs. The client never retries.
pub fn under_load<T>(
    client: &Client,
    name: &'static str,
    gateways: &[Ipv4Addr],
    act: impl FnOnce() -> Result<T>,
) -> Result<(T, Vec<Request>)> {
    let tls = &client.tls()?;
    let done = &AtomicBool::new(false);
    scope(|threads| {
        let sender = threads.spawn(move || {
            let turns =
                gateways.iter().cycle().take(REQUESTS_MAX).take_while(|_| !done.load(Ordering::Relaxed));
            let start = |gateway: &Ipv4Addr| {
                sleep(INTERVAL);
                let (began, gateway) = (Instant::now(), *gateway);
                threads.spawn(move || Request { began, page: get(tls, name, gateway) })
            };
            let running: Vec<_> = turns.map(start).collect();
            running.into_iter().map(|thread| thread.join().expect("a request does not panic")).collect()
        });
        let outcome = act();
        done.store(true, Ordering::Relaxed);
        let requests = sender.join().expect("the sender does not panic");
        Ok((outcome?, requests))
    })
}

/// One request on a connection of its own; returns the page.
pub fn get(tls: &Arc<ClientConfig>, name: &'static str, gateway: Ipv4Addr) -> Result<String> {
    request(tls, "GET", name, gateway)
}

/// The same with any method, and without a body.
pub fn request(
    tls: &Arc<ClientConfig>,
    method: &str,
    name: &'static str,
    gateway: Ipv4Addr,
) -> Result<String> {
    let mut stream = connect(tls, (gateway, 443).into(), name)?;
    stream.write_all(format!("{method} / HTTP/1.0\r\nHost: {name}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("an incomplete response")?;
    ensure!(head.starts_with("HTTP/1.0 200 "), "{gateway}: {}", head.lines().next().unwrap_or_default());
    Ok(body.to_owned())
}
