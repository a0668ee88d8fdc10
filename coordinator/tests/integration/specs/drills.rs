//! Scheduled drills in a spec: their stored form, and their errors.

use muster_core::spec::validate::validate_spec;
use muster_model::spec::ScheduledDrill;

use super::schema::Editor;

fn file(drill: &str) -> String {
    format!("muster: 1\nplatform: shop\nservices:\n  db: {{kind: postgres}}\ndrills:\n  {drill}\n")
}

fn stored(drill: &str) -> ScheduledDrill {
    let spec = validate_spec(&file(drill)).unwrap_or_else(|found| panic!("{drill}: {found:?}")).spec;
    assert_eq!(Editor::new().complaint(&file(drill)), None);
    spec.drills.into_values().next().expect("one drill")
}

#[test]
fn a_built_in_drill_supplies_the_fields_that_are_not_written() {
    let short = stored("kill-primary: {service: db, schedule: weekly, thresholds: {lost: 3}}");
    let long = stored(
        "own: {service: db, schedule: \"@weekly\", fault: kill-container, observe: 1m30s, writes_per_second: \"50\", \
         thresholds: {rto: 5s, lost: 3}}",
    );
    assert_eq!(short, long);
    assert_eq!(stored("a: {run: kill-replica, service: db, schedule: daily}").fields["target"], "replica");
}

#[test]
fn an_error_names_its_field_its_line_and_the_fix() {
    for (field, value, says) in [
        ("run", "kill-primery", "did you mean `run: kill-primary`?"),
        ("timezone", "Mars/Olympus", "unknown time zone"),
        ("timzone", "UTC", "did you mean `timezone`?"),
        ("window", "30s", "65s (`warmup` and one minute)"),
        ("window", "2d", "to 1d"),
        ("overdue_after", "1s", "at least 1m"),
        ("by", "outside", "--fault-command"),
        ("target", "replika", "did you mean `replica`?"),
        ("writes_per_second", "5", "20 to 1000"),
        ("fault", "explode", "kill-container"),
        ("name", "other", "remove it"),
    ] {
        let drill = format!("kill-primary:\n    service: db\n    schedule: daily\n    {field}: {value}");
        let found = validate_spec(&file(&drill)).expect_err(&drill).remove(0);
        assert_eq!(
            (found.path.clone(), found.line),
            (format!("drills.kill-primary.{field}"), 9),
            "{found:?}"
        );
        assert!(format!("{} {}", found.message, found.help).contains(says), "{found:?}");
    }
    for (drill, path) in [
        ("a: {service: db, schedule: daily}", "drills.a"),
        ("a: {run: freeze, fault: freeze, service: db, schedule: daily}", "drills.a.fault"),
        ("freeze: {service: cache, schedule: daily}", "drills.freeze.service"),
        ("freeze: {service: db, schedule: \"0 3 * *\"}", "drills.freeze.schedule"),
        ("freeze: {service: db}", "drills.freeze"),
        ("freeze: daily", "drills.freeze"),
    ] {
        assert_eq!(validate_spec(&file(drill)).expect_err(drill)[0].path, path);
    }
}
