//! Runs steps that mostly wait, or must coincide, at the same time.

use std::{panic, thread};

use anyhow::Result;

/// Calls `act` for each item in a thread of its own, and returns the results in order.
pub fn concurrently<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    act: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let act = &act;
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || act(item))).collect();
        threads.into_iter().map(|it| it.join().unwrap_or_else(|cause| panic::resume_unwind(cause))).collect()
    })
}
