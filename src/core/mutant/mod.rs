//! Switches for *mutants*: deliberate bugs, which prove that the tests can fail.
//!
//! Example: with `QUORATE_MUTANT=skip-wait`, a debug build has [`Mutant::SkipWait`], and a chaos run must report a stale read.
//! A unit test turns a bug on for its thread, with `Mutant::during`. Both need the feature `testing`, which no release has:
//! there, `is_on` is constantly false.
//!
//! A hook is a statement or a match arm of its own, so that the rule which it breaks reads the same without it:
//! `if Mutant::SkipWait.is_on() { return Ok(applied); }`.

mod table;

pub use table::Mutant;

#[cfg(not(any(feature = "testing", test)))]
impl Mutant {
    #[inline(always)]
    pub const fn is_on(self) -> bool {
        false
    }
}

#[cfg(any(feature = "testing", test))]
thread_local! {
    /// The bug of this thread: at first, the one that `QUORATE_MUTANT` names.
    static ACTIVE: std::cell::Cell<Option<Mutant>> = {
        let name = std::env::var("QUORATE_MUTANT").ok().filter(|_| cfg!(debug_assertions));
        std::cell::Cell::new(name.as_deref().map(Mutant::named))
    };
}

#[cfg(any(feature = "testing", test))]
impl Mutant {
    /// Whether this thread has the bug.
    pub fn is_on(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    /// Runs `test` with the bug on this thread.
    pub fn during<T>(self, test: impl FnOnce() -> T) -> T {
        let before = ACTIVE.replace(Some(self));
        let result = test();
        ACTIVE.set(before);
        result
    }

    /// Panics for an unknown name, with which a test would pass for the wrong reason.
    fn named(name: &str) -> Self {
        let is_named = |mutant: &&Self| format!("{mutant:?}").eq_ignore_ascii_case(&name.replace('-', ""));
        *Self::ALL.iter().find(is_named).unwrap_or_else(|| panic!("QUORATE_MUTANT={name}: unknown mutant"))
    }
}
