//! Warns about relationships that have already expired when they are written, judged by this machine's clock.

use quorate_cli_common::output::note;
use quorate_core::model::Tuple;
use quorate_io::wall_clock;
use quorate_validation::expired_already;

/// The written relationships that had expired.
#[derive(Debug, Default)]
pub(super) struct Expired {
    first: Option<Tuple>,
    more: usize,
}

impl Expired {
    /// Looks at relationships that were written just now, or would be.
    pub(super) fn add(&mut self, written: &[Tuple]) {
        let now = wall_clock();
        for tuple in written.iter().filter(|tuple| tuple.qualifiers.expired(now)) {
            match self.first {
                Some(_) => self.more += 1,
                None => self.first = Some(tuple.clone()),
            }
        }
    }

    /// Prints one warning for all of them, if there are any.
    pub(super) fn warn(&self) {
        if let Some(warning) = self.first.as_ref().and_then(|first| expired_already(first, wall_clock(), self.more)) {
            note(format_args!("warning: {warning}"));
        }
    }
}
