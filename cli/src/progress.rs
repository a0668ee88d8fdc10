//! Progress output: live lines on a terminal, timestamped lines elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use muster_model::time::{Millis, Timestamp};

use crate::age::utc_clock;
use crate::console::Console;
use crate::output::{Tone, clean};

const TICK: Duration = Duration::from_millis(120);
const UPDATES: Millis = Millis::seconds(15);
/// After this long without progress, the reasons are printed.
const STALL: Millis = Millis::seconds(30);

/// The terminal's live lines, which concurrent waits share.
static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// Prints a note above the live lines.
pub fn note(console: &Console, text: &str) {
    BARS.suspend(|| console.note(text));
}

/// The progress display of one wait.
pub struct Progress {
    console: Console,
    bars: Option<MultiProgress>,
    live: BTreeMap<String, ProgressBar>,
    last: BTreeMap<String, String>,
    /// When [`Self::update`] last printed a line.
    updated: Option<Timestamp>,
    phases: BTreeMap<String, String>,
    /// For [`Self::is_stalled`]: the last mark of each subject, and since when it counts.
    marks: BTreeMap<String, (String, Timestamp)>,
    /// Subject and text of the lines that [`Self::say_once`] does not repeat.
    said: BTreeSet<(String, String)>,
}

impl Progress {
    #[must_use]
    pub fn new(console: &Console) -> Self {
        let bars = console.err_is_terminal.then(|| BARS.clone());
        Self {
            console: console.clone(),
            bars,
            live: BTreeMap::new(),
            last: BTreeMap::new(),
            updated: None,
            phases: BTreeMap::new(),
            marks: BTreeMap::new(),
            said: BTreeSet::new(),
        }
    }

    /// Whether lines are redrawn in place, as on a terminal.
    #[must_use]
    pub const fn is_live(&self) -> bool {
        self.bars.is_some()
    }

    #[cfg(test)]
    pub(crate) fn live_lines(&self) -> Vec<String> {
        self.live.values().map(ProgressBar::message).collect()
    }

    /// Prints a permanent line.
    pub fn say(&self, at: Timestamp, about: &str, text: &str) {
        let when = self.console.err_paint.tone(Tone::Dim, &utc_clock(at));
        let line = format!("{when}  {}  {}", clean(about), clean(text));
        match &self.bars {
            // A failed write must not abort the wait.
            Some(bars) => bars.println(line).unwrap_or_default(),
            None => self.console.note(line),
        }
    }

    /// Shows the current state of `about`: in place on a terminal, and otherwise as a new line when it changes.
    pub fn show(&mut self, at: Timestamp, about: &str, tone: Tone, text: &str) {
        let text = clean(text);
        if self.last.get(about) == Some(&text) {
            return;
        }
        match &self.bars {
            Some(bars) => {
                let bar = self.live.entry(about.to_owned()).or_insert_with(|| bars.add(spinner()));
                bar.set_message(format!("{about}  {}", self.console.err_paint.tone(tone, &text)));
            }
            None => self.say(at, about, &text),
        }
        self.last.insert(about.to_owned(), text);
    }

    /// As [`Self::show`], for a state that changes often: outside a terminal, plain updates are printed every 15 s at most.
    pub fn update(&mut self, at: Timestamp, about: &str, tone: Tone, text: &str) {
        if self.bars.is_none() && tone == Tone::Plain {
            if self.updated.is_some_and(|last| at.since(last) < UPDATES) {
                return;
            }
            self.updated = Some(at);
        }
        self.show(at, about, tone, text);
    }

    /// The latest line of a program's output. Outside a terminal, it is printed only with `--verbose`.
    pub fn log(&mut self, at: Timestamp, about: &str, line: &str) {
        if self.is_live() || self.console.verbose {
            self.show(at, about, Tone::Plain, line);
        }
    }

    /// As [`Self::say`], and [`Self::say_once`] does not repeat it.
    pub fn say_and_remember(&mut self, at: Timestamp, about: &str, text: &str) {
        self.said.insert((about.to_owned(), text.to_owned()));
        self.say(at, about, text);
    }

    /// As [`Self::say`], unless the same line was printed before.
    pub fn say_once(&mut self, at: Timestamp, about: &str, text: &str) {
        if self.said.insert((about.to_owned(), text.to_owned())) {
            self.say(at, about, text);
        }
    }

    /// As [`Self::show`], but outside a terminal and without `--verbose` it is printed only when `phase` changes.
    pub fn phase(&mut self, at: Timestamp, about: &str, phase: &str, tone: Tone, text: &str) {
        let is_new = self.phases.insert(about.to_owned(), phase.to_owned()).is_none_or(|last| last != phase);
        if self.is_live() {
            self.show(at, about, tone, text);
        } else if is_new || self.console.verbose {
            self.said.insert((about.to_owned(), text.to_owned()));
            self.show(at, about, tone, text);
        }
    }

    /// As [`Self::phase`], for a text that gives the reason of a wait: it is also printed when a phase lasts long.
    pub fn waiting(&mut self, at: Timestamp, about: &str, phase: &str, text: &str) {
        self.phase(at, about, phase, Tone::Plain, text);
        if self.is_stalled(at, about, phase) {
            self.say_once(at, about, text);
        }
    }

    /// True once every 30 s for as long as the `mark` of a subject's progress stays the same.
    pub fn is_stalled(&mut self, at: Timestamp, about: &str, mark: &str) -> bool {
        let (last, since) = self.marks.entry(about.to_owned()).or_insert_with(|| (mark.to_owned(), at));
        let is_same = *last == mark;
        let is_stalled = is_same && at.since(*since) >= STALL;
        if is_stalled || !is_same {
            (*last, *since) = (mark.to_owned(), at);
        }
        is_stalled
    }

    /// Removes a live line.
    pub fn end(&mut self, about: &str) {
        self.last.remove(about);
        if let Some(bar) = self.live.remove(about) {
            bar.finish_and_clear();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        for bar in self.live.values() {
            bar.finish_and_clear();
        }
    }
}

fn spinner() -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(TICK);
    bar
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::Format;

    #[test]
    fn without_a_terminal_each_change_is_one_line_with_its_time() {
        let (console, out, err) = Console::buffered(Format::Json, "");
        let mut progress = Progress::new(&console);
        let at = Timestamp(1_795_501_721_000);
        for text in ["down", "down", "healthy"] {
            progress.show(at, "web", Tone::Plain, text);
        }
        progress.say(at, "web/1", "start\x1b[2J");
        let said = String::from_utf8(err.lock().unwrap().clone()).unwrap();
        assert_eq!(said, "06:28:41  web  down\n06:28:41  web  healthy\n06:28:41  web/1  start [2J\n");
        assert!(out.lock().unwrap().is_empty());
    }
}
