//! Spec fragments for the scenarios, with the run's names and subnets.

use crate::settings::Settings;

/// An app that serves `text` on port 8080 in the `proxy` network.
#[must_use]
pub fn app(settings: &Settings, replicas: u32, text: &str) -> String {
    let (name, network) = (&settings.app, "proxy");
    format!(
        "  {name}:
    kind: app
    image: muster/busybox:1.35
    command: [httpd, -f, -v, -p, \"8080\", -h, /www]
    networks: [{network}]
    replicas: {replicas}
    files:
      - path: /www/index.html
        content: \"{text}\\n\"
    ports:
      - port: 8080
        audience: network
    probe:
      http: {{ port: 8080, path: /index.html }}
      every: 1s
      timeout: 1s
    update: {{ soak: 1s }}
    stop: {{ timeout: 1s }}
"
    )
}

/// An idle app in which scenarios run probes. With `uses`, it declares the PostgreSQL service.
#[must_use]
pub fn client(name: &str, settings: &Settings, network: &str, replicas: u32, uses: bool) -> String {
    let uses =
        if uses { format!("    uses: [{{ service: {} }}]\n", settings.service) } else { String::new() };
    format!(
        "  {name}:
    kind: app
    image: muster/busybox:1.35
    command: [sleep, \"1000000\"]
    networks: [{network}]
    replicas: {replicas}
    stop: {{ timeout: 1s }}
{uses}"
    )
}

/// The PostgreSQL service with this image tag.
#[must_use]
pub fn postgres(settings: &Settings, image: &str, etcd_image: &str) -> String {
    let name = &settings.service;
    format!(
        "  {name}:
    kind: postgres
    mode: ha
    image: {image}
    etcd_image: {etcd_image}
    resources: {{ memory: 512MiB }}
    update: {{ deadline: 90s, soak: 2s }}
"
    )
}

/// The S3 service with this image. A lost member is replaced after 60 s.
#[must_use]
pub fn s3(settings: &Settings, image: &str) -> String {
    let name = &settings.s3;
    format!(
        "  {name}:
    kind: s3
    image: {image}
    replace_after: 60s
    update: {{ deadline: 90s, soak: 2s }}
"
    )
}

/// A complete spec with these services.
#[must_use]
pub fn platform(settings: &Settings, services: &[String]) -> String {
    format!(
        "muster: 1
platform: {}
networks:
  dbnet: {{ subnet: {} }}
  stornet: {{ subnet: {} }}
  proxy: {{ subnet: {}, egress: allow }}
services:
{}",
        settings.platform,
        settings.dbnet,
        settings.stornet,
        settings.proxynet,
        services.concat()
    )
}

/// The default PostgreSQL image.
pub const IMAGE: &str = "muster/postgres:17";
/// PostgreSQL's etcd.
pub const ETCD: &str = "muster/etcd:3.6.16";
/// The version before Debian's last security update.
pub const BEFORE: &str = "muster/postgres:17-before";
/// One that never becomes healthy.
pub const BROKEN: &str = "muster/postgres:17-broken";
/// The same three variants for MariaDB.
pub const MARIADB: &str = "muster/mariadb:11.8";
pub const MARIADB_BEFORE: &str = "muster/mariadb:11.8-before";
pub const MARIADB_BROKEN: &str = "muster/mariadb:11.8-broken";
/// Redis, the same with another digest, and one that never becomes healthy.
pub const REDIS: &str = "muster/redis:8.0";
pub const REDIS_NEXT: &str = "muster/redis:8.0-next";
pub const REDIS_BROKEN: &str = "muster/redis:8.0-broken";
/// The default S3 image.
pub const S3_IMAGE: &str = "muster/minio:2026-02-12-p2";
/// The same with another checksum.
pub const S3_NEXT: &str = "muster/minio:2026-02-12-next";
/// One that exits at once.
pub const S3_BROKEN: &str = "muster/minio:2026-02-12-broken";
