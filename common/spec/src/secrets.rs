//! Validates the top-level `secrets`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use muster_model::ids::Name;
use muster_model::spec::SecretSpec;
use muster_model::view::Diagnostic;

use crate::places::Places;

const SECRETS_MAX: usize = 1_000;
/// Random bytes of a generated secret.
const GENERATED: RangeInclusive<u32> = 8..=1_024;

pub(crate) fn check(secrets: &BTreeMap<Name, SecretSpec>, places: &Places) -> Vec<Diagnostic> {
    if secrets.len() > SECRETS_MAX {
        let message = format!("too many secrets ({}); the limit is {SECRETS_MAX}", secrets.len());
        return vec![places.diagnostic("secrets", message, "remove those that no service uses")];
    }
    let sources = "write either `generate: 32` or `external: true`";
    let judge = |(name, secret): (&Name, &SecretSpec)| {
        let (field, message, help) = match (secret.generate, secret.external) {
            (None, false) => ("", format!("secret `{name}` has no source"), sources.to_owned()),
            (Some(_), true) => (".external", format!("secret `{name}` has two sources"), sources.to_owned()),
            (Some(bytes), false) if !GENERATED.contains(&bytes) => (
                ".generate",
                format!("{bytes} is out of range"),
                format!("write the number of random bytes, {} to {}", GENERATED.start(), GENERATED.end()),
            ),
            (None, true) if secret.format.is_some() => {
                (".format", "an external secret is stored as given".to_owned(), "remove `format`".to_owned())
            }
            _ => return None,
        };
        Some(places.diagnostic(&format!("secrets.{name}{field}"), message, help))
    };
    secrets.iter().filter_map(judge).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_secret_has_exactly_one_source_and_a_bounded_length() {
        let wrong_at = |secret: &str| {
            let found = crate::parse(&format!("muster: 1\nplatform: p\nsecrets:\n  key: {secret}\n")).err();
            found.map(|found| found[0].path.clone())
        };
        for good in ["{generate: 8}", "{generate: 1024, format: base64}", "{external: true}"] {
            assert_eq!(wrong_at(good), None, "{good}");
        }
        for (secret, path) in [
            ("{}", "secrets.key"),
            ("{generate: 32, external: true}", "secrets.key.external"),
            ("{generate: 7}", "secrets.key.generate"),
            ("{generate: 1025}", "secrets.key.generate"),
            ("{external: true, format: hex}", "secrets.key.format"),
        ] {
            assert_eq!(wrong_at(secret).as_deref(), Some(path), "{secret}");
        }
    }
}
