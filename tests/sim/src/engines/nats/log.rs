//! All messages ever written to the stream, as a tree. A server that has a message also has all of its ancestors.

/// A position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry(usize);

#[derive(Debug)]
struct Written {
    before: Option<Entry>,
    number: u64,
    /// The term of the leader that wrote it.
    term: u64,
    at: u64,
}

#[derive(Debug, Default)]
pub struct Log(Vec<Written>);

impl Log {
    /// Appends a message.
    pub fn write(&mut self, before: Option<Entry>, term: u64, at: u64) -> Entry {
        self.0.push(Written { before, number: self.number(before) + 1, term, at });
        Entry(self.0.len() - 1)
    }

    /// Whether `entry` is `head` or one of its ancestors.
    pub fn contains(&self, head: Option<Entry>, entry: Entry) -> bool {
        let mut at = head;
        while let Some(here) = at.filter(|here| self.number(Some(*here)) > self.number(Some(entry))) {
            at = self.before(here);
        }
        at == Some(entry)
    }

    pub fn before(&self, entry: Entry) -> Option<Entry> {
        self.0[entry.0].before
    }

    /// How many messages there are up to this one.
    pub fn number(&self, head: Option<Entry>) -> u64 {
        head.map_or(0, |entry| self.0[entry.0].number)
    }

    /// When it was written.
    pub fn at(&self, entry: Entry) -> u64 {
        self.0[entry.0].at
    }

    /// The order of logs in an election: by the last message's term, then by length.
    pub fn rank(&self, head: Option<Entry>) -> (u64, u64) {
        (head.map_or(0, |entry| self.0[entry.0].term), self.number(head))
    }
}
