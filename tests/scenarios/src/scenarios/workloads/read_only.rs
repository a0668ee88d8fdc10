//! Debian's nginx as an app without privileges, on a read-only root file system.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::clock::step;
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "read-only-root",
    what: "nginx cannot start on a read-only root, the error names `tmpfs`, and with it nginx serves",
    images: &["nginx"],
    runs: 3,
    act: run,
    ..Scenario::DEFAULT
}];

fn spec(platform: &Platform, tmpfs: &str) -> String {
    let service = format!(
        "  web:
    kind: app
    image: muster/test-nginx:1.22
    tmpfs: [{tmpfs}]
    files: [{{ path: /etc/nginx/conf.d/test.conf, content: 'server {{ listen 8080; return 200; }}' }}]
    probe: {{ http: {{ port: 8080, path: / }}, every: 1s }}
    update: {{ soak: 1s, deadline: 20s }}
"
    );
    specs::platform(&platform.settings, &[service])
}

fn run(platform: &Platform) -> Result<Value> {
    step("without a scratch directory", || {
        let path = platform.write_spec("read-only.yaml", &spec(platform, ""))?;
        let out = platform.cli.output(&["--yes", "apply", "--timeout", "30s", &path.to_string_lossy()])?;
        let status = platform.cli.output(&["status", "web"])?;
        let status = String::from_utf8_lossy(&status.stdout);
        ensure!(!out.status.success(), "nginx started: {status}");
        ensure!(status.contains("/var/lib/nginx") && status.contains("tmpfs"), "no advice: {status}");
        Ok(())
    })?;
    step("with one", || platform.apply(&spec(platform, "/var/lib/nginx")))?;
    platform.wait_healthy("web", Duration::from_secs(60))?;
    let mounts = platform.cli.run(&["exec", "web/1", "--", "cat", "/proc/mounts"])?;
    let is_read_only = |line: &str| matches!(line.split(' ').collect::<Vec<_>>()[..], [_, "/", _, options, ..] if options.starts_with("ro,"));
    ensure!(mounts.lines().any(is_read_only), "the root is writable: {mounts}");
    platform.cli.run(&["--yes", "service", "remove", "web", "--destroy-data"])?;
    Ok(json!({}))
}
