manifest: 1
name: grafana
version: 2
summary: Dashboards for the platform's metrics, logs and traces.
homepage: https://grafana.com/oss/grafana/
tested:
  run: false
  note: "Its settings were compared with Grafana's documentation from versions before and after 12.4, not from 12.4 itself. The dashboards' queries were run against Prometheus and VictoriaLogs; those for Loki were not."
role: dashboards
wants: [metrics, alerts, logs, traces, oidc]
macros: macros.j2

settings:
  host:
    type: string
    format: hostname
    description: Its public name. Without one, it has no route and no single sign-on, and is reached with `muster tunnel`.
  admin_groups:
    type: array
    maxItems: 32
    default: [admins]
    items: { type: string, minLength: 1, maxLength: 64 }
    description: Keycloak groups whose members administer Grafana.
  editor_groups:
    type: array
    maxItems: 32
    default: []
    items: { type: string, minLength: 1, maxLength: 64 }
    description: Groups whose members can also create dashboards and use Explore.
  viewer_groups:
    type: array
    maxItems: 32
    default: []
    items: { type: string, minLength: 1, maxLength: 64 }
    description: Groups whose members can read. Users in none of these groups cannot log in.
  plugins:
    type: array
    maxItems: 32
    default: []
    items: { type: string, minLength: 1, maxLength: 100 }
    description: "`ID` or `ID@VERSION` of plugins that Grafana downloads when it starts."

# Grafana reads the first only when it creates its database, and encrypts stored credentials with the second.
secrets: [{ name: admin, rotate: false }, { name: secret-key, rotate: false }]

exports: |
  port: 3000

service: |
  {% set groups = settings.admin_groups + settings.editor_groups + settings.viewer_groups %}
  {% for field in ["admin_groups", "editor_groups", "viewer_groups", "plugins"] %}
  {% for text in settings[field] if text | lower | reject("in", "abcdefghijklmnopqrstuvwxyz0123456789._@-") | list %}
  {{ fail(field, "`" ~ text ~ "` contains a character that is not allowed", "use letters, digits and `._@-`") }}
  {% endfor %}
  {% endfor %}
  {% set single_sign_on = settings.host is defined and roles.oidc is defined %}
  {% if single_sign_on and roles.oidc.exports.groups is defined and not groups | select("in", roles.oidc.exports.groups) | list %}
  {{ warn("admin_groups", "the realm declares none of Grafana's groups, and only their members can log in through it") }}
  {% endif %}
  image: grafana/grafana:12.4.9
  user: 472
  networks: [proxy, monnet]
  uses:
    [
  {% for role in ["metrics", "alerts", "logs", "traces"] + (["oidc"] if single_sign_on else []) if roles[role] is defined %}
      {{ roles[role].name }},
  {% endfor %}
    ]
  env:
    GF_PATHS_CONFIG: /muster/grafana.ini
    GF_PATHS_PROVISIONING: /muster/provisioning
  volumes: ["data:/var/lib/grafana"]
  # Its database is small and rarely written.
  backup: { live: true }
  ports: [3000]
  probe: { http: { port: 3000, path: /api/health }, every: 5s, timeout: 3s }
  # Plugins are downloaded to /tmp.
  tmpfs: [{ path: /tmp, size: 256MiB }]
  resources: { memory: 1GiB }
  {% if settings.host is defined %}
  routes: [{ host: {{ settings.host }}, port: 3000 }]
  {% endif %}
  {% if single_sign_on %}
  oidc: { redirect_uris: [/login/generic_oauth] }
  {% endif %}

files:
  - { path: /muster/grafana.ini, template: grafana.ini, mode: "0400" }
  - { path: /muster/provisioning/datasources/muster.yaml, template: datasources.yaml }
  - { path: /muster/provisioning/dashboards/muster.yaml, template: dashboards.yaml }
  # Grafana logs an error for each provisioning directory that is missing.
  - { path: /muster/provisioning/alerting/empty.yaml, content: "apiVersion: 1" }
  - { path: /muster/provisioning/plugins/empty.yaml, content: "apiVersion: 1" }
  # Grafana polls this directory.
  - path: /muster/dashboards/platform.json
    template: dashboards/platform.j2
    on_change: none
    when: roles.metrics is defined
  - path: /muster/dashboards/hosts.json
    template: dashboards/hosts.j2
    on_change: none
    when: roles.metrics is defined and "node-exporter" in kinds
  - path: /muster/dashboards/postgres.json
    template: dashboards/postgres.j2
    on_change: none
    when: roles.metrics is defined and "postgres" in kinds
  - path: /muster/dashboards/mariadb.json
    template: dashboards/mariadb.j2
    on_change: none
    when: roles.metrics is defined and "mariadb" in kinds
  - path: /muster/dashboards/redis.json
    template: dashboards/redis.j2
    on_change: none
    when: roles.metrics is defined and "redis" in kinds
  - path: /muster/dashboards/s3.json
    template: dashboards/s3.j2
    on_change: none
    when: roles.metrics is defined and "s3" in kinds
  - path: /muster/dashboards/nats.json
    template: dashboards/nats.j2
    on_change: none
    when: roles.metrics is defined and "nats" in kinds
  - path: /muster/dashboards/gateway.json
    template: dashboards/gateway.j2
    on_change: none
    when: roles.metrics is defined and "gateway" in kinds
  - path: /muster/dashboards/keycloak.json
    template: dashboards/keycloak.j2
    on_change: none
    when: roles.metrics is defined and "keycloak" in kinds
  - path: /muster/dashboards/logs.json
    template: dashboards/logs.j2
    on_change: none
    when: roles.logs is defined
