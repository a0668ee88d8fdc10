//! Piggybacks commit index updates on the next append. Must not delay entries.

use std::time::Duration;

use futures::stream::{BoxStream, unfold};
use futures::{Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use crate::types::Types;

/// How long a commit index update waits for entries. Sent separately, it would block the next entries for a round trip,
/// and each entry would cost two messages per peer.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(2);

/// Drops each request without entries that is superseded within [`PIGGYBACK_DELAY`].
pub(super) fn with_entries<S>(requests: S) -> BoxStream<'static, AppendEntriesRequest<Types>>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    unfold(requests.fuse(), |mut requests| async move {
        let mut request = requests.next().await?;
        let until = Instant::now() + PIGGYBACK_DELAY;
        // A later request supersedes an earlier one that has no entries.
        while request.entries.is_empty()
            && let Ok(Some(later)) = timeout_at(until, requests.next()).await
        {
            request = later;
        }
        Some((request, requests))
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use futures::stream::{iter, pending};

    use super::*;
    use crate::convert;
    use crate::history::{AppendMessage, WireBody, WireEntry, WireLogId, WireVote};

    /// A request with the commit index `commit`, followed by `count` entries.
    fn request(commit: u64, count: u64) -> AppendEntriesRequest<Types> {
        let id = |index| WireLogId { term: 1, node: 1, index };
        let entries = (1..=count).map(|at| WireEntry { id: id(commit + at), body: WireBody::Blank });
        let vote = WireVote { term: 1, node: 1, committed: true };
        let (prev, commit) = (Some(id(commit)), Some(id(commit)));
        convert::to_append(AppendMessage { vote, prev, commit, entries: entries.collect() }).unwrap()
    }

    fn content(request: &AppendEntriesRequest<Types>) -> (Option<u64>, usize) {
        (request.leader_commit.as_ref().map(|id| id.index), request.entries.len())
    }

    #[tokio::test]
    async fn a_commit_update_is_dropped_when_entries_follow() {
        let requests = iter([request(1, 0), request(1, 2), request(3, 0), request(3, 1), request(4, 0)]);
        let sent: Vec<_> = with_entries(requests).map(|request| content(&request)).collect().await;
        assert_eq!(sent, [(Some(1), 2), (Some(3), 1), (Some(4), 0)]);
    }

    #[tokio::test]
    async fn a_commit_update_is_sent_when_nothing_follows() {
        let mut sent = with_entries(iter([request(7, 0)]).chain(pending()));
        assert_eq!(sent.next().await.map(|request| content(&request)), Some((Some(7), 0)));
    }
}
