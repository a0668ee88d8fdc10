//! Ends work when the process is told to stop.

use tokio::signal::unix::{SignalKind, signal};

/// Runs `work`, or returns `None` on SIGINT, SIGTERM or SIGHUP.
pub async fn until_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    let receive = async |kind| match signal(kind) {
        Ok(mut receive) => receive.recv().await.unwrap_or_default(),
        Err(_) => std::future::pending().await,
    };
    let under_nohup = ignores_hangup();
    tokio::select! {
        done = work => Some(done),
        _ = tokio::signal::ctrl_c() => None,
        () = receive(SignalKind::terminate()) => None,
        () = receive(SignalKind::hangup()), if !under_nohup => None,
    }
}

/// Whether SIGHUP is ignored, as under `nohup`. The command then continues without its terminal.
fn ignores_hangup() -> bool {
    // A child inherits an ignored signal.
    let probe = std::process::Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).output();
    probe.is_ok_and(|output| output.status.success())
}
