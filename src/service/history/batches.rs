//! Answers for many relationships or objects at once what `log`, `deletions` and `lifted_suspensions` answer for one, so that a
//! review of many permissions needs few calls.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::AnswerTypes;
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, ErrorCode, ObjectId, ObjectRef, SuspensionScope, Tuple, TupleKey, TypeName};
use quorate_storage::store::TupleRow;

use super::log::logged;
use super::{HistoryService, TupleLog};
use crate::backend::ReadPath;
use crate::{Call, Consistency};

/// The most relationships or objects in one request.
const MAX_NAMED: usize = 250;
/// The stored versions that are read for one object. An object with more is not reported as free of deletions.
const MAX_VERSIONS: usize = 1_000;

/// What an object may have lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    Relationships,
    Suspensions,
}

impl HistoryService {
    /// Those of `keys` that exist, each with its write.
    pub fn read_named(
        &self,
        call: Call,
        consistency: Consistency,
        keys: Vec<TupleKey>,
    ) -> BoxFuture<'_, Result<TupleLog, Error>> {
        Box::pin(async move {
            check_count(keys.len())?;
            let types = AnswerTypes::Types(keys.iter().map(|key| &key.resource.object_type).collect());
            let read_context = self.backend.context_with_floors(call, &consistency, types, ReadPath::Local).await?;
            let read = move |_: &CancelToken| -> Result<TupleLog, Error> {
                let zookie = read_context.zookie;
                let mut tuples = Vec::new();
                for key in keys {
                    if let Some((written_at, Some(qualifiers))) =
                        read_context.view.metadata().last_change(&key, zookie.revision)?
                        && !qualifiers.expired(read_context.now)
                    {
                        tuples.push(logged(
                            call,
                            &read_context,
                            TupleRow { tuple: Tuple { key, qualifiers }, written_at },
                        )?);
                    }
                }
                Ok(TupleLog { tuples, cursor: None, zookie, raised: read_context.raised.clone() })
            };
            self.backend.pool.evaluate(call.deadline, read).await
        })
    }

    /// Those of the objects with these `ids` for which history certainly has no such `loss`.
    pub fn without_loss(
        &self,
        call: Call,
        consistency: Consistency,
        (object_type, ids): (TypeName, Vec<ObjectId>),
        loss: Loss,
    ) -> BoxFuture<'_, Result<Vec<ObjectId>, Error>> {
        Box::pin(async move {
            check_count(ids.len())?;
            let types = AnswerTypes::Types([&object_type].into_iter().collect());
            let read_context = self.backend.context_with_floors(call, &consistency, types, ReadPath::Local).await?;
            let views = Arc::clone(self.backend.views()?);
            let read = move |_: &CancelToken| -> Result<Vec<ObjectId>, Error> {
                let mut free: BTreeSet<ObjectId> = ids.iter().cloned().collect();
                match loss {
                    Loss::Relationships => {
                        for object_id in ids {
                            let resource = ObjectRef { object_type: object_type.clone(), object_id };
                            let deleted = read_context.view.metadata().deleted_tuples(&resource, MAX_VERSIONS)?;
                            if deleted.is_truncated || !deleted.rows.is_empty() {
                                free.remove(&resource.object_id);
                            }
                        }
                    }
                    Loss::Suspensions => {
                        let history = views.suspensions();
                        let all =
                            SuspensionScope::covering(call.store).into_iter().flat_map(|scope| history.of_scope(scope));
                        for ended in all.filter(|it| it.to.is_some() && it.subject.object_type == object_type) {
                            free.remove(&ended.subject.object_id);
                        }
                    }
                }
                Ok(free.into_iter().collect())
            };
            self.backend.pool.evaluate(call.deadline, read).await
        })
    }
}

fn check_count(count: usize) -> Result<(), Error> {
    if count <= MAX_NAMED {
        return Ok(());
    }
    Err(Error::new(
        ErrorCode::InvalidArgument,
        format!("the request names {count} items, but the limit is {MAX_NAMED}; split it"),
    ))
}
