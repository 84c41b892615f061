//! Deletion of an object: one write removes all tuples that have the object as their resource or subject.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, IdempotencyKey, ObjectRef, Revision, Tuple, TupleFilter, limits};
use quorate_core::schema::DependencyGraph;
use quorate_state_machine::{DeleteObject, DeleteRefusal, ProposalResult};

use super::{TupleService, validation};
use crate::backend::{Precheck, ReadContext, keyed};
use crate::request_digest::RepeatableWrite;
use crate::{Call, WriteReceipt};

/// The number of tuples that can deny access, by `type#relation`.
type Restrictions = BTreeMap<String, u64>;

/// What the deletion of an object removed, or would remove. Expired tuples are not counted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedObject {
    pub receipt: WriteReceipt,
    pub count: u64,
    /// The bans and other restrictions among the tuples; `None` if the write could not be read back.
    pub restrictions: Option<Restrictions>,
}

impl TupleService {
    pub fn delete_object(
        &self,
        call: Call,
        object: ObjectRef,
        key: Option<IdempotencyKey>,
        dry_run: bool,
    ) -> BoxFuture<'_, Result<DeletedObject, Error>> {
        Box::pin(async move {
            let request = keyed(key, RepeatableWrite::ObjectDeletion { object: &object.to_string() });
            let limit = limits::DELETES_PER_ENTRY as u64;
            let command = DeleteObject { store: call.store, object, limit, request: request.clone() };
            let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let planned = command.clone();
            let planned = self.backend.pool.run(call.deadline, move || plan(&read_context, &planned)).await?;
            let precheck = match planned {
                Precheck::Valid(planned) if dry_run => return Ok(planned),
                Precheck::Refused(refused) if dry_run => return Err(refused),
                precheck => precheck,
            };
            let ProposalResult { revision, repeated, outcome } =
                self.backend.propose_or_replay(call, request.as_ref(), precheck, |_| command).await?;
            let count = match outcome {
                Ok(deleted) => deleted.count,
                Err(DeleteRefusal::Owned { relation, source }) => return Err(validation::owned(&relation, &source)),
                Err(DeleteRefusal::TooManyDeletes { limit }) => return Err(too_many(limit)),
                Err(other @ (DeleteRefusal::Outdated | DeleteRefusal::PreconditionFailed { .. })) => {
                    return Err(Error::new(ErrorCode::Internal, format!("nothing was deleted: {other:?}")));
                }
            };
            let receipt = self.backend.receipt(call.store, revision, repeated)?;
            Ok(DeletedObject { receipt, count, restrictions: self.lifted_at(call, revision).await.ok() })
        })
    }

    /// The restrictions that the write at `revision` deleted. Those of the plan may differ, after a concurrent write.
    async fn lifted_at(&self, call: Call, revision: Revision) -> Result<Restrictions, Error> {
        let read_context = self.backend.read_context(call, Requirement::AtLeastAsFresh(revision)).await?;
        let changes = self.backend.changes()?;
        let read = move || {
            let read = changes.changes(call.store, Revision::new(revision.index().saturating_sub(1)), 1)?;
            let written = read.records.iter().filter(|(at, _)| *at == revision);
            let updates = written.flat_map(|(_, record)| &record.updates);
            restrictions(&read_context, updates.map(|update| &update.tuple))
        };
        self.backend.pool.run(call.deadline, read).await
    }
}

/// What `command` would do in the state of `read_context`, or why it is refused.
fn plan(read_context: &ReadContext, command: &DeleteObject) -> Result<Precheck<DeletedObject>, Error> {
    let Some(tuples) = command.tuples(read_context.view.as_ref())? else {
        return Ok(Precheck::Refused(too_many(command.limit)));
    };
    // An unknown type is most likely misspelt, unless it has tuples: those of an OpenFGA store outlive their model.
    let [as_resource, _] = TupleFilter::of_object(&command.object);
    if tuples.is_empty()
        && let Err(unknown) = read_context.schema()?.schema().check_filter(&as_resource)
    {
        return Ok(Precheck::Refused(unknown));
    }
    Ok(Precheck::Valid(DeletedObject {
        receipt: WriteReceipt { zookie: read_context.zookie, replayed: false },
        count: tuples.iter().filter(|tuple| !tuple.qualifiers.expired(read_context.now)).count() as u64,
        restrictions: Some(restrictions(read_context, tuples.iter())?),
    }))
}

/// Counts the `tuples` that can deny access under any version of the schema that is in use.
fn restrictions<'a>(
    read_context: &ReadContext,
    tuples: impl Iterator<Item = &'a Tuple>,
) -> Result<Restrictions, Error> {
    let versions = read_context.versions_in_use()?;
    let graphs: Vec<DependencyGraph> = versions.iter().map(|ready| DependencyGraph::of(ready.schema())).collect();
    let mut found = Restrictions::new();
    for Tuple { key, qualifiers } in tuples {
        if !qualifiers.expired(read_context.now) && graphs.iter().any(|graph| graph.may_restrict(key)) {
            *found.entry(format!("{}#{}", key.resource.object_type, key.relation)).or_default() += 1;
        }
    }
    Ok(found)
}

fn too_many(limit: u64) -> Error {
    let message = format!(
        "nothing was deleted: the object has more than {limit} relationships; delete its grants by a filter first, then repeat"
    );
    Error::new(ErrorCode::TooManyDeletes, message).with("limit", limit)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::UpdateKind;
    use quorate_state_machine::{Outcome, Refusal};

    use super::*;
    use crate::WriteTuples;
    use crate::testing::{TestNode, call, update};

    const SCHEMA: &str = "definition user {}
        definition team { relation member: user | team#member }
        definition doc {
            relation viewer: user | team#member
            relation banned: team#member
            permission view = viewer - banned
        }";

    fn touches(texts: &[&str]) -> WriteTuples {
        WriteTuples {
            updates: texts.iter().map(|text| update(UpdateKind::Touch, text)).collect(),
            ..WriteTuples::default()
        }
    }

    #[tokio::test]
    async fn a_ban_that_is_written_after_the_plan_is_deleted_and_reported() {
        let (node, services) = TestNode::start();
        let object = ObjectRef::new("team", "a").expect("valid");
        let key = IdempotencyKey::new("k").ok();
        let delete = || services.tuples.delete_object(call(), object.clone(), key.clone(), false);
        let schema = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let stored = touches(&["team:a#member@team:a#member", "doc:x#viewer@team:a#member", "doc:a#viewer@user:a"]);
        services.tuples.write_tuples(call(), stored).await.expect("valid");
        let limited = DeleteObject { store: call().store, object: object.clone(), limit: 1, request: None };
        assert_eq!(node.apply(limited.into()).outcome, Outcome::Refused(Refusal::TooManyDeletes { limit: 1 }));

        let ban = quorate_state_machine::WriteTuples {
            store: call().store,
            schema_revision: schema.zookie.revision,
            preconditions: Vec::new(),
            updates: touches(&["doc:x#banned@team:a#member"]).updates,
            metadata_json: String::new(),
            request: None,
        };
        node.others.lock().push_back(ban.into());
        let deleted = delete().await.expect("valid");
        let lifted = [("doc#banned".to_owned(), 1), ("team#member".to_owned(), 1)];
        assert_eq!((deleted.count, &deleted.restrictions), (3, &Some(lifted.into())));
        let receipt = WriteReceipt { replayed: true, ..deleted.receipt };
        assert_eq!(delete().await.expect("a repetition"), DeletedObject { receipt, ..deleted });
    }
}
