//! The setting `metrics`: where Prometheus finds an app's own metrics. It does not affect the container.

use serde_json::Value;

use crate::kind::discovery::PATH_LEN_MAX;
use crate::kind::settings::Fields;

const HELP: &str =
    "write the port that serves /metrics, or {port, path}, for example {port: 9100, path: /metrics}";

/// Checks the setting. [`crate::kind::discovery::MetricsPage::of`] reads it.
pub fn check_metrics(fields: &mut Fields<'_>) {
    match fields.peek("metrics") {
        Some(Value::Number(_)) => drop(fields.number("metrics", 1, 65_535)),
        Some(Value::Object(_)) | None => drop(fields.section("metrics", HELP, check_page)),
        Some(_) => {
            if fields.get::<Value>("metrics", HELP).is_some() {
                fields.problem("metrics", "expected a port or a mapping", HELP);
            }
        }
    }
    fields.also_port("metrics");
}

fn check_page(page: &mut Fields<'_>) -> Option<()> {
    let help = "write a path, for example /metrics";
    if let Some(path) = page.get::<String>("path", help) {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "/-._~!$&'()*+,;=:@%?".contains(c);
        if path.len() > PATH_LEN_MAX {
            page.problem("path", format!("longer than {PATH_LEN_MAX} bytes"), help);
        } else if !path.starts_with('/') || !path.chars().all(is_allowed) {
            page.problem("path", "invalid request path", help);
        }
    }
    page.required_number("port", 1, 65_535).map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problems(value: &Value) -> Vec<String> {
        let settings = json!({ "metrics": value });
        let mut fields = Fields::new(settings.as_object().unwrap());
        check_metrics(&mut fields);
        fields.finish().into_iter().map(|problem| format!("{}: {}", problem.path, problem.message)).collect()
    }

    #[test]
    fn both_forms_are_accepted_and_mistakes_name_their_field() {
        for good in
            [json!(9100), json!({ "port": 1 }), json!({ "port": 80, "path": "/v1/stats?format=prometheus" })]
        {
            assert_eq!(problems(&good), [""; 0]);
        }
        for (bad, expected) in [
            (json!(true), "metrics: expected a port or a mapping"),
            (json!("/metrics"), "metrics: expected a port or a mapping"),
            (json!(70_000), "metrics: 70000 is out of range"),
            (json!({ "path": "/metrics" }), "metrics.port: `port` is missing"),
            (json!({ "port": 80, "path": "metrics" }), "metrics.path: invalid request path"),
            (json!({ "port": 80, "path": "/a b\r\n" }), "metrics.path: invalid request path"),
            (json!({ "port": 80, "path": "/${secret:db/admin}" }), "metrics.path: invalid request path"),
            (json!({ "port": 80, "scheme": "https" }), "metrics.scheme: unknown field `scheme`"),
        ] {
            assert_eq!(problems(&bad), [expected], "{bad}");
        }
    }
}
