//! The trait that the owner of the replicated state implements. Independent of Raft.

/// Turns a copy of the state, taken cheaply, into bytes; runs off the apply path.
pub type Encode = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// Returns whether this binary can decode the given bytes.
pub type Check = fn(&[u8]) -> bool;

/// The replicated state. Every node applies the same entries in the same order.
pub trait StateMachine: Send + 'static {
    /// Applies one committed payload and returns the reply for its proposer. Must be deterministic; an invalid command
    /// yields a reply, not an error. `at_ms` is the proposing leader's clock in milliseconds since the epoch. Leaders'
    /// clocks differ, so it can decrease.
    ///
    /// # Errors
    /// The payload needs a newer binary. To avoid skipping an entry, the node stops applying, but continues to store
    /// the log and to vote. It applies the remaining entries after an upgrade.
    fn apply(&mut self, index: u64, at_ms: u64, payload: &[u8]) -> Result<Vec<u8>, String>;

    /// The check that a leader runs before appending a payload, which may come from a node with a newer binary.
    fn check(&self) -> Check;

    /// The check that runs before installing a snapshot, which may come from a node with a newer binary.
    fn check_snapshot(&self) -> Check {
        |_| true
    }

    /// Copies the state cheaply; the returned function encodes the copy later on another thread.
    fn snapshot(&self) -> Encode;

    /// Replaces the state by an encoded snapshot.
    ///
    /// # Errors
    /// The bytes are not a valid snapshot. The node then stops.
    fn restore(&mut self, bytes: &[u8]) -> Result<(), String>;
}
