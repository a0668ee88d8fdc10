//! Imports, clones, rehearsals, removals, rotations and query statistics. tests/scenarios/scripts/databases has the steps.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::cases;
use crate::clock::step;
use crate::platform::Platform;
use crate::scenarios::apps::deploy::project::Project;
use crate::scenarios::backups::repository::Repository;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "database-work",
    what: "a database is imported during a failover, masked clones are refreshed, a migration is rehearsed, apps stay logged in during rotations, and `muster top` finds the slow query",
    images: &[
        "backup",
        "backup-postgres-17",
        "backup-mariadb-11",
        "mariadb-11",
        "minio",
        "pgbouncer",
        "postgres",
        "redis-8",
    ],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const CASES: &str = "activity.postgres activity.mariadb clones.postgres clones.mariadb rehearsal.migration \
                     imports.refusals imports.between_services imports.under_writes removal.newest_rows rotation.logins";

/// A platform with the services of tests/scenarios/scripts/databases/services.yaml.
pub struct Lab<'a> {
    project: Project<'a>,
    _repository: Repository,
}

impl<'a> Lab<'a> {
    pub fn start(platform: &'a Platform) -> Result<Self> {
        let (repository, project) = (Repository::start(platform)?, Project::on(platform, "postgres-17")?);
        repository.set_secrets(platform)?;
        project.write(
            "base.yaml",
            &repository.spec(platform, &["verify: never"], &["  SERVICES\n".to_owned()])?,
        )?;
        project.write("Dockerfile", &format!("FROM {}\nCOPY migrate.sh /\n", project.base))?;
        let lab = Self { project, _repository: repository };
        step("apply", || lab.call("lab.create")).map(|_| lab)
    }

    /// Calls `MODULE.FUNCTION`, and returns its result.
    pub fn call(&self, function: &str) -> Result<Value> {
        let Project { platform, builder, directory, .. } = &self.project;
        let (testbed, cli) = (&platform.testbed, self.project.command(&platform.cli, "status"));
        let output = testbed
            .on_workstation("/usr/bin/python3")?
            .arg("-B")
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/databases/call.py"))
            .arg(function)
            .current_dir(directory)
            .envs(cli.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .env("MUSTER_CONTEXT", platform.cli.command(&[]).get_args().last().unwrap_or_default())
            .env("MUSTER_BIN_DIR", &testbed.config().bin_dir)
            .env("SOURCE_ADDRESS", testbed.machine_address().to_string())
            .env("SOURCE_IMAGE", builder.image_id(testbed.config(), "postgres")?)
            .env_remove("DOCKER_CONTEXT")
            .stderr(Stdio::inherit())
            .output()?;
        ensure!(output.status.success(), "see the traceback above");
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

fn run(platform: &Platform) -> Result<Value> {
    let lab = &Lab::start(platform)?;
    cases::run(&Vec::from_iter(CASES.split(' ').map(|name| (name, move || lab.call(name)))))
}
