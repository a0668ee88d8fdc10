manifest: 1
name: loki
version: 2
summary: Grafana Loki stores the logs of every member and of Muster.
homepage: https://grafana.com/oss/loki/
tested:
  run: false
  note: its settings were compared with Loki's documentation from development versions of 3.x, not from 3.7.8 itself; the agents' pushes were tested with VictoriaLogs
role: logs

settings:
  replicas:
    type: integer
    minimum: 1
    maximum: 3
    default: 1
    description: Independent stores. The agents send every line to each of them.
  retention:
    type: string
    format: duration
    default: 7d
    description: How long lines are kept, from 1d to 365d. The size on disk is not limited.

exports: |
  port: 3100
  push_path: /loki/api/v1/push
  api: loki
  retention_seconds: {{ settings.retention | seconds | int }}

service: |
  {% if settings.retention | seconds < 86400 or settings.retention | seconds > 365 * 86400 %}
  {{ fail("retention", settings.retention ~ " is out of range", "write 1d to 365d") }}
  {% endif %}
  image: grafana/loki:3.7.8
  replicas: {{ settings.replicas }}
  user: 10001
  networks: [monnet]
  ports: [3100]
  volumes: ["data:/loki"]
  # The data expires, and a consistent copy would need a stop.
  backup: false
  exclusive: false
  probe: { http: { port: 3100, path: /ready }, every: 5s, timeout: 3s }
  metrics: { port: 3100, path: /metrics }
  stop: { timeout: 1m }
  resources: { memory: 1GiB }

command: |
  [-config.file=/muster/loki.yaml]

files:
  - { path: /muster/loki.yaml, template: loki.yaml, on_change: restart }
