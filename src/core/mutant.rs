//! Which deliberate bug this process has, for tests that must be able to fail. `src/runtime/mutants.rs` lists those of a node.

/// The name in `QUORATE_MUTANT`. Only a debug build with the feature `testing` reads that variable.
pub fn chosen() -> Option<&'static str> {
    #[cfg(all(feature = "testing", debug_assertions))]
    {
        static CHOSEN: std::sync::LazyLock<Option<String>> =
            std::sync::LazyLock::new(|| std::env::var("QUORATE_MUTANT").ok());
        CHOSEN.as_deref()
    }
    #[cfg(not(all(feature = "testing", debug_assertions)))]
    None
}
