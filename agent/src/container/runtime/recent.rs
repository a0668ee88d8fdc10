//! Shares one response of Docker among the tasks that a change wakes.
//!
//! The containerd store computes the size of every image for each list, which takes a tenth of a second or more.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// Bounds the effect of a change that Docker's events did not announce.
const LIFETIME: Duration = Duration::from_secs(50);

/// A response that is reused until it is invalidated or too old.
pub struct Recent<T> {
    changes: AtomicU64,
    /// The value, with `changes` and the time from before it was requested.
    last: Mutex<Option<(T, u64, Instant)>>,
}

/// Invalidates the value when it is dropped, however the change ends.
pub struct Changing<'a, T>(&'a Recent<T>);

impl<T> Drop for Changing<'_, T> {
    fn drop(&mut self) {
        self.0.invalidate();
    }
}

impl<T> Recent<T> {
    pub const fn new() -> Self {
        Self { changes: AtomicU64::new(0), last: Mutex::const_new(None) }
    }

    pub fn invalidate(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    pub const fn changing(&self) -> Changing<'_, T> {
        Changing(self)
    }

    /// The recent value, or else the result of `read`. Errors are not kept.
    pub async fn get<E>(&self, read: impl Future<Output = Result<T, E>>) -> Result<T, E>
    where
        T: Clone,
    {
        let (wanted, called) = (self.changes.load(Ordering::SeqCst), Instant::now());
        let mut last = self.last.lock().await;
        if let Some((value, ..)) =
            last.as_ref().filter(|(_, changes, at)| *changes >= wanted && called < *at + LIFETIME)
        {
            return Ok(value.clone());
        }
        let (changes, at) = (self.changes.load(Ordering::SeqCst), Instant::now());
        Ok(last.insert((read.await?, changes, at)).0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_value_is_reused_unless_it_is_old_or_was_read_during_a_change() {
        let recent = Recent::new();
        let get = async |value: u8| recent.get(async { Ok::<_, ()>(value) }).await.unwrap();
        assert_eq!([get(1).await, get(2).await], [1, 1]);
        tokio::time::advance(LIFETIME).await;
        let overtaken = async {
            drop(recent.changing());
            Ok::<_, ()>(3)
        };
        assert_eq!([recent.get(overtaken).await.unwrap(), get(4).await, get(5).await], [3, 4, 4]);
    }
}
