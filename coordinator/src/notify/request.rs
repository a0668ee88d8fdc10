//! The request that each kind of receiver expects. No text can become markup or notify a whole channel.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Builder;
use http::{Method, Request, Uri};
use muster_model::spec::{ReceiverKind, ReceiverSpec};
use muster_model::view::Notification;
use percent_encoding::percent_decode_str;
use serde_json::json;

use super::text::within;

/// Slack recommends 4,000 characters. Telegram accepts 4,096, and ntfy turns more than 4,096 bytes into an attachment.
const TEXT_MAX: usize = 4_000;
const DISCORD_TEXT_MAX: usize = 2_000;
const DISCORD_SUPPRESS_EMBEDS: u32 = 1 << 2;

/// Absent if the secret has the wrong form.
pub fn build(receiver: &ReceiverSpec, secret: &[u8], message: &Notification) -> Option<Request<Bytes>> {
    let request =
        post(&url(receiver.kind, str::from_utf8(secret).ok()?.trim_start_matches('\u{feff}').trim())?)?;
    let plain = within(message, TEXT_MAX, str::to_owned);
    let body = match receiver.kind {
        ReceiverKind::Heartbeat => return request.method(Method::GET).body(Bytes::new()).ok(),
        ReceiverKind::Ntfy => {
            let priority =
                if message.started.iter().any(|problem| problem.urgent) { "high" } else { "default" };
            let request =
                request.header("Title", format!("Muster: {}", message.platform)).header("Priority", priority);
            return request.header(CONTENT_TYPE, "text/plain; charset=utf-8").body(plain.into()).ok();
        }
        ReceiverKind::Slack => {
            json!({ "text": within(message, TEXT_MAX, escape_slack), "mrkdwn": false, "unfurl_links": false })
        }
        ReceiverKind::Discord => json!({
            "content": within(message, DISCORD_TEXT_MAX, escape_discord),
            "allowed_mentions": { "parse": [] },
            "flags": DISCORD_SUPPRESS_EMBEDS,
        }),
        ReceiverKind::Telegram => {
            json!({ "chat_id": receiver.chat, "text": plain, "link_preview_options": { "is_disabled": true } })
        }
        ReceiverKind::Webhook => {
            let mut body = json!(message);
            body["text"] = plain.into();
            body
        }
    };
    request.header(CONTENT_TYPE, "application/json").body(body.to_string().into()).ok()
}

fn url(kind: ReceiverKind, secret: &str) -> Option<String> {
    Some(match kind {
        ReceiverKind::Telegram if secret.contains("://") => {
            format!("{}/sendMessage", secret.trim_end_matches("/sendMessage").trim_end_matches('/'))
        }
        ReceiverKind::Telegram => {
            let (bot, key) = secret.trim_start_matches("bot").split_once(':')?;
            format!("https://api.telegram.org/bot{}:{key}/sendMessage", bot.parse::<u64>().ok()?)
        }
        // Without `wait`, Discord does not report that it failed to store a message.
        ReceiverKind::Discord => {
            // A URL without a version gets version 6, which stated waits in milliseconds.
            let url = secret.replacen("/api/webhooks/", "/api/v10/webhooks/", 1);
            if url.contains("wait=") {
                url
            } else {
                format!("{url}{}wait=true", if url.contains('?') { '&' } else { '?' })
            }
        }
        _ => secret.to_owned(),
    })
}

/// Credentials in the URL become a header.
fn post(url: &str) -> Option<Builder> {
    let uri: Uri = url.parse().ok().filter(|uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")))?;
    let request = Request::post(&uri).header(USER_AGENT, concat!("muster/", env!("CARGO_PKG_VERSION")));
    let Some((login, _)) = uri.authority()?.as_str().rsplit_once('@') else { return Some(request) };
    let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(login)));
    Some(
        request
            .uri(url.replacen(&format!("{login}@"), "", 1))
            .header(AUTHORIZATION, format!("Basic {encoded}")),
    )
}

fn escape_slack(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn escape_discord(text: &str) -> String {
    text.chars().flat_map(|c| r"\*_~`|<>#[]".contains(c).then_some('\\').into_iter().chain([c])).collect()
}
