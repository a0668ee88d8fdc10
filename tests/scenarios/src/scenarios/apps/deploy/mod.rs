//! `muster deploy` as an admin and as a deployer, with the history, rollbacks and the live spec.

mod builders;
mod idle;
mod images;
mod migrations;
pub mod project;
mod rollouts;

use anyhow::{Result, ensure};
use muster_model::view::HistoryView;
use muster_testbed::Host;
use serde_json::{Value, json};

use self::project::{Project, QUICK, SERVE, SOON};
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::disk_causes::free_mib;
use crate::scenarios::install::provision::succeeded;
use crate::specs;
use crate::suite::{Effect, Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "deploy",
        what: "deploys survive apply, a failed one is rolled back, rollbacks keep restrictions, and a deployer is confined",
        tier: Tier::Commit,
        images: &["traefik"],
        act: run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "deploy-small-disk",
        what: "deploys and a pull that together exceed Docker's disk all succeed, and the previous version remains for a rollback",
        hosts: 1,
        effect: Effect::Spends,
        act: small_disk,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "deploy-faults",
        what: "exit codes hold for slow stops, crash loops and concurrent deploys; images survive a prune, and stay private",
        images: &["traefik"],
        act: |platform| {
            project::run_cases(platform, &[rollouts::CASES, images::CASES, builders::CASES].concat())
        },
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "deploy-idle",
        what: "plan and deploy refuse a migration that does not fit; a start, a rollback and a job work after `docker system prune -a`",
        effect: Effect::Spends,
        act: |platform| project::run_cases(platform, idle::CASES),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "deploy-migrations",
        what: "a killed migration's statement ends with it, in PostgreSQL, through its pool and in MariaDB, or is reported",
        images: &["mariadb-11", "pgbouncer"],
        act: |platform| project::run_cases(platform, migrations::CASES),
        ..Scenario::DEFAULT
    },
];

const SERVICES: &str = r"  edge: { kind: gateway, replicas: 3, drain: { delay: 0s, timeout: 1s } }
  worker: { kind: app, build: ., user: image, stop: { timeout: 1s }, update: { soak: 1s } }
  site:
    kind: app
    build: .
    stop: { timeout: 1s }
    update: { drain: 1s, soak: 1s }
    jobs: { migrate: { command: [cat, /www/index.html], run: before-rollout } }
    routes: [{ host: www.example.test, redirect: site.example.test }, { host: site.example.test, port: 8080 }]
";

fn run(platform: &Platform) -> Result<Value> {
    let (project, admin) = (Project::new(platform)?, &platform.cli);
    let spec = specs::platform(&platform.settings, &[SERVICES.to_owned()]);
    step("apply builds the first image, and keeps a deployed one", || {
        project.write("platform.yaml", &spec)?;
        project.edit("v-one", SERVE)?;
        project.expect(admin, "apply platform.yaml", 0, "Building site")?;
        project.edit("v-two", SERVE)?;
        project.expect(admin, "deploy --commit abc123", 0, "site is deployed as revision 2")?;
        project.expect(admin, "events --tail 200", 0, "deploying deploy.invalid/site:")?;
        project.expect(admin, "plan platform.yaml", 0, "No changes")?;
        project.expect(admin, "deploy site", 0, "already has this image")?;
        // Another ID with the same content, as BuildKit's attestations give every build.
        project.edit("v-two", &format!("{SERVE}\nEXPOSE 8080"))?;
        project.expect(admin, "deploy site", 0, "already present")?;
        project.responds(200)
    })?;
    step("a rollback keeps a restriction", || {
        project.write("platform.yaml", &spec.replace("port: 8080", "port: 8080, allow: [192.0.2.0/24]"))?;
        project.expect(admin, "apply --wait changed platform.yaml", 0, "The changed services")?;
        project.expect(admin, "service rollback site", 0, "From revision 3 to 1")?;
        project.runs("site", "v-one")?;
        project.responds(403)?;
        project.expect(admin, "service rollback site", 0, "already a rollback")?;
        project.expect(admin, "service rollback site --to 2 --remove-restrictions", 0, "allow")?;
        project.responds(200)?;
        project.expect(admin, "spec diff", 2, "service site: routes")?;
        project.write("live.yaml", &admin.run(&["spec", "show"])?)?;
        project.expect(admin, "plan live.yaml", 0, "No changes")
    })?;
    step("a crashing version is rolled back", || {
        project.edit("v-three", "echo no-such-module; exit 3")?;
        project.expect(admin, "deploy", 4, "no-such-module")?;
        ["site", "worker"].iter().try_for_each(|app| project.runs(app, "v-two"))?;
        let history: HistoryView = admin.json(&["service", "history", "site"])?;
        let found =
            Vec::from_iter(history.revisions[..2].iter().map(|one| (one.served, one.commit.as_deref())));
        ensure!(found == [(Some(true), Some("abc123")), (Some(false), None)], "{history:?}");
        Ok(())
    })?;
    step("a version that cannot start does not use up the deadline", || {
        let unknown_user = format!("{SERVE}\nUSER no-such-user");
        for (apps, command, output) in [
            ("site worker", r#"["/no-such-program"]"#, "the previous version is serving"),
            ("site", r#"["/missing-program"]"#, "missing-program"),
            ("site", "[]", "no default command"),
            ("worker", &unknown_user, "no-such-user"),
        ] {
            project.edit("v-three", command)?;
            project.expect(admin, &format!("deploy {apps} --timeout 1m"), 4, output)?;
            ["site", "worker"].iter().try_for_each(|app| project.runs(app, "v-two"))?;
        }
        Ok(())
    })?;
    step("a deployer", || deployer(&project))?;
    for service in ["site", "worker", "edge"] {
        admin.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}

fn deployer(project: &Project<'_>) -> Result<()> {
    let (ci, expired) = (project.deployer("ci", "site")?, project.deployer("expired", "site --expires 1s")?);
    project.edit("v-four", SERVE)?;
    project.expect(&ci, "deploy site", 0, "is deployed")?;
    project.runs("site", "v-four")?;
    project.expect(&ci, "logs site-migrate/1", 0, "v-four")?;
    project.expect(&ci, "service rollback site", 0, "image")?;
    project.runs("site", "v-two")?;
    ensure!(!ci.run(&["-o", "json", "status"])?.contains("worker"), "a deployer sees another service");
    project.expect(&expired, "deploy site", 1, "access has ended")?;
    let archive = muster_testbed::archives(project.platform.testbed.config(), &["busybox"])?.remove(0);
    for (line, entry) in [
        ("deploy worker", "access the service `worker`"),
        ("service restart edge", "access the service `edge`"),
        ("service scale site 3", "start the operation `scale`"),
        (&format!("image push {}", archive.display()), "push the image muster/busybox"),
        ("secret get key", "ReadSecret"),
        ("conn site", "Conn"),
        ("exec site/1 -- env", "Exec"),
        ("spec show", "LiveSpec"),
    ] {
        project.expect(&ci, line, 1, "deployer ci may not")?;
        wait("the audit log", SOON, || {
            let log = project.platform.cli.run(&["audit", "--tail", "20"])?;
            ensure!(
                log.lines().any(|it| it.contains("refused: deployer ci") && it.contains(entry)),
                "no `{entry}` in {log}"
            );
            Ok(())
        })?;
    }
    Ok(())
}

/// Docker's disk holds five images, which is fewer than a host keeps while it has room.
fn small_disk(platform: &Platform) -> Result<Value> {
    const MOUNT: &str = "truncate -s 512M $0 && mkfs.ext4 -q -m 0 $0 && mount -o loop $0 /var/lib/docker";
    let (project, admin, host) = (Project::new(platform)?, &platform.cli, platform.hosts()?.remove(0));
    host.engine_kill()?;
    exec(&host, &["sh", "-c", MOUNT, "/var/lib/muster/docker.img"])?;
    host.engine_start()?;
    project.declare(&format!("site: {{ {QUICK} }}"))?;
    for version in 1..=9 {
        // The size of a compressed archive says little about the space that its image needs.
        let source = if version % 2 == 0 { format!("yes {version}") } else { "cat /dev/urandom".to_owned() };
        let filler = format!("USER 0\nRUN {source} | head -c {} >/filler", 75 << 20);
        project.edit(&format!("v-{version}"), &format!("{SERVE}\n{filler}"))?;
        let command = if version == 1 { "apply platform.yaml" } else { "deploy" };
        step(&format!("version {version}"), || project.expect(admin, command, 0, "Building site"))?;
        project.runs("site", &format!("v-{version}"))?;
    }
    step("a pull that fits only without version 7", || pull_into_small_disk(&project, &host))?;
    project.expect(admin, "service rollback site", 0, "From revision 9 to 8")?;
    project.runs("site", "v-8")?;
    Ok(json!({}))
}

/// Docker keeps a downloaded layer until it has unpacked it, so the pull needs twice the size of the image.
fn pull_into_small_disk(project: &Project<'_>, host: &Host) -> Result<()> {
    let mib = free_mib(host, "/var/lib/docker")? / 2 + 15;
    project
        .edit("pulled", &format!("{SERVE}\nUSER 0\nRUN dd if=/dev/urandom of=/filler bs=1M count={mib}"))?;
    let docker = |words: &[&str]| project.builder.docker_command(words);
    let id = succeeded(docker(&["build", "--quiet"]).arg(project.directory.path()))?;
    let registry = project.platform.testbed.registry(5001, None)?;
    let image = registry.push(docker, id.trim(), "team/pulled:1")?;
    project.declare(&format!("site: {{ {QUICK} }}\npulled: {{ kind: app, image: \"{image}\" }}"))?;
    project.admin("apply --detach platform.yaml", 0, "")?;
    wait("the pulled app", SOON * 4, || project.runs("pulled", "pulled"))?;
    registry.stop()
}
