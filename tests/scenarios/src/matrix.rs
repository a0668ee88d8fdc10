//! A table that compares the predictions of `muster whatif` with observations, one row per loss and service.

use std::fmt;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use serde::Serialize;

const HEADS: [&str; 7] =
    ["LOST", "SERVICE", "WRITES", "READS", "COPIES LEFT", "THEN ONE MORE", "WHOLE AGAIN"];

/// A prediction and its observation.
#[derive(Debug, Serialize)]
pub struct Cell {
    predicted: String,
    /// `None` if it could not be observed. The cell then does not count.
    seen: Option<String>,
    wrong: bool,
}

impl Cell {
    /// A cell that is correct if both texts are equal.
    pub fn new(predicted: &str, seen: &str) -> Self {
        Self::judged(predicted, seen.to_owned(), predicted == seen)
    }

    /// A cell that the caller has compared.
    pub fn judged(predicted: &str, seen: String, right: bool) -> Self {
        Self { predicted: predicted.to_owned(), seen: Some(seen), wrong: !right }
    }

    /// A cell without an observation.
    pub fn unseen(predicted: &str) -> Self {
        Self { predicted: predicted.to_owned(), seen: None, wrong: false }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.wrong { " WRONG" } else { "" };
        write!(f, "{} / {}{mark}", self.predicted, self.seen.as_deref().unwrap_or("not seen"))
    }
}

/// The label for whether writes, reads or changes continue.
pub const fn flow(goes_on: bool) -> &'static str {
    if goes_on { "go on" } else { "stop" }
}

/// The label for whether one more loss is tolerated.
pub const fn bearing(bears: bool) -> &'static str {
    if bears { "bears it" } else { "stops" }
}

/// The effect of one loss on one service, or on the coordinators. A cell is `None` without a prediction.
#[derive(Debug, Serialize)]
pub struct Row {
    /// `host` or `coordinator`.
    pub what: &'static str,
    /// The hosts or coordinators that were lost together.
    pub names: Vec<String>,
    pub service: String,
    /// For coordinators, whether they accept changes.
    pub writes: Cell,
    pub reads: Option<Cell>,
    pub copies_left: Option<Cell>,
    pub one_more: Cell,
    pub whole_again: Option<Cell>,
}

impl Row {
    fn cells(&self) -> [Option<&Cell>; 5] {
        let (reads, copies) = (self.reads.as_ref(), self.copies_left.as_ref());
        [Some(&self.writes), reads, copies, Some(&self.one_more), self.whole_again.as_ref()]
    }

    fn goes_on(&self) -> bool {
        self.writes.seen.as_deref() == Some(flow(true))
    }

    /// Whether this row has the same service and losses as `other`, and one more loss.
    fn is_one_more_than(&self, other: &Self) -> bool {
        let same = self.what == other.what && self.service == other.service;
        let more = self.names.len() == other.names.len() + 1;
        same && more && other.names.iter().all(|name| self.names.contains(name))
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub struct Matrix {
    rows: Vec<Row>,
}

impl Matrix {
    pub fn add(&mut self, rows: impl IntoIterator<Item = Row>) {
        self.rows.extend(rows);
    }

    /// Checks each prediction about one more loss against the rows that include such a loss.
    pub fn judge_one_more(&mut self) {
        let seen: Vec<Option<bool>> = self.rows.iter().map(|row| self.bore_one_more(row)).collect();
        for (row, bore) in self.rows.iter_mut().zip(seen) {
            if let Some(bore) = bore {
                row.one_more = Cell::new(&row.one_more.predicted, bearing(bore));
            }
        }
    }

    /// Whether writes continued after every additional loss, or `None` if none was tested.
    fn bore_one_more(&self, row: &Row) -> Option<bool> {
        if !row.goes_on() {
            // A service that has stopped tolerates no further loss.
            return Some(false);
        }
        let more: Vec<&Row> = self.rows.iter().filter(|other| other.is_one_more_than(row)).collect();
        (!more.is_empty()).then(|| more.into_iter().all(Row::goes_on))
    }

    fn cells(&self) -> impl Iterator<Item = &Cell> {
        self.rows.iter().flat_map(Row::cells).flatten()
    }

    /// Rows with a prediction that did not come true.
    pub fn wrong_rows(&self) -> Vec<&Row> {
        self.rows.iter().filter(|row| row.cells().into_iter().flatten().any(|cell| cell.wrong)).collect()
    }

    /// The number of wrong predictions.
    pub fn wrong(&self) -> usize {
        self.cells().filter(|cell| cell.wrong).count()
    }
}

impl fmt::Display for Matrix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN);
        table.set_header(HEADS);
        for row in &self.rows {
            let lost = format!("{} {}", row.what, row.names.join(" "));
            let cells = row.cells().map(|cell| cell.map_or_else(|| "-".to_owned(), Cell::to_string));
            table.add_row([lost, row.service.clone()].into_iter().chain(cells));
        }
        let seen = self.cells().filter(|cell| cell.seen.is_some()).count();
        let unseen = self.cells().count() - seen;
        writeln!(f, "{table}\n\nEach cell: predicted / seen. {unseen} could not be seen and do not count.")?;
        write!(f, "{seen} cells, {} wrong", self.wrong())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(names: &[&str], service: &str, writes: bool, bears: bool) -> Row {
        Row {
            what: "host",
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            service: service.to_owned(),
            writes: Cell::new(flow(writes), flow(writes)),
            reads: None,
            copies_left: None,
            one_more: Cell::unseen(bearing(bears)),
            whole_again: None,
        }
    }

    fn judged(rows: impl IntoIterator<Item = Row>) -> Matrix {
        let mut matrix = Matrix::default();
        matrix.add(rows);
        matrix.judge_one_more();
        matrix
    }

    #[test]
    fn one_more_loss_is_judged_by_every_pair_with_that_host() {
        let matrix = judged([
            row(&["h1"], "a", true, true),
            row(&["h1"], "b", true, true),
            row(&["h1", "h2"], "a", true, false),
            row(&["h3", "h1"], "a", true, false),
            row(&["h2", "h3"], "a", false, false),
            row(&["h1", "h2"], "b", true, false),
            row(&["h3", "h1"], "b", false, false),
            Row { what: "coordinator", ..row(&["h1", "h2"], "a", false, false) },
        ]);
        let wrong: Vec<String> =
            matrix.wrong_rows().into_iter().map(|row| row.names.join(" ") + " " + &row.service).collect();
        assert_eq!(wrong, ["h1 b"]);
    }

    #[test]
    fn what_has_stopped_bears_nothing_more() {
        assert_eq!(judged([row(&["h1", "h2"], "a", false, true)]).wrong(), 1);
        assert_eq!(judged([row(&["h1", "h2"], "a", false, false)]).wrong(), 0);
    }

    #[test]
    fn what_was_not_seen_is_said_and_does_not_count() {
        let copies_left = Some(Cell::new("2", "1"));
        let table = judged([Row { copies_left, ..row(&["h1"], "a", true, true) }]).to_string();
        assert!(table.contains("| 2 / 1 WRONG |") && table.contains("| bears it / not seen |"), "{table}");
        assert!(table.contains(" 1 could not be seen") && table.ends_with("\n2 cells, 1 wrong"), "{table}");
    }
}
