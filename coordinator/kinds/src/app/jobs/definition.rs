//! One entry of `jobs`, and the child service that it becomes.

use muster_model::ids::{Name, Revision};
use muster_model::spec::{PlatformSpec, ResourceSpec, ServiceSpec, Span};
use muster_model::time::Millis;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::app::settings::{Settings, env};
use crate::job::{self, Timing};
use crate::kind::prerequisites::{schedule_problem, timezone_problem};
use crate::kind::{Kind, Problem, parts};

const TIMEOUT_DEFAULT: Millis = Millis::seconds(3_600);
const TIMEOUT_MAX: Millis = Millis::seconds(7 * 86_400);
const TIMEOUT_ONE_OFF: Millis = Millis::seconds(12 * 3_600);
/// The settings of an app that concern only its replicas.
const NOT_INHERITED: [&str; 10] = [
    "build",
    "per_host",
    "metrics",
    "command",
    "depends_on",
    "jobs",
    "ports",
    "probe",
    "replicas",
    "standby",
];

/// When a job without a schedule runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Run {
    /// Once before any member of a new revision starts.
    BeforeRollout,
    /// Only with `muster service run`.
    Manual,
}

/// A job of an app.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    /// The command, written like the app's.
    command: Option<Value>,
    /// Replaces the app's entrypoint.
    entrypoint: Option<Value>,
    /// Replaces the app's image.
    image: Option<String>,
    /// Variables that are added to the app's, or replace them.
    env: Option<Value>,
    /// Limits that replace the app's.
    resources: Option<ResourceSpec>,
    /// When it runs, unless it has a schedule.
    run: Option<Run>,
    /// A cron expression with five fields, or @hourly, @daily, @weekly, @monthly or @yearly.
    schedule: Option<String>,
    /// The time zone of the schedule, such as Europe/Berlin. The default is UTC.
    timezone: Option<String>,
    /// A run is stopped after this time. The default is 1h.
    timeout: Option<Span>,
    #[serde(skip)]
    one_off: Option<Revision>,
}

/// The spec of the temporary job of `muster run`, from that of `owner` at `revision`. Absent unless that is an app.
#[must_use]
pub fn one_off_job(
    owner: &Name,
    app: &ServiceSpec,
    revision: Revision,
    no_entrypoint: bool,
) -> Option<ServiceSpec> {
    let job = Definition {
        entrypoint: no_entrypoint.then(|| json!([])),
        timeout: Some(Span(TIMEOUT_ONE_OFF)),
        one_off: Some(revision),
        ..Definition::default()
    };
    (app.kind.as_str() == crate::app::App.name()).then(|| job.spec(owner, app))
}

impl Definition {
    pub fn is_before_rollout(&self) -> bool {
        self.run == Some(Run::BeforeRollout)
    }

    /// The spec of its child service.
    pub fn spec(&self, owner: &Name, app: &ServiceSpec) -> ServiceSpec {
        let inherited = app.settings.iter().filter(|(key, _)| !NOT_INHERITED.contains(&key.as_str()));
        let mut settings: Map<String, Value> =
            inherited.map(|(key, value)| (key.clone(), value.clone())).collect();
        let env = self.env.as_ref().map(|own| merged(app.settings.get("env"), own));
        let timing = Timing {
            before_rollout: self.is_before_rollout(),
            schedule: self.schedule.clone(),
            timezone: self.timezone.clone(),
            timeout: self.timeout.unwrap_or(Span(TIMEOUT_DEFAULT)),
            one_off: self.one_off,
            inherits_image: self
                .image
                .as_deref()
                .is_none_or(|own| app.settings.get("image") == Some(&own.into())),
        };
        let own = [
            ("command", self.command.clone()),
            ("entrypoint", self.entrypoint.clone()),
            ("image", self.image.clone().map(Value::from)),
            ("env", env),
            (job::NAME, Some(json!(timing))),
        ];
        settings.extend(own.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
        if let Some(volumes) = settings.get_mut("volumes") {
            *volumes = Settings::of(app).volumes_from(owner);
        }
        let own = self.resources.clone().unwrap_or_default();
        ServiceSpec {
            kind: parts::known_name(job::NAME),
            place: app.place.clone(),
            survive: None,
            resources: ResourceSpec {
                memory: own.memory.or(app.resources.memory),
                cpus: own.cpus.or(app.resources.cpus),
                pids: own.pids.or(app.resources.pids),
                disk: own.disk.or(app.resources.disk),
            },
            update: app.update.clone(),
            replace_after: None,
            auto_repair: None,
            renamed_from: None,
            corrections: Default::default(),
            backup: None,
            routes: Vec::new(),
            settings: settings.into(),
        }
    }

    /// Its errors, with paths below the job.
    pub fn validate(&self, owner: &Name, app: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let spec = self.spec(owner, app);
        let mut problems = Settings::read(&spec, Some(platform)).1;
        problems.extend(parts::validate_resources(&spec, 0));
        problems.retain(|problem| self.overrides(&problem.path));
        problems.extend(self.timing_problem());
        if self.command.is_none() && self.entrypoint.is_none() && self.image.is_none() {
            let help = "write the command to run, for example [app, migrate]";
            problems.push(Problem::new("", "`command` is missing", help));
        }
        let fits = |timeout: &Span| (Millis::seconds(1)..=TIMEOUT_MAX).contains(&timeout.0);
        if let Some(timeout) = self.timeout.filter(|timeout| !fits(timeout)) {
            problems.push(Problem::new("timeout", format!("{timeout} is out of range"), "write 1s to 7d"));
        }
        problems
    }

    /// Whether the job itself wrote the setting at this path. Errors in the others are reported for the app.
    fn overrides(&self, path: &str) -> bool {
        let (key, below) = path.split_once('.').unwrap_or((path, ""));
        match key {
            "command" => self.command.is_some(),
            "entrypoint" => self.entrypoint.is_some(),
            "image" => self.image.is_some(),
            "resources" => self.resources.is_some(),
            "env" => self.env.as_ref().is_some_and(|env| {
                below.is_empty()
                    || env.as_object().is_none_or(|own| own.keys().any(|name| env::path_of(name) == path))
            }),
            _ => false,
        }
    }

    fn timing_problem(&self) -> Option<Problem> {
        let when = "write `run: before-rollout`, `run: manual` or a `schedule`";
        match (self.run, &self.schedule, &self.timezone) {
            (None, None, _) => Some(Problem::new("", "the job has neither `run` nor `schedule`", when)),
            (Some(_), Some(_), _) => {
                Some(Problem::new("schedule", "`run` and `schedule` exclude each other", when))
            }
            (Some(_), None, Some(_)) => {
                Some(Problem::new("timezone", "`timezone` needs a `schedule`", "remove this field"))
            }
            (Some(_), None, None) => None,
            (None, Some(expression), zone) => {
                schedule_problem(expression).or_else(|| timezone_problem(zone.as_deref()?))
            }
        }
    }
}

/// The app's variables with the job's on top. What is not a mapping is left for the app's reader to refuse.
fn merged(inherited: Option<&Value>, own: &Value) -> Value {
    let Some(variables) = own.as_object() else { return own.clone() };
    let mut all = inherited.map(env::normalized).unwrap_or_default();
    all.extend(variables.clone());
    all.into()
}
