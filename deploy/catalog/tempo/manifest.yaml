manifest: 1
name: tempo
version: 2
summary: Grafana Tempo stores traces on one host, for Grafana to show.
homepage: https://grafana.com/oss/tempo/
tested:
  run: false
  note: its settings were compared with the release notes of 3.0 and with documentation from development versions, not from 3.0.3 itself; Muster's side was tested with Jaeger
role: traces
settings:
  retention:
    type: string
    format: duration
    default: 3d
    description: How long spans are kept, from 1h to 365d. The size on disk is not limited.
exports: |
  otlp_http: 4318
  otlp_grpc: 4317
  query_port: 3200
  api: tempo
service: |
  {% if settings.retention | seconds < 3600 or settings.retention | seconds > 365 * 86400 %}
  {{ fail("retention", settings.retention ~ " is out of range", "write 1h to 365d") }}
  {% endif %}
  image: grafana/tempo:3.0.3
  user: 10001
  networks: [monnet]
  ports: [3200, 4317, 4318]
  volumes: [{ name: data, path: /var/tempo }]
  # The data expires, and a consistent copy would need a stop.
  backup: false
  probe: { http: { port: 3200, path: /ready } }
  metrics: { port: 3200, path: /metrics }
  stop: { timeout: 60s }
  resources: { memory: 1GiB }
command: |
  [-target=all, -config.file=/muster/tempo.yaml]
files:
  - { path: /muster/tempo.yaml, template: tempo.yaml, on_change: restart }
