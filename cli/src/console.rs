//! A command's input and output: a terminal, pipes, or a test's buffers.

use std::env;
use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use serde::Serialize;

use crate::output::Paint;

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// For people.
    #[default]
    Table,
    /// For programs: keys stay the same.
    Json,
}

type Writer = Arc<Mutex<dyn Write + Send>>;
/// An in-memory output stream.
pub type Buffer = Arc<Mutex<Vec<u8>>>;

/// The standard streams and their capabilities.
#[derive(Clone)]
pub struct Console {
    out: Writer,
    err: Writer,
    input: Arc<Mutex<dyn BufRead + Send>>,
    pub format: Format,
    /// Whether prompts are possible: standard input and standard error are terminals.
    pub can_ask: bool,
    /// Standard output is a terminal.
    pub out_is_terminal: bool,
    /// Standard error is a terminal: progress may redraw itself.
    pub err_is_terminal: bool,
    /// Waiting commands print every event (`--verbose`).
    pub verbose: bool,
    /// Colours for standard output.
    pub paint: Paint,
    /// Colours for standard error.
    pub err_paint: Paint,
}

impl Console {
    /// The streams of this process.
    #[must_use]
    pub fn standard(format: Format, no_color: bool) -> Self {
        let (out, err, input) = (io::stdout(), io::stderr(), io::stdin());
        let (out_tty, err_tty) = (out.is_terminal(), err.is_terminal());
        let wanted = !no_color && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let wanted = wanted && env::var_os("TERM").is_none_or(|term| term != "dumb");
        Self {
            can_ask: input.is_terminal() && err_tty,
            out: Arc::new(Mutex::new(out)),
            err: Arc::new(Mutex::new(err)),
            input: Arc::new(Mutex::new(io::BufReader::new(input))),
            format,
            out_is_terminal: out_tty,
            err_is_terminal: err_tty,
            verbose: false,
            paint: Paint::new(wanted && out_tty),
            err_paint: Paint::new(wanted && err_tty),
        }
    }

    /// Streams in memory, not a terminal unless `can_ask` is set afterwards.
    #[must_use]
    pub fn buffered(format: Format, input: &'static str) -> (Self, Buffer, Buffer) {
        let (out, err) = (Buffer::default(), Buffer::default());
        let console = Self {
            out: Arc::clone(&out) as Writer,
            err: Arc::clone(&err) as Writer,
            input: Arc::new(Mutex::new(input.as_bytes())),
            format,
            can_ask: false,
            out_is_terminal: false,
            err_is_terminal: false,
            verbose: false,
            paint: Paint::new(false),
            err_paint: Paint::new(false),
        };
        (console, out, err)
    }

    /// Replaces standard output with a closed pipe, for tests.
    #[must_use]
    pub fn with_closed_stdout(self) -> Self {
        Self { out: Arc::new(Mutex::new(ClosedPipe)), ..self }
    }

    #[must_use]
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints lines to standard output.
    ///
    /// # Errors
    /// The write failed, for example on a closed pipe.
    pub fn say(&self, text: impl AsRef<str>) -> Result<()> {
        write_line(&self.out, text.as_ref().as_bytes(), true)
    }

    /// Writes bytes to standard output unchanged.
    ///
    /// # Errors
    /// The write failed.
    pub fn raw(&self, bytes: &[u8]) -> Result<()> {
        write_line(&self.out, bytes, false)
    }

    /// Prints progress or a warning to standard error.
    pub fn note(&self, text: impl AsRef<str>) {
        // A closed stream must not abort work in progress, especially cleanup.
        write_line(&self.err, text.as_ref().as_bytes(), true).ok();
    }

    /// Writes bytes to standard error unchanged.
    ///
    /// # Errors
    /// The write failed.
    pub fn raw_note(&self, bytes: &[u8]) -> Result<()> {
        write_line(&self.err, bytes, false)
    }

    /// Blocks until standard input has data, and returns it. The result is empty at the end of the input.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut input = self.input.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = input.fill_buf()?.to_vec();
        input.consume(bytes.len());
        Ok(bytes)
    }

    /// Whether all three streams are terminals.
    #[must_use]
    pub const fn is_interactive(&self) -> bool {
        self.can_ask && self.out_is_terminal
    }

    /// Prints a value as indented JSON.
    ///
    /// # Errors
    /// The write failed.
    pub fn json(&self, value: &impl Serialize) -> Result<()> {
        self.say(serde_json::to_string_pretty(value)?)
    }

    /// Prints a value as one line of JSON.
    ///
    /// # Errors
    /// The write failed.
    pub fn json_line(&self, value: &impl Serialize) -> Result<()> {
        self.say(serde_json::to_string(value)?)
    }

    /// Prompts for a line, and trims it.
    pub(crate) fn ask(&self, question: &str) -> Result<String> {
        Ok(self.ask_line(question)?.trim().to_owned())
    }

    /// As [`Self::ask`], but keeps the spaces around the answer, as a password needs.
    pub(crate) fn ask_line(&self, question: &str) -> Result<String> {
        write_line(&self.err, question.as_bytes(), false)?;
        let mut answer = String::new();
        self.input.lock().unwrap_or_else(PoisonError::into_inner).read_line(&mut answer)?;
        answer.truncate(answer.trim_end_matches(['\r', '\n']).len());
        Ok(answer)
    }
}

/// A pipe whose other end is closed.
struct ClosedPipe;

impl Write for ClosedPipe {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_line(to: &Writer, bytes: &[u8], end: bool) -> Result<()> {
    let mut to = to.lock().unwrap_or_else(PoisonError::into_inner);
    to.write_all(bytes)?;
    if end && bytes.last() != Some(&b'\n') {
        to.write_all(b"\n")?;
    }
    Ok(to.flush()?)
}
