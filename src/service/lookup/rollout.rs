//! Prepares a list whose results a rollout divides between two schema versions: see [`RolloutCheck`].

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_core::engine::{
    BatchContext, CancelToken, CheckContext, FoundResource, FoundSubject, LookupError, ResourceQuery, RolloutCheck,
    SubjectQuery,
};
use quorate_core::model::{Error, RelationName, Rollout, TimestampMs, TypeName};
use quorate_storage::store::TupleReader;

use super::LookupService;
use crate::Call;
use crate::backend::{ReadContext, SchemaChoice};
use crate::schema_cache::ReadySchema;

/// A rollout that divides a list, with the active and the new version.
pub(crate) type Division = (Rollout, [SchemaChoice; 2]);

/// The two versions of such a list. `Q` is its query.
pub(crate) struct DividedList<Q> {
    /// The version that the lookup must use.
    pub(crate) walked: SchemaChoice,
    checking: Arc<ReadySchema>,
    check: RolloutCheck<Q>,
}

impl<Q> DividedList<Q> {
    /// Fails if the permission depends on a silent source in either version.
    fn new(
        read_context: &ReadContext,
        versions: [SchemaChoice; 2],
        check: RolloutCheck<Q>,
        (object_type, permission): (&TypeName, &RelationName),
    ) -> Result<Arc<Self>, Error> {
        for version in versions {
            read_context.silent.refuse(read_context.ready(version)?.schema(), object_type, permission)?;
        }
        let (walked, checking) = check.walked_and_checking(versions);
        Ok(Arc::new(Self { walked, checking: read_context.ready(checking)?, check }))
    }
}

impl DividedList<ResourceQuery> {
    /// What remains of a batch.
    pub(crate) fn apply(
        &self,
        tuples: &dyn TupleReader,
        batch_context: &BatchContext,
        found: Vec<FoundResource>,
    ) -> Result<Vec<FoundResource>, LookupError> {
        self.check.apply(&self.checking.plan, tuples, batch_context, found)
    }
}

impl DividedList<SubjectQuery> {
    /// What remains of a batch.
    pub(crate) fn apply(
        &self,
        tuples: &dyn TupleReader,
        batch_context: &BatchContext,
        found: Vec<FoundSubject>,
        collects_exceptions: bool,
    ) -> Result<Vec<FoundSubject>, LookupError> {
        self.check.apply(&self.checking.plan, tuples, batch_context, found, collects_exceptions)
    }
}

impl LookupService {
    pub(crate) fn divide_resources(
        &self,
        call: Call,
        read_context: &ReadContext,
        (rollout, versions): Division,
        (query, check_context): (ResourceQuery, CheckContext),
    ) -> BoxFuture<'_, Result<Arc<DividedList<ResourceQuery>>, Error>> {
        let read_context = read_context.clone();
        Box::pin(self.backend.pool.run(call.deadline, move || {
            let check = RolloutCheck::of_resources(rollout, query.clone(), check_context);
            DividedList::new(&read_context, versions, check, (&query.resource_type, &query.permission))
        }))
    }

    /// `walked_at` is as in [`RolloutCheck::of_subjects`].
    pub(crate) fn divide_subjects(
        &self,
        call: Call,
        read_context: &ReadContext,
        (rollout, versions): Division,
        (query, check_context): (SubjectQuery, CheckContext),
        walked_at: Option<TimestampMs>,
    ) -> BoxFuture<'_, Result<Arc<DividedList<SubjectQuery>>, Error>> {
        let read_context = read_context.clone();
        Box::pin(self.backend.pool.evaluate(call.deadline, move |cancel_token: &CancelToken| {
            let (active, new) = (read_context.ready(versions[0])?, read_context.ready(versions[1])?);
            let tuples = read_context.view.tuples();
            let check = RolloutCheck::of_subjects(
                rollout,
                query.clone(),
                check_context,
                ([&*active.plan, &*new.plan], &*tuples),
                walked_at,
                cancel_token,
            )?;
            DividedList::new(&read_context, versions, check, (&query.resource.object_type, &query.permission))
        }))
    }
}

#[cfg(test)]
mod tests;
