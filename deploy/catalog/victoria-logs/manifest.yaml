manifest: 1
name: victoria-logs
version: 2
summary: VictoriaLogs stores the logs of every member and of Muster, and has a web UI of its own.
homepage: https://docs.victoriametrics.com/victorialogs/
tested: { run: true, note: "1.52 built from its Go module; not the official image" }
role: logs

settings:
  replicas:
    type: integer
    minimum: 1
    maximum: 3
    default: 1
    description: Independent stores. The agents send every line to each of them.
  retention:
    { type: string, format: duration, default: 7d, description: "How long lines are kept, from 1d to 365d." }
  retention_size:
    type: string
    format: size
    default: 10GiB
    description: The oldest days are deleted when a replica stores more than this. The last two days always stay. At least 256MiB.

exports: |
  port: 9428
  push_path: /insert/loki/api/v1/push
  api: victoria-logs
  retention_seconds: {{ settings.retention | seconds | int }}

service: |
  {% if settings.retention | seconds < 86400 or settings.retention | seconds > 365 * 86400 %}
  {{ fail("retention", settings.retention ~ " is out of range", "write 1d to 365d") }}
  {% endif %}
  {% if settings.retention_size | bytes < 268435456 %}
  {{ fail("retention_size", "the size is less than 256MiB", "write for example `retention_size: 10GiB`") }}
  {% endif %}
  image: victoriametrics/victoria-logs:v1.52.0
  replicas: {{ settings.replicas }}
  user: 10001
  networks: [monnet]
  ports: [9428]
  volumes: ["data:/victoria-logs-data"]
  # The data expires, and a consistent copy would need a stop.
  backup: false
  exclusive: false
  probe: { http: { port: 9428, path: /health }, timeout: 3s }
  metrics: { port: 9428, path: /metrics }
  stop: { timeout: 30s }
  resources: { memory: 512MiB }

command: |
  - -storageDataPath=/victoria-logs-data
  - {{ "-retentionPeriod=" ~ settings.retention | seconds | int ~ "s" }}
  - {{ "-retention.maxDiskSpaceUsageBytes=" ~ settings.retention_size | bytes }}
  # Lines are stored as they were written. Otherwise a JSON line would lose its text and could set labels.
  - -loki.disableMessageParsing
  - -defaultMsgValue=
  # The endpoints for the nodes of a cluster.
  - -internalinsert.disable
  - -internalselect.disable
