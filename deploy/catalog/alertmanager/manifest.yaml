manifest: 1
name: alertmanager
version: 2
summary: Groups Prometheus's alerts, and sends them to webhooks and by e-mail.
homepage: https://prometheus.io/docs/alerting/latest/alertmanager/
tested: { run: true, note: "Debian's build of 0.28.1; not the official image" }
role: alerts

settings:
  replicas:
    type: integer
    minimum: 1
    maximum: 3
    default: 1
    description: Replicas form a cluster, which shares silences and sends each notification once.
  receivers:
    type: array
    maxItems: 16
    default: []
    description: Where notifications go. Each entry has `webhook` or `email`.
    items:
      type: object
      properties:
        webhook:
          description: A URL that receives Alertmanager's JSON, or `{secret}`, a declared secret that holds it.
          anyOf:
            - { type: string, format: url }
            - { type: object, required: [secret], properties: { secret: { type: string, format: secret } } }
        email:
          type: object
          required: [to, from, host]
          properties:
            to: { type: string, format: email, description: The recipient. }
            from: { type: string, format: email, description: The sender. }
            host: { type: string, minLength: 1, maxLength: 253, description: The name or IPv4 address of the SMTP server. }
            port: { type: integer, minimum: 1, maximum: 65535, default: 587, description: "465 uses TLS; other ports use STARTTLS." }
            tls: { type: boolean, default: true, description: "`false` sends without encryption, and allows no login." }
            user: { type: string, minLength: 1, maxLength: 253, description: The login at the SMTP server. }
            password:
              description: "`{secret}`, a declared secret that holds the password."
              type: object
              required: [secret]
              properties: { secret: { type: string, format: secret } }
        severity:
          type: string
          enum: [warning, critical]
          default: warning
          description: "`critical` sends only critical alerts."
  heartbeat:
    description: A URL that is called at least every two minutes while alerting works, or `{secret}`.
    anyOf:
      - { type: string, format: url }
      - { type: object, required: [secret], properties: { secret: { type: string, format: secret } } }
  repeat_interval:
    { type: string, format: duration, default: 4h, description: "Time between reminders, from 1m to 5d." }

exports: |
  port: 9093
  heartbeat: {{ settings.heartbeat is defined }}

service: |
  {% if not settings.receivers %}
  {{ warn("receivers", "alerts are not sent anywhere: add a `webhook` or an `email` to `receivers`") }}
  {% endif %}
  {% if settings.repeat_interval | seconds < 60 or settings.repeat_interval | seconds > 432000 %}
  {{ fail("repeat_interval", "the interval is not between 1m and 5d", "write for example `repeat_interval: 4h`") }}
  {% endif %}
  {% for receiver in settings.receivers %}
  {% set field = "receivers." ~ loop.index0 %}
  {% if (receiver.webhook is defined) == (receiver.email is defined) %}
  {{ fail(field, "a receiver needs either `webhook` or `email`", "write one list entry for each") }}
  {% elif receiver.email is defined %}
  {% if ":" in receiver.email.host or "/" in receiver.email.host or " " in receiver.email.host %}
  {{ fail(field ~ ".email.host", "this is not a host name", "write for example `host: smtp.example.com` and `port: 587`") }}
  {% elif (receiver.email.user is defined) != (receiver.email.password is defined) %}
  {{ fail(field ~ ".email", "a login needs both `user` and `password`", "write `user: NAME` and `password: { secret: NAME }`") }}
  {% elif receiver.email.user is defined and not receiver.email.tls %}
  {{ fail(field ~ ".email.tls", "the password would be sent without encryption", "remove `tls: false`") }}
  {% endif %}
  {% endif %}
  {% endfor %}
  {% set values = settings.receivers | selectattr("webhook", "defined") | map(attribute="webhook") | list
    + settings.receivers | selectattr("email", "defined") | map(attribute="email") | selectattr("password", "defined") | map(attribute="password") | list
    + [settings.heartbeat | default("")] %}
  image: prom/alertmanager:v0.28.1
  replicas: {{ settings.replicas }}
  user: 65534
  networks: [monnet]
  {% if settings.receivers or settings.heartbeat is defined %}
  egress: true
  {% endif %}
  secrets: {{ values | select("mapping") | map(attribute="secret") | unique | list }}
  volumes: ["data:/alertmanager"]
  # Silences are saved by replacing one file, so a copy needs no stop.
  backup: { live: true }
  exclusive: false
  ports:
    - 9093
    - { port: 9094, protocol: tcp, audience: members }
    - { port: 9094, protocol: udp, audience: members }
  probe: { http: { port: 9093, path: /-/ready }, every: 5s, timeout: 3s }
  metrics: { port: 9093, path: /metrics }
  update: { on_failure: rollback }
  resources: { memory: 128MiB }

command: |
  - --config.file=/muster/alertmanager.yml
  - --storage.path=/alertmanager
  # Links in notifications work through `muster tunnel NAME --local-port 9093`.
  - --web.external-url=http://localhost:9093
  {% if settings.replicas > 1 %}
  - {{ "--cluster.advertise-address=" ~ me.addresses.monnet ~ ":9094" }}
  {% for peer in peers if peer.slot != me.slot and peer.addresses.monnet is defined %}
  - {{ "--cluster.peer=" ~ peer.addresses.monnet ~ ":9094" }}
  {% endfor %}
  {% else %}
  - --cluster.listen-address=
  {% endif %}

files:
  - { path: /muster/alertmanager.yml, template: alertmanager.yml, on_change: restart }
