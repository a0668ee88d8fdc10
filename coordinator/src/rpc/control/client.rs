//! Adapts views to the client: one that does not announce typed reasons also gets the phrases of 0.1, and one
//! that may not read logs gets no log lines.

use muster_model::compat::view as compat;
use muster_model::view::{ExplainView, OperationView, PlatformView};
use muster_runtime::identity::Role;
use muster_runtime::{access, rpc};
use tonic::Request;

/// What the sender of a request can read.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    typed_reasons: bool,
    /// Its role may call `Logs`.
    reads_logs: bool,
}

impl Client {
    /// The sender of this request.
    pub fn of<T>(request: &Request<T>) -> Self {
        let reads_logs = access::identity(request)
            .is_ok_and(|it| matches!(it.role, Role::Deployer | Role::Operator | Role::Admin));
        Self { typed_reasons: rpc::reads_typed_reasons(request.metadata()), reads_logs }
    }

    /// Whether it receives views unchanged.
    pub const fn reads_typed_reasons(self) -> bool {
        self.typed_reasons
    }

    /// Prepares operations for this client.
    pub fn adapt_operations<'a>(self, views: impl IntoIterator<Item = &'a mut OperationView>) {
        for view in views {
            if !self.reads_logs {
                view.withhold_logs();
            }
            if !self.typed_reasons {
                compat::write_operation(view);
            }
        }
    }

    /// Prepares the status for this client.
    pub fn adapt_platform(self, view: &mut PlatformView) {
        if !self.reads_logs {
            view.withhold_logs();
        }
        self.adapt_operations(&mut view.operations);
    }

    /// An explanation, prepared for this client.
    pub fn explanation(self, mut view: ExplainView) -> ExplainView {
        if !self.typed_reasons {
            compat::write_explanation(&mut view);
        }
        view
    }

    /// The stored wording of a question that this client echoed. Any other question is returned unchanged.
    pub fn stored_question(self, current: OperationView, echoed: String) -> String {
        let mut sent = current.clone();
        self.adapt_operations([&mut sent]);
        if sent.step == echoed { current.step } else { echoed }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn clients() -> (Client, Client) {
        let mut request = Request::new(());
        let old = Client::of(&request);
        rpc::announce(request.metadata_mut());
        (old, Client::of(&request))
    }

    fn paused() -> OperationView {
        let view = json!({ "id": 5, "kind": "drill", "service": "pg", "state": "running", "step": "any wording",
            "code": "a", "signals": ["needs-confirmation", "awaits-fault"], "data": { "host": "h2" },
            "remedy": "any hint", "started": 0, "ended": null, "log": [], "result": null });
        serde_json::from_value(view).unwrap()
    }

    fn sent(client: Client) -> OperationView {
        let mut view = paused();
        client.adapt_operations([&mut view]);
        view
    }

    #[test]
    fn only_a_client_that_did_not_announce_gets_the_phrases_of_0_1() {
        let (old, new) = clients();
        assert_eq!(sent(new), paused());
        assert!(sent(old).step.starts_with("cut the power of host h2 "));
        assert!(sent(old).remedy.unwrap().contains("is that word"));
        let view = json!({ "about": "h1", "events": [], "sections": [{ "title": "Any", "lines": ["pg/1"] }],
            "members": [{ "text": "pg/1", "stays": true }] });
        let line = |client: Client| {
            client.explanation(serde_json::from_value(view.clone()).unwrap()).sections[0].lines[0].clone()
        };
        assert_eq!(line(new), "pg/1");
        assert!(line(old).contains(" stays: "));
    }

    #[test]
    fn an_echoed_question_matches_only_the_question_that_was_sent() {
        let (old, new) = clients();
        for client in [old, new] {
            assert_eq!(client.stored_question(paused(), sent(client).step), paused().step);
            assert_eq!(client.stored_question(paused(), "an earlier one".into()), "an earlier one");
        }
    }
}
