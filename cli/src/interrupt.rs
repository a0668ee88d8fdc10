//! Ends work when the process is told to stop.

use tokio::signal::unix::{SignalKind, signal};

/// Ends early, with nothing, at ctrl-c, a request to terminate, or when the terminal is closed.
pub async fn until_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    let told = async |kind| match signal(kind) {
        Ok(mut told) => told.recv().await.unwrap_or_default(),
        Err(_) => std::future::pending().await,
    };
    let deaf = ignores_hangup();
    tokio::select! {
        done = work => Some(done),
        _ = tokio::signal::ctrl_c() => None,
        () = told(SignalKind::terminate()) => None,
        () = told(SignalKind::hangup()), if !deaf => None,
    }
}

/// `nohup` started this: then it goes on without its terminal.
fn ignores_hangup() -> bool {
    // A child inherits an ignored signal.
    let probe = std::process::Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).output();
    probe.is_ok_and(|output| output.status.success())
}
