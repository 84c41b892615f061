//! Records the history in one order, with the times of one clock. Each event is written to the file at once, since an
//! hour of events does not fit into memory together with what is computed from them.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::sync::Mutex;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use serde_json::Value;

use crate::check::{Record, RecordError};
use crate::history::{Answer, Failure, Invocation, Kind, Operation, Outcome, Process};

/// The history so far.
#[derive(Debug)]
pub struct Recorder {
    begun: Instant,
    begun_ms: u64,
    folder: std::path::PathBuf,
    written: Mutex<Written>,
}

#[derive(Debug)]
struct Written {
    file: BufWriter<File>,
    events: u64,
    /// Why the first missing event could not be written. The history ends there.
    failed: Option<String>,
}

impl Recorder {
    /// A history that begins now, in the folder of its run.
    pub fn begin(folder: &Path) -> std::io::Result<Self> {
        let file = BufWriter::new(File::create(Record::history_in(folder))?);
        let written = Mutex::new(Written { file, events: 0, failed: None });
        Ok(Self { begun: Instant::now(), begun_ms: system_ms(), folder: folder.to_owned(), written })
    }

    /// When it began, in milliseconds since 1970.
    pub fn begun_ms(&self) -> u64 {
        self.begun_ms
    }

    /// The current time, computed from the beginning by the monotonic clock.
    pub fn wall_ms(&self) -> u64 {
        self.begun_ms + self.now() / 1_000_000
    }

    /// The difference between [`Recorder::wall_ms`] and the system's clock, which nodes use.
    pub fn clock_error_ms(&self) -> u64 {
        self.wall_ms().abs_diff(system_ms())
    }

    /// Nanoseconds since the beginning.
    pub fn now(&self) -> u64 {
        self.time_of(Instant::now())
    }

    /// Nanoseconds from the beginning to an instant; 0 for an earlier instant.
    pub fn time_of(&self, instant: Instant) -> u64 {
        u64::try_from(instant.saturating_duration_since(self.begun).as_nanos()).unwrap_or(u64::MAX)
    }

    /// Records a request that is about to be sent. Returns the index of the event.
    pub fn invoke(&self, process: u64, invocation: &Invocation) -> u64 {
        self.push(Kind::Invoke, Process::Client(process), invocation.request.name(), invocation)
    }

    /// Records the outcome of a request.
    pub fn complete(&self, process: u64, f: &str, outcome: &Outcome) {
        let (kind, told) = match outcome {
            Outcome::Ok(answer) => (Kind::Ok, CompletionLine::Answer(answer)),
            Outcome::Fail(failure) => (Kind::Fail, CompletionLine::Error(failure)),
            Outcome::Info(failure) => (Kind::Info, CompletionLine::Error(failure)),
        };
        self.push(kind, Process::Client(process), f, &told);
    }

    /// Records the beginning or the end of a fault.
    pub fn note(&self, f: &str, value: Value) {
        self.push(Kind::Info, Process::NEMESIS, f, &value);
    }

    /// Writes the line of an [`Event`](crate::history::Event). All clients wait for each other here, so that only what
    /// depends on the order is done under the lock.
    fn push(&self, kind: Kind, process: Process, f: &str, value: &impl Serialize) -> u64 {
        let kind = json(&kind);
        let process = json(&process);
        let f = json(&f);
        let value = json(value);
        let mut written = self.written.lock().expect("nothing panics while it holds the history");
        // Taken under the lock, so that the order of the events is the order of their times.
        let time = self.now();
        let index = written.events;
        written.events += 1;
        if written.failed.is_none() {
            let line = writeln!(
                written.file,
                r#"{{"index":{index},"type":{kind},"process":{process},"time":{time},"f":{f},"value":{value}}}"#
            );
            written.failed = line.err().map(|error| error.to_string());
        }
        index
    }

    /// The operations of clients so far.
    pub fn operations(&self) -> Result<Vec<Operation>, RecordError> {
        let mut written = self.written.lock().expect("nothing panics while it holds the history");
        if written.failed.is_none() {
            written.failed = written.file.flush().err().map(|error| error.to_string());
        }
        // Kept, so that no later call returns a history with a gap.
        if let Some(why) = &written.failed {
            return Err(RecordError::Unwritten(std::io::Error::other(why.clone())));
        }
        // Later events may be half written.
        let count = usize::try_from(written.events).unwrap_or(usize::MAX);
        drop(written);
        Record::operations_in(&self.folder, count)
    }
}

/// A [`Completion`](crate::history::Completion) that is only written.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
enum CompletionLine<'a> {
    Answer(&'a Answer),
    Error(&'a Failure),
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("events have no maps with odd keys")
}

fn system_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_the_history_keeps_failing_after_an_event_could_not_be_written() {
        let folder = std::env::temp_dir().join(format!("quorate-recorder-gap-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let recorder = Recorder::begin(&folder).unwrap();
        recorder.written.lock().unwrap().file = BufWriter::new(File::options().write(true).open("/dev/full").unwrap());
        recorder.note("kill", Value::Null);
        for _ in 0..2 {
            assert!(matches!(recorder.operations(), Err(RecordError::Unwritten(_))));
            recorder.note("kill", Value::Null);
        }
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn recorded_operations_can_be_read_while_recording_continues() {
        let folder = std::env::temp_dir().join(format!("quorate-recorder-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let recorder = Recorder::begin(&folder).unwrap();
        recorder.note("kill", Value::Null);
        assert_eq!(recorder.operations().unwrap(), []);
        let request = crate::history::Request::Schema { op: "s".to_owned(), version: 1 };
        let workload = crate::history::Workload::Schema;
        let store = crate::history::Store::Default;
        let invocation = Invocation { workload, node: 2, store, request };
        assert_eq!(recorder.invoke(7, &invocation), 1);
        let found = recorder.operations().unwrap();
        assert_eq!((found.len(), found[0].process, found[0].node), (1, 7, 2));
        let answer = Outcome::Ok(Answer::Written { index: 9, replayed: true, enforced: None });
        recorder.complete(7, "schema", &answer);
        assert_eq!(recorder.operations().unwrap()[0].outcome, answer);
        std::fs::remove_dir_all(folder).unwrap();
    }
}
