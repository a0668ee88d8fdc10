//! Prometheus, Alertmanager and Grafana's configuration on three hosts: silence while all is well, and the right
//! notifications when a host dies.

pub mod dashboards;
pub mod prometheus;
pub mod receivers;
mod rules;

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use self::receivers::Receiver;
use super::{logs, traces};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::security::rotate::untouched;
use crate::specs;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "monitoring",
    what: "every target is up and every dashboard has data; a healthy platform sends no alert, and a lost host the right ones",
    images: &[
        "alertmanager",
        "exporters",
        "grafana-stand-in",
        "jaeger",
        "node-exporter",
        "prometheus",
        "traefik",
        "victoria-logs",
    ],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

/// The length of the period without alerts, in seconds.
const QUIET: (&str, u64) = ("MUSTER_SHOW_QUIET_S", 600);
const WHOLE: Duration = Duration::from_secs(300);
/// Longer than a second Alertmanager waits before it would send a notification again.
const DUPLICATES: Duration = Duration::from_secs(30);
const SITE: &str = "shop.muster.test";
const RUNBOOK: &str = "https://wiki.muster.test/alerts";

struct Receivers {
    webhook: Receiver,
    heartbeat: Receiver,
    mail: Receiver,
}

/// The app serves one metric, on which a rule of the operator's alerts.
fn spec(platform: &Platform, receivers: &Receivers, version: u32) -> String {
    let (database, mail, heartbeat) =
        (&platform.settings.service, receivers.mail.address, receivers.heartbeat.address);
    let (mail_host, mail_port) = (mail.ip(), mail.port());
    let services = format!(
        r#"  {database}: {{ kind: postgres, mode: ha, metrics: true, resources: {{ memory: 512MiB }} }}
  edge: {{ kind: gateway, replicas: 2, drain: {{ delay: 0s, timeout: 1s }} }}
  web:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "cd /tmp; echo {version} >index.html; echo shop_broken 0 >metrics.txt; exec httpd -f -p 8080"]
    replicas: 2
    routes: [{{ host: {SITE}, port: 8080 }}]
    metrics: {{ port: 8080, path: /metrics.txt }}
    tracing: true
    update: {{ drain: 0s }}
    stop: {{ timeout: 1s }}
  metrics:
    kind: prometheus
    replicas: 2
    resources: {{ memory: 512MiB }}
    runbook_url: {RUNBOOK}
    rules: [{{ alert: ShopBroken, expr: "max(shop_broken) > 0", annotations: {{ summary: "It is {{{{ $value }}}}." }} }}]
  alerts:
    kind: alertmanager
    replicas: 2
    heartbeat: http://{heartbeat}/
    receivers:
      - webhook: {{ secret: pager }}
      - email: {{ to: ops@muster.test, from: alerts@muster.test, host: {mail_host}, port: {mail_port}, tls: false }}
        severity: critical
  logs: {{ kind: victoria-logs }}
  traces: {{ kind: jaeger }}
  grafana: {{ kind: grafana, image: "muster/test-grafana:1", host: grafana.muster.test }}
"#
    );
    let nodes = if version > 1 { "  nodes: { kind: node-exporter }\n" } else { "" };
    let services = [services, nodes.to_owned(), logs::TALKER.to_owned()];
    specs::platform(&platform.settings, &services) + "secrets:\n  pager: { external: true }\n"
}

fn run(platform: &Platform) -> Result<Value> {
    let quiet = std::env::var(QUIET.0).map_or(Ok(QUIET.1), |text| text.parse()).context(QUIET.0)?;
    let address = platform.testbed.machine_address();
    let receivers = Receivers {
        webhook: Receiver::webhook(address)?,
        heartbeat: Receiver::webhook(address)?,
        mail: Receiver::mail(address)?,
    };
    let url = platform.write_spec("pager", &format!("http://{}/", receivers.webhook.address))?;
    platform.cli.run(&["--yes", "secret", "set", "pager", "--from-file", &url.to_string_lossy()])?;
    step("the platform is applied", || platform.apply(&spec(platform, &receivers, 1)))?;
    step("new targets and dashboards restart nothing", || grow(platform, &spec(platform, &receivers, 2)))?;
    let targets = step("every target is up", || prometheus::every_target_up(platform))?;
    for (job, count) in [("app", 2), ("postgres", 3), ("patroni", 3), ("etcd", 3)] {
        ensure!(targets[job] == count, "{job} does not have {count} targets: {targets}");
    }
    step("the rules pass their tests", || rules::promtool_passes(platform))?;
    step("logs and traces arrive", || logs_and_traces(platform))?;
    let dashboards = step("every dashboard query has data", || dashboards::every_query_has_data(platform))?;
    step("PostgreSQL has a rolling restart", || {
        platform.cli.run(&["--yes", "service", "restart", platform.settings.service.as_str()])
    })?;
    step(&format!("no alert so far, and none for {quiet} s"), || {
        prometheus::quiet(platform, Duration::from_secs(quiet))?;
        let sent = [receivers.webhook.messages(), receivers.mail.messages()].concat();
        ensure!(sent.is_empty(), "a healthy platform sent {sent:#?}");
        ensure!(!receivers.heartbeat.messages().is_empty(), "no heartbeat arrived");
        Ok(())
    })?;
    step("two replicas of each send an operator's alert once", || own_rule(platform, &receivers.webhook))?;
    let lost = lose_primary_host(platform, &receivers)?;
    Ok(json!({ "targets": targets, "dashboards": dashboards, "quiet_s": quiet, "host_lost": lost }))
}

/// Updates the app and adds the node exporter.
fn grow(platform: &Platform, spec: &str) -> Result<()> {
    let members = || -> Result<Vec<_>> {
        let services = ["metrics", "alerts", "grafana"].map(|name| platform.wait_healthy(name, WHOLE));
        Ok(services
            .into_iter()
            .collect::<Result<Vec<_>>>()?
            .into_iter()
            .flat_map(|one| one.members)
            .collect())
    };
    let before = members()?;
    traces::apply_is_one_trace(platform, "traces", spec, "web")?;
    untouched(&before, &members()?)
}

fn logs_and_traces(platform: &Platform) -> Result<()> {
    logs::app_line_is_found(platform, "logs")?;
    logs::own_lines_are_found(platform, "logs")?;
    logs::removed_member_is_read(platform)?;
    traces::app_span_arrives(platform, "traces", "web")?;
    traces::gateway_span_arrives(platform, "traces", "edge", &format!("https://{SITE}/"))
}

/// Waits for an alert that has this status and these labels.
fn notified(webhook: &Receiver, status: &str, labels: &[(&str, &str)]) -> Result<Value> {
    wait(&format!("a notification that {labels:?} is {status}"), WHOLE, || {
        let alerts = webhook.alerts(status);
        let found =
            alerts.iter().find(|alert| labels.iter().all(|(name, value)| alert["labels"][name] == *value));
        found.cloned().with_context(|| format!("received {}", json!(alerts)))
    })
}

fn sent_once(webhook: &Receiver, name: &str) -> Result<()> {
    let count = webhook.alerts("firing").iter().filter(|alert| alert["labels"]["alertname"] == name).count();
    ensure!(count == 1, "{name} was sent {count} times");
    Ok(())
}

fn own_rule(platform: &Platform, webhook: &Receiver) -> Result<()> {
    let slot = platform.service("web")?.members.first().context("the app has no member")?.slot.to_string();
    let set = |value: u8| {
        platform.cli.run(&[
            "exec",
            &slot,
            "--",
            "sh",
            "-c",
            &format!("echo shop_broken {value} >/tmp/metrics.txt"),
        ])
    };
    set(1)?;
    let alert = notified(webhook, "firing", &[("alertname", "ShopBroken")])?;
    ensure!(alert["annotations"]["summary"] == "It is 1.", "{alert}");
    sleep(DUPLICATES);
    set(0)?;
    sent_once(webhook, "ShopBroken")
}

fn lose_primary_host(platform: &Platform, receivers: &Receivers) -> Result<Value> {
    let (database, webhook) = (platform.settings.service.as_str(), &receivers.webhook);
    let (primary, host) = platform.leader(database)?;
    let host_down = [("alertname", "HostDown"), ("host", host.name())];
    let services = platform.status()?.services;
    host.kill()?;
    let killed = Instant::now();
    let mut samples = step("the failover and the lost host are reported", || {
        let from = primary.slot.to_string();
        let failover = notified(
            webhook,
            "firing",
            &[("alertname", "Failover"), ("service", database), ("from", &from)],
        )?;
        let failover_s = killed.elapsed().as_secs();
        ensure!(failover["annotations"]["runbook_url"] == format!("{RUNBOOK}#failover"), "{failover}");
        notified(webhook, "firing", &host_down)?;
        Ok(json!({ "failover_s": failover_s, "host_down_s": killed.elapsed().as_secs() }))
    })?;
    samples["alerts"] = step("so is the lost redundancy, and nothing else", || {
        notified(webhook, "firing", &[("alertname", "ServiceAtRisk"), ("service", database)])?;
        notified(webhook, "firing", &[("alertname", "CoordinatorQuorumAtRisk")])?;
        wait("an alert that HostDown inhibits", WHOLE, || {
            let firing =
                prometheus::query(platform, r#"ALERTS{alertname="AgentUnreachable", alertstate="firing"}"#)?;
            firing.first().map(drop).context("AgentUnreachable does not fire")
        })?;
        sleep(DUPLICATES * 2);
        let mut names = BTreeSet::new();
        for alert in webhook.alerts("firing") {
            let name = alert["labels"]["alertname"].as_str().unwrap_or_default();
            let service = services.iter().find(|one| alert["labels"]["service"] == one.name.as_str());
            let on_host =
                || service.iter().flat_map(|one| &one.members).map(|one| one.host.as_str() == host.name());
            let expected = match name {
                "ShopBroken" | "HostDown" | "Failover" | "CoordinatorQuorumAtRisk" => true,
                "ServiceAtRisk" => on_host().any(|lost| lost),
                "ServiceDown" => on_host().all(|lost| lost),
                _ => false,
            };
            ensure!(expected, "unexpected: {alert}");
            names.insert(name.to_owned());
        }
        ["HostDown", "Failover"].into_iter().try_for_each(|name| sent_once(webhook, name))?;
        let mailed = |name: &str| receivers.mail.messages().iter().any(|mail| mail.contains(name));
        ensure!(mailed("HostDown") && !mailed("Failover"), "e-mail did not get exactly the critical alerts");
        Ok(json!(names))
    })?;
    step("the host returns, and its alerts are resolved", || {
        host.start()?;
        notified(webhook, "resolved", &host_down)?;
        // A restarted Alertmanager can resolve a group without listing all of its alerts.
        wait("the end of ServiceAtRisk", WHOLE, || {
            let last = webhook.last_of_group("ServiceAtRisk").context("no notification")?;
            ensure!(last["status"] == "resolved", "the last notification is {last}");
            let at_risk = prometheus::query(platform, "muster:service:at_risk")?;
            ensure!(at_risk.is_empty(), "still at risk: {}", json!(at_risk));
            Ok(())
        })?;
        platform.wait_healthy(database, WHOLE)
    })?;
    Ok(samples)
}
