//! Reverse proxies and `--host` become a gateway and routes.

use serde_json::json;

use super::support::{error, import};

const TRAEFIK: &str = r#"
services:
  traefik:
    image: traefik:v3
    command: [--providers.docker, --entrypoints.in.address=:443, --certificatesResolvers.le.acme.email=ops@shop.example, --accesslog]
    ports: ["80:80", "443:443"]
    volumes: [/var/run/docker.sock:/var/run/docker.sock, ./dynamic.yml:/etc/traefik/dynamic.yml]
  api:
    image: example/api
    labels:
      traefik.http.routers.api.rule: Host(`shop.example`) && PathPrefix(`/api/`)
      traefik.http.routers.api.entrypoints: in
      traefik.http.routers.api.middlewares: all@docker,slow@file
      traefik.http.routers.api-plain.rule: Host(`shop.example`) && PathPrefix(`/api`)
      traefik.http.routers.api-plain.entrypoints: web
      traefik.http.services.api.loadbalancer.server.port: 9000
      traefik.http.services.api.loadbalancer.sticky.cookie: true
      traefik.http.middlewares.all.chain.middlewares: strip,staff,office,gate,head
      traefik.http.middlewares.strip.stripprefix.prefixes: /api
      traefik.http.middlewares.staff.basicauth.users: ann:$$apr1$$Zq81
      traefik.http.middlewares.office.ipwhitelist.sourcerange: 192.0.2.0/24, 198.51.100.7/32
      traefik.http.middlewares.gate.forwardauth.address: http://gate:4180/auth
      traefik.http.middlewares.head.headers.customResponseHeaders.X-Shop: "1"
  admin:
    image: example/admin
    expose: [8080]
    labels:
      - traefik.http.routers.admin.rule=Host(`admin.shop.example`)
      - traefik.http.routers.admin.middlewares=sso@file
      - traefik.http.routers.odd.rule=Host(`admin.shop.example`) && Method(`GET`)
  gate:
    image: example/gate
"#;

#[test]
fn traefik_labels_become_routes() {
    let dynamic =
        "http:\n  middlewares:\n    slow:\n      rateLimit: { average: 10, burst: 20, period: 1m }\n";
    let done = import(&[("compose.yaml", TRAEFIK), ("dynamic.yml", dynamic)], "compose.yaml");
    assert_eq!(
        (done.at("traefik"), done.at("edge/acme")),
        (&json!(null), &json!({ "email": "ops@shop.example" }))
    );
    let expected = json!([{
        "host": "shop.example", "port": 9000, "path": "/api", "strip_prefix": true,
        "basic_auth": { "secret": "staff-users" },
        "allow": ["192.0.2.0/24", "198.51.100.7/32"],
        "forward_auth": { "service": "gate", "port": 4180, "path": "/auth" },
        "headers": { "response": { "X-Shop": "1" } },
        "rate_limit": { "average": 10, "burst": 20, "period": "1m" },
    }]);
    assert_eq!(done.at("api/routes"), &expected);
    done.hides(&["Zq81"]);
    let left_out = done.notes("left-out").join("\n");
    assert!(
        left_out.contains(":17 api.labels.traefik.http.services.api.loadbalancer.sticky.cookie")
            && left_out.contains("--accesslog")
    );

    // Unknown middleware may have been a login.
    assert_eq!(
        (done.at("admin/routes/0/allow"), done.at("admin/routes/1")),
        (&json!(["127.0.0.1/32"]), &json!(null))
    );
    let todo = done.notes("todo").join("\n");
    assert!(todo.contains(":29 admin.labels") && todo.contains(":30 admin.labels"), "{todo}");
}

#[test]
fn caddy_is_replaced_only_if_it_is_a_plain_proxy() {
    let file = "services:
  caddy: { image: caddy, ports: ['443:443'], environment: { SITE: shop.example }, volumes: ['./Caddyfile:/etc/caddy/Caddyfile'] }
  web: { image: web }
";
    let site = "{$SITE} {\n  encode gzip\n  handle_path /api/* {\n    reverse_proxy web:81\n  }\n  reverse_proxy web:80\n}\n";
    let done = import(&[("compose.yaml", file), ("Caddyfile", site)], "compose.yaml");
    let routes = json!([{ "host": "shop.example", "port": 81, "path": "/api", "strip_prefix": true }, { "host": "shop.example", "port": 80 }]);
    assert_eq!((done.at("web/routes"), done.at("edge/acme")), (&routes, &json!({})));
    assert_eq!(done.notes("left-out"), ["Caddyfile:2 caddy.encode"]);

    let kept = import(
        &[("compose.yaml", file), ("Caddyfile", &site.replace("encode gzip", "file_server"))],
        "compose.yaml",
    );
    assert_eq!(
        [kept.at("caddy/files/0/path"), kept.at("caddy/uses/0/service")],
        ["/etc/caddy/Caddyfile", "web"]
    );
    assert!(kept.at("edge").is_null() && kept.at("web/ports/1").is_object());
}

#[test]
fn nginx_proxy_variables_become_routes() {
    let file = "services:
  proxy: { image: nginxproxy/nginx-proxy, ports: ['80:80'] }
  acme: { image: nginxproxy/acme-companion, environment: { DEFAULT_EMAIL: ops@shop.example } }
  web: { image: web, environment: { VIRTUAL_HOST: 'shop.example,dev.localhost', VIRTUAL_PORT: 3000, LETSENCRYPT_HOST: shop.example } }
";
    let done = import(&[("compose.yaml", file)], "compose.yaml");
    let routes = json!([{ "host": "shop.example", "port": 3000 }, { "host": "dev.localhost", "port": 3000, "certificate": "platform" }]);
    assert_eq!((done.at("web/routes"), done.at("edge/acme/email")), (&routes, &json!("ops@shop.example")));
    assert_eq!(done.spec["services"].as_object().unwrap().len(), 2);
}

#[test]
fn the_host_option_puts_a_published_port_behind_the_gateway() {
    let one = "services:\n  git: { image: gitea/gitea, ports: ['80:3000', '2222:22'] }\n";
    let done = import(
        &[("compose.yaml", one)],
        "compose.yaml --host Git.Shop.Example --acme-email ops@shop.example --ha",
    );
    assert_eq!(done.at("git/routes"), &json!([{ "host": "git.shop.example", "port": 3000 }]));
    assert_eq!(
        [done.at("git/ports/0/publish"), done.at("git/ports/1/publish")],
        [&json!(null), &json!("0.0.0.0:2222")]
    );
    assert_eq!(
        (done.at("git/env/GITEA__server__ROOT_URL"), done.at("edge/replicas")),
        (&json!("https://git.shop.example/"), &json!(3))
    );

    let two = [(
        "compose.yaml",
        "services:\n  a: { image: a, ports: ['80:80'] }\n  b: { image: b, ports: ['81:80'] }\n",
    )];
    assert!(error(&two, "compose.yaml --host shop.example").contains("one of: a, b"));
    assert!(error(&two, "compose.yaml --acme-email ops@shop.example").contains("--host"));
    assert_eq!(
        import(&two, "compose.yaml --host b:80=shop.example --memory 1g").notes("todo"),
        ["compose.yaml:2 a.ports[0]"]
    );

    let labelled = "services:\n  web: { image: web, expose: [80], environment: { SITE: 'https://old.example/' }, \
        labels: ['traefik.http.routers.web.rule=Host(`old.example`)'] }\n";
    let moved = import(&[("compose.yaml", labelled)], "compose.yaml --host new.example");
    assert_eq!(
        [moved.at("web/routes/0/host"), moved.at("web/env/SITE")],
        ["new.example", "https://new.example/"]
    );
}
