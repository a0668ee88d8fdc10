//! The conversion keeps the meaning of a project, or reports the change.

use serde_json::json;

use super::support::{Import, error, import};

const DB: &str =
    "  db: { image: postgres, environment: { POSTGRES_USER: shop, POSTGRES_PASSWORD: Zq81-db-pw } }";

fn project(services: &str, options: &str) -> Import {
    import(
        &[("compose.yaml", &format!("services:\n{services}\n"))],
        format!("compose.yaml {options}").trim_end(),
    )
}

fn env<'a>(done: &'a Import, app: &str, name: &str) -> &'a str {
    done.at(&format!("{app}/env/{name}")).as_str().unwrap()
}

#[test]
fn only_a_login_gets_the_password_of_a_database() {
    let services = "
  files: { image: minio/minio, environment: { MINIO_ROOT_PASSWORD: Zq81-minio } }
  events: { image: clickhouse, environment: { CLICKHOUSE_PASSWORD: Zq81-db-pw } }
  web:
    image: web
    environment:
      DB_HOST: db
      POSTGRES_PASSWORD: Zq81-db-pw
      ENCRYPTION_KEY: Zq81-db-pw
      UNNAMED: Zq81-db-pw
      DB_SECRET_KEY: Zq81-other
      DB_ENCRYPTION_PASSWORD: Zq81-db-pw
      EVENTS_DB_HOST: events
      EVENTS_DB_PASSWORD: Zq81-db-pw
      MEDIA_ENDPOINT: http://files:9000
      MEDIA_SECRET_ACCESS_KEY: Zq81-minio
      AWS_SECRET_ACCESS_KEY: Zq81-aws";
    let done = project(&format!("{DB}{services}"), "");
    for name in
        ["ENCRYPTION_KEY", "UNNAMED", "DB_SECRET_KEY", "DB_ENCRYPTION_PASSWORD", "AWS_SECRET_ACCESS_KEY"]
    {
        assert!(env(&done, "web", name).starts_with("${secret:"), "{name}");
    }
    assert_eq!(env(&done, "web", "EVENTS_DB_PASSWORD"), env(&done, "events", "CLICKHOUSE_PASSWORD"));
    assert!(done.at("events/uses").is_null());
    done.reports("changed", "web.environment.POSTGRES_PASSWORD", "rewritten with ${uses:db.password}");
    done.reports(
        "changed",
        "web.environment.MEDIA_SECRET_ACCESS_KEY",
        "rewritten with ${uses:files.password}",
    );
    done.reports("changed", "web.environment.ENCRYPTION_KEY", "rewritten with ${secret:");
    done.hides(&["Zq81"]);
}

#[test]
fn ha_fails_over_every_service_and_states_the_cost() {
    let services = "
  cache: { image: redis }
  db: { image: mariadb }
  web: { image: web, ports: ['80:80'], volumes: ['./uploads:/uploads'] }
  worker: { image: web, volumes: ['./uploads:/uploads'] }
  api: { image: web }";
    let done = project(services, "--ha --host shop.example");
    assert_eq!(
        ["db/mode", "cache/mode", "cache/failover"].map(|path| done.at(path)),
        ["ha", "replicated", "automatic"]
    );
    assert_eq!([done.at("cache/replicas"), done.at("cache/min_replicas")], [2, 1]);
    for service in ["cache", "db", "web", "worker", "api"] {
        done.reports("changed", service, "if a host is lost");
    }
    done.reports("todo", ".edge", "`entry`");
    assert!(done.at("worker/standby").is_null() && done.at("api/standby").is_null());
    assert_eq!(done.at("web/standby"), &json!({ "every": "1s", "failover": "automatic" }));
}

#[test]
fn a_url_keeps_its_user_and_options() {
    let services = "
  report: { image: web, environment: { URL: 'postgres://reader:Zq81@db/shop?sslmode=verify-full' } }
  web: { image: web, environment: { MAIN: 'postgres://shop:Zq81-db-pw@db/shop', READ: 'postgres://reader:Zq81@db/shop' } }";
    let done = project(&format!("{DB}{services}"), "");
    assert_eq!(env(&done, "web", "MAIN"), "postgres://shop:${uses:db.password}@db/shop");
    assert_eq!(env(&done, "web", "READ"), "postgres://reader:${secret:db-reader-password}@db/shop");
    assert_eq!(
        env(&done, "report", "URL"),
        "postgres://reader:${uses:db.password}@db/shop?sslmode=verify-full"
    );
    assert_eq!([done.at("report/uses/0/user"), done.at("db/databases/0/owner")], ["reader", "shop"]);
    assert_eq!(done.at("db/users"), &json!([{ "name": "reader" }, { "name": "shop", "createdb": true }]));
    done.reports("todo", "report.environment.URL", "grant `reader`");
    done.reports("todo", "report.environment.URL", "${uses:db.ca}");
    done.reports("changed", "web.environment.MAIN", "not a superuser");
}

#[test]
fn a_redis_client_needs_only_a_password() {
    let services = "
  cache: { image: redis }
  one: { image: web, environment: { URL: 'redis://cache' } }
  two: { image: web, environment: { REDIS_HOST: cache } }
  named: { image: web, environment: { URL: 'redis://jobs:x@cache/1' } }";
    let done = project(services, "");
    assert_eq!(env(&done, "one", "URL"), "redis://:${uses:cache.password}@cache");
    assert_eq!(env(&done, "named", "URL"), "redis://jobs:${uses:cache.password}@cache/1");
    assert_eq!(
        done.at("two/env"),
        &json!({ "REDIS_HOST": "cache", "REDIS_PASSWORD": "${uses:cache.password}" })
    );
    assert_eq!(done.at("cache/users"), &json!([{ "name": "default" }, { "name": "jobs" }]));
}

#[test]
fn an_estimated_memory_limit_is_reported_and_can_be_set() {
    let services = "
  web: { image: web }
  node: { image: web, environment: { NODE_OPTIONS: --max-old-space-size=4096 } }
  java: { image: web, command: java -Xmx1g }
  small: { image: web, mem_limit: 64m }";
    let limits = |done: &Import| {
        ["web", "node", "java", "small"].map(|app| done.at(app)["resources"]["memory"].clone())
    };
    let done = project(services, "");
    assert_eq!(limits(&done), ["512MiB", "6GiB", "2GiB", "64MiB"]);
    done.reports("todo", "web.mem_limit", "--memory web=SIZE");
    let done = project(services, "--memory 1GiB --memory node=5g");
    assert_eq!(limits(&done), ["1GiB", "5GiB", "2GiB", "64MiB"]);
    assert_eq!(
        ["web", "node", "java"].map(|app| done.has_note("todo", &format!("{app}.mem_limit"), "")),
        [false, false, true]
    );
    let message = error(&[("compose.yaml", &format!("services:{services}"))], "compose.yaml --memory wbe=1g");
    assert!(message.contains("--memory: there is no service `wbe`"), "{message}");
}

#[test]
fn a_health_check_keeps_its_command() {
    let done =
        project("  web: { image: web, healthcheck: { test: [CMD, curl, -f, 'localhost:3000/'] } }", "");
    assert_eq!(done.at("web/probe/exec/argv"), &json!(["curl", "-f", "localhost:3000/"]));
}

#[test]
fn an_example_value_becomes_one_secret_for_each_purpose() {
    let services = "
  db: { image: postgres, environment: { POSTGRES_PASSWORD: changeme } }
  cache: { image: redis, command: redis-server --requirepass changeme }
  search: { image: meilisearch, environment: { MEILI_MASTER_KEY: changeme } }
  web:
    image: web
    environment:
      JWT_SECRET: changeme
      GUEST_PASSWORD: changeme
      DB_HOST: db
      DB_PASS: changeme
      REDIS_HOST: cache
      REDIS_PASSWORD: changeme
      INDEX_URL: http://search:7700
      INDEX_KEY: changeme
  worker: { image: web, environment: { JWT_SECRET: changeme, URL: 'postgres://postgres:changeme@db' } }";
    let done = project(services, "--keep db --keep cache");
    assert_eq!(done.spec["secrets"].as_object().unwrap().len(), 5, "{}", done.spec["secrets"]);
    for (name, app, other) in [
        ("JWT_SECRET", "worker", "JWT_SECRET"),
        ("DB_PASS", "db", "POSTGRES_PASSWORD"),
        ("DB_PASS", "worker", "URL"),
        ("INDEX_KEY", "search", "MEILI_MASTER_KEY"),
    ] {
        assert!(env(&done, app, other).contains(env(&done, "web", name)), "{name}");
    }
    assert!(done.at("cache/env").to_string().contains(env(&done, "web", "REDIS_PASSWORD")));
    done.reports("changed", "web.environment.GUEST_PASSWORD", "generated secret `guest-password`");
}

#[test]
fn a_secret_stays_empty_or_keeps_32_characters() {
    let services = "
  web:
    image: web
    environment: [CAPTCHA_SECRET=, TOTP_KEY=$TOTP, OTHER_KEY, CRON_TOKEN=PLEASE_REPLACE_WITH_32_CHAR_CODE, CRON=/run/PLEASE_REPLACE_WITH_32_CHAR_CODE]";
    let done = project(services, "");
    assert_eq!(
        done.at("web/env"),
        &json!({ "CAPTCHA_SECRET": "", "TOTP_KEY": "", "CRON_TOKEN": "${secret:cron-token}", "CRON": "/run/${secret:cron-token}" })
    );
    assert_eq!(done.spec["secrets"], json!({ "cron-token": { "generate": 16 } }));
    let done = project(services, "--generate-secrets");
    assert_eq!(
        ["CAPTCHA_SECRET", "TOTP_KEY"].map(|name| env(&done, "web", name)),
        ["", "${secret:totp-key}"]
    );
}

#[test]
fn a_service_that_may_be_a_one_time_task_is_reported() {
    let services = "
  seed: { image: web, command: seed }
  worker: { image: web, restart: always }
  web: { image: web, expose: [80] }";
    let done = project(services, "");
    assert_eq!(
        ["seed", "worker", "web"].map(|app| done.has_note("todo", app, "one-time")),
        [true, false, false]
    );
}

#[test]
fn a_root_password_is_reported() {
    let services = "
  db: { image: mariadb, environment: { MARIADB_ROOT_PASSWORD: Zq81-root } }
  web: { image: web, environment: { DB_HOST: db, DB_ROOT_PASSWORD: Zq81-root } }";
    project(services, "").reports("todo", "web.environment.DB_ROOT_PASSWORD", "no superuser");
}

#[test]
fn addresses_that_will_not_work_are_reported() {
    let services = "
  web: { image: web, environment: { CMD_DOMAIN: localhost, URL: 'keycloak:8080', IMAGE: 'node:22' } }
  flower: { image: web }
  front: { build: ./traefik, depends_on: [web] }";
    let done = project(services, "--host web:80=shop.example");
    done.reports("todo", "web.environment.CMD_DOMAIN", "public name");
    done.reports("todo", "web.environment.URL", "not a service of this project");
    done.reports("todo", "front", "cannot reach flower;");
    assert!(!done.has_note("todo", "web.environment.IMAGE", ""));
}

#[test]
fn a_comment_needs_no_secret() {
    let file = "services: { web: { image: web, volumes: ['./extra.py:/etc/extra.py'] } }";
    let comments = "# 'AWS_SECRET_ACCESS_KEY': 'Zq81',\n# URL = 'ftp://a:Zq81@b.example'\n";
    let done = import(&[("compose.yaml", file), ("extra.py", comments)], "compose.yaml");
    done.hides(&["Zq81", "${secret:"]);
}
