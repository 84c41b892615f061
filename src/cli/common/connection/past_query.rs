//! Adds the metadata of a point-in-time query (`quorate-at`, `quorate-past`) to requests, and checks the responses.
//!
//! Invariant: a response is used only if it echoes that metadata. A node of an earlier version ignores the metadata,
//! and answers about the present.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::model::TimestampMs;
use quorate_validation::text_format::relationship_syntax::parse_time;
use quorate_wire::metadata;
use serde_json::{Value, json};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};
use tonic_types::StatusExt as _;

use crate::output::note;

/// The point-in-time metadata that all calls of a command carry.
#[derive(Debug)]
pub struct PastQuery {
    at: Option<TimestampMs>,
    /// Whether they say `quorate-past`.
    is_declared: AtomicBool,
    /// Whether the user was told what the answers are about.
    is_announced: AtomicBool,
    /// The backup that is asked, if any: it answers as long as this lives.
    _backup: Box<dyn Debug + Send + Sync>,
}

impl PastQuery {
    /// A query about the state at a time, or else at the zookie of the request.
    pub fn new(at: Option<TimestampMs>, backup: impl Debug + Send + Sync + 'static) -> Self {
        Self { at, is_declared: AtomicBool::new(true), is_announced: AtomicBool::new(false), _backup: Box::new(backup) }
    }

    /// Adds the metadata to a request.
    pub(super) fn add_to(&self, metadata: &mut MetadataMap) {
        if let Some(at) = self.at {
            metadata.insert(metadata::AT, at.to_rfc3339().parse().expect("a time is plain text"));
        }
        if self.is_declared() {
            metadata.insert(metadata::PAST, MetadataValue::from_static("true"));
        }
    }

    fn is_declared(&self) -> bool {
        self.is_declared.load(Ordering::SeqCst)
    }

    /// Whether to ask again after this refusal. A key without the scope `audit` may still name a time, under the floors.
    pub(super) fn asks_again(&self, refusal: &Status) -> bool {
        let scope = refusal.get_details_error_info().and_then(|mut info| info.metadata.remove("scope"));
        let asks_again = self.at.is_some() && scope.as_deref() == Some("audit");
        if asks_again {
            self.is_declared.store(false, Ordering::SeqCst);
        }
        asks_again
    }

    /// Refuses an answer that does not say that it is about the past.
    pub(super) fn confirm<T>(&self, answer: Response<T>) -> Result<Response<T>, Status> {
        const IGNORED: &str = "the server ignored that the query is about the past, so its answer is not shown; \
                               upgrade it, or ask another node";
        let header = |name: &str| answer.metadata().get(name).and_then(|value| value.to_str().ok());
        let at = header(metadata::AT).and_then(|time| parse_time(time).ok());
        if at != self.at || (self.is_declared() && header(metadata::PAST) != Some("true")) {
            return Err(Status::failed_precondition(IGNORED));
        }
        if !self.is_announced.swap(true, Ordering::SeqCst) {
            let state = self.at.map_or_else(|| "the zookie".to_owned(), TimestampMs::to_rfc3339);
            let floors = if self.is_declared() { "; floors do not apply" } else { "" };
            note(format_args!("about the past, as of {state}{floors}"));
        }
        Ok(answer)
    }

    /// Adds what the answer is about to a JSON object.
    pub fn put(&self, object: &mut Value) {
        object["past"] = json!(self.is_declared());
        if let Some(at) = self.at {
            object["at"] = json!(at.to_rfc3339());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_only_if_it_is_about_the_same_past() {
        let time = "1970-01-01T00:00:01.5Z";
        let other = "1970-01-01T00:00:02Z";
        type Case<'a> = (Option<u64>, bool, &'a [(&'static str, &'a str)], bool);
        let cases: &[Case<'_>] = &[
            (Some(1500), true, &[("quorate-at", time), ("quorate-past", "true")], true),
            (Some(1500), false, &[("quorate-at", time)], true),
            (None, true, &[("quorate-past", "true")], true),
            (Some(1500), true, &[], false),
            (Some(1500), false, &[], false),
            (None, true, &[], false),
            (Some(1500), true, &[("quorate-at", time)], false),
            (Some(1500), true, &[("quorate-at", other), ("quorate-past", "true")], false),
        ];
        for (at, is_declared, header, counts) in cases {
            let is_declared = AtomicBool::new(*is_declared);
            let is_announced = AtomicBool::new(true);
            let query = PastQuery { at: at.map(TimestampMs), is_declared, is_announced, _backup: Box::new(()) };
            let mut answer = Response::new(());
            for (name, value) in *header {
                answer.metadata_mut().insert(*name, value.parse().expect("plain text"));
            }
            assert_eq!(query.confirm(answer).is_ok(), *counts, "{query:?} {header:?}");
        }
    }
}
