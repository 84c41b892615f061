//! Finds the matches of wide filters in deletions and preconditions before the change goes to Raft (a *prescan*).
//!
//! A *wide* filter, such as one that fixes neither a resource nor a subject, may have to read everything that is
//! stored. In the state machine, that would block all other writes. Matches that are found quickly are left to the
//! state machine, which finds them as quickly.
//!
//! The state machine checks only a limited number of writes after the prescan, so a finished scan is moved to the
//! newest revision before which no write matched its filters.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use quorate_consistency::{ChangeSource, Requirement};
use quorate_core::model::{
    Effect, Error, ErrorCode, FilterIndex, Precondition, Revision, StoreId, TimestampMs, TupleFilter, TupleKey,
    UpdateKind,
};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{DeleteTuples, FilterMatches, PrescanResult};
use quorate_storage::store::ReadView;

use super::{TupleService, validation};
use crate::Call;

/// Tuples that are named for one precondition. One is enough, but some may be deleted before the change is applied.
const WITNESSES: usize = 8;
/// If their names are long, fewer are enough: about this many bytes. Those for the maximum number of preconditions must
/// fit into an entry of the log, beside the rest of the request.
const WITNESS_BYTES: usize = 2 << 10;
/// Stored rows between two checks of the time.
const PAGE_ROWS: usize = 10_000;
/// Rows that apply may read for each tuple that a deletion removes.
const ROWS_FOR_EACH: usize = 16;
/// Limit for the names of the tuples that a deletion removes, in bytes: they must fit into an entry of the log. If
/// there are more, apply searches for them.
const NAMES_BYTES: usize = 12 << 20;

#[derive(Debug, Clone)]
pub(super) struct FilterDeletion {
    pub(super) filter: TupleFilter,
    pub(super) after: Option<TupleKey>,
    pub(super) limit: usize,
    /// Whether it ends at its limit, instead of being refused.
    pub(super) may_stop: bool,
}

/// Whether the resource and the subject are fixed.
fn fixes(filter: &TupleFilter) -> (bool, bool) {
    (filter.resource_id.is_some(), filter.subject.as_ref().is_some_and(|subject| subject.subject_id.is_some()))
}

fn is_wide(filter: &TupleFilter) -> bool {
    fixes(filter) == (false, false)
}

impl FilterDeletion {
    /// Even of one resource or subject, many tuples may have been deleted before. Without a cursor that says how far
    /// that went, they must be skipped.
    fn is_wide(&self) -> bool {
        fixes(&self.filter) != (true, true)
    }
}

impl TupleService {
    /// Searches for the matches of a change's wide filters, in a state as fresh as `requirement`; `None` if apply
    /// should search for all of them. Refuses a deletion of more than allowed, unless a precondition may refuse it
    /// first.
    pub(super) async fn prescan(
        &self,
        call: Call,
        requirement: Requirement,
        preconditions: &[Precondition],
        removal: Option<FilterDeletion>,
    ) -> Result<Option<PrescanResult>, Error> {
        let removal = removal.filter(FilterDeletion::is_wide);
        let none_is_wide = removal.is_none() && !preconditions.iter().any(|condition| is_wide(&condition.filter));
        if none_is_wide {
            return Ok(None);
        }
        let view = self.backend.read_context(call, requirement).await?.view;
        // What has expired by this time has also expired for apply.
        let now = self.backend.views()?.log_time();
        let near_rows = self.near_rows;
        let until = call.deadline;
        let preconditions: Arc<[Precondition]> = preconditions.into();
        let changes = self.backend.changes()?;
        let prescan = move || {
            let search = Search { view: view.as_ref(), now, near_rows, until };
            let condition = |condition: &Precondition| {
                if is_wide(&condition.filter) { search.condition(&condition.filter) } else { Ok(None) }
            };
            let conditions = preconditions.iter().map(condition).collect::<Result<Vec<_>, _>>()?;
            let removed = match removal.as_ref().map_or(Ok(None), |removal| search.removal(removal)) {
                Err(error) if error.code == ErrorCode::TooManyDeletes && !preconditions.is_empty() => None,
                removed => removed?,
            };
            let scanned = preconditions.iter().zip(&conditions).filter(|(_, found)| found.is_some());
            let taken = removal.iter().filter(|_| removed.is_some()).map(|removal| &removal.filter);
            let filters: Vec<&TupleFilter> = scanned.map(|(condition, _)| &condition.filter).chain(taken).collect();
            if filters.is_empty() {
                return Ok(None);
            }
            let filters = FilterIndex::new(filters.into_iter().enumerate());
            let at = advance_scan(&*changes, call.store, view.revision(), &filters, until);
            Ok(Some(PrescanResult { at, conditions, removed }))
        };
        self.backend.pool.run(call.deadline, prescan).await
    }
}

struct Search<'a> {
    view: &'a dyn ReadView,
    now: TimestampMs,
    /// Stored rows that apply may read for one filter.
    near_rows: usize,
    until: Instant,
}

/// How a page of a walk ended.
enum End {
    /// The visitor had enough.
    Enough,
    /// All rows of the page were read, and there are more.
    More,
    /// There are no more.
    All,
}

impl Search<'_> {
    /// Visits the matches of `filter` in the next `rows` stored rows after `position`, and says whether they have expired.
    fn page(
        &self,
        filter: &TupleFilter,
        position: &mut Option<TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleKey, bool) -> ControlFlow<()>,
    ) -> Result<End, Error> {
        if monotonic() >= self.until {
            const MESSAGE: &str = "nothing was written: the deadline passed during the search for relationships that \
                                   match a filter; use a longer deadline, or a filter with a resource or a subject";
            return Err(Error::new(ErrorCode::DeadlineExceeded, MESSAGE).with_effect(Effect::None));
        }
        let mut has_enough = false;
        *position = self.view.tuples().scan_some(filter, position.as_ref(), rows, &mut |row| {
            let flow = visit(row.tuple.key, row.tuple.qualifiers.expired(self.now));
            has_enough = flow.is_break();
            flow
        })?;
        Ok(match position {
            _ if has_enough => End::Enough,
            Some(_) => End::More,
            None => End::All,
        })
    }

    /// The matches of a precondition; `None` if apply finds them quickly.
    fn condition(&self, filter: &TupleFilter) -> Result<Option<FilterMatches>, Error> {
        let mut keys = Vec::new();
        let mut bytes = 0;
        let mut position = None;
        let mut is_near = true;
        loop {
            let rows = if is_near { self.near_rows } else { PAGE_ROWS };
            let end = self.page(filter, &mut position, rows, &mut |key, has_expired| {
                if !has_expired {
                    bytes += bytes_of(&key);
                    keys.push(key);
                }
                let has_enough = keys.len() == WITNESSES || bytes >= WITNESS_BYTES;
                if has_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            match end {
                End::More if keys.is_empty() => is_near = false,
                End::Enough | End::More | End::All if is_near => return Ok(None),
                End::Enough | End::More => return Ok(Some(FilterMatches { keys, all: false })),
                End::All => return Ok(Some(FilterMatches { keys, all: true })),
            }
        }
    }

    /// The tuples that a deletion removes; `None` if apply finds them quickly, or reads little else. A deletion that is
    /// refused for its size need not delay apply.
    fn removal(
        &self,
        FilterDeletion { filter, after, limit, may_stop }: &FilterDeletion,
    ) -> Result<Option<FilterMatches>, Error> {
        let mut keys = Vec::new();
        let mut living = 0;
        let mut expired = 0;
        let mut bytes = 0;
        let mut position = after.clone();
        let mut rows = self.near_rows;
        let has_match = Cell::new(false);
        let mut collect = |key: TupleKey, has_expired: bool| {
            has_match.set(true);
            let (count, max_count) = if has_expired {
                (&mut expired, DeleteTuples::MAX_EXPIRED_PER_DELETION)
            } else {
                (&mut living, limit + usize::from(!may_stop))
            };
            if *count < max_count {
                *count += 1;
                bytes += bytes_of(&key);
                keys.push(key);
            }
            let is_full = living > *limit
                || (*may_stop && (living == *limit || expired == DeleteTuples::MAX_EXPIRED_PER_DELETION));
            if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let mut end = self.page(filter, &mut position, rows, &mut collect)?;
        if !matches!(end, End::More) {
            return Ok(None);
        }
        // A first page without a match may have skipped any number of rows, all of which apply would read.
        let are_rows_known = has_match.get();
        while matches!(end, End::More) {
            rows += PAGE_ROWS;
            end = self.page(filter, &mut position, PAGE_ROWS, &mut collect)?;
        }
        if !may_stop && living > *limit {
            return Err(validation::too_many_deletes(*limit as u64, filter));
        }
        if (are_rows_known && keys.len() * ROWS_FOR_EACH >= rows) || bytes > NAMES_BYTES {
            return Ok(None);
        }
        Ok(Some(FilterMatches { keys, all: matches!(end, End::All) }))
    }
}

/// The approximate size of a name in the log.
fn bytes_of(TupleKey { resource, relation, subject }: &TupleKey) -> usize {
    const LENGTHS: usize = 6 * 8 + 1;
    let of_subject = subject.relation.as_ref().map_or(0, |relation| relation.as_str().len());
    let objects =
        [resource, &subject.object].map(|object| object.object_type.as_str().len() + object.object_id.as_str().len());
    LENGTHS + objects.iter().sum::<usize>() + relation.as_str().len() + of_subject
}

/// Transactions that are read at once. Each may be large.
const TRANSACTIONS_AT_ONCE: usize = 64;

/// The newest state, from `at` on, before which nothing that matches one of `filters` was written to `store`.
pub(crate) fn advance_scan(
    changes: &dyn ChangeSource,
    store: StoreId,
    mut at: Revision,
    filters: &FilterIndex<'_>,
    until: Instant,
) -> Revision {
    while monotonic() < until {
        let newest = changes.state().applied();
        // Unreadable changes are left to apply, which reports that the search is too old.
        let Ok(read) = changes.changes(store, at, TRANSACTIONS_AT_ONCE) else { return at };
        for (revision, record) in &read.records {
            let mut put = record.updates.iter().filter(|update| update.kind != UpdateKind::Delete);
            if put.any(|update| filters.first_match(&update.tuple.key, &update.tuple.qualifiers).is_some()) {
                return at;
            }
            at = *revision;
        }
        at = at.max(read.through);
        if read.records.is_empty() || at >= newest {
            return at;
        }
    }
    at
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{
        IdempotencyKey, PreconditionKind, RelationName, Revision, StoreId, TupleFilter, TypeName, UpdateKind,
    };
    use quorate_state_machine::CommandBody;

    use super::*;
    use crate::testing::{SCHEMA, TestNode, call, limits, update};
    use crate::{DeleteTuples, Services, WriteTuples};

    fn owners() -> TupleFilter {
        let resource_type = TypeName::new("document").ok();
        let relation = RelationName::new("owner").ok();
        TupleFilter { resource_type, relation, ..TupleFilter::default() }
    }

    fn write(kind: UpdateKind, texts: &[&str]) -> WriteTuples {
        WriteTuples { updates: texts.iter().map(|text| update(kind, text)).collect(), ..WriteTuples::default() }
    }

    /// The write of another client, which is applied between the search and the change.
    fn meanwhile(schema_revision: Revision, kind: UpdateKind, texts: &[&str]) -> CommandBody {
        CommandBody::WriteTuples(quorate_state_machine::WriteTuples {
            store: StoreId::DEFAULT,
            schema_revision,
            preconditions: Vec::new(),
            updates: write(kind, texts).updates,
            metadata_json: String::new(),
            request: None,
        })
    }

    #[tokio::test]
    async fn a_prescan_keeps_fewer_witnesses_if_their_names_are_long() {
        let (_, services) = TestNode::start_with(Services::new(limits()).with_near_rows(1));
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let long = "d".repeat(1000);
        let mut names = vec!["document:a#viewer@user:u".to_owned(), "document:b#viewer@user:u".to_owned()];
        names.extend((0..WITNESSES).map(|number| format!("document:{long}{number}#owner@user:u")));
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        services.tuples.write_tuples(call(), write(UpdateKind::Touch, &names)).await.expect("valid");
        let condition = Precondition { kind: PreconditionKind::MustMatch, filter: owners() };
        let found =
            services.tuples.prescan(call(), Requirement::FullyConsistent, &[condition], None).await.expect("readable");
        let found = found.expect("apply would have to pass two rows").conditions.remove(0).expect("it is wide");
        assert_eq!((found.keys.len(), found.all), (2, false));
    }

    #[tokio::test]
    async fn a_deletion_of_too_many_tuples_is_refused_before_it_is_proposed() {
        use UpdateKind::{Delete, Touch};
        let (node, services) = TestNode::start_with(Services::new(limits()).with_near_rows(1));
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let owned = ["document:a#owner@user:u", "document:b#owner@user:u", "document:c#owner@user:u"];
        services.tuples.write_tuples(call(), write(Touch, &owned)).await.expect("valid");
        let delete = |key: Option<&str>| DeleteTuples {
            filter: owners(),
            preconditions: Vec::new(),
            limit: 2,
            allow_partial: false,
            cursor: None,
            metadata_json: String::new(),
            key: key.map(|key| IdempotencyKey::new(key).expect("valid")),
        };
        let before = node.applied();
        let error = services.tuples.delete_tuples(call(), delete(None)).await.expect_err("there are three");
        assert_eq!((error.code, node.applied()), (ErrorCode::TooManyDeletes, before));
        services.tuples.write_tuples(call(), write(Delete, &owned[..1])).await.expect("valid");
        let deleted = services.tuples.delete_tuples(call(), delete(Some("k"))).await.expect("there are two");
        assert_eq!(deleted.count, 2);
        services.tuples.write_tuples(call(), write(Touch, &owned)).await.expect("valid");
        let again = services.tuples.delete_tuples(call(), delete(Some("k"))).await.expect("it took effect before");
        assert!(again.replayed && again.zookie == deleted.zookie);

        let condition = Precondition { kind: PreconditionKind::MustNotMatch, filter: owners() };
        let guarded = DeleteTuples { preconditions: vec![condition], ..delete(None) };
        let error = services.tuples.delete_tuples(call(), guarded).await.expect_err("there are three");
        assert_eq!(error.code, ErrorCode::PreconditionFailed, "that is verified first");
    }

    #[tokio::test]
    async fn writes_after_the_prescan_count() {
        use PreconditionKind::{MustMatch, MustNotMatch};
        use UpdateKind::{Delete, Touch};
        let (node, services) = TestNode::start_with(Services::new(limits()).with_near_rows(1));
        let schema = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid").zookie.revision;
        let viewers = ["document:a#viewer@user:u", "document:b#viewer@user:u", "document:c#viewer@user:u"];
        services.tuples.write_tuples(call(), write(Touch, &viewers)).await.expect("valid");
        let condition = |kind| Precondition { kind, filter: owners() };
        let found = services.tuples.prescan(call(), Requirement::FullyConsistent, &[condition(MustMatch)], None).await;
        let found = found.expect("readable").expect("apply would have to pass three rows");
        assert_eq!(found.conditions, [Some(FilterMatches { keys: Vec::new(), all: true })]);

        let write_if = async |kind| {
            let preconditions = vec![condition(kind)];
            let guarded = WriteTuples { preconditions, ..write(Touch, &["document:d#viewer@user:u"]) };
            services.tuples.write_tuples(call(), guarded).await.map(|_| ()).map_err(|error| error.code)
        };
        assert_eq!(write_if(MustNotMatch).await, Ok(()));
        let names: Vec<String> = (0..=WITNESSES).map(|number| format!("document:e{number}#owner@user:u")).collect();
        let owned: Vec<&str> = names.iter().map(String::as_str).collect();
        node.others.lock().push_back(meanwhile(schema, Touch, &owned));
        assert_eq!(write_if(MustNotMatch).await, Err(ErrorCode::PreconditionFailed));
        // All matches that were found are deleted, but there is another one: so the search is repeated.
        node.others.lock().push_back(meanwhile(schema, Delete, &owned[..WITNESSES]));
        assert_eq!(write_if(MustMatch).await, Ok(()));
        node.others.lock().push_back(meanwhile(schema, Delete, &owned[WITNESSES..]));
        assert_eq!(write_if(MustMatch).await, Err(ErrorCode::PreconditionFailed));

        services.tuples.write_tuples(call(), write(Touch, &["document:f#owner@user:u"])).await.expect("valid");
        node.others.lock().push_back(meanwhile(schema, Touch, &["document:a#owner@user:u"]));
        let delete = DeleteTuples {
            filter: owners(),
            preconditions: Vec::new(),
            limit: 0,
            allow_partial: false,
            cursor: None,
            metadata_json: String::new(),
            key: None,
        };
        let deleted = services.tuples.delete_tuples(call(), delete).await.expect("valid");
        assert_eq!((deleted.count, deleted.partial), (2, false));
    }

    #[tokio::test]
    async fn a_prescan_advances_until_a_write_matches_its_filter() {
        let (node, services) = TestNode::start();
        let begun = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid").zookie.revision;
        let touch = async |text: &str| {
            let updates = vec![update(UpdateKind::Touch, text)];
            let written = services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await;
            written.expect("valid").zookie.revision
        };
        let filter = TupleFilter {
            resource_type: TypeName::new("document").ok(),
            relation: RelationName::new("owner").ok(),
            ..TupleFilter::default()
        };
        let filters = FilterIndex::new([(0, &filter)]);
        let moved = |until| advance_scan(&*node, call().store, begun, &filters, until);
        let mut last = begun;
        for number in 0..=TRANSACTIONS_AT_ONCE {
            last = touch(&format!("document:d{number}#viewer@user:u")).await;
        }
        assert_eq!(moved(call().deadline), last);
        assert_eq!(moved(Instant::now()), begun, "there is no time left");
        touch("document:a#owner@user:u").await;
        touch("document:b#viewer@user:u").await;
        assert_eq!(moved(call().deadline), last);
    }
}
