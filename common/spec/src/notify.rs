//! Validates the top-level `notify`.

use muster_model::spec::{PlatformSpec, ReceiverKind, SecretSpec};
use muster_model::view::Diagnostic;
use serde_json::Value;

use crate::places::Places;

const RECEIVERS_MAX: usize = 16;

/// Finds pasted credentials before the spec is given its types, whose errors would quote them.
pub(crate) fn check_forms(spec: &Value, places: &Places) -> Vec<Diagnostic> {
    let receivers = spec["notify"].as_object().into_iter().flatten();
    let found = receivers.filter_map(|(name, receiver)| {
        let has_credential =
            |key: &&str| receiver[*key].as_str().is_some_and(|text| text.contains([':', '/']));
        let key = ["url", "token", "secret"].into_iter().find(has_credential)?;
        let help = format!(
            "write `secret: notify-{name}`, and store the value with `muster secret set notify-{name}`"
        );
        Some(places.diagnostic(&format!("notify.{name}.{key}"), "credentials do not belong in a spec", help))
    });
    found.collect()
}

/// A receiver's secret needs no entry under `secrets`.
pub(crate) fn declare_secrets(spec: &mut PlatformSpec) {
    for receiver in spec.notify.values() {
        spec.secrets
            .entry(receiver.secret.clone())
            .or_insert_with(|| SecretSpec { external: true, ..SecretSpec::default() });
    }
}

pub(crate) fn check(spec: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    if spec.notify.len() > RECEIVERS_MAX {
        let message = format!("too many receivers ({}); the limit is {RECEIVERS_MAX}", spec.notify.len());
        return vec![places.diagnostic("notify", message, "send to a webhook that forwards the messages")];
    }
    let mut found = Vec::new();
    for (name, receiver) in &spec.notify {
        let mut error = |field: &str, message: &str, help: &str| {
            found.push(places.diagnostic(&format!("notify.{name}.{field}"), message, help));
        };
        let example = "write `chat: -1001234567890`, or `chat: \"@name\"` for a public channel";
        match (receiver.kind, receiver.chat.as_deref()) {
            (ReceiverKind::Telegram, None) => error("kind", "Telegram needs a `chat`", example),
            (ReceiverKind::Telegram, Some(chat)) if !is_chat(chat) => error("chat", "invalid chat", example),
            (ReceiverKind::Telegram, _) | (_, None) => {}
            (_, Some(_)) => {
                error("chat", "only Telegram has a `chat`", "remove it; the URL selects the channel");
            }
        }
        if spec.secrets.get(&receiver.secret).is_some_and(|secret| !secret.external) {
            error(
                "secret",
                "a generated secret cannot hold a URL",
                "remove it from `secrets`, or use another name",
            );
        }
        if let Some(message) = receiver.ca.as_deref().and_then(crate::backup::ca_problem) {
            error("ca", &message, "write `ca: |`, and below it the CA's certificate");
        }
    }
    found
}

fn is_chat(chat: &str) -> bool {
    let is_name = |name: &str| {
        (1..=64).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    chat.parse::<i64>().is_ok() || chat.strip_prefix('@').is_some_and(is_name)
}

#[cfg(test)]
mod tests {
    fn file(receiver: &str) -> String {
        format!(
            "muster: 1\nplatform: shop\nsecrets: {{ key: {{ generate: 16 }} }}\nnotify:\n  team: {receiver}\n"
        )
    }

    #[test]
    fn a_chat_needs_no_quotes_and_a_secret_no_declaration() {
        let spec = crate::parse(&file("{ kind: telegram, secret: bot, chat: -1001234567890 }")).unwrap().spec;
        assert_eq!(spec.notify["team"].chat.as_deref(), Some("-1001234567890"));
        assert!(spec.secrets["bot"].external);
    }

    #[test]
    fn errors_name_the_field_and_the_fix_but_no_credential() {
        for (receiver, field, help) in [
            ("{ kind: slack, url: 'https://chat.test/T0P' }", ".url", "muster secret set notify-team"),
            ("{ kind: telegram, secret: '12:T0P' }", ".secret", "muster secret set"),
            ("https://chat.test/T0P", "", "field: value"),
            ("{ kind: slak, secret: a }", ".kind", "`slack`"),
            ("{ kind: telegram, secret: a }", ".kind", "chat:"),
            ("{ kind: telegram, secret: a, chat: ops }", ".chat", "@name"),
            ("{ kind: slack, secret: a, chat: 1 }", ".chat", "remove"),
            ("{ kind: ntfy, secret: key }", ".secret", "another name"),
            ("{ kind: ntfy, secret: a, ca: ca.pem }", ".ca", "ca: |"),
        ] {
            let error = crate::parse(&file(receiver)).unwrap_err().remove(0);
            assert_eq!((error.line, &error.path), (5, &format!("notify.team{field}")), "{error:?}");
            assert!(error.help.contains(help) && !format!("{error:?}").contains("T0P"), "{error:?}");
        }
    }
}
