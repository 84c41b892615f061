//! Prints the output of commands: lines, JSON and tables on standard output, and notes on standard error. This module
//! does not depend on the meaning of the printed data.
//!
//! Invariant: no terminal control sequence is printed. Any client that may write to a cluster chooses much of the
//! printed text, so control characters and changes of text direction become escapes. The escapes keep the meaning of
//! JSON.
//!
//! The reading process may stop early (`quorate relationship read | head`). Then nothing more is printed, without an
//! error: the actions of a command, and its exit code, never depend on that process.

use std::fmt::{self, Display};
use std::io::{self, BufRead as _, BufWriter, IsTerminal, Stdout, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use comfy_table::{Row, Table, presets};
use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use quorate_core::text_encoding::{is_unprintable, printable, printable_lines};
pub use quorate_io::{print_file_warnings_with, without_secrets};
use serde_json::Value;

use crate::failure::{Exit, Failure};

/// The writes of this process to its output. A reader that takes nothing makes them wait, for ever if need be.
static WRITES: Writes = Writes::new();

/// Counts writes, so that others can tell whether one waits for its reader.
struct Writes {
    open: AtomicU64,
    done: AtomicU64,
}

impl Writes {
    const fn new() -> Self {
        Self { open: AtomicU64::new(0), done: AtomicU64::new(0) }
    }

    fn during<T>(&self, write: impl FnOnce() -> T) -> T {
        self.open.fetch_add(1, Ordering::SeqCst);
        let written = write();
        self.done.fetch_add(1, Ordering::SeqCst);
        self.open.fetch_sub(1, Ordering::SeqCst);
        written
    }

    fn waiting(&self) -> Option<u64> {
        (self.open.load(Ordering::SeqCst) > 0).then(|| self.done.load(Ordering::SeqCst))
    }
}

/// A number for the write that is under way; `None` if there is none. If it is the same after a while, the write waits
/// for its reader.
pub fn write_under_way() -> Option<u64> {
    WRITES.waiting()
}

/// Buffered standard output. Flush it before the command ends.
pub struct Output<W: Write = Stdout> {
    to: BufWriter<W>,
    abandoned: bool,
}

impl Output {
    pub fn new() -> Self {
        Self::to(io::stdout())
    }
}

impl Default for Output {
    fn default() -> Self {
        Self::new()
    }
}

impl<W: Write> Output<W> {
    fn to(to: W) -> Self {
        Self { to: BufWriter::new(to), abandoned: false }
    }

    /// Prints one line, also if its text has line breaks.
    pub fn line(&mut self, line: impl Display) -> Result<(), Failure> {
        self.write(&printable(&line.to_string()))
    }

    /// Prints a text with its line breaks and tabs.
    pub fn text(&mut self, text: impl Display) -> Result<(), Failure> {
        self.write(&printable_lines(&text.to_string()))
    }

    fn write(&mut self, line: &str) -> Result<(), Failure> {
        if self.abandoned {
            return Ok(());
        }
        let written = WRITES.during(|| writeln!(self.to, "{line}"));
        self.check_written(written)
    }

    /// Prints a JSON document on one line.
    pub fn json(&mut self, value: &Value) -> Result<(), Failure> {
        self.line(value)
    }

    /// Prints a table, with one line for each row.
    pub fn table(&mut self, table: &Table) -> Result<(), Failure> {
        if !table.row_iter().flat_map(Row::cell_iter).any(|cell| cell.content().contains(is_unprintable)) {
            return self.text(table.trim_fmt());
        }
        // Escapes are wider than their characters, so the columns are laid out anew.
        let cells = |row: &Row| row.cell_iter().map(|cell| printable(&cell.content()).into_owned()).collect::<Vec<_>>();
        let mut escaped = self::table(&[]);
        escaped.set_header(table.header().map(cells).unwrap_or_default()).add_rows(table.row_iter().map(cells));
        self.text(escaped.trim_fmt())
    }

    pub fn flush(&mut self) -> Result<(), Failure> {
        if self.abandoned {
            return Ok(());
        }
        let flushed = WRITES.during(|| self.to.flush());
        self.check_written(flushed)
    }

    /// Whether the reader has stopped, so that a listing can end early. A command whose exit code is an answer must
    /// continue.
    pub fn is_abandoned(&self) -> bool {
        self.abandoned
    }

    fn check_written(&mut self, written: io::Result<()>) -> Result<(), Failure> {
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.abandoned = true;
                Ok(())
            }
            Err(error) => Err(Failure::new(format!("cannot write to standard output: {error}"))),
            Ok(()) => Ok(()),
        }
    }
}

pub fn print_line(line: impl Display) -> Result<(), Failure> {
    let mut output = Output::new();
    output.text(line)?;
    output.flush()
}

/// Prints the answer of a command that is done then: `document` if the user wants JSON, else `text`.
pub fn print_answer(as_json: bool, document: Value, text: impl Display) -> Result<Exit, Failure> {
    if as_json {
        print_line(document)?
    } else {
        print_line(text)?
    }
    Ok(Exit::Done)
}

/// Prints a line on standard error, for a person. Ignores errors: if standard error is closed, there is nobody to tell.
pub fn note(line: impl Display) {
    write_note(&printable_lines(&line.to_string()));
}

/// Prints a failure on standard error, for a person.
pub fn note_failure(failure: &Failure, coloured: bool) {
    write_note(&failure.text(coloured));
}

fn write_note(line: &str) {
    let line = without_secrets(line);
    let _ = WRITES.during(|| writeln!(io::stderr(), "{line}"));
}

/// Asks the person at the terminal, on standard error. Any answer but yes means no.
pub fn confirm(query: &str) -> Result<bool, Failure> {
    let mut errors = io::stderr();
    let _ = write!(errors, "{} [y/N] ", printable(query)).and_then(|()| errors.flush());
    let mut answer = String::new();
    io::stdin()
        .lock()
        .read_line(&mut answer)
        .map_err(|error| Failure::new(format!("cannot read an answer: {error}")))?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}

/// `1 node`, `2 nodes`.
pub fn counted(count: u64, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// Whether a person is looking at standard output.
pub fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Creates an empty table with these headings.
pub fn table(headings: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(headings.iter().copied());
    table
}

/// Creates a progress bar over `total` bytes, or a counter if the total is unknown. It appears only on a terminal, and
/// fits its width: the message gets the remaining space.
pub fn progress(total: Option<u64>) -> ProgressBar {
    let (bar, template) = match total {
        Some(total) => (ProgressBar::new(total), "{bar:20} {percent:>3}%  {past} elapsed, {rest} left  {wide_msg}"),
        None => (ProgressBar::new_spinner(), "{spinner}  {past} elapsed  {wide_msg}"),
    };
    let style = ProgressStyle::with_template(template).expect("the template is a constant");
    let style = style
        .with_key("past", |state: &ProgressState, to: &mut dyn fmt::Write| {
            // Writing to a string cannot fail.
            let _ = write!(to, "{}", time_text(state.elapsed()));
        })
        .with_key("rest", |state: &ProgressState, to: &mut dyn fmt::Write| {
            let _ = write!(to, "{}", time_text(state.eta()));
        });
    let bar = bar.with_style(style);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

fn time_text(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pending_write_has_its_own_number() {
        let writes = Writes::new();
        assert_eq!(writes.waiting(), None);
        let seen = [(); 2].map(|()| writes.during(|| writes.waiting()));
        assert_eq!((seen, writes.waiting()), ([Some(0), Some(1)], None));
    }

    #[test]
    fn durations_are_formatted_compactly() {
        for (seconds, text) in [(0, "0 s"), (119, "119 s"), (120, "2 min"), (7_199, "119 min"), (7_200, "2 h")] {
            assert_eq!(time_text(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn no_stored_text_controls_the_terminal_or_adds_a_line() {
        let stored = "a\u{9b}\u{202e}\nb";
        let mut output = Output::to(Vec::new());
        output.line(stored).expect("room");
        output.json(&Value::from(stored)).expect("room");
        output.table(table(&["NAME", "NEXT"]).add_row([stored, "x"])).expect("room");
        output.flush().expect("room");
        let printed = String::from_utf8(output.to.get_ref().clone()).expect("text");
        let [line, json, header, row] = printed.lines().collect::<Vec<_>>()[..] else { panic!("{printed}") };
        assert_eq!(line, r"a\u009b\u202e\u000ab");
        assert_eq!(serde_json::from_str::<String>(json).expect("JSON"), stored);
        assert!(row.contains(line) && row.find('x') == header.find("NEXT"), "{printed}");
    }

    /// Accepts `capacity` bytes, then fails with this error.
    struct Ends {
        capacity: usize,
        with: io::ErrorKind,
    }

    impl Write for Ends {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.capacity == 0 {
                return Err(self.with.into());
            }
            let taken = bytes.len().min(self.capacity);
            self.capacity -= taken;
            Ok(taken)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_stops_is_no_failure_and_a_full_disk_is_one() {
        let mut output = Output::to(Ends { capacity: 3, with: io::ErrorKind::BrokenPipe });
        output.line("first").expect("buffered");
        assert!(!output.is_abandoned());
        output.flush().expect("the reader has gone");
        assert!(output.is_abandoned());
        output.line("second").expect("printed to nobody");
        let mut output = Output::to(Ends { capacity: 3, with: io::ErrorKind::StorageFull });
        output.line("first").expect("buffered");
        assert!(output.flush().expect_err("no room").message().contains("standard output"));
    }
}
