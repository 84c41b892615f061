//! Values that follow their files, such as a password or a bundle of CAs, and the list of the replacements that this process
//! has refused.
//!
//! Invariant: a value is replaced only by one that was read without an error.

use std::fmt::{self, Display};
use std::path::Path;
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Files are also read while no connection is opened, so that a bad replacement is reported long before it is needed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Marks the requests of a process that refuses a file, and has no metrics of its own. Older nodes ignore names with `x-`.
pub const REFUSAL_HEADER: &str = "x-quorate-secret-refused";
/// Longer than the pause between two such requests.
const REMOTE_REFUSAL_TTL: Duration = Duration::from_secs(20);

// These belong to the process, like its log and its metrics.
static REFUSALS: Mutex<Vec<Weak<Mutex<Option<String>>>>> = Mutex::new(Vec::new());
static REMOTE_REFUSAL: Mutex<Option<(String, Instant)>> = Mutex::new(None);
static WATCHED: Mutex<Vec<Weak<dyn Refresh>>> = Mutex::new(Vec::new());
static PRINTER: OnceLock<fn(&str)> = OnceLock::new();

/// Sets where warnings about files go while the process has no subscriber of `tracing`.
pub fn print_file_warnings_with(printer: fn(&str)) {
    let _ = PRINTER.set(printer);
}

pub(crate) fn warn(message: impl Display) {
    match PRINTER.get() {
        Some(print) if !tracing::dispatcher::has_been_set() => print(&message.to_string()),
        _ => tracing::warn!(target: "quorate::node::secrets", "{message}"),
    }
}

/// Lists the refusal of another process among the [`refused_files`] for a while. Only the latest is kept.
pub fn note_remote_refusal(reason: String) {
    *REMOTE_REFUSAL.lock() = Some((reason, Instant::now()));
}

/// The reason for each replacement that is refused at present.
pub fn refused_files() -> Vec<String> {
    let mut reasons: Vec<String> = REFUSALS.lock().iter().filter_map(|slot| slot.upgrade()?.lock().clone()).collect();
    let remote = REMOTE_REFUSAL.lock().clone().filter(|(_, at)| at.elapsed() < REMOTE_REFUSAL_TTL);
    reasons.extend(remote.map(|(reason, _)| reason));
    reasons.sort();
    reasons.dedup();
    reasons
}

/// Whether `file` can be read only once, like `<(command)` of a shell.
pub(crate) fn is_pipe(file: &Path) -> bool {
    file.metadata().is_ok_and(|file| !file.is_file() && !file.is_dir())
}

fn register<T: ?Sized>(list: &Mutex<Vec<Weak<T>>>, entry: Weak<T>) {
    let mut list = list.lock();
    list.retain(|entry| entry.strong_count() > 0);
    list.push(entry);
}

/// The outcome of the last reload of one secret. An error is among the [`refused_files`].
#[derive(Debug)]
pub struct ReloadStatus(Arc<Mutex<Option<String>>>);

impl Default for ReloadStatus {
    fn default() -> Self {
        let slot = Arc::default();
        register(&REFUSALS, Arc::downgrade(&slot));
        Self(slot)
    }
}

impl ReloadStatus {
    /// Records `outcome`, and returns it.
    pub fn record<T, E: Display>(&self, outcome: Result<T, E>) -> Result<T, E> {
        *self.0.lock() = outcome.as_ref().err().map(|error| crate::without_secrets(&error.to_string()));
        outcome
    }
}

/// A value that is read from files again whenever it is used. Clones share the last good value.
pub struct Reloading<T>(Arc<State<T>>);

type Read<T> = Box<dyn Fn(&T) -> Result<T, String> + Send + Sync>;

struct State<T> {
    value: Mutex<Arc<T>>,
    /// `None` for a value that never changes.
    read: Option<Read<T>>,
    status: ReloadStatus,
}

trait Refresh: Send + Sync {
    fn refresh(&self);
}

impl<T: Send + Sync> Refresh for State<T> {
    fn refresh(&self) {
        let Some(read) = &self.read else { return };
        // Held while reading, so that older content never replaces newer content.
        let mut value = self.value.lock();
        let reported = self.status.0.lock().clone();
        match self.status.record(read(&value)) {
            Ok(new) => *value = Arc::new(new),
            Err(_) if *self.status.0.lock() == reported => {}
            Err(reason) => warn(format_args!("{reason}; what was read before stays in use")),
        }
    }
}

impl<T: Send + Sync + 'static> Reloading<T> {
    /// `read` reads and validates `files`. It gets the value in force, except at the first time. A pipe is read only once.
    pub fn new<E: Display>(
        files: &[&Path],
        read: impl Fn(Option<&T>) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        static REFRESHER: Once = Once::new();
        let first = read(None)?;
        if files.iter().any(|file| is_pipe(file)) {
            return Ok(Self::fixed(first));
        }
        let this = Self::with(first, Some(Box::new(move |old| read(Some(old)).map_err(|error| error.to_string()))));
        register(&WATCHED, Arc::downgrade(&this.0) as Weak<dyn Refresh>);
        // Without the thread, files are still read when they are used.
        REFRESHER.call_once(|| drop(std::thread::Builder::new().name("secret-files".to_owned()).spawn(refresh_all)));
        Ok(this)
    }

    /// A value that has no file.
    pub fn fixed(value: T) -> Self {
        Self::with(value, None)
    }

    fn with(value: T, read: Option<Read<T>>) -> Self {
        Self(Arc::new(State { value: Mutex::new(Arc::new(value)), read, status: ReloadStatus::default() }))
    }

    /// What the files have now, or else the last good value.
    pub fn current(&self) -> Arc<T> {
        self.0.refresh();
        Arc::clone(&self.0.value.lock())
    }
}

fn refresh_all() {
    loop {
        std::thread::sleep(REFRESH_INTERVAL);
        let watched = WATCHED.lock().clone();
        watched.iter().filter_map(Weak::upgrade).for_each(|value| value.refresh());
    }
}

impl<T> Clone for Reloading<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Hides the value, so that it never reaches a log.
impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reloading(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_follows_its_file_and_a_refusal_is_listed_while_it_lasts() {
        const REASON: &str = "the test's file has no number";
        let file = tempfile::NamedTempFile::new().expect("a file");
        let path = file.path().to_owned();
        let read =
            move |_: Option<&u8>| std::fs::read_to_string(&path).expect("readable").parse::<u8>().or(Err(REASON));
        Reloading::new(&[file.path()], read.clone()).expect_err("there is no earlier value");
        std::fs::write(&file, "1").expect("writable");
        let value = Reloading::new(&[file.path()], read).expect("a number");
        let is_listed = || refused_files().iter().any(|reason| reason == REASON);
        for (text, expected) in [("2", (2, false)), ("", (2, true)), ("3", (3, false)), ("x", (3, true))] {
            std::fs::write(&file, text).expect("writable");
            assert_eq!((*value.current(), is_listed()), expected, "{text:?}");
        }
    }

    #[test]
    fn only_regular_files_are_read_again() {
        let count = |before: Option<&u8>| Ok::<_, String>(before.map_or(1, |count| count + 1));
        assert_eq!(*Reloading::new(&[Path::new("/dev/null")], count).expect("no error").current(), 1);
    }
}
