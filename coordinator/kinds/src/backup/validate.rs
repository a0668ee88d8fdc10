//! The rules for backup settings that need to know the kinds, or the whole spec.

use std::collections::BTreeMap;

use muster_model::ids::{NAME_LEN_MAX, Name};
use muster_model::spec::{BACKUP_SERVICE, BackupOverrides, PlatformSpec, ServiceSpec};
use muster_model::view::Diagnostic;
use muster_spec::Places;
use muster_state::model::backup::{BACKUP_ROLE, Method, RESTORE_ROLE, VERIFY_ROLE};

use super::wiring::NEVER;
use super::{NETWORK, SECRETS, method};
use crate::kind;
use crate::kind::Problem;
use crate::kind::parts::{is_valid_image, known_name};
use crate::kind::prerequisites::{schedule_problem, timezone_problem};

/// Validates a spec to which `muster-backup` has not been added yet.
pub fn all(spec: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    let mut problems = platform(spec);
    let taken = spec.backup.as_ref().map(|_| taken_names(spec)).unwrap_or_default();
    for (name, service) in &spec.services {
        let mut own = match (&spec.backup, method(service)) {
            _ if !service.is_backed_up() => Vec::new(),
            (None, _) => {
                let help = "add `backup: { repository: https://HOST/BUCKET }` at the top level";
                vec![Problem::new("backup", "the platform has no backup repository", help)]
            }
            (_, None) => vec![Problem::new("backup", why_no_method(name, service), "remove this field")],
            (_, Some(method)) => {
                let own = service.backup_overrides().map(|own| overrides(own, method));
                own.into_iter().flatten().chain(child_names(name, &taken)).collect()
            }
        };
        own.extend(spec.backup.as_ref().and_then(|_| joins_network(name, service)));
        problems.extend(own.into_iter().map(|problem| below(&format!("services.{name}"), problem)));
    }
    problems.into_iter().map(|it| places.diagnostic(&it.path, it.message, it.help)).collect()
}

fn below(parent: &str, problem: Problem) -> Problem {
    Problem { path: format!("{parent}.{}", problem.path).trim_end_matches('.').to_owned(), ..problem }
}

fn platform(spec: &PlatformSpec) -> Vec<Problem> {
    let Some(backup) = &spec.backup else { return Vec::new() };
    let mut problems = schedules(backup.schedule.as_deref(), backup.verify.as_deref());
    problems.extend(backup.timezone.as_deref().and_then(timezone_problem).map(|it| below("backup", it)));
    if spec.services.contains_key(&known_name(BACKUP_SERVICE)) {
        let message = format!("the name `{BACKUP_SERVICE}` is reserved for the service that `backup:` adds");
        problems.push(Problem::new(&format!("services.{BACKUP_SERVICE}"), message, "choose another name"));
    }
    for secret in SECRETS {
        if spec.secrets.get(&known_name(secret)).is_some_and(|declared| !declared.external) {
            problems.push(Problem::new(
                &format!("secrets.{secret}"),
                format!("`{secret}` cannot be generated, because you need it to recover the platform"),
                format!("remove it here, and run `muster secret set {secret}`"),
            ));
        }
    }
    problems
}

fn schedules(schedule: Option<&str>, verify: Option<&str>) -> Vec<Problem> {
    let both = [("schedule", schedule), ("verify", verify.filter(|text| *text != NEVER))];
    let problem = |(field, text): (&str, Option<&str>)| {
        Some(Problem { path: format!("backup.{field}"), ..schedule_problem(text?)? })
    };
    both.into_iter().filter_map(problem).collect()
}

fn overrides(own: &BackupOverrides, method: Method) -> Vec<Problem> {
    let mut problems = schedules(own.schedule.as_deref(), own.verify.as_deref());
    if own.live && method != Method::Volumes {
        let help = "remove it; this service is always backed up while it runs";
        problems.push(Problem::new("backup.live", "`live` applies only to the volumes of an app", help));
    }
    if own.binary_log && method != Method::Mariadb {
        let help = if method == Method::Postgres { "remove it; WAL is always archived" } else { "remove it" };
        problems.push(Problem::new("backup.binary_log", "`binary_log` applies only to MariaDB", help));
    }
    if own.image.as_deref().is_some_and(|image| !is_valid_image(image)) {
        problems.push(Problem::new("backup.image", "invalid image name", "write name:tag"));
    }
    problems
}

/// Why a service has no [`Method`].
#[must_use]
pub fn why_no_method(name: &Name, spec: &ServiceSpec) -> String {
    match kind(spec.kind.as_str()) {
        Some(kind) if !kind.layout(name, spec).has_data => "the service has no data to back up".to_owned(),
        Some(kind) if kind.policy(spec).per_host => {
            "the volumes of a service with one member per host cannot be backed up".to_owned()
        }
        _ => format!("Muster has no backup method for `{}`", spec.kind),
    }
}

/// Every name of a service or of another kind's child, with a description of what has it.
fn taken_names(spec: &PlatformSpec) -> BTreeMap<String, String> {
    let mut taken = BTreeMap::from([(BACKUP_SERVICE.to_owned(), "a service that `backup:` adds".to_owned())]);
    for (name, service) in &spec.services {
        taken.insert(name.to_string(), "another service".to_owned());
        // Only jobs have names that an operator chooses.
        let jobs = service.settings.get("jobs").and_then(|jobs| jobs.as_object());
        for job in jobs.into_iter().flat_map(|jobs| jobs.keys()) {
            taken.insert(format!("{name}-{job}"), format!("a job of `{name}`"));
        }
    }
    taken
}

fn child_names(name: &Name, taken: &BTreeMap<String, String>) -> Option<Problem> {
    let most = NAME_LEN_MAX - RESTORE_ROLE.len() - 1;
    if name.as_str().len() > most {
        let message = format!("the name is too long for its child service `{name}-{RESTORE_ROLE}`");
        return Some(Problem::new(
            "",
            message,
            format!("use at most {most} characters, or write `backup: false`"),
        ));
    }
    [BACKUP_ROLE, VERIFY_ROLE, RESTORE_ROLE].iter().find_map(|role| {
        let child = format!("{name}-{role}");
        let message = format!("its backups need the name `{child}`, which is that of {}", taken.get(&child)?);
        Some(Problem::new("", message, "rename one of them, or write `backup: false`"))
    })
}

/// Restored copies of all data run in that network.
fn joins_network(name: &Name, spec: &ServiceSpec) -> Option<Problem> {
    let mut fields = spec.settings.iter().filter(|(key, _)| key.contains("network"));
    let (field, _) = fields.find(|(_, value)| {
        *value == NETWORK || value.as_array().is_some_and(|all| all.iter().any(|one| one == NETWORK))
    })?;
    let message = format!("`{name}` cannot join `{NETWORK}`, which is reserved for backup containers");
    Some(Problem::new(field, message, "use another network"))
}
