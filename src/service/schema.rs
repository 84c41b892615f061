//! Reads and replaces the schema of a store. A new schema is written whole, and validated against the schema that it
//! replaces and against the stored relationships.

mod excess_values;
mod orphans;
mod plan;
mod reflection;

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{
    Error, ErrorCode, FilterIndex, IdempotencyKey, Language, ModelUlid, Revision, SchemaVersionId, StoreName,
    TimestampMs, TupleKey, limits,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::Schema;
use quorate_core::schema::compatibility::{OrphanFilter, never_allowed, orphaning};
use quorate_core::text_encoding::ShellCommand;
use quorate_state_machine::{ProposalResult, SchemaRefusal};
pub use reflection::{ComputableQuery, ReflectionAnswer};

use self::orphans::{SearchBounds, search};
use crate::backend::{Backend, Precheck, ReadContext, keyed};
use crate::openfga::OpenfgaService;
use crate::request_digest::RepeatableWrite;
use crate::schema_text::{read_written, shown};
use crate::sources::unmarked_value;
use crate::tuples::prescan::advance_scan;
use crate::{Call, Consistency, WriteReceipt, openfga};

/// How often a change is validated at most, if others keep coming first.
const ATTEMPTS: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaAnswer {
    /// The text as it was written; a model in its text form, whatever it was written in.
    pub text: Arc<str>,
    /// The state that it was read from.
    pub zookie: Zookie,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteSchema {
    pub text: String,
    /// The idempotency key, if the change may be repeated.
    pub key: Option<IdempotencyKey>,
}

impl From<String> for WriteSchema {
    fn from(text: String) -> Self {
        Self { text, key: None }
    }
}

/// Reads and replaces the active schema, previews changes, and answers queries about its content.
#[derive(Clone)]
pub struct SchemaService {
    backend: Arc<Backend>,
    openfga: OpenfgaService,
}

impl SchemaService {
    pub(crate) fn new(backend: &Arc<Backend>, openfga: &OpenfgaService) -> Self {
        Self { backend: Arc::clone(backend), openfga: openfga.clone() }
    }

    /// Replaces the schema. The zookie names the first state under the new one.
    pub fn write_schema(&self, call: Call, new: impl Into<WriteSchema>) -> BoxFuture<'_, Result<WriteReceipt, Error>> {
        self.write_schema_boxed(call, new.into())
    }

    fn write_schema_boxed(&self, call: Call, new: WriteSchema) -> BoxFuture<'_, Result<WriteReceipt, Error>> {
        Box::pin(async move {
            let (written, _) = self.write_schema_or_model(call, new).await?;
            Ok(written)
        })
    }

    /// Replaces the schema, and also returns the model's id in a store that has models.
    pub fn write_schema_or_model(
        &self,
        call: Call,
        new: WriteSchema,
    ) -> BoxFuture<'_, Result<(WriteReceipt, Option<ModelUlid>), Error>> {
        self.write_in_place_of(call, new, Predecessor::Any)
    }

    /// The same, but only while `active` is the version in force and none is being rolled out. With `None`, only as the first
    /// schema of its store.
    pub fn replace_schema(
        &self,
        call: Call,
        new: WriteSchema,
        active: Option<SchemaVersionId>,
    ) -> BoxFuture<'_, Result<(WriteReceipt, Option<ModelUlid>), Error>> {
        self.write_in_place_of(call, new, Predecessor::Only(active))
    }

    fn write_in_place_of(
        &self,
        call: Call,
        WriteSchema { text, key }: WriteSchema,
        predecessor: Predecessor,
    ) -> BoxFuture<'_, Result<(WriteReceipt, Option<ModelUlid>), Error>> {
        Box::pin(async move {
            if text.len() > limits::SCHEMA_BYTES {
                let message = format!("the schema has {} bytes; the limit is {}", text.len(), limits::SCHEMA_BYTES);
                return Err(Error::new(ErrorCode::InvalidArgument, message));
            }
            let parse = {
                let text = text.clone();
                move || read_written(call.language, &text)
            };
            let new = Arc::new(self.backend.pool.run(call.deadline, parse).await?);
            if call.language == Language::Openfga && predecessor == Predecessor::Any {
                let written = self.openfga.write_model_once(call, text, None, key).await?;
                let openfga::ModelAnswer { value: replayed, model, zookie } = written;
                return Ok((WriteReceipt { zookie, replayed }, Some(model)));
            }
            let keyed = keyed(key.clone(), RepeatableWrite::Schema { text: &text });
            for attempt in 0..ATTEMPTS {
                // This clock may be ahead of the leader's, and expire what apply does not. After a refusal by apply,
                // the log has a new time, and apply uses no earlier one; before, it stands still while nobody writes.
                let clock = if attempt == 0 { ExpirationClock::OwnClock } else { ExpirationClock::LogTime };
                let validated = self.validate_change(call, &new, clock, predecessor).await?;
                if call.language == Language::Openfga {
                    match self.openfga.replace_model(call, text.clone(), key.clone(), validated).await? {
                        Some((receipt, model)) => return Ok((receipt, Some(model))),
                        None => continue,
                    }
                }
                let mut guards = Vec::new();
                let change = |validated: ValidSchemaChange| {
                    guards = validated.guards;
                    quorate_state_machine::WriteSchema {
                        store: call.store,
                        replaces: validated.replaces,
                        orphan_guards: guards.iter().map(|guard| guard.filter.clone()).collect(),
                        validated_at: validated.at,
                        expired_by: validated.expired_by,
                        text: text.clone(),
                        request: keyed.clone(),
                    }
                };
                let ProposalResult { revision, repeated, outcome } =
                    self.backend.propose_or_replay(call, keyed.as_ref(), validated, change).await?;
                match outcome {
                    Ok(()) => return Ok((self.backend.receipt(call.store, revision, repeated)?, None)),
                    Err(SchemaRefusal::Outdated) => {}
                    Err(SchemaRefusal::WouldOrphan { position, example }) => {
                        let guard = usize::try_from(position).ok().and_then(|position| guards.get(position));
                        return Err(guard.map_or_else(
                            || Error::new(ErrorCode::Internal, format!("there is no guard at position {position}")),
                            |guard| would_orphan(guard, &example),
                        ));
                    }
                }
            }
            const MESSAGE: &str =
                "the schema was not changed: others changed it at the same time; read it, and try again";
            Err(Error::new(ErrorCode::Conflict, MESSAGE))
        })
    }

    /// Validates a change against the latest schema and all data of one state. Apply checks what is written after that.
    /// Relationships that have expired do not prevent a change.
    pub(crate) async fn validate_change(
        &self,
        call: Call,
        new: &Arc<Schema>,
        clock: ExpirationClock,
        predecessor: Predecessor,
    ) -> Result<Precheck<ValidSchemaChange>, Error> {
        // Only the latest schema determines which relationships can exist; with an older one, guards would be missing.
        let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
        let now = match clock {
            ExpirationClock::OwnClock => read_context.now,
            ExpirationClock::LogTime => self.backend.views()?.log_time(),
        };
        let new = Arc::clone(new);
        let views = Arc::clone(self.backend.views()?);
        let changes = self.backend.changes()?;
        let store = self.backend.suggested_name(call.store);
        let validate = move || {
            if let Some((rollout, _)) = read_context.rollout() {
                return Ok(Precheck::Refused(under_way(rollout.version, store)));
            }
            let view = &read_context.view;
            // Apply refuses the change unless this view's schema is still in force, so what holds here holds there.
            if let Predecessor::Only(expected) = predecessor {
                let active = view.metadata().schema()?.map(|stored| stored.id());
                let active = if Mutant::ReplaceAnySchema.is_on() { expected } else { active };
                if active != expected {
                    return Ok(Precheck::Refused(superseded(expected, active)));
                }
            }
            let current = read_context.active_schema()?;
            if call.language == Language::Openfga {
                // A model ignores the relationships that it does not accept, so they cannot prevent it.
                let replaces = read_context.validation_revision(current.revision);
                let at = view.revision();
                let expired_by = TimestampMs(0);
                return Ok(Precheck::Valid(ValidSchemaChange { replaces, guards: Vec::new(), at, expired_by }));
            }
            if let Some(refused) = never_allowed(current.schema(), &new).into_iter().next() {
                let message = format!("the schema was not changed: {}", refused.what);
                return Ok(Precheck::Refused(in_use(message, refused.details)));
            }
            if let Some(reason) =
                unmarked_value(views.key_values(), call.store, store.as_ref(), current.schema(), &new)?
            {
                return Ok(Precheck::Refused(in_use(format!("the schema was not changed: {reason}"), Vec::new())));
            }
            let guards = orphaning(current.schema(), &new);
            let bounds = SearchBounds { rows: usize::MAX, until: call.deadline };
            let orphans = search(view.as_ref(), &guards, now, bounds)?;
            if let Some((position, example)) = orphans.first() {
                return Ok(Precheck::Refused(would_orphan(&guards[position], example)));
            }
            if orphans.incomplete {
                const MESSAGE: &str = "the schema was not changed: the deadline passed during the search for \
                                       conflicting relationships; try again with a longer deadline";
                return Err(Error::new(ErrorCode::DeadlineExceeded, MESSAGE));
            }
            let at = {
                let filters = FilterIndex::new(guards.iter().map(|guard| &guard.filter).enumerate());
                advance_scan(&*changes, call.store, view.revision(), &filters, call.deadline)
            };
            let replaces = read_context.validation_revision(current.revision);
            let expired_by = orphans.expired_by;
            Ok(Precheck::Valid(ValidSchemaChange { replaces, guards, at, expired_by }))
        };
        self.backend.pool.run(call.deadline, validate).await
    }

    /// Reads the latest schema: an older text is of no use for changing it.
    pub fn read_schema(&self, call: Call) -> BoxFuture<'_, Result<SchemaAnswer, Error>> {
        Box::pin(async move {
            let ReadContext { view, zookie, .. } =
                self.backend.context_without_floors(call, &Consistency::FullyConsistent).await?;
            let read = move || Ok(view.metadata().schema()?.map(|stored| shown(stored.language, stored.text)));
            let text = self.backend.pool.run(call.deadline, read).await?;
            match text {
                // Writing an empty text is how a schema is removed.
                Some(text) if !text.trim().is_empty() => Ok(SchemaAnswer { text, zookie }),
                Some(_) | None => {
                    const MESSAGE: &str = "no schema has been defined; please call WriteSchema to start";
                    Err(Error::new(ErrorCode::SchemaNotFound, MESSAGE))
                }
            }
        })
    }
}

/// The schema that a change may replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Predecessor {
    /// Whichever is in force.
    Any,
    /// This version; `None` if there must be no schema yet.
    Only(Option<SchemaVersionId>),
}

/// The error if another version than the expected one is in force.
fn superseded(expected: Option<SchemaVersionId>, active: Option<SchemaVersionId>) -> Error {
    let named = |version: Option<SchemaVersionId>| version.map_or_else(|| "none".to_owned(), |id| id.to_string());
    let message = format!(
        "the schema was not changed: the active version is {}, but this write expects {}; compare with the active schema \
         again",
        named(active),
        named(expected)
    );
    Error::new(ErrorCode::PreconditionFailed, message)
}

/// The time that expirations are compared with.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ExpirationClock {
    /// This node's clock, or the log's time if that is later.
    OwnClock,
    LogTime,
}

/// A change that can be made, as far as this node knows.
pub(crate) struct ValidSchemaChange {
    /// The revision by which apply knows the versions that relationships were validated by at that time.
    pub(crate) replaces: Option<Revision>,
    /// The guards, which no relationship may match.
    pub(crate) guards: Vec<OrphanFilter>,
    pub(crate) at: Revision,
    /// The time by which all matching relationships have expired.
    pub(crate) expired_by: TimestampMs,
}

/// The error while another version is being rolled out.
pub(crate) fn under_way(version: SchemaVersionId, store: Option<StoreName>) -> Error {
    let [finish, back] =
        ["schema rollout finish", "schema rollout back"].map(|words| ShellCommand::new(words).store(store.as_ref()));
    let message = format!(
        "the schema was not changed: version {version} is being rolled out; finish that with `{finish}`, or cancel it with `{back}`"
    );
    Error::new(ErrorCode::WrongState, message).with("schema_version", version)
}

pub(crate) fn would_orphan(guard: &OrphanFilter, example: &TupleKey) -> Error {
    let what = &guard.what;
    let message =
        format!("the schema was not changed: {what}; delete such relationships first, for example `{example}`");
    in_use(message, guard.details.clone()).with("relationship", example)
}

/// The error for a change that is prevented by data, or by what may be data.
fn in_use(message: String, details: Vec<(&'static str, String)>) -> Error {
    let mut error = Error::new(ErrorCode::SchemaInUse, message);
    error.details = details;
    error
}

#[cfg(test)]
mod tests {
    use quorate_core::model::UpdateKind;
    use quorate_runtime::clock::wall_clock;

    use super::*;
    use crate::WriteTuples;
    use crate::testing::{SCHEMA, TestNode, call, schema_change, update};

    #[tokio::test]
    async fn a_schema_is_read_as_it_was_written() {
        let (node, services) = TestNode::start();
        *node.lags_at.lock() = Some(Revision::ZERO); // Without effect: nothing here may be read from behind.
        assert_eq!(services.schemas.read_schema(call()).await.expect_err("none").code, ErrorCode::SchemaNotFound);
        let written = services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let read = services.schemas.read_schema(call()).await.expect("written");
        assert_eq!((read.text.as_ref(), read.zookie), (SCHEMA, written.zookie));
        services.schemas.write_schema(call(), String::new()).await.expect("no tuple is in the way");
        assert_eq!(services.schemas.read_schema(call()).await.expect_err("removed").code, ErrorCode::SchemaNotFound);
    }

    #[tokio::test]
    async fn a_schema_that_is_not_valid_is_refused() {
        let (node, services) = TestNode::start();
        let cases = [
            ("definition user {", ErrorCode::SchemaParse),
            ("definition user { permission view = absent }", ErrorCode::SchemaType),
        ];
        for (text, code) in cases {
            assert_eq!(
                services.schemas.write_schema(call(), text.to_owned()).await.expect_err(text).code,
                code,
                "{text}"
            );
        }
        let long = " ".repeat(limits::SCHEMA_BYTES + 1);
        assert_eq!(
            services.schemas.write_schema(call(), long).await.expect_err("long").code,
            ErrorCode::InvalidArgument
        );
        assert_eq!(node.applied().index(), 0, "nothing was proposed");
    }

    #[tokio::test]
    async fn a_change_that_would_orphan_tuples_names_one_of_them() {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let updates = vec![update(UpdateKind::Touch, "document:a#viewer@user:b")];
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        let smaller = SCHEMA.replace("viewer: user | user:* |", "viewer: user:* |");
        let error = services.schemas.write_schema(call(), smaller.clone()).await.expect_err("in use");
        assert_eq!(error.code, ErrorCode::SchemaInUse);
        assert!(error.message.contains("document:a#viewer@user:b"), "{error}");
        let updates = vec![update(UpdateKind::Delete, "document:a#viewer@user:b")];
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        services.schemas.write_schema(call(), smaller).await.expect("not in use any more");
    }

    /// What has not expired for apply prevents the change; what has expired by every clock does not.
    #[tokio::test]
    async fn a_clock_that_is_ahead_expires_no_tuple_for_a_schema_change() {
        const HOUR_MS: u64 = 3_600_000;
        let schema = |viewers| {
            format!("use expiration\ndefinition user {{}}\ndefinition document {{ relation viewer: {viewers} }}")
        };
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), schema("user | user with expiration")).await.expect("valid");
        *node.ahead_ms.lock() = 2 * HOUR_MS;
        let TimestampMs(now) = wall_clock();
        for (ends, expected) in [(now + HOUR_MS, Some(ErrorCode::SchemaInUse)), (now - HOUR_MS, None)] {
            let mut update = update(UpdateKind::Touch, "document:a#viewer@user:b");
            update.tuple.qualifiers.expires_at = Some(TimestampMs(ends));
            let write = WriteTuples { updates: vec![update], ..WriteTuples::default() };
            services.tuples.write_tuples(call(), write).await.expect("valid");
            let changed = services.schemas.write_schema(call(), schema("user")).await;
            assert_eq!(changed.err().map(|error| error.code), expected);
        }
    }

    #[tokio::test]
    async fn a_replacement_fails_once_another_schema_came_first() {
        let (node, services) = TestNode::start();
        let active = async || services.versions.schema_versions(call(), None, 1).await.expect("there").versions[0].id;
        let replace = async |text: &str, key: &str, version| {
            let new = WriteSchema { text: text.to_owned(), key: IdempotencyKey::new(key).ok() };
            let written = services.schemas.replace_schema(call(), new, version).await;
            written.map(|(receipt, _)| receipt.replayed).map_err(|error| error.code)
        };
        assert_eq!(replace(SCHEMA, "first", None).await, Ok(false));
        assert_eq!(replace(SCHEMA, "first", None).await, Ok(true), "a repetition gets the first answer");
        assert_eq!(replace(SCHEMA, "second", None).await, Err(ErrorCode::PreconditionFailed));

        // The other change gets into the log between the validation and the proposal.
        let seen = active().await;
        let other = format!("{SCHEMA} definition folder {{ relation parent: user }}");
        node.others.lock().push_back(schema_change(&node, &other));
        assert_eq!(replace(SCHEMA, "third", Some(seen)).await, Err(ErrorCode::PreconditionFailed));
        assert_eq!(services.schemas.read_schema(call()).await.expect("written").text.as_ref(), other);
        assert_eq!(replace(SCHEMA, "third", Some(active().await)).await, Ok(false));
    }

    #[tokio::test]
    async fn a_change_that_comes_second_is_validated_against_the_first() {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        let first = format!("{SCHEMA} definition folder {{ relation parent: user }}");
        node.others.lock().push_back(schema_change(&node, &first));
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("validated anew");
        assert_eq!(services.schemas.read_schema(call()).await.expect("written").text.as_ref(), SCHEMA);
    }
}
