//! Validates the top-level `backup`, and the form of a service's own. Schedules are validated with the kinds.

use muster_model::spec::{
    BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, BackupOverrides, BackupSpec, Repository, Span,
};
use muster_model::view::Diagnostic;
use serde_json::Value;

use crate::parse::typed_at;
use crate::places::Places;

const HOUR: u64 = 3_600_000;
const CA_LEN_MAX: usize = 32 * 1024;
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The errors that serde would describe badly, found before the spec is given its types.
pub(crate) fn check_forms(spec: &Value, places: &Places) -> Vec<Diagnostic> {
    let keys = spec["backup"].as_object().into_iter().flat_map(|fields| fields.keys());
    let credentials = keys.filter_map(|key| {
        let help = format!("remove this field, and run `muster secret set {}`", secret_for(key)?);
        Some(places.diagnostic(&format!("backup.{key}"), "credentials do not belong in a spec", help))
    });
    let services = spec["services"].as_object().into_iter().flatten();
    let own = services.filter_map(|(name, service)| {
        check_own(service.get("backup")?, places, &format!("services.{name}.backup"))
    });
    credentials.chain(own).collect()
}

/// The secret that a field's name suggests.
fn secret_for(key: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase();
    let words = [("secret", BACKUP_SECRET_KEY), ("access", BACKUP_ACCESS_KEY), ("pass", BACKUP_PASSPHRASE)];
    words.into_iter().find(|(word, _)| key.contains(word)).map(|(_, secret)| secret)
}

fn check_own(value: &Value, places: &Places, path: &str) -> Option<Diagnostic> {
    let Some(fields) = value.as_object() else {
        let help = "write `backup: false`, or a mapping such as `backup: { retention: 30d }`";
        return (!value.is_boolean())
            .then(|| places.diagnostic(path, "expected true, false or a mapping", help));
    };
    if let Some(key) =
        ["repository", "region", "ca", "timezone"].iter().find(|key| fields.contains_key(**key))
    {
        let message = format!("`{key}` is the same for all services");
        return Some(places.diagnostic(
            &format!("{path}.{key}"),
            message,
            "move it to the top-level `backup:`",
        ));
    }
    typed_at::<BackupOverrides>(value, places, path).err()
}

pub(crate) fn check(backup: &BackupSpec, places: &Places) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    if let Err(error) = Repository::parse(&backup.repository) {
        found.push(places.diagnostic("backup.repository", error.message, error.help));
    }
    let is_region = |region: &str| {
        (1..=64).contains(&region.len())
            && region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    if backup.region.as_deref().is_some_and(|region| !is_region(region)) {
        let help = "use up to 64 letters, digits and hyphens, for example eu-central-1";
        found.push(places.diagnostic("backup.region", "invalid region", help));
    }
    if let Some(message) = backup.ca.as_deref().and_then(ca_problem) {
        let help = format!("write `ca: |`, and below it the CA's certificate from {BEGIN} to {END}");
        found.push(places.diagnostic("backup.ca", message, help));
    }
    found.extend(check_retention(backup.retention, places, "backup.retention"));
    found
}

pub(crate) fn check_retention(retention: Option<Span>, places: &Places, path: &str) -> Option<Diagnostic> {
    let span = retention.filter(|span| !(HOUR..=3_650 * 24 * HOUR).contains(&span.0.0))?;
    Some(places.diagnostic(path, format!("{span} is out of range"), "use 1h to 3650d; 14d is typical"))
}

pub(crate) fn ca_problem(text: &str) -> Option<String> {
    if text.len() > CA_LEN_MAX {
        return Some(format!("the certificates have {} bytes; the limit is {CA_LEN_MAX}", text.len()));
    }
    if text.contains("PRIVATE KEY") {
        return Some("a private key does not belong in a spec".to_owned());
    }
    let lines: Vec<&str> = text.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    let is_certificate = |block: &[&str]| {
        let [BEGIN, body @ .., END] = block else { return false };
        let body = body.concat();
        // Every certificate is a DER sequence of more than 127 bytes, which Base64 encodes as `MI`.
        body.starts_with("MI")
            && body.len().is_multiple_of(4)
            && body.trim_end_matches('=').chars().all(|c| c.is_ascii_alphanumeric() || "+/".contains(c))
    };
    let is_pem = !lines.is_empty() && lines.split_inclusive(|line| *line == END).all(is_certificate);
    (!is_pem).then(|| "expected one or more certificates in PEM format".to_owned())
}
