//! Databases, secrets, mounts and jobs.

use serde_json::json;

use super::support::import;

const SHOP: &str = r#"
services:
  Main_DB:
    image: postgres:17
    command: postgres -c max_connections=300 -c fsync=off
    environment: { POSTGRES_PASSWORD: Zq81-db-pw, POSTGRES_DB: Shop }
    volumes: [./init.sql:/docker-entrypoint-initdb.d/init.sql]
  cache:
    image: valkey/valkey:8.1
    command: sh -c 'valkey-server --requirepass Zq81-cache'
  migrate:
    image: example/shop:1
    command: [shop, migrate]
    environment: &env
      DATABASE_URL: postgres://postgres:Zq81-db-pw@Main_DB/Shop?sslmode=disable
      BROKER: redis://:Zq81-cache@cache:6379/2
      SECRET_KEY: Zq81-key
    depends_on: [Main_DB]
  web:
    image: example/shop:1
    environment:
      <<: *env
      SEARCH_URL: http://search_1:7700/v1
      DB_TYPE: postgres
      SESSION_SALT: changeme
      SMTP_PASSWORD: ""
    depends_on: { migrate: { condition: service_completed_successfully } }
    healthcheck: { test: curl -f http://localhost:8000/up || exit 1, interval: 1m30s }
    volumes: [media:/media]
  worker:
    image: example/shop:1
    user: "1000:1000"
    read_only: true
    mem_limit: 1g
    environment: { SIGNING_KEY: Zq81-key, PG_HOST: Main_DB, PG_USER: postgres, PG_PASS: Zq81-db-pw }
    depends_on: { migrate: { condition: service_completed_successfully } }
    volumes: ["media:/in:ro"]
  search:
    image: example/search
    container_name: search_1
    cap_drop: [ALL]
    cap_add: [CAP_CHOWN]
volumes: { media: }
"#;

fn shop(arguments: &str) -> super::support::Import {
    import(&[("compose.yaml", SHOP), ("init.sql", "CREATE EXTENSION IF NOT EXISTS \"pg_trgm\";")], arguments)
}

#[test]
fn databases_become_kinds_and_apps_follow_their_new_names_and_logins() {
    let done = shop("compose.yaml");
    assert_eq!(done.at("main-db/databases"), &json!([{ "name": "shop", "owner": "shop" }]));
    assert_eq!(done.at("main-db/parameters"), &json!({ "max_connections": 300 }));
    assert_eq!(
        (done.at("main-db/extensions/0/name"), done.at("cache/flavour")),
        (&json!("pg_trgm"), &json!("valkey"))
    );
    assert_eq!(
        done.at("web/env/DATABASE_URL"),
        "postgres://shop:${uses:main-db.password}@main-db/shop?sslmode=disable"
    );
    assert_eq!(done.at("web/env/BROKER"), "redis://:${uses:cache.password}@cache:6379/2");
    assert_eq!(done.at("web/env/DB_TYPE"), "postgres");
    assert_eq!(done.at("web/networks"), &json!(["proxy", "dbnet", "cachenet"]));
    let login = ["PG_HOST", "PG_USER", "PG_PASS"].map(|name| done.at(&format!("worker/env/{name}")));
    assert_eq!(login, ["main-db", "shop", "${uses:main-db.password}"]);
    assert!(done.notes("left-out").contains(&"compose.yaml:5 Main_DB.command".to_owned()));
}

#[test]
fn real_values_become_external_secrets_and_examples_generated_ones() {
    let done = shop("compose.yaml");
    assert_eq!(
        done.spec["secrets"],
        json!({ "secret-key": { "external": true }, "session-salt": { "generate": 32 } })
    );
    assert_eq!(
        [done.at("web/env/SECRET_KEY"), done.at("worker/env/SIGNING_KEY")],
        ["${secret:secret-key}"; 2]
    );
    assert_eq!(done.at("web/env/SMTP_PASSWORD"), "");
    assert!(done.printed.contains("muster secret set secret-key"));
    done.hides(&["Zq81"]);

    let kept = shop("compose.yaml --keep Main_DB --keep cache --generate-secrets");
    assert_eq!(kept.at("main-db/env/POSTGRES_PASSWORD"), "${secret:postgres-password}");
    assert_eq!(
        kept.at("web/env/DATABASE_URL"),
        "postgres://postgres:${secret:postgres-password}@main-db/Shop?sslmode=disable"
    );
    assert_eq!(kept.at("main-db/ports/0/port"), 5432);
    assert!(
        kept.spec["secrets"].as_object().unwrap().values().all(|secret| secret["generate"].is_u64()),
        "{}",
        kept.spec["secrets"]
    );
    kept.hides(&["Zq81"]);
}

#[test]
fn calls_jobs_probes_volumes_and_privileges_are_carried_over() {
    let done = shop("compose.yaml");
    assert_eq!(
        (done.at("web/env/SEARCH_URL"), done.at("search/ports/0/port")),
        (&json!("http://search:7700/v1"), &json!(7700))
    );
    assert_eq!(done.at("web/uses/2/service"), "search");
    assert_eq!(
        done.at("web/jobs"),
        &json!({ "migrate": { "run": "before-rollout", "command": ["shop", "migrate"] } })
    );
    assert_eq!(
        (done.at("migrate"), done.at("worker/depends_on")),
        (&json!(null), &json!(["main-db", "web"]))
    );
    assert_eq!(
        done.at("web/probe"),
        &json!({ "exec": { "argv": ["/bin/sh", "-c", "curl -f http://localhost:8000/up || exit 1"] }, "every": "90s", "timeout": "30s" })
    );
    assert_eq!(
        done.at("worker/volumes"),
        &json!([{ "name": "media", "path": "/in", "from": "web", "read_only": true }])
    );
    assert_eq!((done.at("web/user"), done.at("web/read_only")), (&json!("image"), &json!(false)));
    assert_eq!((done.at("web/cap_add/0"), done.at("search/cap_add")), (&json!("CHOWN"), &json!(["CHOWN"])));
    assert!(done.at("worker/read_only").is_null() && done.at("worker/cap_add").is_null());
    assert_eq!(done.at("worker/resources"), &json!({ "memory": "1GiB", "pids": 2048 }));
}

#[test]
fn well_known_applications_get_the_variables_that_they_had_defaults_for() {
    let file = "services:
  mysql: { image: 'mysql:8', environment: { MYSQL_ROOT_PASSWORD: Zq81-root, MYSQL_DATABASE: blog } }
  redis: { image: redis }
  blog: { image: wordpress }
  cloud: { image: nextcloud, environment: { REDIS_HOST: redis } }
  own: { image: example/own, restart: always, environment: { CACHE_HOST: redis } }
  vectors: { image: 'tensorchord/pgvecto-rs:pg16', environment: { POSTGRES_PASSWORD: example } }
  backup: { image: postgres, restart: always, command: sh -c 'pg_dump -h vectors' }
";
    let done = import(&[("compose.yaml", file)], "compose.yaml --memory 1g");
    let expected = json!({
        "WORDPRESS_DB_HOST": "mysql", "WORDPRESS_DB_USER": "blog", "WORDPRESS_DB_PASSWORD": "${uses:mysql.password}", "WORDPRESS_DB_NAME": "blog",
    });
    assert_eq!((done.at("blog/env"), done.at("blog/volumes/0/path")), (&expected, &json!("/var/www/html")));
    assert_eq!(
        [done.at("cloud/env/REDIS_HOST_USER"), done.at("cloud/env/REDIS_HOST_PASSWORD")],
        [&json!(null), &json!("${uses:redis.password}")]
    );
    assert_eq!(
        [done.at("mysql/kind"), done.at("vectors/kind"), done.at("backup/kind")],
        ["mariadb", "app", "app"]
    );
    assert_eq!(done.notes("todo"), ["compose.yaml:6 own.environment.CACHE_HOST"]);
}

#[test]
fn a_database_keeps_its_version_if_muster_has_it() {
    for (image, version, extension) in [
        ("postgres:15.4-alpine", json!("15"), None),
        ("postgres:16", json!("17"), None),
        ("postgres:18", json!("18"), None),
        ("postgres", json!("17"), None),
        ("pgvector/pgvector:0.8.1-pg18", json!("18"), Some("vector")),
        ("postgis/postgis:15-3.4", json!("17"), Some("postgis")),
        ("mariadb:10.11", json!("10.11"), None),
        ("mariadb:11", json!("11.8"), None),
        ("mysql:8", json!("11.8"), None),
        ("redis:7-alpine", json!("7.0"), None),
        ("redis:7.4", json!("8.0"), None),
        ("redis:8", json!("8.0"), None),
        ("valkey/valkey:8", json!("8.1"), None),
    ] {
        let done = import(
            &[("compose.yaml", &format!("services:\n  db: {{ image: '{image}' }}\n"))],
            "compose.yaml",
        );
        assert_eq!(done.at("db/version"), &version, "{image}");
        assert_eq!(done.at("db")["extensions"][0]["name"].as_str(), extension, "{image}");
    }
}

#[test]
fn object_stores_and_queues_become_kinds() {
    let file = "services:
  files: { image: minio/minio, command: server /data, environment: { MINIO_ROOT_USER: boss, MINIO_ROOT_PASSWORD: Zq81-minio } }
  setup: { image: minio/mc, entrypoint: sh -c 'mc alias set m http://files:9000 boss Zq81-minio; mc mb -p m/logs' }
  queue: { image: nats }
  web:
    image: web
    depends_on: { setup: { condition: service_completed_successfully } }
    environment: { S3_ENDPOINT: 'http://files:9000', S3_ACCESS_KEY: boss, S3_SECRET_KEY: Zq81-minio, S3_BUCKET: photos, BUS: 'nats://queue:4222' }
";
    let done = import(&[("compose.yaml", file)], "compose.yaml");
    assert_eq!(done.at("files/buckets"), &json!([{ "name": "logs" }, { "name": "photos" }]));
    let values = ["S3_ENDPOINT", "S3_ACCESS_KEY", "S3_SECRET_KEY", "BUS"]
        .map(|name| done.at(&format!("web/env/{name}")));
    assert_eq!(
        values,
        [
            "http://files:9000",
            "${uses:files.user}",
            "${uses:files.password}",
            "nats://app:${uses:queue.password}@queue:4222"
        ]
    );
    done.hides(&["Zq81"]);
}

#[test]
fn secrets_in_files_and_commands_are_moved_too() {
    let file = "services:
  db: { image: mariadb, secrets: [db], environment: { MARIADB_USER: web, MARIADB_PASSWORD_FILE: /run/secrets/db } }
  web:
    build: { context: web, args: [NPM_TOKEN=Zq81-npm, MODE=fast] }
    command: [/bin/web, --api-token, Zq81-token, \"it's\"]
    secrets: [db, { source: license, target: /etc/license, mode: 0440 }]
    configs: [{ source: motd, target: /etc/motd }]
    environment: { DB_HOST: db, DB_PASSWORD_FILE: /run/secrets/db, SENTRY_DSN: 'https://a:Zq81-dsn@errors.example/1' }
    volumes: ['./web:/src', './conf:/etc/web:ro', './uploads:/uploads', './gone.conf:/etc/gone.conf']
secrets: { db: { file: db.txt }, license: { environment: LICENSE } }
configs: { motd: { content: hello } }
";
    let files = [
        ("compose.yaml", file),
        ("db.txt", "Zq81-db\n"),
        ("web/Dockerfile", "FROM scratch\n"),
        ("conf/web.ini", "[db]\nhost = db\npassword = Zq81-db\n[mail]\nsmtp_password = \"Zq81 mail\"\n"),
        ("conf/tls.pem", "-----BEGIN PRIVATE KEY-----\nZq81\n"),
    ];
    let done = import(&files, "LICENSE=Zq81-license compose.yaml");
    done.hides(&["Zq81"]);
    let content = |path: &str| {
        &done.at("web/files").as_array().unwrap().iter().find(|file| file["path"] == path).unwrap()["content"]
    };
    assert_eq!([content("/run/secrets/db"), content("/etc/motd")], ["${uses:db.password}", "hello"]);
    assert_eq!(
        content("/etc/web/web.ini"),
        "[db]\nhost = db\npassword = ${uses:db.password}\n[mail]\nsmtp_password = \"${secret:smtp-password}\"\n"
    );
    assert_eq!(
        done.at("web/secrets/1"),
        &json!({ "source": "web-license", "target": "/etc/license", "mode": "0440" })
    );
    assert_eq!(
        done.at("web/command"),
        &json!(["sh", "-c", "exec /bin/web --api-token \"$SECRET_API_TOKEN\" \"it's\""])
    );
    assert_eq!(done.at("web/volumes"), &json!([{ "name": "uploads", "path": "/uploads", "nocopy": false }]));
    assert_eq!(
        done.at("web/build"),
        &json!({ "context": "web", "args": { "MODE": "fast" }, "options": ["--build-arg=NPM_TOKEN"] })
    );
    assert!(done.notes("todo").contains(&"compose.yaml:9 web.volumes[3]".to_owned()));
}

#[test]
fn chained_jobs_keep_their_order() {
    let file = "services:
  seed: { image: web, command: seed, depends_on: { upgrade: { condition: service_completed_successfully } } }
  upgrade: { image: tools }
  web:
    image: web
    environment: [SELF=http://web:80, WORKER=http://worker:81, NOT_SET]
    depends_on: { seed: { condition: service_completed_successfully } }
  worker: { image: web, depends_on: [web] }
";
    let done = import(&[("compose.yaml", file)], "compose.yaml");
    assert_eq!(
        [done.at("web/jobs/01-upgrade/image"), done.at("web/jobs/02-seed/command/0")],
        ["tools", "seed"]
    );
    assert_eq!(done.at("web/env"), &json!({ "SELF": "http://web:80", "WORKER": "http://worker:81" }));
    assert_eq!(done.at("web/uses"), &json!([{ "service": "web" }, { "service": "worker" }]));
    // The jobs of `web` wait for `worker`, so the reverse would be a cycle.
    assert!(done.at("worker/depends_on").is_null());
}

#[test]
fn secrets_are_found_without_a_telling_name() {
    let file = "services:
  web:
    image: web
    command: sh -c \"run --auth-token='Zq81 a' --x=Zq81zz-again\"
    volumes: ['./pw:/pw']
    environment:
      ADMIN_PASSWORD_FILE: /pw
      RCONPW: Zq81zz-again
      TOKEN_FOR_CI: Zq81abcdef0123
      QUEUE: amqp://web:%40Zq81@mq.example/
      ALLOW_EMPTY_PASSWORD: 'yes'
";
    let done = import(&[("compose.yaml", file), ("pw", "Zq81\n")], "compose.yaml");
    done.hides(&["Zq81"]);
    assert_eq!(done.at("web/command/2"), "run --auth-token=''\"$SECRET_AUTH_TOKEN\"'' --x=\"$RCONPW\"");
    assert_eq!(done.at("web/env/ALLOW_EMPTY_PASSWORD"), "yes");
}

#[test]
fn apps_that_shared_a_user_keep_it() {
    let file = "services:
  db: { image: postgres, environment: { POSTGRES_USER: admin, POSTGRES_DB: spare } }
  one: { image: web, environment: { MAIN: 'postgres://admin:x@db/one', CACHE: 'postgres://admin:x@db/cache' } }
  two: { image: web, environment: { MAIN: 'postgres://admin:x@db/two' } }
  three: { image: web, environment: { MAIN: 'postgres://admin:x@db/cache' } }
";
    let done = import(&[("compose.yaml", file)], "compose.yaml");
    let owners = [("one", "admin"), ("cache", "admin"), ("two", "admin"), ("spare", "admin")];
    assert_eq!(
        done.at("db/databases"),
        &json!(owners.map(|(name, owner)| json!({ "name": name, "owner": owner })))
    );
    assert_eq!(done.at("two/env/MAIN"), "postgres://admin:${uses:db.password}@db/two");
    assert_eq!(
        [done.at("one/env/CACHE"), done.at("three/env/MAIN")],
        ["postgres://admin:${uses:db.password}@db/cache"; 2]
    );
}
