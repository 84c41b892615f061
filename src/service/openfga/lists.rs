//! Serves OpenFGA's `ListObjects` and `ListUsers`. A list is complete, or ends with an error, whereas OpenFGA silently
//! cuts it off after a thousand results or three seconds.

use futures::future::BoxFuture;
use quorate_consistency::AnswerTypes;
use quorate_core::engine::{
    BatchContext, FoundSubject, LookupBudget, LookupError, ResourceLookup, ResourceQuery, SubjectLookup, SubjectQuery,
};
use quorate_core::model::{Decision, ObjectId, ObjectRef, RolloutBy, SubjectRef, TypeName};
use quorate_storage::store::TupleReader;

use super::model_context::ModelContext;
use super::{ModelAnswer, OpenfgaError, OpenfgaService, QueryOptions, validation};
use crate::Call;
use crate::backend::ReadPath;
use crate::lookup::BATCHES_AHEAD;
use crate::schema_cache::ReadySchema;
use crate::stream_sender::{StreamReceiver, StreamSender};

/// Limit of users in one list, which is one message.
const USERS: usize = 100_000;

/// Batches of objects, as `TYPE:ID`. The evaluation pool formats them, so that this work counts towards the client's share.
pub type ObjectStream = StreamReceiver<Vec<String>>;

impl OpenfgaService {
    /// The objects on which a user has a relation, in batches as they are found. The channel ends after the last one,
    /// or after an error. Dropping it ends the search.
    pub fn list_objects(
        &self,
        call: Call,
        options: QueryOptions,
        query: ResourceQuery,
    ) -> BoxFuture<'_, Result<ModelAnswer<ObjectStream>, OpenfgaError>> {
        Box::pin(async move {
            let model_context = self.list_context(call, &options, &query.resource_type).await?;
            let model_context =
                self.rolled_out(call, model_context, |rollout| rollout.has(&query.subject.object)).await?;
            let schema = model_context.ready.schema();
            validation::relation(schema, &query.resource_type, &query.permission)?;
            let invalid = |problem| OpenfgaError::Validation(format!("invalid 'user' value: {problem}"));
            validation::user(schema, &query.subject).map_err(invalid)?;
            model_context.read_context.silent.refuse(schema, &query.resource_type, &query.permission)?;
            let model_context = model_context.with(options.contextual)?;
            let now = model_context.read_context.now;
            let prefix = format!("{}:", query.resource_type);
            let check_context = model_context.read_context.check_context(options.context);
            let read_context = model_context.read_context.clone();
            let mut divided = None;
            if let Some(division) = model_context.division(RolloutBy::Resource) {
                let asked = (query.clone(), check_context.clone());
                divided = Some(self.lookups.divide_resources(call, &read_context, division, asked).await?);
            }
            let version = divided.as_ref().map_or(model_context.by, |divided| divided.walked);
            let begin = move |ready: &ReadySchema| {
                ResourceLookup::new(&ready.plan, query, check_context, now, 0, LookupBudget::default())
            };
            let (progress, lookup) = self.lookups.begin_lookup(call, read_context, version, begin).await?;
            let (sender, batches) = StreamSender::new(BATCHES_AHEAD, self.backend.stream_limits(call, "ask again"));
            let next = move |mut lookup: ResourceLookup,
                             ready: &ReadySchema,
                             tuples: &dyn TupleReader,
                             batch_context: &BatchContext| {
                let Some(mut found) = lookup.next_batch(&ready.plan, tuples, batch_context, usize::MAX)? else {
                    return Ok(None);
                };
                if let Some(divided) = &divided {
                    found = divided.apply(tuples, batch_context, found)?;
                }
                let name = |id: ObjectId| [prefix.as_str(), id.as_str()].concat();
                let batch = found.into_iter().map(|found| decided(found.id, found.decision).map(name));
                let batch = batch.collect::<Result<Vec<_>, LookupError>>()?;
                Ok(Some((batch, (!lookup.is_over()).then_some(lookup))))
            };
            progress.start(sender, Vec::new(), lookup, next).await?;
            Ok(model_context.answer(batches))
        })
    }

    /// The users with a relation on an object: objects, usersets, or the wildcard if everyone of the type has it,
    /// except those who are excluded.
    pub fn list_users(
        &self,
        call: Call,
        options: QueryOptions,
        query: SubjectQuery,
    ) -> BoxFuture<'_, Result<ModelAnswer<Vec<SubjectRef>>, OpenfgaError>> {
        Box::pin(async move {
            let model_context = self.list_context(call, &options, &query.resource.object_type).await?;
            let model_context = self.rolled_out(call, model_context, |rollout| rollout.has(&query.resource)).await?;
            let schema = model_context.ready.schema();
            let asked_for = (query.subject_type.clone(), query.subject_relation.clone());
            match &query.subject_relation {
                None => validation::object_type(schema, &query.subject_type)?,
                Some(name) => validation::relation(schema, &query.subject_type, name).map(drop)?,
            }
            validation::relation(schema, &query.resource.object_type, &query.permission)?;
            model_context.read_context.silent.refuse(schema, &query.resource.object_type, &query.permission)?;
            let model_context = model_context.with(options.contextual)?;
            if query.resource.object_id.is_wildcard() {
                // No relationship can be about a wildcard object, so OpenFGA only finds the userset itself.
                let userset = SubjectRef { object: query.resource, relation: Some(query.permission) };
                let is_itself = asked_for == (userset.object.object_type.clone(), userset.relation.clone());
                return Ok(model_context.answer(is_itself.then_some(userset).into_iter().collect()));
            }
            let check_context = model_context.read_context.check_context(options.context);
            let read_context = model_context.read_context.clone();
            let mut divided = None;
            if let Some(division) = model_context.division(RolloutBy::Subject) {
                let (asked, now) = ((query.clone(), check_context.clone()), Some(read_context.now));
                divided = Some(self.lookups.divide_subjects(call, &read_context, division, asked, now).await?);
            }
            let version = divided.as_ref().map_or(model_context.by, |divided| divided.walked);
            let begin = move |ready: &ReadySchema| {
                SubjectLookup::new(&ready.plan, query, check_context, LookupBudget::default())
                    .map(|lookup| lookup.collecting_exceptions(false))
            };
            let (progress, lookup) = self.lookups.begin_lookup(call, read_context, version, begin).await?;
            let (sender, mut batches) = StreamSender::new(BATCHES_AHEAD, self.backend.stream_limits(call, "ask again"));
            let next = move |mut lookup: SubjectLookup,
                             ready: &ReadySchema,
                             tuples: &dyn TupleReader,
                             batch_context: &BatchContext| {
                let Some(mut found) = lookup.next_batch(&ready.plan, tuples, batch_context)? else { return Ok(None) };
                if let Some(divided) = &divided {
                    found = divided.apply(tuples, batch_context, found, false)?;
                }
                let batch = found.into_iter().map(|FoundSubject { id, decision, .. }| decided(id, decision));
                let batch = batch.collect::<Result<Vec<_>, LookupError>>()?;
                Ok(Some((batch, (!lookup.is_over()).then_some(lookup))))
            };
            progress.start(sender, Vec::new(), lookup, next).await?;
            let mut users = Vec::new();
            while let Some(batch) = batches.recv().await {
                let batch = batch?;
                if users.len() + batch.len() > USERS {
                    let message =
                        format!("more than {USERS} users have the relation, which is too many for one answer");
                    return Err(OpenfgaError::TooComplex(message));
                }
                users.extend(batch.into_iter().map(|object_id| {
                    let (object_type, relation) = asked_for.clone();
                    SubjectRef { object: ObjectRef { object_type, object_id }, relation }
                }));
            }
            Ok(model_context.answer(users))
        })
    }

    async fn list_context(
        &self,
        call: Call,
        options: &QueryOptions,
        about: &TypeName,
    ) -> Result<ModelContext, OpenfgaError> {
        self.model_context(call, &options.consistency, AnswerTypes::Type(about), options.model, ReadPath::Local).await
    }
}

/// Refuses results that depend on conditions: a list cannot express them.
fn decided(found: ObjectId, decision: Decision) -> Result<ObjectId, LookupError> {
    match decision {
        Decision::Allowed | Decision::Denied => Ok(found),
        Decision::Conditional { missing } => Err(LookupError::Undecided { found, missing }),
    }
}
