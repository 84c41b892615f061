//! The statistics of an import.

use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;
use quorate_cli_common::output::counted;
use quorate_core::model::Tuple;
use serde_json::{Value, json};

use super::expired::Expired;
use super::import_batches::WrittenBatch;
use crate::batch_reader::Batch;

/// The highest latency that is recorded; longer ones count as this.
const LONGEST_LATENCY_US: u64 = 3_600_000_000;

/// An import that takes longer is shown with its rate.
const WORTH_A_RATE: Duration = Duration::from_secs(10);

/// The statistics of the written batches.
pub(super) struct ImportStats {
    relationships: u64,
    repeated: u64,
    batches: u64,
    retries: u64,
    /// Everything up to this line is written.
    last_line: u64,
    /// The zookie of a state that has all batches.
    pub(super) zookie: String,
    latency: Histogram<u64>,
    pub(super) expired: Expired,
}

impl ImportStats {
    /// Creates empty statistics for an import that skips the first `skipped` lines.
    pub(super) fn new(skipped: u64) -> Self {
        let latency =
            Histogram::new_with_bounds(1, LONGEST_LATENCY_US, 3).expect("1 to an hour, to 3 digits, is a histogram");
        Self {
            relationships: 0,
            repeated: 0,
            batches: 0,
            retries: 0,
            last_line: skipped,
            zookie: String::new(),
            latency,
            expired: Expired::default(),
        }
    }

    /// Adds a written batch. Must be called in the order of the file.
    pub(super) fn add(&mut self, batch: &Batch<Tuple>, sent: WrittenBatch) {
        self.relationships += batch.items.len() as u64;
        self.repeated += batch.repeated;
        self.batches += 1;
        self.expired.add(&batch.items);
        self.retries += u64::from(sent.retries);
        self.last_line = batch.last_line;
        self.zookie = sent.zookie.unwrap_or_default().token;
        self.latency.saturating_record(u64::try_from(sent.took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Corrects the line up to which everything is written, after batches that were not consecutive.
    pub(super) fn set_last_line(&mut self, line: u64) {
        self.last_line = line;
    }

    pub(super) fn relationships(&self) -> u64 {
        self.relationships
    }

    pub(super) fn last_line(&self) -> u64 {
        self.last_line
    }

    fn milliseconds(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1_000.0
    }

    pub(super) fn json(&self, took: Duration) -> Value {
        json!({
            "relationships": self.relationships,
            "repeated": self.repeated,
            "batches": self.batches,
            "retries": self.retries,
            "last_line": self.last_line,
            "seconds": took.as_secs_f64(),
            "batch_latency_ms": {
                "p50": self.milliseconds(0.5),
                "p99": self.milliseconds(0.99),
                "max": self.milliseconds(1.0),
            },
            "zookie": self.zookie,
        })
    }

    /// The statistics for people.
    pub(super) fn text(&self, took: Duration) -> impl fmt::Display {
        let mut text = counted(self.relationships, "relationship", "relationships") + " imported";
        if took > WORTH_A_RATE {
            let seconds = took.as_secs_f64();
            text += &format!(" in {seconds:.0} s ({:.0}/s)", self.relationships as f64 / seconds);
        }
        if self.repeated > 0 {
            text += &format!(", {} repeated lines", self.repeated);
        }
        if self.retries > 0 {
            text += &format!(", {} retries", self.retries);
        }
        if self.batches > 0 {
            text += &format!("\nzookie: {}", self.zookie);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::authzed::v1::ZedToken;

    use super::*;
    use crate::batch_reader::{Batches, Duplicates};

    #[test]
    fn figures_are_of_all_batches_and_the_zookie_is_the_last() {
        let text = "document:1#viewer@user:a\ndocument:1#viewer@user:a\ndocument:2#viewer@user:a\n\n";
        let mut summary = ImportStats::new(7);
        assert_eq!(summary.last_line(), 7);
        for (number, batch) in Batches::<_, Tuple>::new(text.as_bytes(), 1, Duplicates::Drop, 0).enumerate() {
            let zookie = Some(ZedToken { token: format!("z{number}") });
            let sent = WrittenBatch { zookie, needs_wait: false, took: Duration::from_millis(10), retries: 1 };
            summary.add(&batch.unwrap(), sent);
        }
        let json = summary.json(Duration::from_secs(2));
        assert_eq!((&json["relationships"], &json["retries"], &json["zookie"]), (&json!(3), &json!(3), &json!("z2")));
        let p99 = json["batch_latency_ms"]["p99"].as_f64().expect("a number");
        assert!((9.9..10.1).contains(&p99), "{json}");
        assert_eq!(summary.text(Duration::from_secs(2)).to_string(), "3 relationships imported, 3 retries\nzookie: z2");
        let long = summary.text(Duration::from_secs(30)).to_string();
        assert!(long.starts_with("3 relationships imported in 30 s (0/s)"), "{long}");
    }

    #[test]
    fn an_empty_import_has_no_zookie() {
        assert_eq!(ImportStats::new(0).text(Duration::ZERO).to_string(), "0 relationships imported");
    }
}
