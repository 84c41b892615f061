//! Task-local *notes* about the API call that a node is serving, such as its key, store and log index. Inner layers
//! record the notes, and the outermost layers report them in metrics, traces and the audit log.
//!
//! Each call has one set of notes, which belongs to the task that serves it. Outside of a call, as in a simulation or a
//! background task, recording a note does nothing. This module does not depend on the individual calls, nor on the code
//! that reads the notes.

use std::cell::RefCell;
use std::future::Future;
use std::sync::Arc;

use ecow::EcoString;
use futures::FutureExt as _;
use quorate_audit::{AnswerSummary, AuditPolicy, Decisions, FurtherItems, MAX_PARTS, RequestSummary};
use quorate_core::model::{StoreName, StoreUlid};
use tonic::codegen::http::HeaderValue;
use tonic::codegen::http::uri::PathAndQuery;

use crate::sharing::{Client, UnreadAnswer};

/// What the log lines of a request say about it.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestName {
    pub path: PathAndQuery,
    pub id: HeaderValue,
}

#[derive(Debug, Clone, PartialEq)]
pub struct RequestAttributes {
    /// The consistency in effect; `none` for a call that reads no state.
    pub consistency: &'static str,
    /// The name of the API key in the call.
    pub key: Option<EcoString>,
    /// The store that the call named, or that its key is bound to; `None` if neither names a store.
    pub store: Option<StoreUlid>,
    pub store_name: Option<StoreName>,
    /// The log index that the call was answered from.
    pub read_at: Option<u64>,
    /// The log index of the call's first effect.
    pub first_effect: Option<u64>,
    /// The log index of the call's last effect. Most changes have only one effect.
    pub effect: Option<u64>,
    /// The zookie of the last effect, if the call is recorded.
    pub zookie: Option<String>,
    /// Whether the effect was that of an earlier call under the same idempotency key.
    pub repetition: Option<bool>,
    /// The request, if the call is recorded. Boxed, since the future of every call contains these notes.
    pub what: Option<Box<RequestSummary>>,
    /// The answer, if the call is recorded.
    pub answer: Option<Box<AnswerSummary>>,
    /// What a change did that does not fit into one line, each part with the index of its log entry.
    pub parts: Vec<(u64, RequestSummary)>,
    /// The items of the request or of the answer that its list has no room for.
    pub further_items: Option<Box<FurtherItems>>,
    /// The reason that the caller gave for a change, if the call is recorded.
    pub write_reason: Option<String>,
    /// The decisions, if the call is a check and there is an audit log.
    pub decisions: Option<Box<Decisions>>,
    /// What may be recorded, if the call is.
    recording: Option<Arc<AuditPolicy>>,
    request: Option<RequestName>,
    /// Whom the call counts for, once it is admitted.
    pub(crate) client: Option<Client>,
    /// What the transport holds of the answer, until a stream adds its queue.
    unread: Option<UnreadAnswer>,
}

impl RequestAttributes {
    /// The notes about a call of which nothing is known.
    pub const NONE: Self = Self {
        consistency: "none",
        key: None,
        store: None,
        store_name: None,
        read_at: None,
        first_effect: None,
        effect: None,
        zookie: None,
        repetition: None,
        what: None,
        answer: None,
        parts: Vec::new(),
        further_items: None,
        write_reason: None,
        decisions: None,
        recording: None,
        request: None,
        client: None,
        unread: None,
    };

    /// The log index that the call took effect at, or else the one that it was answered from.
    pub fn index(&self) -> Option<u64> {
        self.effect.or(self.read_at)
    }
}

tokio::task_local! {
    static NOTES: RefCell<RequestAttributes>;
}

/// Runs `call` with notes of its own. Returns its answer and the consistency noted meanwhile. The lines that it logs name
/// `request`.
pub fn with_notes<F: Future>(request: Option<RequestName>, call: F) -> impl Future<Output = (F::Output, &'static str)> {
    // No async blocks: each would double the size of `call`, and move it once more.
    let noted = call.map(|answer| (answer, NOTES.with(|notes| notes.borrow().consistency)));
    NOTES.scope(RefCell::new(RequestAttributes { request, ..RequestAttributes::NONE }), noted)
}

/// The request that this task serves. A line may be logged at any time, even while a note is taken.
pub(crate) fn current_request() -> Option<RequestName> {
    NOTES.try_with(|notes| notes.try_borrow().ok().and_then(|notes| notes.request.clone())).ok().flatten()
}

/// Calls `read` with the notes so far about the call that this task serves; `None` if the task takes no notes.
pub fn noted<T>(read: impl FnOnce(&RequestAttributes) -> T) -> Option<T> {
    NOTES.try_with(|notes| read(&notes.borrow())).ok()
}

/// Starts to record the call: from now on its request and answer are noted, too.
pub fn begin_record(policy: &Arc<AuditPolicy>) {
    note(|notes| notes.recording = Some(Arc::clone(policy)));
}

/// What may be recorded about the call; `None` if it is not recorded.
pub fn recording_policy() -> Option<Arc<AuditPolicy>> {
    noted(|notes| notes.recording.clone()).flatten()
}

/// Starts to note the decisions of the call. Only they tell whether it is recorded.
pub fn begin_decisions(decisions: Decisions) {
    note(|notes| notes.decisions = Some(Box::new(decisions)));
}

/// Calls `visit` with the decisions of the call, if they are noted. It must take no other notes.
pub fn with_decisions<T>(visit: impl FnOnce(&mut Decisions) -> T) -> Option<T> {
    NOTES.try_with(|notes| notes.borrow_mut().decisions.as_deref_mut().map(visit)).ok().flatten()
}

/// Notes what the entry at `index` has changed, in parts that each fit into a line.
pub fn note_parts(index: u64, parts: Vec<RequestSummary>) {
    note(|notes| {
        let free_parts = (MAX_PARTS + 1).saturating_sub(notes.parts.len());
        notes.parts.extend(parts.into_iter().take(free_parts).map(|part| (index, part)));
        if let Some((_, last)) = notes.parts.get_mut(MAX_PARTS) {
            *last = RequestSummary::parts_left_out();
        }
    });
}

/// Notes an item of a change that its list has no room for. Calls `item` only if a further line will have it.
pub fn note_further_item(item: impl FnOnce() -> String) {
    if noted(|notes| notes.further_items.as_ref().is_none_or(|items| !items.is_cut())) == Some(true) {
        let item = item();
        note(|notes| notes.further_items.get_or_insert_with(|| Box::new(FurtherItems::NONE)).add(item));
    }
}

/// Notes the reason that the caller gave for a change.
pub fn note_write_reason(reason: String) {
    note(|notes| notes.write_reason = Some(reason));
}

/// Notes the request of a read that gets a line even if it is not in the sample, which only its message can tell.
pub fn note_unsampled(what: RequestSummary) {
    note(|notes| notes.what = Some(Box::new(what)));
}

/// Takes the notes to record about the call. The request and the answer are moved out, not copied.
pub fn to_record() -> RequestAttributes {
    let taken = NOTES.try_with(|notes| {
        let mut notes = notes.borrow_mut();
        let what = notes.what.take();
        let answer = notes.answer.take();
        let parts = std::mem::take(&mut notes.parts);
        let decisions = notes.decisions.take();
        let further_items = notes.further_items.take();
        RequestAttributes { what, answer, parts, further_items, decisions, ..notes.clone() }
    });
    taken.unwrap_or(RequestAttributes::NONE)
}

fn note(write: impl FnOnce(&mut RequestAttributes)) {
    // An error means that nobody reads the notes.
    let _ = NOTES.try_with(|notes| write(&mut notes.borrow_mut()));
}

pub fn note_consistency(name: &'static str) {
    note(|notes| notes.consistency = name);
}

/// Notes whom the call counts for.
pub fn note_client(client: Client) {
    note(|notes| notes.client = Some(client));
}

/// Notes the account of the call's unread answer.
pub fn note_unread_answer(unread: UnreadAnswer) {
    note(|notes| notes.unread = Some(unread));
}

pub(crate) fn take_unread_answer() -> Option<UnreadAnswer> {
    NOTES.try_with(|notes| notes.borrow_mut().unread.take()).ok().flatten()
}

/// Notes the name of the API key in the call.
pub fn note_key(name: &EcoString) {
    note(|notes| notes.key = Some(name.clone()));
}

/// Notes the store that the call named, or that its key is bound to.
pub fn note_store(store: StoreUlid, name: &StoreName) {
    note(|notes| {
        notes.store = Some(store);
        notes.store_name = Some(name.clone());
    });
}

/// Notes the revision that a read is answered from.
pub fn note_view(index: u64) {
    note(|notes| notes.read_at = Some(index));
}

/// Notes that a change took effect at `index`, now or, as a `repetition`, when it was sent before.
pub fn note_effect(index: u64, repetition: bool) {
    note(|notes| {
        notes.first_effect.get_or_insert(index);
        notes.effect = Some(index);
        notes.repetition = Some(repetition);
    });
}

/// Notes the zookie of the last effect. Calls `zookie` only if the call is recorded.
pub fn note_zookie(zookie: impl FnOnce() -> String) {
    if is_recorded() {
        let zookie = zookie();
        note(|notes| notes.zookie = Some(zookie));
    }
}

fn is_recorded() -> bool {
    noted(|notes| notes.recording.is_some()).unwrap_or(false)
}

/// Notes a summary of the request, for the audit log. Calls `summarize` only if the call is recorded.
pub fn note_request<R: Into<RequestSummary>>(summarize: impl FnOnce() -> R) {
    if is_recorded() {
        let what = Box::new(summarize().into());
        note(|notes| notes.what = Some(what));
    }
}

/// Notes the answer. Calls `answer` only if the call is recorded.
pub fn note_answer(answer: impl FnOnce() -> AnswerSummary) {
    if is_recorded() {
        let answer = Box::new(answer());
        note(|notes| notes.answer = Some(answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_call_has_notes_of_its_own() {
        note_consistency("lost");
        assert_eq!(with_notes(None, async { 1 }).await, (1, "none"));
        let change = async |name, index: u64| {
            let call = async {
                begin_record(&Arc::default());
                note_consistency(name);
                note_view(index - 1);
                note_request(|| RequestSummary::check(index.to_string()));
                tokio::task::yield_now().await;
                note_effect(index, false);
                note_effect(index + 1, false);
                assert_eq!(noted(RequestAttributes::index), Some(Some(index + 1)), "the effect counts");
                to_record()
            };
            with_notes(None, call).await
        };
        let both = futures::join!(change("full", 1), change("exact", 5));
        for ((notes, consistency), (name, index)) in [both.0, both.1].into_iter().zip([("full", 1), ("exact", 5)]) {
            assert_eq!((consistency, notes.consistency), (name, name));
            assert_eq!(
                (notes.what, notes.read_at),
                (Some(Box::new(RequestSummary::check(index.to_string()))), Some(index - 1))
            );
            assert_eq!((notes.first_effect, notes.effect), (Some(index), Some(index + 1)));
        }
        assert_eq!(noted(RequestAttributes::index), None, "nobody reads here");
    }

    #[tokio::test]
    async fn summaries_are_not_built_for_calls_that_are_not_recorded() {
        let silent = async {
            note_request::<RequestSummary>(|| panic!("nobody records"));
            note_answer(|| panic!("nobody records"));
            to_record()
        };
        assert_eq!(with_notes(None, silent).await.0, RequestAttributes::NONE);
        note_request::<RequestSummary>(|| panic!("there is no call"));
    }

    /// If a client cancels a call, the recorder reads the notes while the call's future is dropped.
    #[tokio::test]
    async fn the_notes_are_there_until_a_call_that_was_given_up_is_gone() {
        struct Last(Arc<parking_lot::Mutex<Option<RequestAttributes>>>);
        impl Drop for Last {
            fn drop(&mut self) {
                *self.0.lock() = Some(to_record());
            }
        }
        let read = Arc::default();
        let last = Last(Arc::clone(&read));
        let mut call = Box::pin(with_notes(None, async move {
            let _last = last;
            note_effect(7, true);
            std::future::pending::<()>().await;
        }));
        assert!(futures::poll!(&mut call).is_pending());
        drop(call);
        assert_eq!(read.lock().as_ref().and_then(RequestAttributes::index), Some(7));
    }
}
