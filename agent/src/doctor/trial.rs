//! Tries a container: in the doctor, and in the agent after each start of Docker. A failure is reported, and changes nothing.

use std::convert::Infallible;
use std::fs::{self, File};
use std::sync::Arc;
use std::time::Duration;

use muster_model::observed::{Condition, TRIAL_FAILED};
use muster_runtime::tasks::TaskGroup;
use tokio::time::sleep;

use super::{Finding, Verdict};
use crate::container::launcher::protocol::TRIAL_CHECKS;
use crate::container::runtime::EngineError;
use crate::container::runtime::docker::DockerEngine;
use crate::shared::Shared;

/// Locked during a trial. It names the Docker instance that has passed in this boot.
const RECORD: &str = "/run/muster-trial";
const PERIOD: Duration = Duration::from_secs(10);
const AFTER_FAILURE: Duration = Duration::from_secs(60);

/// The name, the subject and the remedy of each of [`TRIAL_CHECKS`].
const CHECKS: [(&str, &str, &str); 3] = [
    (
        "container signals",
        "a signal between two processes of a container",
        "PostgreSQL and MariaDB need it; if `journalctl -k` shows a denial by AppArmor, as on Ubuntu 26.04, install Docker 29.10.1 \
         or newer and reboot",
    ),
    (
        "container memory",
        "a container's memory limit",
        "enable the memory cgroup: boot with `cgroup_enable=memory` and without `cgroup_disable=memory`",
    ),
    (
        "container DNS",
        "name resolution in a container",
        "see `journalctl -u docker`; after a kernel upgrade, reboot so that the NAT modules can be loaded",
    ),
];

pub(super) async fn checks(docker: &DockerEngine) -> Vec<Finding> {
    findings(&attempt(docker).await)
}

async fn attempt(docker: &DockerEngine) -> Result<String, EngineError> {
    let lock =
        || File::options().create(true).append(true).open(RECORD).and_then(|file| file.lock().map(|()| file));
    let _lock = tokio::task::spawn_blocking(lock).await;
    let (instance, output) = (docker.instance(), Box::pin(docker.trial()).await);
    let has_passed = findings(&output).iter().all(|finding| finding.verdict == Verdict::Ok);
    // Without the record, the trial is only repeated.
    fs::write(RECORD, if has_passed { instance } else { String::new() }).ok();
    output
}

fn findings(output: &Result<String, EngineError>) -> Vec<Finding> {
    let unusable = |why: &str| {
        vec![Finding::fail(
            "container",
            format!("cannot run a container: {why}"),
            "see `journalctl -u docker`",
        )]
    };
    let output = match output {
        Ok(output) => output,
        Err(error) => return unusable(&error.to_string()),
    };
    let finding = |(key, (check, subject, remedy))| {
        Some(match output.lines().find_map(|line| line.strip_prefix(key))?.trim() {
            "ok" => Finding::ok(check, format!("{subject} works")),
            error => Finding::fail(check, format!("{subject} fails: {error}"), remedy),
        })
    };
    TRIAL_CHECKS
        .into_iter()
        .zip(CHECKS)
        .map(finding)
        .collect::<Option<_>>()
        .unwrap_or_else(|| unusable(output.trim()))
}

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn repeat(
    shared: Arc<Shared>,
    docker: Arc<DockerEngine>,
    group: TaskGroup,
) -> Result<(), Infallible> {
    let (token, mut has_failed) = (group.token(), false);
    while !token.is_cancelled() {
        let mut failures = Vec::new();
        if fs::read_to_string(RECORD).ok() != Some(docker.instance()) {
            let Some(output) = token.run_until_cancelled(attempt(&docker)).await else { break };
            // A silent Docker has its own condition.
            if !matches!(output, Err(EngineError::NotAnswering(_))) {
                failures
                    .extend(findings(&output).into_iter().filter(|finding| finding.verdict != Verdict::Ok));
            }
        }
        // A restart of Docker can interrupt one trial.
        let is_confirmed = std::mem::replace(&mut has_failed, !failures.is_empty()) && has_failed;
        let condition = |it: Finding| Condition {
            code: TRIAL_FAILED.to_owned(),
            text: format!("{}; {}", it.finding, it.remedy),
        };
        shared.say("trial", failures.into_iter().filter(|_| is_confirmed).map(condition).collect());
        token.run_until_cancelled(sleep(if is_confirmed { AFTER_FAILURE } else { PERIOD })).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_or_missing_result_is_a_failure() {
        let failed = |output: &str| {
            let all = findings(&Ok(output.to_owned())).into_iter();
            all.filter(|it| it.verdict == Verdict::Fail).map(|it| it.check).collect::<Vec<_>>()
        };
        assert!(failed("signals ok\nmemory ok\ndns ok\n").is_empty());
        assert_eq!(
            failed("signals ok\nmemory the limit is max\ndns refused\n"),
            ["container memory", "container DNS"]
        );
        assert_eq!(failed("signals ok\n"), ["container"]);
    }
}
