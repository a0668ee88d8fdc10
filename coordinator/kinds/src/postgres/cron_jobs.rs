//! Warns of pg_cron's jobs whose last run failed.

use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec};
use muster_model::reason::Reason;

use super::extensions::CRON;
use super::monitor::PSQL;
use super::settings::Settings;
use crate::kind::monitor::name;
use crate::kind::parts;

const PROBE: &str = "monitor-cron";
/// The log has no index by job, so only its end is read. A run that a restart interrupted has no end time.
const QUERY: &str = "SELECT json_agg(job) FROM (
    SELECT coalesce(jobname, jobid::text) AS job FROM cron.job JOIN (
      SELECT DISTINCT ON (jobid) jobid, status FROM (SELECT * FROM cron.job_run_details ORDER BY runid DESC LIMIT 5000) AS recent
      WHERE end_time IS NOT NULL ORDER BY jobid, runid DESC) AS last USING (jobid)
    WHERE active AND status = 'failed' AND NOT pg_is_in_recovery() ORDER BY jobid LIMIT 5) AS failed";

muster_model::reasons! {
    "postgres-cron-job-failed" fn job_failed(job: &str) =>
        "the last run of the pg_cron job {job} failed; its error is in `cron.job_run_details`";
}

/// The database's owner can set its `search_path`, which a superuser must not use.
pub fn probe(settings: &Settings) -> Option<ProbeSpec> {
    let cron = settings.extensions.iter().find(|it| it.name == CRON)?;
    let database = format!("PGDATABASE={}", cron.database);
    let words = ["env", &database, "PGOPTIONS=-c search_path=pg_catalog"].into_iter().chain(PSQL);
    let argv = words.chain(["-c", QUERY]).map(str::to_owned).collect();
    Some(parts::probe(PROBE, 30_000, 5_000, Ask::Exec { argv }))
}

pub fn warnings(status: &MemberStatus) -> Vec<Reason> {
    let body = parts::answer(status, PROBE).and_then(|answer| answer.body.get(answer.body.find('[')?..));
    let jobs: Vec<String> = body.and_then(|body| serde_json::from_str(body).ok()).unwrap_or_default();
    jobs.iter().map(|job| job_failed(&name(job))).collect()
}
