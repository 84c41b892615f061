//! Writes with an idempotency key, which can be repeated and take effect once.
//!
//! The state machine detects repetitions when it applies the Raft log. This file adds the digest of the request, and
//! handles the one case that never reaches the log: a repetition that this node would refuse under the current schema,
//! although the first attempt took effect under an earlier schema.

use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, IdempotencyKey, Revision, StoreId};
use quorate_runtime::request_attributes::{note_effect, note_zookie};
use quorate_state_machine::{Applied, CommandError, KeyedRequest, Outcome, Proposal, ProposalResult, Refusal};

use super::{Backend, deleted_meanwhile};
use crate::Call;
use crate::request_digest::RepeatableWrite;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteReceipt {
    /// The first state that includes it.
    pub zookie: Zookie,
    /// Whether it took effect when it was sent before, and this is the answer from then.
    pub replayed: bool,
}

/// The request `asked` with its client's key; `None` without a key.
pub(crate) fn keyed(key: Option<IdempotencyKey>, asked: RepeatableWrite<'_>) -> Option<KeyedRequest> {
    let mut key = key?;
    let digest = *blake3::hash(&asked.to_json()).as_bytes();
    // Programs may send one key with several of these requests, and a refusal would leave their revocations undone. So each
    // different request is remembered by itself.
    if matches!(asked, RepeatableWrite::Suspend { .. } | RepeatableWrite::Undo(_)) {
        let hash = blake3::keyed_hash(&digest, key.as_str().as_bytes());
        key = IdempotencyKey::new(&hash.to_hex()).expect("hexadecimal digits are printable");
    }
    Some(KeyedRequest { key, digest })
}

/// The result of the command whose outcome is `applied`.
pub(crate) fn proposal_result<P: Proposal>(applied: Applied) -> Result<ProposalResult<P>, Error> {
    const REUSED: &str = "nothing was written: this idempotency key was already used for another request; use a new key \
                          for each write, and repeat writes unchanged";
    applied.settle().map_err(|unsettled| match unsettled {
        CommandError::KeyReused => Error::new(ErrorCode::IdempotencyKeyReused, REUSED),
        CommandError::UnknownStore => deleted_meanwhile(),
        CommandError::Foreign(_) => Error::new(ErrorCode::Internal, unsettled.to_string()),
    })
}

/// The result of checking a change against what this node knows.
pub(crate) enum Precheck<T> {
    /// The change is valid, as far as this node knows.
    Valid(T),
    /// The change is refused, unless it took effect before.
    Refused(Error),
}

impl<T> From<Result<T, Error>> for Precheck<T> {
    fn from(result: Result<T, Error>) -> Self {
        result.map_or_else(Self::Refused, Self::Valid)
    }
}

impl Backend {
    /// Completes a change that was checked. If it is valid, proposes the `command` made from the precheck. If it is
    /// refused, it may repeat a change that took effect: then returns the outcome from then.
    pub(crate) async fn propose_or_replay<T, P: Proposal>(
        &self,
        call: Call,
        request: Option<&KeyedRequest>,
        precheck: Precheck<T>,
        command: impl FnOnce(T) -> P,
    ) -> Result<ProposalResult<P>, Error> {
        let applied = match precheck {
            Precheck::Valid(found) => self.propose(call, command(found).into()).await?,
            Precheck::Refused(refused) => self.earlier_outcome(call, request, refused).await?,
        };
        if applied.outcome == Outcome::Refused(Refusal::UnknownStore) {
            // So that this node knows of the deletion, and a retry does not lead to the same store.
            let newest = Requirement::AtLeastAsFresh(applied.revision);
            self.views()?.view(StoreId::DEFAULT, newest, call.deadline).await?;
        }
        proposal_result(applied)
    }

    /// The outcome of `request` when it was sent before; `refused` if it has no key, or had no effect until now.
    pub(crate) async fn earlier_outcome(
        &self,
        call: Call,
        request: Option<&KeyedRequest>,
        refused: Error,
    ) -> Result<Applied, Error> {
        self.recall(call, request).await?.ok_or(refused)
    }

    /// The outcome of `request` when it was sent before, if the cluster remembers its key.
    pub(crate) async fn recall(&self, call: Call, request: Option<&KeyedRequest>) -> Result<Option<Applied>, Error> {
        let Some(request) = request.cloned() else { return Ok(None) };
        let view = self.read_context(call, Requirement::FullyConsistent).await?.view;
        self.pool
            .run(call.deadline, move || match view.metadata().request(&request.key)? {
                Some(record) => Ok(Some(quorate_state_machine::recall(&record, &request, view.revision())?)),
                None => Ok(None),
            })
            .await
    }

    /// The answer to a change of `store` that took effect at `revision`.
    pub(crate) fn receipt(&self, store: StoreId, revision: Revision, repeated: bool) -> Result<WriteReceipt, Error> {
        note_effect(revision.index(), repeated);
        let zookie = self.zookie(store, revision)?;
        note_zookie(|| zookie.encode());
        Ok(WriteReceipt { zookie, replayed: repeated })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{CounterName, Precondition, PreconditionKind, TupleFilter, TypeName, UpdateKind};

    use super::*;
    use crate::testing::{SCHEMA, TestNode, call, schema_change, update};
    use crate::{DeleteTuples, WriteSchema, WriteTuples};

    const TUPLE: &str = "document:a#viewer@user:b";

    fn key(text: &str) -> Option<IdempotencyKey> {
        Some(IdempotencyKey::new(text).expect("valid"))
    }

    fn write(kind: UpdateKind, text: &str, name: &str) -> WriteTuples {
        WriteTuples { updates: vec![update(kind, text)], key: key(name), ..WriteTuples::default() }
    }

    fn delete(name: &str, limit: usize) -> DeleteTuples {
        let filter = TupleFilter { resource_type: TypeName::new("document").ok(), ..TupleFilter::default() };
        let preconditions = Vec::new();
        let metadata_json = String::new();
        DeleteTuples { filter, preconditions, limit, allow_partial: true, cursor: None, metadata_json, key: key(name) }
    }

    fn schema(text: &str, name: &str) -> WriteSchema {
        WriteSchema { text: text.to_owned(), key: key(name) }
    }

    /// The schema without the part that [`TUPLE`] needs.
    fn smaller() -> String {
        SCHEMA.replace("viewer: user | user:* |", "viewer: user:* |")
    }

    #[tokio::test]
    async fn a_repetition_is_answered_as_the_first_and_says_so() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let create = write(UpdateKind::Create, TUPLE, "k");
        let first = services.tuples.write_tuples(call(), create.clone()).await.expect("new");
        assert!(!first.replayed);
        let again = services.tuples.write_tuples(call(), create.clone()).await.expect("the same");
        assert_eq!(again, WriteReceipt { replayed: true, ..first });
        for other in [
            WriteTuples { metadata_json: "{}".into(), ..create.clone() },
            WriteTuples { updates: vec![update(UpdateKind::Touch, TUPLE)], ..create.clone() },
        ] {
            let error = services.tuples.write_tuples(call(), other).await.expect_err("another request");
            assert_eq!(error.code, ErrorCode::IdempotencyKeyReused);
        }
        let error = services.tuples.delete_tuples(call(), delete("k", 1)).await.expect_err("another request");
        assert_eq!(error.code, ErrorCode::IdempotencyKeyReused);
        let error = services.schemas.write_schema(call(), schema(SCHEMA, "k")).await.expect_err("another request");
        assert_eq!(error.code, ErrorCode::IdempotencyKeyReused);

        let deleted = services.tuples.delete_tuples(call(), delete("d", 1)).await.expect("one");
        assert!(!deleted.replayed && deleted.count == 1);
        services.tuples.write_tuples(call(), write(UpdateKind::Create, TUPLE, "k2")).await.expect("it is gone");
        let again = services.tuples.delete_tuples(call(), delete("d", 1)).await.expect("the same");
        assert_eq!(
            (again.zookie, again.count, again.partial, again.replayed),
            (deleted.zookie, 1, deleted.partial, true)
        );
        let error = services.tuples.delete_tuples(call(), delete("d", 2)).await.expect_err("another request");
        assert_eq!(error.code, ErrorCode::IdempotencyKeyReused);
    }

    #[tokio::test]
    async fn a_write_without_content_is_remembered_like_any_other() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let empty = || WriteTuples { key: key("k"), ..WriteTuples::default() };
        let first = services.tuples.write_tuples(call(), empty()).await.expect("nothing is against it");
        services.tuples.write_tuples(call(), write(UpdateKind::Touch, TUPLE, "other")).await.expect("valid");
        assert_eq!(services.tuples.write_tuples(call(), empty()).await.expect("the same").zookie, first.zookie);
    }

    /// The schema that allowed the first one is not in force any more.
    #[tokio::test]
    async fn a_repeated_write_gets_its_first_answer_even_if_the_schema_now_refuses_it() {
        let (node, services) = TestNode::start();
        let begin = services.schemas.write_schema(call(), schema(SCHEMA, "schema")).await.expect("valid");
        let create = write(UpdateKind::Create, TUPLE, "write");
        let written = services.tuples.write_tuples(call(), create.clone()).await.expect("new");
        let name = CounterName::new("documents").expect("valid");
        let filter = delete("any", 1).filter;
        let register = || services.counters.register_counter(call(), name.clone(), filter.clone(), key("count"));
        let counted = register().await.expect("new");
        let deleted = services.tuples.delete_tuples(call(), delete("delete", 1)).await.expect("one");
        services.schemas.write_schema(call(), smaller()).await.expect("nothing is in the way");

        let again = services.tuples.write_tuples(call(), create.clone()).await.expect("it took effect");
        assert_eq!(again, WriteReceipt { replayed: true, ..written });
        let error =
            services.tuples.write_tuples(call(), write(UpdateKind::Touch, TUPLE, "write")).await.expect_err("another");
        assert_eq!(error.code, ErrorCode::IdempotencyKeyReused, "and not what the schema says of it");
        let error =
            services.tuples.write_tuples(call(), write(UpdateKind::Create, TUPLE, "new")).await.expect_err("refused");
        assert_eq!(error.code, ErrorCode::InvalidSubjectType);
        let again = services.schemas.write_schema(call(), schema(SCHEMA, "schema")).await.expect("it took effect");
        assert_eq!(again, WriteReceipt { replayed: true, ..begin });
        assert_ne!(
            services.schemas.read_schema(call()).await.expect("there").text.as_ref(),
            SCHEMA,
            "it was not brought back"
        );

        services.schemas.write_schema(call(), "definition user {}".to_owned()).await.expect("nothing is in the way");
        let again = services.tuples.delete_tuples(call(), delete("delete", 1)).await.expect("it took effect");
        assert_eq!((again.zookie, again.replayed), (deleted.zookie, true));
        assert_eq!(register().await.expect("it took effect"), WriteReceipt { replayed: true, ..counted });
        let before = node.applied();
        services.tuples.delete_tuples(call(), delete("other", 1)).await.expect_err("no such type");
        assert_eq!(node.applied(), before, "nothing was proposed");
    }

    #[tokio::test]
    async fn a_write_that_is_validated_anew_keeps_its_key() {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let larger = format!("{SCHEMA} definition folder {{ relation parent: user }}");
        node.others.lock().push_back(schema_change(&node, &larger));
        let create = write(UpdateKind::Create, TUPLE, "k");
        let first = services.tuples.write_tuples(call(), create.clone()).await.expect("validated anew");
        assert!(!first.replayed);
        assert_eq!(services.tuples.write_tuples(call(), create).await.expect("the same").zookie, first.zookie);
    }

    #[tokio::test]
    async fn a_refused_write_can_be_retried_with_the_same_idempotency_key() {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let filter = TupleFilter { resource_type: TypeName::new("group").ok(), ..TupleFilter::default() };
        let preconditions = vec![Precondition { kind: PreconditionKind::MustMatch, filter }];
        let guarded = WriteTuples { preconditions, ..write(UpdateKind::Create, TUPLE, "k") };
        let error = services.tuples.write_tuples(call(), guarded.clone()).await.expect_err("no group");
        assert_eq!(error.code, ErrorCode::PreconditionFailed);
        services
            .tuples
            .write_tuples(call(), write(UpdateKind::Touch, "group:g#member@user:b", "g"))
            .await
            .expect("valid");
        let written = services.tuples.write_tuples(call(), guarded).await.expect("now it holds");
        assert!(!written.replayed && written.zookie.revision == node.applied());
    }

    /// The digest of a request is the same in all versions: it may be repeated at a node with another one.
    #[test]
    fn the_digest_of_a_keyed_write_is_stable() {
        let request = write(UpdateKind::Create, TUPLE, "k");
        let asked = RepeatableWrite::Tuples { updates: &request.updates, preconditions: &[], metadata_json: "" };
        let found = keyed(request.key.clone(), asked).expect("it has a key");
        let hex: String = found.digest.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "624a8254ab39415098e287d5cb6c38d8ddf536a97723323fb350e5e919c7e1de");
        assert_eq!(keyed(None, asked), None);
    }
}
