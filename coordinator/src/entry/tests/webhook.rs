//! Floating addresses against a fake of an operator's webhook.

use anyhow::Result;
use muster_core::kinds::gateway::entry::{Api, FloatingProvider};
use serde_json::{Value, json};

use super::assignment;
use super::fake::{Fake, Fault, Provider, TOKEN};
use crate::entry;

#[derive(Default)]
struct Received(Vec<Value>);

impl Provider for Received {
    const NAME: &'static str = "webhook";

    fn handle(&mut self, _: &str, request: &Value, _: &Value) -> Result<Value, u16> {
        self.0.push(request.clone());
        Ok(Value::Null)
    }
}

async fn assign(fake: &Fake<Received>, api: &Api, token: &[u8]) -> Result<()> {
    fake.during(entry::assign(&FloatingProvider::Webhook(api.clone()), token, &assignment("192.0.2.1"))).await
}

#[tokio::test]
async fn a_retry_after_a_lost_reply_sends_the_same_request() {
    let fake = Fake::start(Received::default()).await;
    fake.fault.set(Fault::LostReply(1));
    assign(&fake, &fake.api, TOKEN).await.unwrap_err();
    assign(&fake, &fake.api, TOKEN).await.unwrap();
    let body = json!({
        "platform": "shop", "gateway": "edge", "address": "192.0.2.50", "host": "h1", "host_address": "192.0.2.1"
    });
    assert_eq!(fake.state.borrow().0, vec![body; 2]);
}

#[tokio::test]
async fn nothing_is_sent_to_an_untrusted_server_or_with_a_malformed_token() {
    let (fake, other) = (Fake::start(Received::default()).await, Fake::start(Received::default()).await);
    assign(&fake, &Api { url: fake.api.url.clone(), ca: other.api.ca }, TOKEN).await.unwrap_err();
    for token in ["", "Bearer s3cr3t", "two\nlines"] {
        assign(&fake, &fake.api, token.as_bytes()).await.unwrap_err();
    }
    assert_eq!(fake.writes.get(), 0);
}

#[tokio::test]
async fn refusals_are_reported() {
    let fake = Fake::start(Received::default()).await;
    fake.check_refusals(|| assign(&fake, &fake.api, TOKEN)).await;
}
