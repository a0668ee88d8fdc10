//! What an app needs while it does not run: capacity for its jobs, and its images.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::project::{Case, Project, QUICK, SERVE, SOON};
use crate::clock::wait;

pub const CASES: &[Case] = &[("job-fit", job_fit), ("system-prune", system_prune)];
const LONG: Duration = Duration::from_secs(90);

fn job_fit(project: &Project<'_>) -> Result<()> {
    let declare = |memory: &str| {
        let job = format!("{{ command: ['true'], run: before-rollout, resources: {{ memory: {memory} }} }}");
        format!("large: {{ {QUICK}, jobs: {{ migrate: {job} }} }}")
    };
    project.create(&declare("64M"), "v-one", SERVE)?;
    project.declare(&declare("500G").replace("kind: app", "kind: app, env: { NEXT: '1' }"))?;
    project.admin("plan platform.yaml", 3, "jobs.migrate.resources.memory` to at most")?;
    project.declare(&declare("500G"))?;
    project.admin("apply platform.yaml", 0, "job large-migrate would not start")?;
    project.edit("v-two", SERVE)?;
    project.admin("deploy large", 3, "job large-migrate would not start").map(drop)
}

/// It also removes the test images, so no case can follow.
fn system_prune(project: &Project<'_>) -> Result<()> {
    let job = "{ image: 'muster/busybox:1.35', command: ['true'], schedule: '@yearly' }";
    project.create(&format!("idle: {{ {QUICK}, jobs: {{ report: {job} }} }}"), "v-one", SERVE)?;
    project.edit("v-two", &format!("{SERVE}\nVOLUME /cache"))?;
    project.admin("deploy idle", 0, "is deployed")?;
    project.admin("service stop idle", 0, "")?;
    let hosts = project.platform.hosts()?;
    for host in hosts.iter().chain(&hosts) {
        host.docker(&["system", "prune", "--all", "--force", "--volumes"], LONG)?;
    }
    project.admin("service start idle", 0, "")?;
    wait("the app", LONG, || project.runs("idle", "v-two"))?;
    project.admin("service rollback idle", 0, "")?;
    project.runs("idle", "v-one")?;
    project.admin("service run idle-report", 0, "succeeded")?;
    project.admin("service remove idle --destroy-data", 0, "")?;
    wait("its images are no longer protected", SOON, || {
        for host in &hosts {
            let kept = host.docker(&["ps", "--all", "--format={{.Label \"muster.keeps\"}}"], SOON)?;
            ensure!(!kept.contains("idle") && !kept.contains("busybox"), "{} has {kept}", host.name());
        }
        Ok(())
    })
}
