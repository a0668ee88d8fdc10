//! Rollouts whose exit code is easy to get wrong.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use muster_model::view::HistoryView;

use super::project::{Case, Project, QUICK, SERVE, SOON, ends};
use crate::clock::wait;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::gateway::load::get;

pub const CASES: &[Case] = &[
    ("removal", removal),
    ("slow-stop", slow_stop),
    ("crash-loop", crash_loop),
    ("uncreatable", uncreatable),
    ("older-commit", older_commit),
    ("same-app", same_app),
    ("four-apps", four_apps),
    ("blue-green", blue_green),
    ("server-errors", server_errors),
];

/// The server ignores SIGTERM, so its stop takes the whole timeout.
fn removal(project: &Project<'_>) -> Result<()> {
    project.create(&format!("site: {{ {QUICK} }}"), "v-one", SERVE)?;
    let started = Instant::now();
    project.admin("service remove site --destroy-data", 0, "")?;
    ensure!(started.elapsed() < SOON / 2, "a stop timeout of 1 s took {:?}", started.elapsed());
    Ok(())
}

fn slow_stop(project: &Project<'_>) -> Result<()> {
    let worker =
        "worker: { kind: app, build: ., stop: { timeout: 60s }, update: { deadline: 8s, soak: 1s } }";
    project.create(worker, "v-one", "trap 'sleep 14; exit' TERM; sleep 9999 & wait")?;
    project.edit("v-two", "trap exit TERM; sleep 9999 & wait")?;
    project.admin("deploy", 0, "stopping the old container")?;
    project.runs("worker", "v-two")
}

fn crash_loop(project: &Project<'_>) -> Result<()> {
    project.create("worker: { kind: app, build: ., replicas: 2, stop: { timeout: 1s } }", "v-one", SERVE)?;
    let second = || anyhow::Ok(project.platform.service("worker")?.members.pop().map(|it| it.running_since));
    let before = second()?;
    project.edit("v-two", "sleep 5; echo no-queue; exit 1")?;
    project.admin("deploy", 4, "no-queue")?;
    let history: HistoryView = project.platform.cli.json(&["service", "history", "worker"])?;
    ensure!(history.revisions[1].served == Some(false), "{history:?}");
    ensure!(second()? == before, "the second member was stopped too");
    project.runs("worker/1", "v-one")
}

fn uncreatable(project: &Project<'_>) -> Result<()> {
    let job = "user: image, jobs: { migrate: { command: 'true', run: before-rollout } }";
    project.create(&format!("site: {{ {QUICK}, {job} }}\nworker: {{ {QUICK} }}"), "v-one", SERVE)?;
    for (app, fault) in [("worker", "CMD []"), ("site", "USER no-such-user")] {
        project.edit("v-two", &format!("{SERVE}\n{fault}"))?;
        project.admin(&format!("deploy {app} --timeout 40s"), 4, "the previous version is serving")?;
    }
    Ok(())
}

/// A second checkout of the project, with another version.
fn checkout<'a>(project: &Project<'a>, services: &str, version: &str, build: &str) -> Result<Project<'a>> {
    let other = Project::new(project.platform)?;
    other.declare(services)?;
    other.edit(version, &format!("{SERVE}\nUSER 0\nRUN {build}")).map(|()| other)
}

fn older_commit(project: &Project<'_>) -> Result<()> {
    let services = format!("site: {{ {QUICK} }}");
    project.create(&services, "v-one", SERVE)?;
    let older = checkout(project, &services, "v-older", "sleep 12")?;
    let slow = older.start("deploy -- --no-cache")?;
    thread::sleep(Duration::from_secs(3));
    project.edit("v-newer", SERVE)?;
    project.admin("deploy", 0, "is deployed")?;
    ends(slow, 3, "started after this one")?;
    project.runs("site", "v-newer")
}

fn same_app(project: &Project<'_>) -> Result<()> {
    let services = format!("site: {{ {} }}", QUICK.replace("soak: 1s", "soak: 8s"));
    project.create(&services, "v-one", SERVE)?;
    let newer = checkout(project, &services, "v-newer", "true")?;
    project.edit("v-older", SERVE)?;
    let first = project.start("deploy")?;
    wait("the first rollout", SOON, || project.admin("op ls", 0, "update"))?;
    let second = newer.admin("deploy", 0, "waiting for operation");
    ends(first, 0, "revision 2").and(second)?;
    project.runs("site", "v-newer")
}

fn four_apps(project: &Project<'_>) -> Result<()> {
    let apps = ["one", "two", "three", "four"];
    project.create(&apps.map(|app| format!("{app}: {{ {QUICK} }}")).join("\n"), "v-one", SERVE)?;
    let ci = project.deployer("parallel", &apps.join(","))?;
    project.edit("v-two", &format!("{SERVE}\nUSER 0\nRUN head -c 8000000 /dev/urandom >/filler"))?;
    let running = apps.map(|app| project.command(&ci, &format!("deploy {app} -- --no-cache")).spawn());
    let results = running.map(|child| ends(child?, 0, "is deployed"));
    results
        .into_iter()
        .zip(apps)
        .try_for_each(|(result, app)| result.and_then(|_| project.runs(app, "v-two")))
}

/// A page's assets exist as long as a gateway never returns to the earlier version.
fn blue_green(project: &Project<'_>) -> Result<()> {
    let (tls, gateway) =
        (Client::of_platform(project.platform)?.tls()?, project.platform.hosts()?[0].address());
    let switches = |version: &str, command: &str, code: i32| {
        project.edit(version, command)?;
        let (mut deploy, mut pages) = (project.start("deploy")?, Vec::new());
        while deploy.try_wait()?.is_none() {
            pages.push(get(&tls, "site.example.test", gateway)?);
            thread::sleep(Duration::from_millis(20));
        }
        pages.dedup();
        ends(deploy, code, "").map(|_| pages)
    };
    let services = "edge: { kind: gateway, replicas: 3, drain: { delay: 0s, timeout: 1s } }\n\
        site: { kind: app, build: ., replicas: 2, stop: { timeout: 1s }, update: { soak: 1s, drain: 1s }, \
        routes: [{ host: site.example.test, port: 8080 }] }";
    project.create(services, "v-one", SERVE)?;
    project.responds(200)?;
    ensure!(switches("v-two", SERVE, 0)?.len() > 2, "a rolling update did not mix the versions");
    project.create(&services.replace("drain: 1s", "drain: 1s, strategy: blue-green"), "v-two", SERVE)?;
    let pages = [switches("v-bad", "exit 1", 4)?, switches("v-three", SERVE, 0)?].concat();
    ensure!(pages == ["v-two", "v-two", "v-three"], "{pages:?}");
    Ok(())
}

/// A version that responds with 500 to the paths that match `pattern`, and passes its probe.
fn failing(project: &Project<'_>, version: &str, pattern: &str) -> Result<()> {
    let handler = format!(
        "read -r _ path _; while read -r line && [ ${{#line}} -gt 1 ]; do :; done\n\
         case $path in /index.html) status=200 ;; {pattern}) status=500 ;; *) status=200 ;; esac\n\
         printf 'HTTP/1.1 %s X\\r\\nContent-Length: 0\\r\\nConnection: close\\r\\n\\r\\n' $status\n"
    );
    project.write("handler", &handler)?;
    project.edit(version, "exec nc -ll -p 8080 -e sh /handler\nCOPY handler /")
}

/// Both with a new member beside the old one, and in place.
fn server_errors(project: &Project<'_>) -> Result<()> {
    let client = Client::of_platform(project.platform)?;
    let gateway = project.platform.hosts()?[0].address();
    for own in ["replicas: 2", "volumes: ['data:/data']"] {
        let services = format!(
            "edge: {{ kind: gateway, drain: {{ delay: 0s, timeout: 1s }} }}\n\
             site: {{ kind: app, build: ., {own}, stop: {{ timeout: 1s }}, probe: {{ http: {{ port: 8080, path: /index.html }} }}, \
             routes: [{{ host: site.example.test, port: 8080 }}] }}"
        );
        project.create(&services, "v-one", SERVE)?;
        project.responds(200)?;
        failing(project, "v-two", "*")?;
        project.admin("deploy", 4, "mostly server errors")?;
        project.runs("site", "v-one")?;
        project.responds(200)?;

        failing(project, "v-three", "/bad*")?;
        let (mut deploy, mut errors) = (project.start("deploy")?, 0);
        while deploy.try_wait()?.is_none() {
            let url = format!("https://site.example.test/bad{}", errors % 10);
            errors += u32::from(client.expect(500, gateway, &url, &[]).is_ok());
            thread::sleep(Duration::from_millis(50));
        }
        ends(deploy, 0, "is deployed")?;
        ensure!(errors > 0, "the visitor never reached a new member");
        project.admin("service remove site --destroy-data", 0, "")?;
    }
    Ok(())
}
