//! The host and scheme that an app's HTTP probe sends, and the description of a failed probe.

use std::collections::BTreeMap;

use muster_model::observed::{Answer, MemberStatus};
use muster_model::plan::REDIRECT_PREFIX;
use muster_model::spec::ServiceSpec;
use muster_state::model::observed::Observed;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::settings::AppProbe;
use crate::kind::settings::Fields;

const FROM_ROUTE: &str = "from_route";
const HOST_LEN_MAX: usize = 259;
const TARGET_LEN_MAX: usize = 120;
/// The fact with the time of the failure that the detail describes, by its host's clock.
const FAILED_AT: &str = "probe-failed-at";
/// The fact that this failure had no response. The response that follows it is stored at once.
const UNANSWERED: &str = "probe-unanswered";
/// A different failure replaces the stored one only after this time, so that varying answers do not fill the Raft log.
const HOLD_MS: u64 = 15_000;

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Scheme {
    Http,
    Https,
}

/// The public address that an HTTP probe claims to be for.
#[derive(Debug, Clone)]
pub struct Origin {
    host: Option<String>,
    scheme: Option<Scheme>,
    from_route: bool,
}

impl Origin {
    /// Reads its fields of `probe.http`.
    pub fn read(http: &mut Fields<'_>) -> Self {
        let help = "write a host name with an optional port, for example shop.example.com";
        let host: Option<String> = http.get("host", help);
        let is_valid = |host: &String| {
            (1..=HOST_LEN_MAX).contains(&host.len())
                && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c))
        };
        if !host.iter().all(is_valid) {
            http.problem("host", "invalid host name", help);
        }
        let scheme = http.get("scheme", "write http or https, which is sent as X-Forwarded-Proto");
        let from_route = http.get(FROM_ROUTE, "write true to send the host and scheme of the app's route");
        Self { host, scheme, from_route: from_route.unwrap_or(false) }
    }

    pub const fn is_set(&self) -> bool {
        self.from_route || self.host.is_some() || self.scheme.is_some()
    }

    /// The headers of a probe of this port.
    pub fn headers(&self, spec: &ServiceSpec, port: u16) -> BTreeMap<String, String> {
        let routes = spec.routes.iter().filter(|route| {
            self.from_route && route.redirect.is_none() && route.port.is_none_or(|own| own == port)
        });
        let route = routes.min_by_key(|route| route.host.starts_with('*'));
        let host = self.host.clone().or_else(|| route.map(|route| route.host.replace('*', "www")));
        let scheme = self.scheme.or_else(|| route.map(|_| Scheme::Https)).map(|scheme| match scheme {
            Scheme::Http => "http".to_owned(),
            Scheme::Https => "https".to_owned(),
        });
        [("host", host), ("x-forwarded-proto", scheme)]
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }
}

/// Sets `from_route` when an app first has both a route and an HTTP probe. An existing probe keeps its request.
pub fn complete(spec: &mut ServiceSpec, present: Option<&ServiceSpec>) {
    if routed_probe(spec).is_none() {
        return;
    }
    let value =
        present.and_then(routed_probe).map_or(Some(Value::Bool(true)), |http| http.get(FROM_ROUTE).cloned());
    let http = spec.settings.get_mut("probe").and_then(|probe| probe.get_mut("http")?.as_object_mut());
    if let Some((http, value)) = http.zip(value) {
        http.entry(FROM_ROUTE).or_insert(value);
    }
}

fn routed_probe(spec: &ServiceSpec) -> Option<&Value> {
    spec.settings.get("probe")?.get("http").filter(|_| !spec.routes.is_empty())
}

/// Records whether a running member is ready, or what its probe returned.
pub fn observe(seen: &mut Observed, probe: &AppProbe, status: &MemberStatus) {
    match status.probes.iter().find(|result| result.name == "ready") {
        None => "waiting for the first health check".clone_into(&mut seen.detail),
        Some(result) if result.answer.ok => seen.ready = true,
        Some(result) => {
            seen.detail = format!("health check fails: {}", describe(probe, &result.answer));
            seen.facts.insert(FAILED_AT.to_owned(), result.at.0.to_string());
            seen.facts.extend(result.answer.code.is_none().then(|| (UNANSWERED.to_owned(), String::new())));
        }
    }
}

/// Keeps the stored failure if the new one is the same, or follows it within [`HOLD_MS`].
pub fn carry_over(last: &Observed, mut seen: Observed) -> Observed {
    let failed_at = |seen: &Observed| seen.facts.get(FAILED_AT)?.parse::<u64>().ok();
    let is_first_response = last.facts.contains_key(UNANSWERED) && !seen.facts.contains_key(UNANSWERED);
    if let Some((before, now)) = failed_at(last).zip(failed_at(&seen))
        && last.started_at == seen.started_at
        && (last.detail == seen.detail || before.abs_diff(now) < HOLD_MS && !is_first_response)
    {
        seen.detail.clone_from(&last.detail);
        seen.facts.retain(|name, _| name != UNANSWERED);
        seen.facts.extend(
            last.facts.clone().into_iter().filter(|(name, _)| name == FAILED_AT || name == UNANSWERED),
        );
    }
    seen
}

/// Without a code, the body is the agent's error message.
fn is_refused(answer: &Answer) -> bool {
    answer.code.is_none() && answer.body.contains("Connection refused")
}

/// Viewers can read the result, so it never has a response body or a program's output.
fn describe(probe: &AppProbe, answer: &Answer) -> String {
    match (probe, answer.code) {
        (AppProbe::Exec { .. }, Some(code)) => format!("exit code {code}"),
        (_, Some(code @ 300..400)) if let Some(target) = answer.body.strip_prefix(REDIRECT_PREFIX) => {
            format!("HTTP {code}, redirect to {}", without_credentials(target))
        }
        (_, Some(code)) => format!("HTTP {code}"),
        _ if ["within", "timed out", "deadline"].iter().any(|text| answer.body.contains(text)) => {
            "timed out".to_owned()
        }
        (AppProbe::Exec { .. }, None) => "the command did not complete".to_owned(),
        (AppProbe::Http { port, .. } | AppProbe::Tcp { port }, None) => {
            let what = if is_refused(answer) { "connection refused" } else { "no valid response" };
            format!("{what} on port {port}")
        }
    }
}

/// A URL without its user, parameters, query and fragment.
fn without_credentials(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let (scheme, rest) = url.split_at(url.find("//").map_or(0, |at| at + 2));
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let shown = [scheme, authority.rsplit('@').next().unwrap_or_default(), path].concat();
    shown.chars().take_while(|c| c.is_ascii_graphic() && *c != ';').take(TARGET_LEN_MAX).collect()
}

#[cfg(test)]
mod tests {
    use muster_model::time::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::app::App;
    use crate::golden::{refused, running, spec};
    use crate::kind::Kind;
    use crate::kind::routing::Routable;

    const REFUSED: &str = "172.31.0.2:80: Connection refused (os error 111)";

    fn app(more: &str) -> String {
        format!(
            r#"{{"kind":"app","image":"a:1","probe":{{"http":{{"port":80{more}}}}},"routes":[
            {{"host":"old.test","port":80,"redirect":"shop.test"}},{{"host":"*.shop.test","port":80}},
            {{"host":"admin.test","port":81}},{{"host":"shop.test","port":80}}]}}"#
        )
    }

    fn failed(at: u64, code: Option<i32>, body: &str) -> Observed {
        let mut status = running("web", 1, 1, &[("ready", false, json!(""))]);
        status.probes[0].at = Timestamp(at);
        status.probes[0].answer = Answer { ok: false, code, body: body.to_owned() };
        App.interpret(&spec(&app("")), &status)
    }

    #[test]
    fn only_a_new_probe_follows_the_route_by_default() {
        let sent = |more: &str, present: Option<&str>| {
            let mut written = spec(&app(more));
            complete(&mut written, present.map(|more| spec(&app(more))).as_ref());
            let check = App.http_port(&written, Some(80)).unwrap().check.unwrap();
            check.headers.into_values().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(sent("", None), "shop.test https");
        assert_eq!(sent("", Some(r#","from_route":true"#)), "shop.test https");
        assert_eq!(sent("", Some("")), "");
        assert_eq!(sent(r#","from_route":false"#, None), "");
        assert_eq!(sent(r#","host":"a.test:8","scheme":"http""#, None), "a.test:8 http");
    }

    #[test]
    fn an_invalid_host_or_scheme_is_refused() {
        for (key, value) in
            [("host", "a\r\nb: c"), ("host", "https://a.test"), ("host", ""), ("scheme", "ftp")]
        {
            let app =
                json!({ "kind": "app", "image": "a:1", "probe": { "http": { "port": 80, key: value } } });
            refused(&app.to_string(), &format!("probe.http.{key}"));
        }
    }

    #[test]
    fn the_answer_is_shown_without_its_content() {
        let redirect = format!("{REDIRECT_PREFIX}https://me:secret@a.test/login;id=secret?key=secret");
        for (code, body, shown) in [
            (Some(400), "secret", "HTTP 400"),
            (Some(302), "secret", "HTTP 302"),
            (Some(301), redirect.as_str(), "HTTP 301, redirect to https://a.test/login"),
            (None, REFUSED, "connection refused on port 80"),
            (None, "no response within 1s", "timed out"),
        ] {
            assert_eq!(failed(0, code, body).detail, format!("health check fails: {shown}"));
        }
        let answer = Answer { ok: false, code: Some(7), body: "secret".to_owned() };
        assert_eq!(describe(&AppProbe::Exec { argv: Vec::new() }, &answer), "exit code 7");
    }

    #[test]
    fn varying_answers_are_rarely_stored() {
        let stored = carry_over(&failed(0, None, REFUSED), failed(1, Some(500), "a"));
        assert!(stored.detail.ends_with("500"));
        for next in [failed(2, Some(503), ""), failed(2, None, REFUSED), failed(9 * HOLD_MS, Some(500), "b")]
        {
            assert_eq!(carry_over(&stored, next), stored);
        }
        assert!(carry_over(&stored, failed(1 + HOLD_MS, Some(503), "")).detail.ends_with("503"));
    }
}
