//! Completes the read context (snapshot, time and schema) of a check, lookup or expansion.
//!
//! Beyond the snapshot, the context includes suspensions (blocks that deny a subject everything) made after that
//! snapshot, the connectors' sources that are *silent* (not known to be current for too long), and the contextual
//! relationships that the client sends for this query alone.

use std::sync::Arc;

use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, RelationName, Revision, Tuple, TupleKey, TypeName};
use quorate_core::schema::{Schema, SilentSources};
use quorate_runtime::request_attributes::with_decisions;
use quorate_state_machine::FeatureLevel;
use quorate_storage::store::Overlay;

use super::{Backend, ReadContext, SchemaChoice};
use crate::{Call, Consistency};

/// The most contextual relationships that are validated on the network thread.
const INLINE_TUPLES: usize = 100;

/// The state that a query about permissions is asked in.
#[derive(Debug, Clone, Copy)]
pub struct QueryState<'a> {
    pub consistency: &'a Consistency,
    /// Relationships that count beside the stored ones. They must be valid as if they were written.
    pub contextual: &'a [Tuple],
}

impl<'a> From<&'a Consistency> for QueryState<'a> {
    fn from(consistency: &'a Consistency) -> Self {
        Self { consistency, contextual: &[] }
    }
}

impl Backend {
    /// Adds later suspensions to a query at an exact revision, so that naming an old revision gets around none. This node
    /// knows only the suspensions that it has applied, so it must first meet the limit on staleness. A call that is declared
    /// to be about the past grants no access, and is exempt.
    pub(crate) async fn with_later_suspensions(
        &self,
        call: Call,
        mut read_context: ReadContext,
    ) -> Result<ReadContext, Error> {
        let views = self.views()?;
        let at = read_context.view.revision();
        if !read_context.is_exact || views.level() < FeatureLevel::SUSPENSIONS {
            return Ok(read_context);
        }
        let is_of_present = !call.past.is_declared;
        if is_of_present {
            views.view(call.store, Requirement::MinimizeLatency, call.deadline).await?;
            self.require_store(call)?;
        }
        let history = views.suspensions();
        if at < history.complete_from {
            let message = format!("it is no longer known who was suspended at revision {at}; ask about a newer state");
            return Err(Error::new(ErrorCode::RevisionExpired, message));
        }
        read_context.suspended = history.subjects(call.store, at, is_of_present);
        // The client has chosen this revision, however old. So count the sources that are silent now, not those that have caught up.
        let after_all_writes = Revision::new(u64::MAX);
        read_context.silent = self.with_gates(self.silent_sources(call, after_all_writes)?, call.store, at)?;
        Ok(read_context)
    }

    /// The sources that are silent now, for an answer from the state at `revision`. None for a call that is declared to be
    /// about the past. While a jump of the clock is distrusted, the later time counts.
    pub(super) fn silent_sources(&self, call: Call, revision: Revision) -> Result<SilentSources, Error> {
        let views = self.views()?;
        Ok(match views.silence_limits(call.store) {
            Some(limits) if !call.past.is_declared => {
                SilentSources::among(&limits, revision, views.time_bounds().latest)
            }
            Some(_) | None => SilentSources::default(),
        })
    }

    /// Refuses a list that depends on a silent source, for callers that have no schema at hand.
    pub(crate) async fn refuse_silent(
        &self,
        call: Call,
        read_context: &ReadContext,
        version: SchemaChoice,
        object_type: &TypeName,
        permission: &RelationName,
    ) -> Result<(), Error> {
        if read_context.silent.is_empty() {
            return Ok(());
        }
        let (context, object_type, permission) = (read_context.clone(), object_type.clone(), permission.clone());
        let refuse = move || context.silent.refuse(context.ready(version)?.schema(), &object_type, &permission);
        self.pool.run(call.deadline, refuse).await
    }

    /// Adds the relationships that come with a query.
    pub(crate) async fn with_contextual(
        &self,
        call: Call,
        mut read_context: ReadContext,
        contextual: &[Tuple],
    ) -> Result<ReadContext, Error> {
        if contextual.is_empty() {
            return Ok(read_context);
        }
        // Comparing the names of a few tuples takes less time than handing them to the pool. Refusals are left to the pool.
        let is_valid = contextual.len() <= INLINE_TUPLES
            && contextual.iter().all(|tuple| tuple.qualifiers.caveat.is_none())
            && read_context
                .cached_schema(SchemaChoice::Active)
                .is_some_and(|ready| check_contextual(ready.schema(), contextual).is_ok());
        if !is_valid {
            let (base, tuples) = (read_context.clone(), contextual.to_vec());
            let validate = move || check_contextual(base.active_schema()?.schema(), &tuples);
            // Boxed, or this rare future would enlarge the future of every check.
            Box::pin(self.pool.run(call.deadline, validate)).await?;
        }
        with_decisions(|decisions| decisions.bring(contextual));
        read_context.view = Arc::new(Overlay::new(read_context.view, contextual.iter().cloned()));
        Ok(read_context)
    }
}

fn check_contextual(schema: &Schema, tuples: &[Tuple]) -> Result<(), Error> {
    tuples.iter().try_for_each(|tuple| {
        schema.check_tuple(tuple)?;
        refuse_value(schema, &tuple.key)
    })
}

/// Refuses a value among the relationships that come with a query: no request overrules what is stored.
fn refuse_value(schema: &Schema, key: &TupleKey) -> Result<(), Error> {
    if schema.attribute(key.resource.object_type.as_str(), key.relation.as_str()).is_none() {
        return Ok(());
    }
    let message = format!(
        "`{key}` is the value of an attribute, which cannot come with a query; store it, or let the permission read \
         `context.{}`",
        key.relation
    );
    Err(Error::new(ErrorCode::InvalidArgument, message).with("relationship", key))
}

#[cfg(test)]
mod tests {
    use quorate_core::caveat::CaveatContext;
    use quorate_core::model::{Decision, UpdateKind};

    use super::*;
    use crate::testing::{SCHEMA, TestNode, call, key, update};
    use crate::{CheckItem, Explain, LookupResources, ResourceQuery, Services, WriteTuples};

    fn tuples(texts: &[&str]) -> Vec<Tuple> {
        texts.iter().map(|text| Tuple::unqualified(key(text))).collect()
    }

    async fn found(services: &Services, with: &[&str], cursor: Option<String>) -> Result<Vec<(String, String)>, Error> {
        let view = key("document:any#view@user:ada");
        let lookup = LookupResources {
            consistency: Consistency::FullyConsistent,
            query: ResourceQuery {
                resource_type: TypeName::new("document").expect("valid"),
                permission: view.relation,
                subject: view.subject,
            },
            context: CaveatContext::new(),
            limit: 1,
            cursor,
            contextual: tuples(with),
        };
        let mut stream = services.lookups.lookup_resources(call(), lookup).await?.batches;
        let mut found = Vec::new();
        while let Some(batch) = stream.recv().await {
            found.extend(batch?.into_iter().map(|one| (one.id.to_string(), one.cursor)));
        }
        Ok(found)
    }

    #[tokio::test]
    async fn contextual_relationships_count_for_their_query_only() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let updates = vec![update(UpdateKind::Touch, "document:plan#viewer@group:eng#member")];
        let write = WriteTuples { updates, ..WriteTuples::default() };
        services.tuples.write_tuples(call(), write).await.expect("valid");
        let check = async |with: &[&str]| {
            let asked = key("document:plan#view@user:ada");
            let resource = asked.resource;
            let permission = asked.relation;
            let subject = asked.subject;
            let item = CheckItem { resource, permission, subject, context: CaveatContext::new() };
            let state = QueryState { consistency: &Consistency::FullyConsistent, contextual: &tuples(with) };
            services.checks.check(call(), state, item, Explain::No).await.map(|answer| answer.answer.decision)
        };
        let member = ["group:eng#member@user:ada"];
        assert_eq!(check(&[]).await, Ok(Decision::Denied));
        assert_eq!(check(&member).await, Ok(Decision::Allowed));
        assert_eq!(check(&[]).await, Ok(Decision::Denied));
        let wrong = check(&["group:eng#member@group:eng"]).await.expect_err("the schema does not allow it");
        assert_eq!(wrong.code, ErrorCode::InvalidSubjectType);

        assert_eq!(found(&services, &[], None).await, Ok(vec![]));
        let with = [member[0], "document:other#owner@user:ada"];
        let first = found(&services, &with, None).await.expect("one of two").remove(0);
        let second = found(&services, &with, Some(first.1.clone())).await.expect("the other").remove(0);
        assert_ne!(first.0, second.0);
        let other = found(&services, &member, Some(first.1)).await.expect_err("another query");
        assert_eq!(other.code, ErrorCode::InvalidCursor);
    }
}
