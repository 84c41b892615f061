//! Turns a permission of one subject into a *filter*: a condition with which an application selects the permitted
//! objects in its own database. This is not the relationship filter of reads and deletions.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use quorate_consistency::{AnswerTypes, RaisedFloor, Zookie};
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::{self, CancelToken, FilterQuery, RowFilter};
use quorate_core::model::{Error, ErrorCode, KeyBinding, ObjectRef, RolloutBy, TypeName};

use super::LookupService;
use crate::Call;
use crate::backend::{QueryState, ReadContext, ReadPath, SchemaChoice};

/// Attempts to find a state that meets the floors of all types that its schema has the filter list.
const ATTEMPTS: usize = 4;

/// The answer to a request for a filter.
#[derive(Debug)]
pub struct FilterAnswer<T> {
    /// The filter, as the caller has written it down.
    pub filter: T,
    /// The state that it is about.
    pub zookie: Zookie,
    /// The floor that made the request stricter.
    pub raised: Option<RaisedFloor>,
}

impl LookupService {
    /// Makes a filter, and has `write` write it down, which is too much work for a network thread. The key and the floors count
    /// for every type whose objects the filter can list.
    pub fn filter<'a, T: Send + 'static>(
        &'a self,
        call: Call,
        state: QueryState<'a>,
        (mut query, context): (FilterQuery, CaveatContext),
        binding: &'a KeyBinding,
        write: impl FnOnce(RowFilter) -> T + Send + 'static,
    ) -> BoxFuture<'a, Result<FilterAnswer<T>, Error>> {
        query.hides_subject = !binding.covers(query.resources.subject.object.object_type.as_str());
        Box::pin(async move {
            query.refuse_contextual_columns(state.contextual)?;
            let read_context = self.read_context_of_filter(call, state, &query, binding).await?;
            let (zookie, raised) = (read_context.zookie, read_context.raised.clone());
            let evaluate =
                move |cancel_token: &CancelToken| Ok(write(evaluate(&read_context, &query, context, cancel_token)?));
            Ok(FilterAnswer { filter: self.backend.pool.evaluate(call.deadline, evaluate).await?, zookie, raised })
        })
    }

    /// Only the schema says which types a filter lists, and only a state has a schema. So if one of them turns out to have a
    /// floor, the state is taken again.
    fn read_context_of_filter<'a>(
        &'a self,
        call: Call,
        state: QueryState<'a>,
        query: &'a FilterQuery,
        binding: &'a KeyBinding,
    ) -> BoxFuture<'a, Result<ReadContext, Error>> {
        Box::pin(async move {
            binding.require(&query.resources.resource_type)?;
            let mut types = BTreeSet::from([query.resources.resource_type.clone()]);
            for _ in 0..ATTEMPTS {
                let scope = AnswerTypes::Types(types.iter().collect());
                let read_context = self.backend.context_for_permissions(call, state, scope, ReadPath::Local).await?;
                let (context, query) = (read_context.clone(), query.clone());
                let listed = self.backend.pool.run(call.deadline, move || listed_types(&context, &query)).await?;
                binding.require_all(&listed)?;
                if self.backend.views()?.floors(call.store).strictest(listed.difference(&types)).is_none() {
                    return Ok(read_context);
                }
                types.extend(listed);
            }
            Err(Error::new(ErrorCode::Unavailable, "the schema kept changing while this request waited; try again"))
        })
    }
}

/// The versions of the schema that evaluate the checks of `subject`. A rollout by resource divides the rows by a hash, which no
/// condition can do, so there are two.
fn versions(read_context: &ReadContext, subject: &ObjectRef) -> (SchemaChoice, Option<SchemaChoice>) {
    match read_context.division(RolloutBy::Resource) {
        Some((_, [active, new])) => (active, Some(new)),
        None => (read_context.version_of_list(subject), None),
    }
}

fn listed_types(read_context: &ReadContext, query: &FilterQuery) -> Result<BTreeSet<TypeName>, Error> {
    let (version, other) = versions(read_context, &query.resources.subject.object);
    let mut types = BTreeSet::new();
    for version in [version].into_iter().chain(other) {
        types.extend(engine::listed_types(&read_context.ready(version)?.plan, query));
    }
    Ok(types)
}

/// With two versions, a row must pass both.
fn evaluate(
    read_context: &ReadContext,
    query: &FilterQuery,
    context: CaveatContext,
    cancel_token: &CancelToken,
) -> Result<RowFilter, Error> {
    let check_context = read_context.check_context(context);
    let tuples = read_context.view.tuples();
    let under = |version| -> Result<RowFilter, Error> {
        let ready = read_context.ready(version)?;
        read_context.silent.refuse(ready.schema(), &query.resources.resource_type, &query.resources.permission)?;
        Ok(engine::filter(&ready.plan, &*tuples, query, &check_context, cancel_token)?)
    };
    match versions(read_context, &query.resources.subject.object) {
        (version, None) => under(version),
        (version, Some(other)) => Ok(under(version)?.and(under(other)?)?),
    }
}
