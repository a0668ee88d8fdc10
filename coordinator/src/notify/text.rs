//! A notification as plain text.

use muster_model::view::labels::age;
use muster_model::view::{Notification, ProblemType};

const CUT: &str = "\n... see `muster status`";

/// The text in at most `limit` bytes, after `escape`. Details are omitted before any problem is.
pub fn within(message: &Notification, limit: usize, escape: fn(&str) -> String) -> String {
    let mut text = String::new();
    for details in [usize::MAX, 2, 0] {
        text = escape(&render(message, details));
        if text.len() <= limit {
            return text;
        }
    }
    text.truncate(text.floor_char_boundary(limit - CUT.len()));
    text.truncate(text.rfind('\n').unwrap_or(text.len()));
    text + CUT
}

fn render(message: &Notification, details: usize) -> String {
    let (platform, mut paragraphs) = (&message.platform, Vec::new());
    for problem in &message.started {
        let level = if problem.urgent { "PROBLEM" } else { "WARNING" };
        let details =
            problem.details.iter().take(details).flat_map(|line| ["\n- ", line]).collect::<String>();
        paragraphs
            .push(format!("[{platform}] {level}: {}{details}\nNext: {}", problem.summary, problem.command));
    }
    for problem in &message.resolved {
        let since = problem.since.filter(|_| problem.code != ProblemType::Failover);
        let after = since.map(|since| format!(" after {}", age(message.at, since))).unwrap_or_default();
        paragraphs.push(format!("[{platform}] RESOLVED{after}: {}", problem.summary));
    }
    if paragraphs.is_empty() {
        return format!("[{platform}] Test: Muster will report problems here.");
    }
    paragraphs.join("\n\n")
}
