//! Relationship counters: a filter is registered once under a name, and its matches are counted on request.
//!
//! Counting reads the matches at one snapshot, in pieces, so that it delays no other request for long, and ends when
//! the caller disconnects. If time runs out, the answer is that counting is still under way.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{
    Counter, CounterName, Error, ErrorCode, IdempotencyKey, SubjectRelationFilter, TimestampMs, TupleFilter, TupleKey,
};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{ChangeCounter, CounterRefusal, ProposalResult};
use quorate_storage::store::ReadView;

use crate::backend::{Backend, Precheck, ReadContext, keyed};
use crate::request_digest::RepeatableWrite;
use crate::tuples::validation;
use crate::{Call, WriteReceipt};

/// Rows that are read at once, whether they match or not.
const PIECE_ROWS: usize = 50_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Count {
    /// Counting did not finish within the time of the request.
    StillCounting,
    /// This many relationships match.
    Counted { tuples: u64, zookie: Zookie },
}

/// Registers counters, and counts their tuples.
pub struct CounterService {
    backend: Arc<Backend>,
}

impl CounterService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }

    /// Registers a counter of what matches `filter`.
    pub fn register_counter(
        &self,
        call: Call,
        name: CounterName,
        filter: TupleFilter,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<WriteReceipt, Error>> {
        Box::pin(async move {
            validation::check_filter_shape(&filter)?;
            self.change_counter(call, name, Some(filter), key).await
        })
    }

    pub fn unregister_counter(
        &self,
        call: Call,
        name: CounterName,
        key: Option<IdempotencyKey>,
    ) -> BoxFuture<'_, Result<WriteReceipt, Error>> {
        Box::pin(async move { self.change_counter(call, name, None, key).await })
    }

    async fn change_counter(
        &self,
        call: Call,
        name: CounterName,
        filter: Option<TupleFilter>,
        key: Option<IdempotencyKey>,
    ) -> Result<WriteReceipt, Error> {
        let request = keyed(key, RepeatableWrite::Counter { name: name.as_str(), filter: filter.as_ref() });
        let precheck = match &filter {
            Some(filter) => self.validate_filter(call, filter).await?,
            None => Precheck::Valid(()),
        };
        let change = |()| {
            let name = name.clone();
            let filter = filter.clone();
            let request = request.clone();
            ChangeCounter { store: call.store, name, filter, request }
        };
        let ProposalResult { revision, repeated, outcome } =
            self.backend.propose_or_replay(call, request.as_ref(), precheck, change).await?;
        match outcome {
            Ok(()) => self.backend.receipt(call.store, revision, repeated),
            Err(CounterRefusal::Exists) => Err(counter_exists(&name, &filter.unwrap_or_default())),
            Err(CounterRefusal::Unknown) => Err(unknown_counter(&name)),
            Err(CounterRefusal::TooMany { limit }) => {
                let message = format!("the limit of {limit} counters is reached; unregister one first");
                Err(Error::new(ErrorCode::ResourceExhausted, message))
            }
        }
    }

    /// Refuses names that the latest schema does not define: they are most likely misspelt.
    async fn validate_filter(&self, call: Call, filter: &TupleFilter) -> Result<Precheck<()>, Error> {
        let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
        let filter = filter.clone();
        let validate = move || Ok(read_context.schema()?.schema().check_filter(&filter).into());
        self.backend.pool.run(call.deadline, validate).await
    }

    /// Counts the relationships that match the counter's filter, in the latest state.
    pub fn count_tuples(&self, call: Call, name: CounterName) -> BoxFuture<'_, Result<Count, Error>> {
        Box::pin(async move {
            let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let ReadContext { view, zookie, now, .. } = read_context;
            let counters = {
                let view = Arc::clone(&view);
                self.backend.pool.run(call.deadline, move || Ok(view.metadata().counters()?)).await?
            };
            let filter = filter_of(counters, &name)?;
            // Leaves time to answer that counting is still under way.
            let until = call.deadline - reserve(call.deadline);
            let mut tuples = 0;
            let mut after = None;
            loop {
                if monotonic() >= until {
                    return Ok(Count::StillCounting);
                }
                let view = Arc::clone(&view);
                let filter = filter.clone();
                let piece = self
                    .backend
                    .pool
                    .run(call.deadline, move || piece(view.as_ref(), &filter, after.as_ref(), now, PIECE_ROWS))
                    .await?;
                tuples += piece.live;
                after = piece.last;
                if after.is_none() {
                    return Ok(Count::Counted { tuples, zookie });
                }
            }
        })
    }
}

fn reserve(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(monotonic()) / 5
}

/// The count of some rows.
struct Piece {
    live: u64,
    /// The position to continue after; `None` at the end.
    last: Option<TupleKey>,
}

fn piece(
    view: &dyn ReadView,
    filter: &TupleFilter,
    after: Option<&TupleKey>,
    now: TimestampMs,
    max_rows: usize,
) -> Result<Piece, Error> {
    let mut live = 0;
    let last = view.tuples().scan_some(filter, after, max_rows, &mut |row| {
        live += u64::from(!row.tuple.qualifiers.expired(now));
        ControlFlow::Continue(())
    })?;
    Ok(Piece { live, last })
}

fn filter_of(counters: Vec<Counter>, name: &CounterName) -> Result<TupleFilter, Error> {
    let found = counters.into_iter().find(|counter| counter.name == *name);
    found.map(|counter| counter.filter).ok_or_else(|| unknown_counter(name))
}

fn unknown_counter(name: &CounterName) -> Error {
    let message = format!("counter with name `{name}` not found; register it first");
    Error::new(ErrorCode::UnknownCounter, message).with("counter_name", name)
}

fn counter_exists(name: &CounterName, filter: &TupleFilter) -> Error {
    let text = |part: Option<&dyn std::fmt::Display>| part.map(ToString::to_string).unwrap_or_default();
    let TupleFilter { resource_type, resource_id, resource_id_prefix, relation, subject, traits: _ } = filter;
    let subject = subject.as_ref();
    let subject_relation = subject.map(|subject| &subject.relation);
    let subject_relation = match subject_relation {
        Some(SubjectRelationFilter::Relation(name)) => Some(name as &dyn std::fmt::Display),
        Some(SubjectRelationFilter::Any | SubjectRelationFilter::Direct | SubjectRelationFilter::Concrete) | None => {
            None
        }
    };
    let message = format!("counter with name `{name}` already registered; unregister it first, or use another name");
    Error::new(ErrorCode::CounterExists, message)
        .with("counter_name", name)
        .with("new_filter_resource_type", text(resource_type.as_ref().map(|it| it as _)))
        .with("new_filter_resource_id", text(resource_id.as_ref().map(|it| it as _)))
        .with("new_filter_resource_id_prefix", text(resource_id_prefix.as_ref().map(|it| it as _)))
        .with("new_filter_relation", text(relation.as_ref().map(|it| it as _)))
        .with("new_filter_subject_type", text(subject.map(|it| &it.subject_type as _)))
        .with("new_filter_subject_id", text(subject.and_then(|it| it.subject_id.as_ref()).map(|it| it as _)))
        .with("new_filter_subject_relation", text(subject_relation))
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{TypeName, UpdateKind};

    use super::*;
    use crate::WriteTuples;
    use crate::testing::{SCHEMA, TestNode, call, update};

    fn name(text: &str) -> CounterName {
        CounterName::new(text).expect("valid")
    }

    fn of_type(text: &str) -> TupleFilter {
        TupleFilter { resource_type: TypeName::new(text).ok(), ..TupleFilter::default() }
    }

    #[tokio::test]
    async fn a_counter_counts_what_matches_until_it_is_unregistered() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let updates = ["document:a#viewer@user:a", "document:b#viewer@user:a", "group:g#member@user:a"];
        let updates = updates.map(|text| update(UpdateKind::Touch, text)).to_vec();
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");

        let code = |result: Result<WriteReceipt, Error>| result.expect_err("refused").code;
        let register = |counter: &str, filter| services.counters.register_counter(call(), name(counter), filter, None);
        register("documents", of_type("document")).await.expect("new");
        assert_eq!(code(register("documents", of_type("group")).await), ErrorCode::CounterExists);
        assert_eq!(code(register("others", of_type("folder")).await), ErrorCode::UnknownDefinition);
        assert_eq!(code(register("others", TupleFilter::default()).await), ErrorCode::InvalidFilter);

        let Ok(Count::Counted { tuples, zookie }) = services.counters.count_tuples(call(), name("documents")).await
        else {
            panic!("there is all the time in the world");
        };
        assert_eq!(tuples, 2);
        assert_eq!(zookie, services.schemas.read_schema(call()).await.expect("written").zookie, "the latest state");

        let gone = Call { deadline: Instant::now(), ..call() };
        let late = services.counters.count_tuples(gone, name("documents")).await;
        assert!(!matches!(late, Ok(Count::Counted { .. })), "{late:?}");

        services.counters.unregister_counter(call(), name("documents"), None).await.expect("registered");
        assert_eq!(
            code(services.counters.unregister_counter(call(), name("documents"), None).await),
            ErrorCode::UnknownCounter
        );
        let count = services.counters.count_tuples(call(), name("documents")).await;
        assert_eq!(count.expect_err("forgotten").code, ErrorCode::UnknownCounter);
    }

    #[tokio::test]
    async fn a_count_in_pieces_misses_nothing() {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let texts: Vec<_> = (0..5).map(|n| format!("document:d{n}#viewer@user:a")).collect();
        let updates = texts.iter().map(|text| update(UpdateKind::Touch, text)).collect();
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        let exactly = Requirement::AtExactSnapshot(node.applied());
        let view = services.backend.read_context(call(), exactly).await.expect("there").view;
        let mut after = None;
        let mut found = 0;
        for _ in 0..10 {
            let piece =
                piece(view.as_ref(), &of_type("document"), after.as_ref(), TimestampMs(0), 2).expect("readable");
            found += piece.live;
            after = piece.last;
            if after.is_none() {
                break;
            }
        }
        assert_eq!((found, after), (5, None));
    }
}
