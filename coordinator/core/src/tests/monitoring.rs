//! What the manifests of Prometheus, Alertmanager and Grafana render, and the settings that they refuse.

use muster_model::plan::Rendered;
use muster_model::spec::PlatformSpec;
use serde_json::{Value, json};

use super::*;
use crate::kinds::catalog::preview;
use crate::model::program;
use crate::spec::spec_file;

const GRAFANA: &str =
    "edge: { kind: gateway }\ngrafana: { kind: grafana, host: grafana.example.com, viewer_groups: [staff] }";

/// A spec with these services, one in each line.
fn file(services: &str) -> String {
    let services: String = services.lines().map(|line| format!("  {}\n", line.trim())).collect();
    format!("muster: 1\nplatform: demo\nsecrets: {{ token: {{ external: true }} }}\nservices:\n{services}")
}

fn parsed(services: &str) -> PlatformSpec {
    spec_file::parse(&file(services)).unwrap().spec
}

fn first_member(platform: &PlatformSpec, service: &str) -> Rendered {
    preview(&name(service), &platform.services[&name(service)], platform).unwrap().remove(0)
}

fn warnings(platform: &PlatformSpec, service: &str) -> Vec<String> {
    program::of(&platform.services[&name(service)]).unwrap().warnings.clone()
}

fn text<'a>(member: &'a Rendered, path: &str) -> &'a str {
    &member.files.iter().find(|file| file.path.ends_with(path)).unwrap().content
}

fn yaml(member: &Rendered, path: &str) -> Value {
    muster_spec::generated::value(text(member, path)).unwrap()
}

fn dashboards(member: &Rendered) -> Vec<Value> {
    let files = member.files.iter().filter(|file| file.path.starts_with("/muster/dashboards/"));
    files.map(|file| serde_json::from_str(&file.content).unwrap()).collect()
}

#[test]
fn alerts_that_go_nowhere_cause_a_warning_and_need_no_egress() {
    let alone = parsed("metrics: { kind: prometheus }");
    assert_eq!(warnings(&alone, "metrics").len(), 1);
    assert_eq!(yaml(&first_member(&alone, "metrics"), "alertmanagers.yml"), json!([{ "targets": [] }]));
    for (receivers, warned, egress) in
        [("[]", 1, None), ("[{ webhook: 'https://example.com/a' }]", 0, Some(&json!(true)))]
    {
        let both = parsed(&format!(
            "metrics: {{ kind: prometheus }}\nalerts: {{ kind: alertmanager, receivers: {receivers} }}"
        ));
        assert_eq!((warnings(&both, "metrics").len(), warnings(&both, "alerts").len()), (0, warned));
        assert_eq!(both.services[&name("alerts")].settings.get("egress"), egress);
    }
}

#[test]
fn an_image_of_prometheus_2_gets_no_setting_of_version_3() {
    for (image, expected) in [("", true), (", image: 'prom/prometheus:v2.55.1'", false)] {
        let member = first_member(&parsed(&format!("metrics: {{ kind: prometheus{image} }}")), "metrics");
        let job = &yaml(&member, "prometheus.yml")["scrape_configs"][0];
        assert_eq!(job.get("fallback_scrape_protocol").is_some(), expected, "{job}");
    }
}

#[test]
fn prometheus_is_bounded_and_keeps_the_operators_rules_as_written() {
    let rule = json!({ "alert": "Mine", "expr": "up{job=\"a\"}\n== 0", "annotations": { "summary": "{{ $value }}: #1" } });
    let platform = parsed(&format!(
        "metrics: {{ kind: prometheus, retention: 2d, retention_size: 1GiB, rules: [{rule}], disabled_alerts: [JobFailed, Failover] }}
         alerts: {{ kind: alertmanager, replicas: 2 }}"
    ));
    let member = first_member(&platform, "metrics");
    for flag in ["--storage.tsdb.retention.time=172800s", "--storage.tsdb.retention.size=1073741824B"] {
        assert!(member.command.iter().any(|word| word == flag), "{:?}", member.command);
    }
    assert_eq!(yaml(&member, "custom.yml")["groups"][0]["rules"], json!([rule]));
    assert_eq!(
        yaml(&member, "prometheus.yml")["alerting"]["alert_relabel_configs"][1]["regex"],
        "JobFailed|Failover"
    );
    assert_eq!(yaml(&member, "alertmanagers.yml")[0]["targets"].as_array().unwrap().len(), 2);
}

#[test]
fn receivers_read_secrets_from_files() {
    let email = "to: a@example.com, from: b@example.org, host: smtp.example.com, port: 465, user: 'x: y', password: { secret: token }";
    let platform = parsed(&format!(
        "alerts: {{ kind: alertmanager, receivers: [{{ webhook: {{ secret: token }} }}, {{ email: {{ {email} }} }}] }}"
    ));
    let member = first_member(&platform, "alerts");
    assert_eq!(text(&member, "/run/secrets/token"), "${secret:_secret/token}");
    let receivers = &yaml(&member, "alertmanager.yml")["receivers"];
    assert_eq!(
        receivers[1]["webhook_configs"],
        json!([{ "send_resolved": true, "url_file": "/run/secrets/token" }])
    );
    let expected = json!([{
        "send_resolved": true, "to": "a@example.com", "from": "b@example.org", "hello": "example.org", "require_tls": false,
        "smarthost": "smtp.example.com:465", "auth_username": "x: y", "auth_password_file": "/run/secrets/token",
    }]);
    assert_eq!(receivers[2]["email_configs"], expected);
}

#[test]
fn invalid_settings_are_refused_at_their_field() {
    let email = |more: &str| {
        format!(
            "alertmanager, receivers: [{{ email: {{ to: a@example.com, from: b@example.com, {more} }} }}]"
        )
    };
    let cases = [
        ("prometheus, retention: 1h".to_owned(), "retention"),
        ("prometheus, retention_size: 5MiB".to_owned(), "retention_size"),
        ("prometheus, scrape_interval: 500ms".to_owned(), "scrape_interval"),
        ("prometheus, rules: [{ expr: up }]".to_owned(), "rules.0"),
        (
            "prometheus, scrape_configs: [{ job_name: a }, { job_name: a }]".to_owned(),
            "scrape_configs.1.job_name",
        ),
        ("prometheus, disabled_alerts: [HostDwon]".to_owned(), "disabled_alerts.0"),
        ("alertmanager, repeat_interval: 1s".to_owned(), "repeat_interval"),
        ("alertmanager, receivers: [{ severity: critical }]".to_owned(), "receivers.0"),
        ("alertmanager, receivers: [{ webhook: example.com }]".to_owned(), "receivers.0.webhook"),
        (
            "alertmanager, receivers: [{ webhook: { secret: other } }]".to_owned(),
            "receivers.0.webhook.secret",
        ),
        (email("host: 'smtp.example.com:587'"), "receivers.0.email.host"),
        (email("host: smtp, user: me"), "receivers.0.email"),
        (email("host: smtp, user: me, password: plain"), "receivers.0.email.password.secret"),
        (email("host: smtp, user: me, password: { secret: token }, tls: false"), "receivers.0.email.tls"),
        ("grafana, viewer_groups: [\"a') || 'Admin\"]".to_owned(), "viewer_groups"),
    ];
    for (settings, field) in cases {
        let Err(found) = spec_file::parse(&file(&format!("it: {{ kind: {settings} }}"))) else {
            panic!("{settings}")
        };
        assert_eq!(
            (found[0].path.as_str(), found[0].line),
            (format!("services.it.{field}").as_str(), 5),
            "{found:?}"
        );
    }
}

#[test]
fn grafana_alone_has_no_data_sources_dashboards_or_single_sign_on() {
    let member = first_member(&parsed("grafana: { kind: grafana }"), "grafana");
    assert_eq!(yaml(&member, "datasources/muster.yaml")["datasources"], json!([]));
    assert!(dashboards(&member).is_empty());
    let ini = text(&member, "grafana.ini");
    assert!(ini.contains("\nadmin_password = ${secret:grafana/admin}\n") && !ini.contains("oauth"), "{ini}");
}

#[test]
fn grafana_maps_groups_to_roles_and_refuses_others() {
    let platform = parsed(&format!(
        "{GRAFANA}\nauth: {{ kind: keycloak, host: auth.example.com, realm: {{ name: shop, groups: [staff] }} }}"
    ));
    let member = first_member(&platform, "grafana");
    let ini = text(&member, "grafana.ini");
    for line in [
        "client_id = grafana",
        "auth_url = https://auth.example.com/realms/shop/protocol/openid-connect/auth",
        "token_url = http://auth:8080/realms/shop/protocol/openid-connect/token",
        "role_attribute_path = contains(groups[*], 'admins') && 'GrafanaAdmin' || contains(groups[*], 'staff') && 'Viewer' || ''",
        "role_attribute_strict = true",
    ] {
        assert!(ini.lines().any(|one| one == line), "{line} is not in {ini}");
    }
}

#[test]
fn grafana_has_a_data_source_for_each_store_and_a_dashboard_for_each_kind() {
    for (logs, traces, source) in
        [("loki", "tempo", "loki"), ("victoria-logs", "jaeger", "victoriametrics-logs-datasource")]
    {
        let services = format!(
            "{GRAFANA}\nmetrics: {{ kind: prometheus }}\nlogs: {{ kind: {logs} }}\ntraces: {{ kind: {traces} }}\ncache: {{ kind: redis }}"
        );
        let member = first_member(&parsed(&services), "grafana");
        let sources = yaml(&member, "datasources/muster.yaml");
        let types: Vec<&Value> =
            sources["datasources"].as_array().unwrap().iter().map(|one| &one["type"]).collect();
        assert_eq!(types, ["prometheus", source, traces]);
        assert_eq!(text(&member, "grafana.ini").contains(source), logs != "loki");
        let mut titles: Vec<String> =
            dashboards(&member).iter().map(|one| one["title"].as_str().unwrap().to_owned()).collect();
        titles.sort();
        assert_eq!(titles, ["Gateway", "Logs", "Platform", "Redis"]);
    }
}

#[test]
fn all_dashboards_are_json_whose_panels_do_not_overlap() {
    let kinds = ["prometheus", "node-exporter", "postgres", "mariadb", "redis", "s3", "nats", "loki"];
    let services: String = kinds.iter().map(|kind| format!("my-{kind}: {{ kind: {kind} }}\n")).collect();
    let platform = parsed(&format!(
        "{services}{GRAFANA}\nauth: {{ kind: keycloak, host: auth.example.com, realm: {{ name: shop }} }}"
    ));
    let all = dashboards(&first_member(&platform, "grafana"));
    assert_eq!(all.len(), 10);
    assert!(json!(all).to_string().len() < 100_000);
    for dashboard in all {
        let mut cells = std::collections::BTreeSet::new();
        for panel in dashboard["panels"].as_array().unwrap() {
            let [x, y, w, h] = ["x", "y", "w", "h"].map(|key| panel["gridPos"][key].as_u64().unwrap());
            let mut own = (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y)));
            assert!(x + w <= 24 && own.all(|cell| cells.insert(cell)), "{panel}");
        }
    }
}
