//! Concurrent clients that read and write one register through all coordinators, and record a history to check.
//!
//! The register is a subnet in the spec. A write applies a spec, conditionally or not; a read saves a snapshot; a status
//! request observes the log index. An unanswered write is retried at other coordinators with the same request ID, or
//! abandoned with an unknown outcome.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use muster_property::History;
use muster_property::register::{Call, Outcome};
use muster_proto::control::Caller;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::operator::Operator;
use crate::random::Random;
use crate::wait::until;

/// Timeout of one request, after which the next coordinator is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Attempts per write.
const TRIES: usize = 6;

/// What all clients of a round share.
#[derive(Default)]
pub struct Register {
    seed: u64,
    /// What else is in the spec: indented lines below `networks` and `services`.
    beside: (String, String),
    pub history: History,
    /// The last value allocated to a write.
    values: AtomicU64,
    over: AtomicBool,
}

/// The register's value in a snapshot, and the log index of its write.
fn value_of(state: &serde_json::Value) -> Option<(u64, u64)> {
    let platform = &state["platform"];
    let index = platform["spec_index"].as_u64()?;
    let Some(subnet) = platform["spec"]["networks"]["register"]["subnet"].as_str() else {
        return Some((0, index));
    };
    let mut parts = subnet.split('.').skip(1).map_while(|part| part.parse::<u64>().ok());
    Some((parts.next()? << 8 | parts.next()?, index))
}

impl Register {
    /// `seed` determines the clients' choices.
    #[must_use]
    pub fn new(seed: u64, history: History) -> Self {
        Self { seed, history, ..Self::default() }
    }

    /// Adds fixed networks and services, as indented YAML lines, to every spec that is written.
    #[must_use]
    pub fn beside(mut self, networks: &str, services: &str) -> Self {
        self.beside = (networks.to_owned(), services.to_owned());
        self
    }

    fn yaml(&self, value: u64) -> String {
        let ((high, low), (networks, services)) = ((value >> 8 & 0x7f, value & 0xff), &self.beside);
        let services = if services.is_empty() { String::new() } else { format!("services:\n{services}") };
        format!(
            "muster: 1\nplatform: shop\nnetworks:\n  register: {{subnet: 10.{high}.{low}.0/24}}\n{networks}{services}"
        )
    }

    /// Records the initial value as a write by an extra client.
    pub async fn begin(&self, operator: &Operator) {
        let before = until("a read before", async || {
            let state = operator.snapshot().await.map_err(|status| status.to_string())?;
            value_of(&state).ok_or_else(|| "no value".to_owned())
        })
        .await;
        let ticket = self.history.invoke(usize::MAX, Call::Write { value: before.0, at: None });
        self.history.returned(ticket, Outcome::Index(before.1));
    }

    /// Stops the clients after their current operation.
    pub fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    /// Runs one client against these coordinators until [`Self::end`].
    pub async fn client(&self, number: usize, operators: &[Operator]) {
        let mut random = Random::new(self.seed ^ (number as u64 + 1) << 32);
        let mut calls = 0;
        // The log index of the value that this client read last.
        let mut seen = 0;
        while !self.over.load(Ordering::Relaxed) {
            let at = usize::try_from(random.below(operators.len() as u64)).unwrap_or_default();
            match random.below(10) {
                0..4 => seen = self.read(number, &operators[at]).await.unwrap_or(seen),
                4..6 => self.look(number, &operators[at]).await,
                kind => {
                    calls += 1;
                    let condition = (kind == 9 && seen > 0).then_some(seen);
                    // Abandon some writes early, so that the history contains unknown outcomes.
                    let tries = if random.below(12) == 0 { 1 } else { TRIES };
                    let turn = operators.iter().cycle().skip(at).take(tries);
                    self.write(number, turn, calls, condition).await;
                }
            }
            sleep(Duration::from_millis(random.below(40))).await;
        }
    }

    /// Reads the register. Returns the log index of its value, or `None` if the request fails.
    ///
    /// # Panics
    /// The snapshot contains no spec.
    pub async fn read(&self, client: usize, operator: &Operator) -> Option<u64> {
        let ticket = self.history.invoke(client, Call::Read);
        let state = timeout(REQUEST_TIMEOUT, operator.snapshot()).await.ok()?.ok()?;
        let (value, index) = value_of(&state).expect("a state with a spec");
        self.history.returned(ticket, Outcome::Value { value, index: Some(index) });
        Some(index)
    }

    async fn look(&self, client: usize, operator: &Operator) {
        let ticket = self.history.invoke(client, Call::Look);
        if let Ok(Ok(view)) = timeout(REQUEST_TIMEOUT, operator.status()).await {
            self.history.returned(ticket, Outcome::Index(view.index.0));
        }
    }

    async fn write<'a>(
        &self,
        client: usize,
        operators: impl Iterator<Item = &'a Operator>,
        serial: u64,
        at: Option<u64>,
    ) {
        let value = self.values.fetch_add(1, Ordering::Relaxed) + 1;
        let caller = || Some(Caller { client: format!("{}-{client}", self.seed), serial });
        let ticket = self.history.invoke(client, Call::Write { value, at });
        for operator in operators {
            let answer =
                timeout(REQUEST_TIMEOUT, operator.apply(caller(), self.yaml(value), at.unwrap_or_default()))
                    .await;
            match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("ours"))) {
                Ok(0) => panic!("the spec of value {value} was refused"),
                Ok(index) => return self.history.returned(ticket, Outcome::Index(index)),
                Err(stale) if stale.code() == Code::Aborted => {
                    return self.history.returned(ticket, Outcome::Refused);
                }
                Err(unknown) => {
                    let may = [
                        Code::Unavailable,
                        Code::DeadlineExceeded,
                        Code::Cancelled,
                        Code::Unknown,
                        Code::Internal,
                    ];
                    assert!(may.contains(&unknown.code()), "{unknown}");
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    /// Checks that the history is linearizable, and that an injected stale read would be detected. Returns the numbers of
    /// completed and unresolved operations.
    ///
    /// # Errors
    /// A check fails, or the history is too short. The message includes the history.
    pub fn verify(&self) -> Result<(usize, usize), String> {
        let (known, open) = self.history.counts();
        let wrong = |what: &str, history: &History| Err(format!("{what}:\n{}", history.lines()));
        if !self.history.is_linearizable() {
            return wrong("this could not have happened one after the other", &self.history);
        }
        if known <= 20 {
            return wrong("too little was tried", &self.history);
        }
        match self.history.with_stale_read() {
            None => wrong("no value changed", &self.history),
            Some(stale) if stale.is_linearizable() => wrong("a planted stale read was not noticed", &stale),
            Some(_) => Ok((known, open)),
        }
    }
}
