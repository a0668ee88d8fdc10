//! The profiles of `muster init --full`: `standard` on one host, and `minimal` growing into `ha` on three.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{PlanSection, PlanView};
use serde_json::{Value, json};

use super::monitoring::{dashboards, prometheus};
use super::sso::session::{Admin, Visitor};
use super::{network_matrix, sso};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::suite::{Effect, Scenario, Skipped};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "profile-standard",
        what: "`standard` is applied in phases on one host; every target is up, and each program reaches only its networks",
        hosts: 1,
        images: &[
            "alertmanager",
            "exporters",
            "grafana-stand-in",
            "jaeger",
            "jenkins-stand-in",
            "keycloak",
            "minio",
            "node-exporter",
            "oauth2-proxy",
            "prometheus",
            "redis-8",
            "traefik",
            "victoria-logs",
        ],
        effect: Effect::Spends,
        act: standard,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "profile-ha",
        what: "`minimal` on one host grows into `ha` on three, with every acknowledged row and a Keycloak user",
        hosts: 1,
        images: &[
            "alertmanager",
            "exporters",
            "grafana-stand-in",
            "jaeger",
            "keycloak",
            "mariadb-11",
            "minio",
            "node-exporter",
            "oauth2-proxy",
            "prometheus",
            "redis-8",
            "traefik",
            "victoria-logs",
        ],
        effect: Effect::Spends,
        act: grow_to_ha,
        ..Scenario::DEFAULT
    },
];

const SITE: &str = "https://www.example.test/";
const PASSWORD: &str = "correct-horse-battery";
const SOON: Duration = Duration::from_secs(120);

/// Each scenario starts with one host of its own.
pub fn prepare(_: &Platform) -> Result<()> {
    Ok(())
}

/// The platform with this many hosts, of which those that exist are kept.
fn with_hosts(count: usize) -> Result<Platform> {
    let mut platform = Platform::from_env()?;
    platform.settings.hosts = count;
    platform.up()?;
    if count > 1 {
        wait("the mesh", SOON, || platform.cli.run(&["net", "check"]))?;
    }
    Ok(platform)
}

/// What `muster init` writes, with a login on the app's route. Loki, Tempo and Grafana are replaced by their stand-ins.
fn profile(platform: &Platform, name: &str, with: &[&str]) -> Result<Value> {
    let mut words = vec!["init", "--full", "--profile", name, "--domain", "example.test"];
    words.extend(with.iter().flat_map(|part| ["--with", part]));
    let yaml = platform.cli.run(&words)?.replace("# login: staff", "login: staff");
    let (mut spec, _) =
        muster_spec::parse_document::<Value>(&yaml).ok().context("`init` wrote invalid YAML")?;
    if let Some(grafana) = spec["services"].get_mut("grafana") {
        grafana["image"] = "muster/test-grafana:1".into();
    }
    Ok(spec)
}

/// Applies a spec as soon as the new platform accepts it, and returns the plan.
fn apply(platform: &Platform, spec: &Value, options: &[&str]) -> Result<PlanView> {
    let path = platform.write_spec("profile.yaml", &serde_json::to_string_pretty(spec)?)?;
    let path = path.to_string_lossy();
    let plan = wait("the plan", SOON, || {
        let output = platform.cli.output(&[&["-o", "json", "plan", &path], options].concat())?;
        ensure!(matches!(output.status.code(), Some(0 | 2)), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    })?;
    platform.cli.run(&[&["--yes", "apply", &path, "--timeout", "20m"], options].concat())?;
    Ok(plan)
}

fn written_services(platform: &Platform) -> Result<BTreeSet<String>> {
    let services = platform.status()?.services.into_iter().filter(|service| service.owner.is_none());
    Ok(services.map(|service| service.name.to_string()).collect())
}

fn visitor(platform: &Platform) -> Result<Visitor> {
    let gateway = platform.service("edge")?.members.pop().context("the gateway has no member")?;
    Visitor::new(platform, platform.testbed.host(gateway.host.as_str())?.address())
}

fn logs_in(platform: &Platform) -> Result<()> {
    let page = visitor(platform)?.log_in("carol", PASSWORD, SITE, &[])?;
    ensure!(page.trim() == "it works", "{page}");
    Ok(())
}

fn add_user(platform: &Platform) -> Result<()> {
    Admin::connect(platform, "auth")?.add_user("main", "carol", PASSWORD, &["staff"])?;
    logs_in(platform)
}

fn monitoring(platform: &Platform) -> Result<Value> {
    let targets = step("every target is up", || prometheus::every_target_up(platform))?;
    let dashboards = step("every dashboard query has data", || dashboards::every_query_has_data(platform))?;
    Ok(json!({ "targets": targets, "dashboards": dashboards }))
}

fn standard(platform: &Platform) -> Result<Value> {
    platform.testbed.down(false, false)?;
    let platform = &with_hosts(1)?;
    let mut spec = profile(platform, "standard", &["victoria-logs", "jaeger", "jenkins"])?;
    spec["services"]["ci"]["image"] = "muster/test-jenkins:1".into();
    // No test machine has this many cores.
    spec["sized_for"]["cpus"] = 4096.into();
    let phases = [
        ("gateway", "edge"),
        ("identity", "auth auth-db"),
        ("apps", "auth-login ci web"),
        ("data", "cache files"),
        ("observability", "alerts grafana logs metrics nodes traces"),
    ];
    for (phase, added) in phases {
        step(&format!("phase {phase}"), || {
            let before = written_services(platform)?;
            let plan = apply(platform, &spec, &["--phase", phase])?;
            let mut shortages =
                plan.sections.iter().filter(|section| section.code == PlanSection::SHORTAGE.0);
            ensure!(shortages.next().is_some(), "the plan names no shortage: {plan:?}");
            let new = Vec::from_iter(written_services(platform)?.difference(&before).cloned()).join(" ");
            ensure!(new == added, "it added `{new}` instead of `{added}`");
            Ok(())
        })?;
    }
    step("a new user logs in", || add_user(platform))?;
    let mut samples = monitoring(platform)?;
    samples["matrix"] = step("each program reaches only its networks", || {
        network_matrix::reaches_only_its_networks(
            platform,
            &[("web", &["proxy", "dbnet", "cachenet", "stornet"])],
        )
    })?
    .into();
    step("no alert has fired", || prometheus::quiet(platform, Duration::ZERO))?;
    Ok(samples)
}

fn grow_to_ha(platform: &Platform) -> Result<Value> {
    platform.testbed.down(false, false)?;
    let small = &with_hosts(1)?;
    step("`minimal` on one host", || apply(small, &profile(small, "minimal", &[])?, &[]))?;
    step("a new user logs in", || add_user(small))?;
    sql(small, "create table public.counter (n integer primary key)")?;
    let has_enough_cores = std::thread::available_parallelism()?.get() > 2;
    let done = AtomicBool::new(false);
    let (grown, acknowledged) = scope(|threads| {
        let counter = threads.spawn(|| count(small, &done));
        let grown = grow(has_enough_cores);
        done.store(true, Ordering::Relaxed);
        (grown, counter.join())
    });
    let (platform, acknowledged) = (&grown?, acknowledged.ok().context("the counter panicked")?);
    step("every acknowledged row exists", || {
        let rows = sql(platform, "select n from public.counter")?;
        let rows = rows.lines().map(str::parse).collect::<Result<BTreeSet<u32>, _>>()?;
        let lost: Vec<_> = acknowledged.difference(&rows).collect();
        ensure!(
            acknowledged.len() > 10 && lost.is_empty(),
            "of {} rows, {lost:?} are lost",
            acknowledged.len()
        );
        Ok(())
    })?;
    step("Keycloak is one cluster, and the user logs in", || {
        sso::cluster_is_whole(platform, "auth")?;
        logs_in(platform)
    })?;
    ensure!(
        has_enough_cores,
        Skipped(
            "the services of `minimal` grew without loss; all of `ha` is 80 containers, which saturate two cores"
        )
    );
    let mut samples = monitoring(platform)?;
    samples["rows"] = acknowledged.len().into();
    Ok(samples)
}

/// Adds two hosts, and applies `ha`: first to the services that exist, then optionally all of it.
fn grow(with_new_services: bool) -> Result<Platform> {
    let platform = with_hosts(3)?;
    let mut spec = profile(&platform, "ha", &["victoria-logs", "jaeger"])?;
    // The emulated hosts share one machine's memory.
    for service in ["pg-main", "maria", "files"] {
        spec["services"][service]["resources"]["memory"] = "512MiB".into();
    }
    spec["services"]["cache"]["resources"]["memory"] = "128MiB".into();
    step("`ha` for the existing services", || apply(&platform, &spec, &["--phase", "apps"]))?;
    if with_new_services {
        step("all of `ha`", || apply(&platform, &spec, &[]))?;
    }
    Ok(platform)
}

/// Inserts a row every two seconds until `done`, and returns those that were acknowledged.
fn count(platform: &Platform, done: &AtomicBool) -> BTreeSet<u32> {
    let numbers = (1..).take_while(|_| !done.load(Ordering::Relaxed));
    let insert = |n: &u32| {
        sleep(Duration::from_secs(2));
        sql(platform, &format!("insert into public.counter values ({n})")).is_ok()
    };
    numbers.filter(insert).collect()
}

/// Runs a statement on the primary of Keycloak's PostgreSQL service.
fn sql(platform: &Platform, statement: &str) -> Result<String> {
    let slot = platform.leader("auth-db")?.0.slot.to_string();
    platform.cli.run(&[
        "exec",
        &slot,
        "--",
        "psql",
        "-h",
        "/run/postgresql",
        "-U",
        "postgres",
        "-Atc",
        statement,
    ])
}
