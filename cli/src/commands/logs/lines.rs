//! Divides a log stream into lines with their timestamps.

/// A longer line is divided.
const LINE_MAX: usize = 1 << 20;

/// One line, without its line feed.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// Nanoseconds since 1970. The log store and agents before 0.3 send none.
    pub at: Option<u64>,
    pub text: Vec<u8>,
}

/// The state of one stream.
#[derive(Default)]
pub struct Splitter {
    /// Each line begins with its time and a space.
    pub timestamps: bool,
    /// The latest time so far. No line gets an earlier one, so that sorting keeps the order within a member.
    pub latest: Option<u64>,
    rest: Vec<u8>,
    is_continued: bool,
}

impl Splitter {
    /// The lines that this part completes.
    pub fn push(&mut self, part: &[u8]) -> Vec<Line> {
        let mut lines = Vec::new();
        for piece in part.split_inclusive(|byte| *byte == b'\n') {
            self.rest.extend_from_slice(piece);
            if piece.ends_with(b"\n") || self.rest.len() >= LINE_MAX {
                lines.extend(self.flush());
            }
        }
        lines
    }

    /// What has been received of the current line.
    pub fn flush(&mut self) -> Option<Line> {
        let mut text = Some(std::mem::take(&mut self.rest)).filter(|text| !text.is_empty())?;
        if self.timestamps
            && !self.is_continued
            && let Some(space) = text.iter().position(|byte| *byte == b' ')
        {
            self.latest = self.latest.max(String::from_utf8_lossy(&text[..space]).parse().ok());
            text.drain(..=space);
        }
        self.is_continued = text.pop_if(|last| *last == b'\n').is_none();
        Some(Line { at: self.latest, text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_do_not_depend_on_how_the_stream_is_divided() {
        for size in [1, 4, 99] {
            let mut splitter = Splitter { timestamps: true, ..Splitter::default() };
            let mut lines: Vec<Line> =
                b"12 7 a\n11 \n13 end".chunks(size).flat_map(|part| splitter.push(part)).collect();
            lines.extend(splitter.flush());
            assert_eq!(
                lines,
                [(12, "7 a"), (12, ""), (13, "end")]
                    .map(|(at, text)| Line { at: Some(at), text: text.into() })
            );
        }
    }

    #[test]
    fn the_rest_of_a_long_line_is_not_taken_for_a_timestamp() {
        let mut splitter = Splitter { timestamps: true, ..Splitter::default() };
        assert_eq!(splitter.push(format!("5 {}", "x".repeat(LINE_MAX)).as_bytes()).len(), 1);
        assert_eq!(splitter.push(b"99 y\n"), [Line { at: Some(5), text: "99 y".into() }]);
    }
}
