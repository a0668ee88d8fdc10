{% set interval = settings.scrape_interval | seconds | int %}
global:
  scrape_interval: {{ interval ~ "s" }}
  scrape_timeout: {{ [interval, 10] | min ~ "s" }}
  evaluation_interval: {{ [interval, 15] | min ~ "s" }}
  # All replicas have the same labels, so that Alertmanager recognizes their alerts as the same.
  external_labels:
    platform: {{ platform.name }}
    runbook: {{ settings.runbook_url }}

rule_files:
  - /muster/rules/replica.yml
  - /muster/rules/muster.yml
  - /muster/rules/custom.yml

alerting:
  alert_relabel_configs:
    - { action: labeldrop, regex: runbook }
{% if settings.disabled_alerts %}
    - { action: drop, source_labels: [alertname], regex: {{ settings.disabled_alerts | join("|") }} }
{% endif %}
  alertmanagers:
    - file_sd_configs: [{ files: [/muster/alertmanagers.yml], refresh_interval: 30s }]

scrape_config_files: [/muster/scrape.yml]
scrape_configs:
  # Each target has its own `job` label.
  - job_name: platform
{% set tag = image | default("") | replace(":v", ":") %}
{% if ":2." not in tag %}
    # For apps that send no Content-Type, or a wrong one. Prometheus 2 accepts those, and rejects this setting.
    fallback_scrape_protocol: PrometheusText0.0.4
{% endif %}
    file_sd_configs: [{ files: [/muster/targets.json], refresh_interval: 30s }]
