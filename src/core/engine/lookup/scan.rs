//! Resumable scans of tuples for lookups, which read a bounded number of rows at a time. Also `CertainUntil`: the time
//! until which a candidate of a lookup needs no check.

use std::ops::ControlFlow;

use super::LookupError;
use super::budget::{BRIEF_READS, LookupMeter};
use crate::engine::plan::{MemberId, Plan};
use crate::model::{
    ObjectId, ObjectRef, Qualifiers, SubjectFilter, SubjectRef, SubjectRelationFilter, TimestampMs, TupleFilter,
    TupleKey, TypeName,
};
use crate::store::{TupleReader, TupleRow};

const ROWS_PER_READ: u64 = 1_000;
/// After a smaller piece, the next one has this many times as many rows.
const PIECE_GROWTH: u64 = 4;

#[derive(Debug)]
pub(super) struct Scan {
    relation: MemberId,
    filter: TupleFilter,
    after: Option<TupleKey>,
    rows_per_read: u64,
}

impl Scan {
    /// The resources of `relation` that name `subject`.
    pub(super) fn naming(plan: &Plan, relation: MemberId, subject: &SubjectRef) -> Self {
        Self::new(plan, relation, None, Some(SubjectFilter::exactly(subject)))
    }

    /// The subjects of `relation` on one object; only those of a type, where one is given.
    pub(super) fn held(plan: &Plan, relation: MemberId, object: &ObjectId, subject_type: Option<&TypeName>) -> Self {
        let subject = subject_type.map(|name| SubjectFilter {
            subject_type: name.clone(),
            subject_id: None,
            relation: SubjectRelationFilter::Any,
        });
        Self::new(plan, relation, Some(object.clone()), subject)
    }

    /// All tuples of `relation`. No graph has them in one place, so they are read from the store.
    pub(super) fn whole(plan: &Plan, relation: MemberId) -> Self {
        Self::new(plan, relation, None, None)
    }

    /// All tuples whose resource has the type of `member`, in the order of their resources. They are read from the store, too.
    pub(super) fn of_type(plan: &Plan, member: MemberId) -> Self {
        let mut scan = Self::whole(plan, member);
        scan.filter.relation = None;
        scan
    }

    fn new(plan: &Plan, relation: MemberId, object: Option<ObjectId>, subject: Option<SubjectFilter>) -> Self {
        let member = plan.member(relation);
        let filter = TupleFilter {
            resource_type: Some(member.object_type.clone()),
            resource_id: object,
            resource_id_prefix: None,
            relation: Some(member.name.clone()),
            subject,
            traits: None,
        };
        Self { relation, filter, after: None, rows_per_read: ROWS_PER_READ }
    }

    /// The same scan with a smaller first piece, for a reader that may need no more than `most` rows.
    pub(super) fn for_at_most(self, most: usize) -> Self {
        Self { rows_per_read: (most as u64).saturating_add(2).min(ROWS_PER_READ), ..self }
    }

    /// The relation whose tuples are read.
    pub(super) fn relation(&self) -> MemberId {
        self.relation
    }

    pub(super) fn filter(&self) -> &TupleFilter {
        &self.filter
    }

    /// Reads the next piece. True where there may be more. Deleted rows count too: there can be a million of them.
    pub(super) fn piece(
        &mut self,
        view: &dyn TupleReader,
        spent: &mut LookupMeter,
        visit: &mut dyn FnMut(&TupleRow) -> Result<(), LookupError>,
    ) -> Result<bool, LookupError> {
        let limit = if spent.is_brief() { self.rows_per_read.min(BRIEF_READS) } else { self.rows_per_read };
        self.rows_per_read = (self.rows_per_read * PIECE_GROWTH).min(ROWS_PER_READ);
        let mut rows = 0_u64;
        let mut failed = Ok(());
        let last = view.scan_lent(&self.filter, self.after.as_ref(), limit as usize, &mut |row| {
            rows += 1;
            failed = visit(row);
            if failed.is_err() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        failed?;
        // A scan costs a look-up even where it finds nothing.
        spent.read(rows.max(1))?;
        let more = last.is_some();
        self.after = last;
        Ok(more)
    }
}

/// Until when it is certain that a subject has what a walk has found. After that, a check must decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CertainUntil(TimestampMs);

impl CertainUntil {
    pub(super) const NEVER: Self = Self(TimestampMs(0));
    pub(super) const ALWAYS: Self = Self(TimestampMs(u64::MAX));

    /// The certainty that remains after following a tuple with these qualifiers; `None` if the tuple had expired at
    /// `walked_at`, and so is ignored.
    pub(super) fn beyond(self, qualifiers: &Qualifiers, walked_at: TimestampMs) -> Option<Self> {
        match (&qualifiers.caveat, qualifiers.expires_at) {
            _ if qualifiers.expired(walked_at) => None,
            (Some(_), _) => Some(Self::NEVER),
            (None, Some(expires_at)) => Some(self.min(Self(expires_at))),
            (None, None) => Some(self),
        }
    }

    /// Whether what the walk found is still certain at `now`.
    pub(super) fn at(self, now: TimestampMs) -> bool {
        self.0 > now
    }
}

/// The object of a member's type with this id.
pub(super) fn object_of(plan: &Plan, member: MemberId, id: &ObjectId) -> ObjectRef {
    ObjectRef { object_type: plan.member(member).object_type.clone(), object_id: id.clone() }
}
