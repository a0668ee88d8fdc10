//! Turns the entries of a container's log into lines, and skips those that were already sent. Pure.

use serde::{Deserialize, Serialize};

use crate::container::runtime::LogEntry;

/// The longest line in bytes; a longer one is split. Loki rejects lines above 256 KB.
pub const LINE_MAX: usize = 64 << 10;

/// One line for the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Nanoseconds since 1970.
    pub at: u64,
    pub stderr: bool,
    pub text: String,
}

impl Line {
    /// Roughly what it takes in memory and in a request.
    pub const fn size(&self) -> usize {
        self.text.len() + 64
    }
}

/// The last line of one stream: its time, and how many lines in a row had that time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Mark {
    at: u64,
    count: u64,
}

/// How far a log has been read. Docker orders the times within each of the two streams, but not between them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position([Mark; 2]);

impl Position {
    /// The time of the newest line; 0 at the beginning.
    pub fn newest(&self) -> u64 {
        self.0[0].at.max(self.0[1].at)
    }

    /// Whether the entry is at or before this position.
    pub fn covers(&self, entry: &LogEntry) -> bool {
        entry.at <= self.0[usize::from(entry.stderr)].at
    }
}

#[derive(Debug, Default)]
struct Stream {
    /// The last line of this pass, whether skipped or not.
    read: Mark,
    /// The position has been reached, so nothing more is skipped, even if the clock was set back.
    resumed: bool,
    /// Docker divides a long line into entries that have the same time.
    partial: Option<(u64, String)>,
}

/// One pass over a log, which begins at or before `position`.
#[derive(Debug)]
pub struct Cursor {
    pub position: Position,
    streams: [Stream; 2],
}

impl Cursor {
    pub fn new(position: Position) -> Self {
        Self { position, streams: Default::default() }
    }

    /// Appends the lines that this entry completes.
    pub fn take(&mut self, entry: &LogEntry, lines: &mut Vec<Line>) {
        let index = usize::from(entry.stderr);
        let mut text = match self.streams[index].partial.take() {
            Some((at, text)) if at == entry.at => text,
            // The container exited in the middle of a line, and was started again.
            Some((at, text)) => {
                self.emit(index, at, text, lines);
                String::new()
            }
            None => String::new(),
        };
        let complete = entry.data.strip_suffix(b"\n");
        text.push_str(&String::from_utf8_lossy(complete.unwrap_or(&entry.data)));
        while text.len() > LINE_MAX {
            let cut = (0..=LINE_MAX).rev().find(|cut| text.is_char_boundary(*cut)).unwrap_or_default();
            let rest = text.split_off(cut);
            self.emit(index, entry.at, std::mem::replace(&mut text, rest), lines);
        }
        match complete {
            Some(_) => self.emit(index, entry.at, text, lines),
            None => self.streams[index].partial = Some((entry.at, text)),
        }
    }

    /// At the end of the log, appends the lines that have no line feed.
    pub fn finish(&mut self, lines: &mut Vec<Line>) {
        for index in 0..2 {
            if let Some((at, text)) = self.streams[index].partial.take() {
                self.emit(index, at, text, lines);
            }
        }
    }

    fn emit(&mut self, index: usize, at: u64, text: String, lines: &mut Vec<Line>) {
        let (stream, sent) = (&mut self.streams[index], &mut self.position.0[index]);
        let before = if stream.read.at == at { stream.read.count } else { 0 };
        stream.read = Mark { at, count: before + 1 };
        if !stream.resumed && stream.read <= *sent {
            stream.resumed = stream.read == *sent;
            return;
        }
        stream.resumed = true;
        *sent = stream.read;
        // Distinct times keep the order, and keep Loki from discarding equal lines as duplicates.
        lines.push(Line { at: at + before, stderr: index == 1, text });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(at: u64, stderr: bool, data: &[u8]) -> LogEntry {
        LogEntry { at, stderr, data: data.to_vec().into() }
    }

    fn read(position: Position, entries: &[LogEntry]) -> (Vec<Line>, Position) {
        let (mut cursor, mut lines) = (Cursor::new(position), Vec::new());
        entries.iter().for_each(|entry| cursor.take(entry, &mut lines));
        cursor.finish(&mut lines);
        (lines, cursor.position)
    }

    #[test]
    fn resuming_anywhere_loses_and_repeats_nothing() {
        let log = [
            entry(10, false, b"same\n"),
            entry(10, false, b"same\n"),
            entry(9, true, b"earlier, but written later\n"),
            entry(20, false, b"no line feed before the exit"),
            entry(30, false, b"\n"),
            entry(40, true, b"last\n"),
        ];
        let (all, _) = read(Position::default(), &log);
        assert_eq!(all.iter().map(|line| line.at).collect::<Vec<_>>(), [10, 11, 9, 20, 30, 40]);
        for stop in 0..=log.len() {
            let (first, position) = read(Position::default(), &log[..stop]);
            assert_eq!([first, read(position, &log).0].concat(), all, "after {stop} entries");
        }
    }

    #[test]
    fn lines_after_the_clock_was_set_back_are_not_skipped() {
        let log = [entry(100, false, b"a\n"), entry(50, false, b"b\n")];
        let (_, position) = read(Position::default(), &log[..1]);
        assert_eq!(read(position, &log).0, [Line { at: 50, stderr: false, text: "b".to_owned() }]);
    }

    #[test]
    fn a_long_line_is_joined_and_then_split_between_characters() {
        let part = "\u{20ac}".repeat(5000);
        let mut log = vec![entry(7, false, part.as_bytes()); 10];
        log.insert(3, entry(8, true, b"between\n"));
        log.push(entry(7, false, b"end\n"));
        let (mut lines, _) = read(Position::default(), &log);
        assert_eq!(lines.remove(0).text, "between");
        assert_eq!(lines.iter().map(|line| line.at).collect::<Vec<_>>(), [7, 8, 9]);
        assert!(lines.iter().all(|line| line.text.len() <= LINE_MAX));
        assert_eq!(lines.into_iter().map(|line| line.text).collect::<String>(), part.repeat(10) + "end");
    }

    #[test]
    fn invalid_utf8_is_replaced() {
        assert_eq!(read(Position::default(), &[entry(1, false, b"a\xff\0b\n")]).0[0].text, "a\u{fffd}\0b");
    }
}
