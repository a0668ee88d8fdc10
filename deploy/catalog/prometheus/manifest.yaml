manifest: 1
name: prometheus
version: 3
summary: Collects the metrics of every host and service, and evaluates alert rules.
homepage: https://prometheus.io
tested: { run: true, note: "Debian's build of 3.5.3; not 3.13 or the official image" }
role: metrics
wants: [alerts]

settings:
  replicas:
    type: integer
    minimum: 1
    maximum: 3
    default: 1
    description: Independent copies. Each scrapes every target and sends alerts to every Alertmanager.
  retention:
    { type: string, format: duration, default: 15d, description: Samples older than this are deleted. }
  retention_size:
    type: string
    format: size
    default: 5GiB
    description: The oldest samples are deleted when a replica stores more than this. At least 512MiB.
  scrape_interval:
    { type: string, format: duration, default: 15s, description: "Time between scrapes, from 5s to 1m." }
  rules:
    type: array
    maxItems: 200
    default: []
    description: Your own alerting and recording rules, in Prometheus's format.
    items:
      type: object
      required: [expr]
      properties:
        alert: { type: string, minLength: 1, maxLength: 200 }
        record: { type: string, minLength: 1, maxLength: 200 }
        expr: { type: string, minLength: 1, maxLength: 4096 }
        for: { type: string, format: duration }
        keep_firing_for: { type: string, format: duration }
        labels: { type: object, additionalProperties: { type: string } }
        annotations: { type: object, additionalProperties: { type: string } }
  disabled_alerts:
    type: array
    maxItems: 50
    default: []
    description: Shipped alerts that are not sent to Alertmanager.
    items:
      type: string
      enum:
        [AgentUnreachable, BackupArchiveGap, BackupArchiveLagging, BackupFailed, BackupLate, BackupUnverified, BackupVerificationFailed,
         CertificateExpiring, CoordinatorDown, CoordinatorQuorumAtRisk, CoordinatorQuorumLost, DiskFilling,
         DiskFull, DockerDown, DrillFailed, DrillMissedThreshold, DrillOverdue, EngineWarning, EntryPointFailing,
         Failover, HostDown, HostInMaintenance, HostProblem, JobFailed, KeycloakClusterSplit, LogsDropped,
         MemberOutOfMemory, MemberRestarting, NotificationsFailing, OperationNeedsOperator, ReplacementsHeld, ReplicationLag,
         ServiceAtRisk, ServiceDegraded, ServiceDown, ServiceNotStarting, ServiceQuorumLost, StandbyStale, TargetDown]
  runbook_url:
    type: string
    minLength: 1
    maxLength: 500
    default: file:///usr/share/doc/muster/docs/troubleshooting/alerts.md
    description: Where your team reads alerts.md. Each alert links to its section there.
  scrape_configs:
    type: array
    maxItems: 50
    default: []
    description: Further scrape jobs, in Prometheus's format.
    items:
      type: object
      required: [job_name]
      properties:
        job_name: { type: string, minLength: 1, maxLength: 200 }
      additionalProperties: true
  secrets:
    type: array
    maxItems: 32
    default: []
    items: { type: string, format: secret }
    description: Declared secrets, as files in /run/secrets, for `password_file` and the like in `scrape_configs`.
  egress:
    { type: boolean, default: false, description: Lets `scrape_configs` reach targets outside the platform. }

exports: |
  port: 9090
  scrape_seconds: {{ settings.scrape_interval | seconds | int }}

service: |
  {% if settings.retention | seconds < 7200 %}
  {{ fail("retention", "the retention is shorter than 2h", "write for example `retention: 15d`") }}
  {% endif %}
  {% if settings.retention_size | bytes < 536870912 %}
  {{ fail("retention_size", "the size is less than 512MiB", "write for example `retention_size: 5GiB`") }}
  {% endif %}
  {% if settings.scrape_interval | seconds < 5 or settings.scrape_interval | seconds > 60 %}
  {{ fail("scrape_interval", "the interval is not between 5s and 1m", "write for example `scrape_interval: 15s`") }}
  {% endif %}
  {% for rule in settings.rules %}
  {% if (rule.alert is defined) == (rule.record is defined) %}
  {{ fail("rules." ~ loop.index0, "a rule needs either `alert` or `record`", "write for example `alert: TooManyErrors`") }}
  {% endif %}
  {% endfor %}
  {% set jobs = ["platform"] + settings.scrape_configs | map(attribute="job_name") | list %}
  {% for job in jobs %}
  {% if job in jobs[:loop.index0] %}
  {{ fail("scrape_configs." ~ (loop.index0 - 1) ~ ".job_name", "the job name `" ~ job ~ "` is already in use", "choose another `job_name`") }}
  {% endif %}
  {% endfor %}
  {% if roles.alerts is not defined %}
  {{ warn("kind", "alerts are not sent anywhere: add a service with `kind: alertmanager` and `receivers`") }}
  {% endif %}
  image: prom/prometheus:v3.13.5
  replicas: {{ settings.replicas }}
  user: 65534
  networks: [monnet]
  {% if settings.egress %}
  egress: true
  {% endif %}
  {% if roles.alerts is defined %}
  uses: [{{ roles.alerts.name }}]
  {% endif %}
  {% if settings.secrets %}
  secrets: {{ settings.secrets | unique | list }}
  {% endif %}
  volumes: ["data:/prometheus"]
  # The data expires, and a consistent copy would need a stop.
  backup: false
  exclusive: false
  ports: [9090]
  probe: { http: { port: 9090, path: /-/ready }, every: 5s, timeout: 3s }
  metrics: { port: 9090, path: /metrics }
  stop: { timeout: 1m }
  # Prometheus checks `rules` and `scrape_configs` when it starts, and exits if they are invalid.
  update: { on_failure: rollback }
  resources: { memory: 1GiB }

command: |
  - --config.file=/muster/prometheus.yml
  - --storage.tsdb.path=/prometheus
  - {{ "--storage.tsdb.retention.time=" ~ settings.retention | seconds | int ~ "s" }}
  - {{ "--storage.tsdb.retention.size=" ~ settings.retention_size | bytes ~ "B" }}
  # Links in notifications work through `muster tunnel NAME --local-port 9090`.
  - --web.external-url=http://localhost:9090

files:
  - { path: /muster/prometheus.yml, template: prometheus.yml, on_change: reload }
  - { path: /muster/rules/muster.yml, template: rules.yml, verbatim: true, on_change: reload }
  - { path: /muster/rules/replica.yml, template: replica-rules.yml, on_change: reload }
  # Prometheus watches these two.
  - { path: /muster/targets.json, content: "{{ targets }}", on_change: none }
  - { path: /muster/alertmanagers.yml, template: alertmanagers.yml, on_change: none }
  # A failed reload would go unnoticed until the next start. A restart makes the `apply` fail instead.
  - { path: /muster/rules/custom.yml, content: "groups: [{ name: custom, rules: {{ settings.rules }} }]", on_change: restart }
  - { path: /muster/scrape.yml, content: "scrape_configs: {{ settings.scrape_configs }}", on_change: restart }
reload: { signal: SIGHUP }
