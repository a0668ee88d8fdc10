//! From YAML text to a [`PlatformSpec`]: size, syntax, duplicate keys, unknown keys, types, then the general rules.

use muster_model::spec::{NetworkSpec, PlatformSpec};
use muster_model::view::Diagnostic;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::library_errors::{missing_field, plain, unknown_word};
use crate::limits::DIAGNOSTICS_MAX;
use crate::places::Places;
use crate::spelling::{self, SchemaOf};
use crate::suggest::nearest;
use crate::tree::Tree;
use crate::{check, foreign, yaml};

/// The maximum number of type errors reported at once. Each requires another pass over the file.
const MISTYPED_MAX: usize = 10;

/// A spec that follows all rules that need no knowledge of kinds.
#[derive(Debug, Clone)]
pub struct Parsed {
    pub spec: PlatformSpec,
    /// The source positions of its fields, for the kinds' diagnostics.
    pub places: Places,
}

/// Reads and validates a spec file, without knowledge of the kinds' settings.
///
/// # Errors
/// The first errors, in file order. Type errors suppress the later checks, and a syntax error suppresses all others.
pub fn parse(yaml: &str) -> Result<Parsed, Vec<Diagnostic>> {
    parse_with_kinds(yaml, &|_, _| None)
}

/// Like [`parse`], and also brings the settings of these kinds into the spelling that their schemas describe.
///
/// # Errors
/// As for [`parse`].
pub fn parse_with_kinds(yaml: &str, kinds: SchemaOf<'_>) -> Result<Parsed, Vec<Diagnostic>> {
    let mut tree = read(yaml)?;
    if let Some(found) = foreign::file(&tree) {
        return Err(vec![found]);
    }
    spelling::platform(&mut tree, kinds);
    let (value, places) = tree.into_value().map_err(first)?;
    let mut flat = check::not_mappings(&value, &places);
    flat.extend(crate::backup::check_forms(&value, &places));
    flat.extend(crate::notify::check_forms(&value, &places));
    if !flat.is_empty() {
        return Err(first(flat));
    }
    let mut spec =
        typed(&value, &places).map_err(|found| first(with_others(value.clone(), &places, found)))?;
    keep_egress(&value, &mut spec);
    crate::notify::declare_secrets(&mut spec);
    let found = check::check(&spec, &places);
    if found.is_empty() { Ok(Parsed { spec, places }) } else { Err(first(found)) }
}

fn first(mut found: Vec<Diagnostic>) -> Vec<Diagnostic> {
    found.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
    found.truncate(DIAGNOSTICS_MAX);
    found
}

/// Keeps a default network's egress unless the spec sets it: changing the subnet must not block internet access.
fn keep_egress(value: &Value, spec: &mut PlatformSpec) {
    for (name, network) in &mut spec.networks {
        let written = value["networks"][name.as_str()].get("egress").is_some();
        if let Some(default) = NetworkSpec::default_of(name).filter(|_| !written) {
            network.egress = default.egress;
        }
    }
}

/// Reads one YAML document of any type, such as a drill, with the same limits and spellings as a spec.
///
/// # Errors
/// The error that stopped parsing.
pub fn parse_document<T: DeserializeOwned + JsonSchema>(yaml: &str) -> Result<(T, Places), Vec<Diagnostic>> {
    let mut tree = read(yaml)?;
    spelling::respell(&mut tree, &spelling::schema_of::<T>());
    let (value, places) = tree.into_value().map_err(first)?;
    Ok((typed(&value, &places)?, places))
}

fn read(yaml: &str) -> Result<Tree, Vec<Diagnostic>> {
    yaml::read(yaml).map_err(|found| vec![found])
}

fn typed<T: DeserializeOwned>(value: &Value, places: &Places) -> Result<T, Vec<Diagnostic>> {
    serde_path_to_error::deserialize(value).map_err(|error| {
        let path = error.path().to_string().replace('[', ".").replace(']', "");
        let path = if path == "." { String::new() } else { path };
        let message = error.into_inner().to_string();
        vec![mistyped(value, places, &path, &message).unwrap_or_else(|| type_error(places, &path, &message))]
    })
}

/// Like [`typed`], for the value at `path` of a document.
pub(crate) fn typed_at<T: DeserializeOwned>(
    value: &Value,
    places: &Places,
    path: &str,
) -> Result<T, Diagnostic> {
    serde_path_to_error::deserialize(value).map_err(|error| {
        let below = error.path().to_string().replace('[', ".").replace(']', "");
        let path = format!("{path}.{below}");
        type_error(places, path.trim_end_matches('.'), &error.into_inner().to_string())
    })
}

/// Collects further type errors by removing each failing entry and deserializing the rest again.
fn with_others(mut value: Value, places: &Places, mut found: Vec<Diagnostic>) -> Vec<Diagnostic> {
    while found.len() < MISTYPED_MAX && found.last().is_some_and(|last| leave_out(&mut value, &last.path)) {
        let Err(next) = typed::<PlatformSpec>(&value, places) else { break };
        found.extend(next);
    }
    found
}

/// Removes the top-level section's entry that contains `path`, such as a service. Returns whether there was one.
fn leave_out(value: &mut Value, path: &str) -> bool {
    let mut steps = path.split('.');
    let entry = steps.next().zip(steps.next());
    let left = entry.and_then(|(section, name)| value.get_mut(section)?.as_object_mut()?.remove(name));
    left.is_some()
}

/// Diagnoses a missing field that is present under a misspelled name.
fn mistyped(value: &Value, places: &Places, path: &str, message: &str) -> Option<Diagnostic> {
    let missing = missing_field(message)?;
    let steps = path.split('.').filter(|step| !step.is_empty());
    let around = steps.into_iter().try_fold(value, |value, step| match value {
        Value::Array(list) => list.get(step.parse::<usize>().ok()?),
        other => other.get(step),
    });
    let around = around?.as_object()?;
    let meant = around.keys().find_map(|key| Some((key, foreign::meant_for(key, missing)?)));
    if meant.is_none() && missing == "kind" && around.contains_key("image") {
        let help =
            "add `kind: app` to run this image, or convert a Compose file with `muster import compose`";
        return Some(places.diagnostic(path, plain(message), help));
    }
    let (written, help) = meant?;
    let at = if path.is_empty() { written.clone() } else { format!("{path}.{written}") };
    Some(places.diagnostic(&at, format!("unknown field `{written}`"), help))
}

fn type_error(places: &Places, path: &str, message: &str) -> Diagnostic {
    if let Some(unknown) = unknown_word(message) {
        let word = unknown.word;
        let hint = match unknown.is_field {
            true => foreign::field_hint(word, &unknown.candidates),
            false => nearest(word, unknown.candidates.iter().copied())
                .map(|known| format!("did you mean `{known}`?")),
        };
        let help = hint.unwrap_or_else(|| format!("use one of: {}", unknown.candidates.join(", ")));
        let path = match path {
            "" => word.to_owned(),
            _ if unknown.is_field && path.rsplit('.').next() != Some(word) => format!("{path}.{word}"),
            _ => path.to_owned(),
        };
        return places.diagnostic(&path, unknown.message(), help);
    }
    let help = match missing_field(message) {
        Some(_) => "add the field",
        None => "correct the value; see docs/reference/spec.md",
    };
    places.diagnostic(path, plain(message), help)
}

#[cfg(test)]
mod tests {
    use muster_model::spec::Egress;

    use super::*;

    fn one(yaml: &str) -> Diagnostic {
        let mut found = parse(yaml).unwrap_err();
        assert_eq!(found.len(), 1, "{found:?}");
        found.remove(0)
    }

    const GOOD: &str =
        "muster: 1\nplatform: shop\nservices:\n  web:\n    kind: app\n    image: demo\n    replicas: 2\n";

    #[test]
    fn a_good_file_is_read_and_settings_stay_with_the_kind() {
        let parsed = parse(GOOD).unwrap();
        let web = parsed.spec.services.values().next().unwrap();
        assert_eq!(web.settings["replicas"], 2);
        let at = parsed.places.diagnostic("services.web.replicas", "", "");
        assert_eq!((at.line, at.column), (7, 5));
    }

    #[test]
    fn a_default_network_with_another_subnet_keeps_its_egress_unless_that_is_written() {
        let egress = |network: &str| {
            let text = format!("muster: 1\nplatform: shop\nnetworks:\n  {network}\n");
            parse(&text).unwrap().spec.networks.into_values().next().unwrap().egress
        };
        assert_eq!(egress("proxy: {subnet: 10.9.0.0/24}"), Egress::Allow);
        assert_eq!(egress("proxy: {subnet: 10.9.0.0/24, egress: deny}"), Egress::Deny);
        assert_eq!(egress("dbnet: {subnet: 10.9.0.0/24}"), Egress::Deny);
        assert_eq!(egress("own: {subnet: 10.9.0.0/24}"), Egress::Deny);
    }

    #[test]
    fn an_unknown_key_is_named_with_its_line_and_a_suggestion() {
        let found = one("muster: 1\nplatfrom: shop\n");
        assert_eq!((found.line, found.column), (2, 1));
        assert!(found.help.contains("platform"), "{found:?}");
        let found = one("muster: 1\nplatform: p\nmesh:\n  prot: 3\n");
        assert_eq!(found.line, 4, "{found:?}");
        assert!(found.help.contains("`port`"), "{found:?}");
    }

    #[test]
    fn a_wrong_type_is_named_with_its_line() {
        let found = one("muster: 1\nplatform: p\nmesh:\n  mtu: big\n");
        assert_eq!((found.line, found.path.as_str()), (4, "mesh.mtu"), "{found:?}");
        let found =
            one("muster: 1\nplatform: p\nservices:\n  a:\n    kind: app\n    update:\n      soak: 30\n");
        assert_eq!(found.line, 7, "{found:?}");
        assert!(found.message.contains("duration"), "{found:?}");
    }

    #[test]
    fn type_errors_in_several_entries_are_reported_together() {
        let service = |name: &str| format!("  {name}:\n    kind: app\n    update:\n      soak: 30\n");
        let mesh = "muster: 1\nplatform: p\nmesh:\n  mtu: big\n  port: wide\n";
        let found = parse(&format!("{mesh}services:\n{}{}", service("a"), service("b"))).unwrap_err();
        let lines: Vec<u64> = found.iter().map(|one| one.line).collect();
        assert_eq!(lines, [4, 5, 10, 14], "{found:?}");
    }

    #[test]
    fn duplicate_keys_are_refused() {
        let found = one("muster: 1\nplatform: a\nplatform: b\n");
        assert_eq!(found.line, 3, "{found:?}");
        assert!(found.help.contains("keep one"), "{found:?}");
    }

    #[test]
    fn bombs_and_huge_files_are_refused_quickly() {
        let mut bomb = String::from("a: &a [x,x,x,x,x,x,x,x,x]\n");
        for (from, to) in "abcdefghi".chars().zip("bcdefghij".chars()) {
            let refs = vec![format!("*{from}"); 9].join(",");
            bomb.push_str(&format!("{to}: &{to} [{refs}]\n"));
        }
        assert_eq!(parse(&bomb).unwrap_err().len(), 1);
        let huge = "x".repeat(10 << 20);
        assert!(one(&huge).message.contains("limit"));
        let deep = format!("muster: 1\nx: {}{}", "[".repeat(200), "]".repeat(200));
        assert_eq!(parse(&deep).unwrap_err().len(), 1);
    }

    #[test]
    fn an_exceeded_limit_is_reported() {
        let anchors: String = (0..30).map(|level| format!("&a{level} [")).collect();
        for (yaml, limit) in [
            (format!("x: {}{}\n", "[".repeat(10_000), "]".repeat(10_000)), "the limit is 40 levels"),
            (format!("x: {}{}\n", "[".repeat(50), "]".repeat(50)), "the limit is 40 levels"),
            (format!("x:\n{}v\n", "- ".repeat(10_000)), "the limit is 40 levels"),
            (format!("x: [{}]\n", "v,".repeat(60_000)), "the limit is 50000,"),
            // Each value is kept once for each anchor around it.
            (format!("x: {anchors}{}{}\n", "v,".repeat(10_000), "]".repeat(30)), "the limit is 50000,"),
            (format!("x: &a {}\nz: [{}]\n", "v".repeat(100_000), "*a,".repeat(30)), "2097152 bytes"),
            (format!("x: &a v\nz: [{}]\n", "*a,".repeat(600)), "aliases: the limit is 500"),
        ] {
            let found = one(&yaml);
            assert!(found.message.contains(limit) && found.help.contains("shorter"), "{limit}: {found:?}");
        }
        let many = |line: &str| (0..9_000).map(|n| format!("  a{n}: {line}\n")).collect::<String>();
        let services = |line| format!("muster: 1\nplatform: p\nservices:\n{}", many(line));
        assert_eq!(one(&services("{kind: app}")).message, "too many services (9000); the limit is 500");
        for line in ["", "7"] {
            assert_eq!(parse(&services(line)).unwrap_err().len(), DIAGNOSTICS_MAX);
        }
        let subnets = (0..600).map(|n| format!("  a{n}: {{subnet: 10.0.0.0/24}}\n")).collect::<String>();
        let found = one(&format!("muster: 1\nplatform: p\nnetworks:\n{subnets}"));
        assert_eq!(found.message, "too many networks (600); the limit is 500");
    }

    #[test]
    fn many_services_may_share_one_anchor() {
        let shared: String = (0..200).map(|n| format!("  a{n}: {{kind: app, resources: *few }}\n")).collect();
        let first = "  a: {kind: app, resources: &few {memory: 64MiB}}\n";
        let text = format!("muster: 1\nplatform: p\nservices:\n{first}{shared}");
        assert_eq!(parse(&text).unwrap().spec.services.len(), 201);
    }

    #[test]
    fn empty_files_and_lists_are_refused() {
        for text in ["", "---\n", "- a\n", "3\n", "\u{0}", "muster: 1\nplatform: ../etc\n", "muster: [\n"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
