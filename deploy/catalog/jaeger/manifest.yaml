manifest: 1
name: jaeger
version: 2
summary: Jaeger stores traces on one host, and has a web UI of its own.
homepage: https://www.jaegertracing.io
tested:
  run: true
  note: 2.12 built from its Go module, without the web UI; not the official image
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
  query_port: 16686
  api: jaeger
service: |
  {% if settings.retention | seconds < 3600 or settings.retention | seconds > 365 * 86400 %}
  {{ fail("retention", settings.retention ~ " is out of range", "write 1h to 365d") }}
  {% endif %}
  image: jaegertracing/jaeger:2.12.0
  user: 10001
  # Jaeger would trace its own queries, and wait 10 s for those spans when it stops.
  env: { OTEL_TRACES_SAMPLER: always_off }
  networks: [monnet]
  ports: [16686, 4317, 4318, { port: 13133, audience: members }]
  volumes: [{ name: data, path: /data }]
  # The data expires, and a consistent copy would need a stop.
  backup: false
  probe: { http: { port: 13133, path: /status } }
  metrics: { port: 8888, path: /metrics }
  stop: { timeout: 30s }
  resources: { memory: 1GiB }
command: |
  [--config, /muster/jaeger.yaml]
files:
  - { path: /muster/jaeger.yaml, template: jaeger.yaml, on_change: restart }
