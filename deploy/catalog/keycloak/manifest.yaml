manifest: 1
name: keycloak
version: 2
summary: Single sign-on with OpenID Connect, on its own PostgreSQL.
homepage: https://www.keycloak.org
tested: { run: true, note: "26.7.3 from Maven Central on Debian's Java 21; not the official image" }
role: oidc

settings:
  host: { type: string, format: hostname, description: The public host name of the login pages. }
  https_port: { type: integer, minimum: 1, maximum: 65535, default: 443, description: The port on which the gateway serves HTTPS. }
  certificate: { description: "The source of the certificate, as in a route." }
  gateway: { type: string, format: name, description: "The gateway that serves it, if the spec has several." }
  replicas: { type: integer, minimum: 1, maximum: 7, default: 1, description: The members of the cluster. }
  log_level: { type: string, enum: [error, warn, info, debug], default: info, description: The least severe messages that are logged. }
  admin:
    type: object
    description: A public route to the admin console. Without it, the console is reached through `muster tunnel`.
    properties:
      host: { type: string, format: hostname, description: Its host name. }
      allow: { type: array, items: { type: string }, minItems: 1, maxItems: 256, description: The client addresses that may reach it. }
      certificate: { description: "The source of its certificate, as in a route." }
    required: [host, allow]
  database:
    type: object
    default: {}
    description: Settings of the PostgreSQL service NAME-db.
    properties:
      mode: { type: string, enum: [single, ha], default: single, description: "`single` can later become `ha`." }
      members: { type: integer, description: "The members with `mode: ha`." }
      synchronous: { type: boolean, description: As for `postgres`. }
      synchronous_strict: { type: boolean, description: As for `postgres`. }
      metrics: { type: boolean, description: Adds exporters. The default is true if the platform has Prometheus. }
      version: { type: string, description: As for `postgres`. }
      defaults: { type: integer, description: As for `postgres`. }
      image: { type: string, description: As for `postgres`. }
      parameters: { type: object, additionalProperties: true, description: PostgreSQL parameters. }
      resources: { type: object, additionalProperties: true, description: As for any service. }
      place: { type: object, additionalProperties: true, description: As for any service. }
      survive: { type: string, enum: [host, zone], description: As for any service. }
      replace_after: { type: string, format: duration, description: As for any service. }
  login:
    type: object
    default: {}
    description: Settings of the oauth2-proxy service NAME-login, which exists while a route has `login`.
    properties:
      replicas: { type: integer, minimum: 1, maximum: 16, description: "The default is 2 if Keycloak has several members, otherwise 1." }
      session: { type: string, format: duration, description: The time after which an unused login ends. }
      image: { type: string, description: oauth2-proxy 7.15.2 or later. }
      resources: { type: object, additionalProperties: true, description: As for any service. }
      place: { type: object, additionalProperties: true, description: As for any service. }
  realm:
    type: object
    default: {}
    description: The realm. Muster creates and updates what is listed here.
    properties:
      name: { type: string, format: name, default: main, description: Part of the issuer URL. }
      display_name: { type: string, maxLength: 255, description: The title of the login page. }
      revoke: { type: boolean, default: false, description: "Revokes the users, clients, memberships and role assignments that Muster created when they leave the spec." }
      adopt: { type: boolean, default: false, description: "Treats everything that the spec lists as created by Muster, even if it existed before." }
      options: { type: object, additionalProperties: true, description: "Further fields of Keycloak's RealmRepresentation, such as rememberMe." }
      roles: { type: array, items: { type: string, minLength: 1, maxLength: 64 }, maxItems: 100, default: [], description: Realm roles. }
      groups:
        type: array
        maxItems: 100
        default: []
        description: "Groups, each as NAME or {name, roles}."
        items:
          anyOf:
            - { type: string }
            - type: object
              properties:
                name: { type: string }
                roles: { type: array, items: { type: string }, maxItems: 32 }
              required: [name]
      clients:
        type: array
        maxItems: 100
        default: []
        description: Clients that are not services of this platform. A service declares its own with `oidc`.
        items:
          type: object
          properties:
            name: { type: string, minLength: 1, maxLength: 128, description: The client id. }
            secret: { type: string, format: secret, description: "A declared secret. Without one, the client is public and must use PKCE." }
            redirect_uris: { type: array, items: { type: string, maxLength: 255 }, maxItems: 16, default: [], description: Absolute URIs. }
            logout_uris: { type: array, items: { type: string, maxLength: 255 }, maxItems: 16, default: [], description: Absolute URIs. }
            options: { type: object, additionalProperties: true, description: "Further fields of Keycloak's ClientRepresentation." }
          required: [name]
      users:
        type: array
        maxItems: 100
        default: []
        description: Users that must exist.
        items:
          type: object
          properties:
            name: { type: string, minLength: 3, maxLength: 128, description: The user name in lower case. }
            email: { type: string, format: email, description: Counts as verified. }
            first_name: { type: string, maxLength: 255 }
            last_name: { type: string, maxLength: 255 }
            password: { type: string, format: secret, description: A declared secret with the initial password. }
            temporary: { type: boolean, default: true, description: The user must change that password at the first login. }
            groups: { type: array, items: { type: string }, maxItems: 32, default: [] }
            roles: { type: array, items: { type: string }, maxItems: 32, default: [] }
          required: [name]
required: [host]

# Keycloak stores both when it first starts, so neither can be rotated. Agents run `setup` with the client secret `agent`.
secrets: [admin, agent]
collects: [oidc, login]
macros: macros.j2

exports: |
  {% set path = "/realms/" ~ settings.realm.name %}
  {% set issuer = "https://" ~ settings.host ~ port_suffix ~ path %}
  {% set private = "http://" ~ name ~ ":8080" ~ path %}
  issuer: {{ issuer }}
  host: {{ settings.host }}
  https_port: {{ settings.https_port }}
  realm: {{ settings.realm.name }}
  port: 8080
  backchannel: {{ private }}
  groups: {{ group_names }}
  endpoints:
    auth-url: {{ issuer ~ "/protocol/openid-connect/auth" }}
    logout-url: {{ issuer ~ "/protocol/openid-connect/logout" }}
    discovery-url: {{ private ~ "/.well-known/openid-configuration" }}
    token-url: {{ private ~ "/protocol/openid-connect/token" }}
    userinfo-url: {{ private ~ "/protocol/openid-connect/userinfo" }}
    jwks-url: {{ private ~ "/protocol/openid-connect/certs" }}
    backchannel-logout-url: {{ private ~ "/protocol/openid-connect/logout" }}

service: |
  {{ check_settings() }}
  image: quay.io/keycloak/keycloak:26.7.3
  replicas: {{ settings.replicas }}
  networks: [keycloaknet, proxy]
  uses: [{ service: {{ name ~ "-db" }}, user: keycloak }]
  depends_on: [{{ name ~ "-db" }}]
  user: 1000
  {# The official image is built for no database. Its first start builds it again, in /opt/keycloak/lib. #}
  read_only: false
  ports:
    - { port: 8080 }
    - { port: 9000 }
    - { port: 7800, audience: members }
    - { port: 57800, audience: members }
  probe: { http: { port: 9000, path: /health/ready }, every: 1s, timeout: 3s }
  metrics: { port: 9000, path: /metrics }
  stop: { timeout: 30s }
  resources: { memory: 1280MiB, pids: 1024 }
  update: { deadline: 10m }
  routes:
  {{ route(settings, "/realms/" ~ settings.realm.name) }}
  {{ route(settings, "/resources") }}
  {% if settings.admin is defined %}
  {% for path in ["/admin", "/realms/master", "/resources"] %}
  {{ route(settings.admin, path) }}
  {% endfor %}
  {% endif %}

companions: |
  {% set parameters = dict({"max_connections": 200}, **(settings.database.parameters | default({}))) %}
  db:
    kind: postgres
    network: keycloaknet
    users: [{ name: keycloak }]
    databases: [{ name: keycloak }]
    parameters: {{ parameters }}
  {% for key, value in settings.database | items if key != "parameters" %}
    {{ key }}: {{ value }}
  {% endfor %}
  {% if collected.login %}
  login: {{ dict({"kind": "oauth2-proxy", "replicas": 2 if settings.replicas > 1 else 1}, **settings.login) }}
  {% endif %}

command: |
  [--config-file=/muster/keycloak.conf, start]

files:
  - { path: /muster/keycloak.conf, template: keycloak.conf, mode: "0400" }
  - { path: /muster/cluster.xml, template: cluster.xml, on_change: none }

setup: setup.yaml
