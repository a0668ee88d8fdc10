{% set realm = settings.realm %}
{% set base = "/admin/realms/" ~ realm.name %}

{% macro claim(claim, mapper, config) %}
  - name: {{ "claim " ~ claim }}
    find: {{ base ~ "/client-scopes/{profile}/protocol-mappers/models" }}
    match: { name: {{ "muster-" ~ claim }} }
    create:
      path: {{ base ~ "/client-scopes/{profile}/protocol-mappers/models" }}
      body: { protocol: openid-connect, protocolMapper: {{ mapper }} }
    update: {{ base ~ "/client-scopes/{profile}/protocol-mappers/models/{id}" }}
    fields:
      config: {{ dict({"claim.name": claim, "id.token.claim": "true", "access.token.claim": "true", "userinfo.token.claim": "true"}, **config) }}
{% endmacro %}

{# `kind` is `group` or `user`, and `id` refers to its saved id. Roles and groups are saved under their positions in the spec. #}
{% macro grant(kind, title, id, roles) %}
  {% set owner = base ~ "/" ~ kind ~ "s/" ~ id %}
  {% for role in realm.roles %}
  {% if role in roles %}
  - name: {{ "role " ~ role ~ " of " ~ kind ~ " " ~ title }}
    find: {{ owner ~ "/role-mappings/realm" }}
    match: { name: {{ role }} }
    create:
      path: {{ owner ~ "/role-mappings/realm" }}
      body: [{ id: { $id: {{ "role-" ~ loop.index }} }, name: {{ role }} }]
    record: {{ [kind ~ "-role", id, "{id}", role] }}
  {% endif %}
  {% endfor %}
{% endmacro %}

{% macro client(id, client_secret, redirect_uris, logout_uris, options) %}
  {% set attributes = dict({"post.logout.redirect.uris": logout_uris | join("##")}, **(options.attributes | default({}))) %}
  {% set own = {
    "publicClient": not client_secret,
    "redirectUris": redirect_uris | unique | list,
    "standardFlowEnabled": redirect_uris | length > 0,
    "serviceAccountsEnabled": client_secret | length > 0,
  } %}
  - name: {{ "client " ~ id }}
    find: {{ base ~ "/clients" }}
    query: { clientId: {{ id }} }
    match: { clientId: {{ id }} }
    create:
      path: {{ base ~ "/clients" }}
      body:
        protocol: openid-connect
        directAccessGrantsEnabled: false
        webOrigins: ["+"]
        protocolMappers:
          - name: audience
            protocol: openid-connect
            protocolMapper: oidc-audience-mapper
            config: { included.client.audience: {{ id }}, access.token.claim: "true" }
    update: {{ base ~ "/clients/{id}" }}
    record: [client, "{id}"]
    fields:
  {% for key, value in dict(own, **options) | items if key != "attributes" %}
      {{ key }}: {{ value }}
  {% endfor %}
  {% if client_secret %}
      secret: {{ client_secret }}
      attributes: {{ attributes }}
  {% else %}
      attributes: {{ dict({"pkce.code.challenge.method": "S256"}, **attributes) }}
  {% endif %}
{% endmacro %}

port: 8080
token:
  path: /realms/master/protocol/openid-connect/token
  form: { grant_type: client_credentials, client_id: muster-agent, client_secret: {{ secret("agent") }} }

# The names of these types, the order of their values and the names of recorded steps are stored in Keycloak.
# Renaming a step revokes its object.
{% set logout = {"method": "POST", "path": base ~ "/users/{1}/logout"} %}
{% set recorded_role = [{"id": {"$id": "2"}, "name": {"$id": "3"} }] %}
ledger:
  after: ledger
  path: {{ base ~ "/clients/{ledger}/roles" }}
  revoke: {{ realm.revoke }}
  adopt: {{ realm.adopt }}
  types:
    user:
      revoke: [{ method: PUT, path: {{ base ~ "/users/{1}" }}, body: { enabled: false } }, {{ logout }}]
      restore: [{ method: PUT, path: {{ base ~ "/users/{1}" }}, body: { enabled: true } }]
    client:
      revoke: [{ method: PUT, path: {{ base ~ "/clients/{1}" }}, body: { enabled: false } }]
      restore: [{ method: PUT, path: {{ base ~ "/clients/{1}" }}, body: { enabled: true } }]
    membership:
      revoke: [{ method: DELETE, path: {{ base ~ "/users/{1}/groups/{2}" }} }, {{ logout }}]
    user-role:
      revoke: [{ method: DELETE, path: {{ base ~ "/users/{1}/role-mappings/realm" }}, body: {{ recorded_role }} }, {{ logout }}]
    group-role:
      revoke: [{ method: DELETE, path: {{ base ~ "/groups/{1}/role-mappings/realm" }}, body: {{ recorded_role }} }]

steps:
  - name: {{ "realm " ~ realm.name }}
    find: {{ base }}
    create:
      path: /admin/realms
      body: { realm: {{ realm.name }}, enabled: true, bruteForceProtected: true }
    update: {{ base }}
    fields: {{ dict({"displayName": realm.display_name} if realm.display_name is defined else {}, **(realm.options | default({}))) }}

  # Each entry is a role of a disabled client, whose name no client of a spec can have.
  - name: ledger
    find: {{ base ~ "/clients" }}
    query: { clientId: ledger@muster }
    match: { clientId: ledger@muster }
    create:
      path: {{ base ~ "/clients" }}
      body: { enabled: false, bearerOnly: true, standardFlowEnabled: false, description: Records what Muster created. Do not change or delete it. }
    save: ledger

  # Every client has the scope `profile` by default, also one that is made in the console.
  - name: client scope profile
    find: {{ base ~ "/client-scopes" }}
    match: { name: profile }
    save: profile
{{ claim("groups", "oidc-group-membership-mapper", {"full.path": "false"}) }}
{{ claim("roles", "oidc-usermodel-realm-role-mapper", {"multivalued": "true", "jsonType.label": "String"}) }}

{% for role in realm.roles %}
  - name: {{ "role " ~ role }}
    find: {{ base ~ "/roles/" ~ role }}
    match: { name: {{ role }} }
    create: { path: {{ base ~ "/roles" }} }
    save: {{ "role-" ~ loop.index }}
{% endfor %}

{% for group in group_names %}
  {% set saved = "group-" ~ loop.index %}
  - name: {{ "group " ~ group }}
    find: {{ base ~ "/groups" }}
    query: { search: {{ group }}, exact: "true" }
    match: { name: {{ group }} }
    create: { path: {{ base ~ "/groups" }} }
    save: {{ saved }}
  {% for written in groups_with_roles if written.name == group %}
{{ grant("group", group, "{" ~ saved ~ "}", written.roles | default([])) }}
  {% endfor %}
{% endfor %}

{% for one in collected.oidc %}
  {% set uris = namespace(redirect_uris=[], logout_uris=[]) %}
  {% for uri in one.value.redirect_uris | default([]) %}
    {% for origin in (one.origins if uri is startingwith("/") else [""]) %}
      {% set uris.redirect_uris = uris.redirect_uris + [origin ~ uri] %}
    {% endfor %}
  {% endfor %}
  {% for uri in one.value.logout_uris | default(["/*"]) %}
    {% for origin in (one.origins if uri is startingwith("/") else [""]) %}
      {% set uris.logout_uris = uris.logout_uris + [origin ~ uri] %}
    {% endfor %}
  {% endfor %}
{{ client(one.service, one.secret, uris.redirect_uris, uris.logout_uris, {}) }}
{% endfor %}

{% for one in realm.clients %}
{{ client(one.name, declared_secret(one.secret) if one.secret is defined else "", one.redirect_uris, one.logout_uris, one.options | default({})) }}
{% endfor %}

{% for user in realm.users %}
  - name: {{ "user " ~ user.name }}
    find: {{ base ~ "/users" }}
    query: { username: {{ user.name }}, exact: "true" }
    match: { username: {{ user.name }} }
    create:
      path: {{ base ~ "/users" }}
      body:
        enabled: true
  {% if user.password is defined %}
        credentials: [{ type: password, value: {{ declared_secret(user.password) }}, temporary: {{ user.temporary }} }]
  {% endif %}
    update: {{ base ~ "/users/{id}" }}
    fields:
      username: {{ user.name }}
  {% if user.email is defined %}
      email: {{ user.email | lower }}
      emailVerified: true
  {% endif %}
  {% for key, field in [["first_name", "firstName"], ["last_name", "lastName"]] if user[key] is defined %}
      {{ field }}: {{ user[key] }}
  {% endfor %}
    save: user
    record: [user, "{id}"]
  {% for group in group_names %}
  {% if group in user.groups %}
  - name: {{ "group " ~ group ~ " of user " ~ user.name }}
    find: {{ base ~ "/users/{user}/groups" }}
    query: { search: {{ group }} }
    match: { path: {{ "/" ~ group }} }
    create: { method: PUT, path: {{ base ~ "/users/{user}/groups/{group-" ~ loop.index ~ "}" }} }
    record: [membership, "{user}", "{id}"]
  {% endif %}
  {% endfor %}
{{ grant("user", user.name, "{user}", user.roles) }}
{% endfor %}

  # The master realm has no route under the public host name, so the admin console logs in at its own address.
  # Agents reach that realm over plain HTTP, from a subnet that Keycloak may not know to be private.
  - name: realm master
    find: /admin/realms/master
    update: /admin/realms/master
    fields:
      sslRequired: none
      attributes:
        frontendUrl: {{ "https://" ~ settings.admin.host ~ port_suffix if settings.admin is defined else "http://localhost:8180" }}
