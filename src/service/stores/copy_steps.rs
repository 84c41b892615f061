//! Takes the steps with which a migration keeps a read-only store equal to its primary, and describes such a copy.
//!
//! The primary has accepted these changes in this order. So they are not validated like a client's write: only what would harm
//! a node is refused.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use quorate_consistency::Zookie;
use quorate_convert::{from_json_text, from_tuple, to_stored_tuple, to_timestamp, to_tuple};
use quorate_core::model::{
    Error, ErrorCode, Language, ObjectRef, RelationName, Revision, RolloutBy, RolloutShare, SourceName, StoreId,
    StoreRecord, StoreRef, SuspensionTerms, TimestampMs, Tuple, TupleUpdate, TypeName, TypeRelation, UpdateKind,
    limits,
};
use quorate_core::schema;
use quorate_state_machine::{
    ChangeCopy, CopiedRollout, CopyChange, CopyContent, CopyPhase, CopyRecord, CopyRefusal, CopyStep, FeatureLevel,
    FrozenPosition, Outcome, PrimaryPosition, Refusal,
};
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::copy_step::Content;
use quorate_wire::quorate::v1::write_copy_request::Action;

use super::StoreService;
use crate::Call;

/// The most relations of a gate.
const GATED_RELATIONS: usize = 10_000;

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, message.into())
}

impl StoreService {
    /// What `store` knows of its primary, as far as this node has applied; `None` below the feature level that keeps this.
    pub fn copy_status(&self, store: StoreId) -> Result<Option<wire::CopyStatus>, Error> {
        let Some(views) = self.backend.views().ok().filter(|views| views.level() >= FeatureLevel::COPY_POSITIONS)
        else {
            return Ok(None);
        };
        let record = CopyRecord::read(views.key_values(), store)?;
        let frozen = |it: &FrozenPosition| wire::FrozenPosition {
            position: Some(from_position(it.position)),
            local_index: it.local_index.index(),
            promoted_at: it.promoted_at.index(),
        };
        let following = record.following.as_ref();
        let phase = following.map_or(wire::CopyPhase::Unspecified, |following| match following.phase {
            CopyPhase::Clearing => wire::CopyPhase::Clearing,
            CopyPhase::Filling => wire::CopyPhase::Filling,
            CopyPhase::Adopting => wire::CopyPhase::Adopting,
            CopyPhase::Complete => wire::CopyPhase::Complete,
        });
        Ok(Some(wire::CopyStatus {
            position: following.map(|it| from_position(it.position)),
            phase: phase.into(),
            local_index: following.map_or(0, |it| it.local_index.index()),
            copy_id: following.map_or(0, |it| it.copy_id),
            run: following.map_or(0, |it| it.run),
            max_silence_ms: record.max_silence_ms,
            age_ms: record.age_ms(views.now()),
            promotions: record.promotions.iter().map(frozen).collect(),
            promoted_at: record.promoted_at.index(),
        }))
    }

    /// Takes one step of the migration that alone may write to the store of `call`.
    pub fn write_copy(
        &self,
        call: Call,
        request: wire::WriteCopyRequest,
    ) -> BoxFuture<'_, Result<wire::WriteCopyResponse, Error>> {
        Box::pin(async move {
            self.backend.require_level(call.deadline, FeatureLevel::COPY_POSITIONS, "the steps of a copy need").await?;
            let action = request.action.ok_or_else(|| invalid("`action` must be set"))?;
            let change = self.backend.pool.run(call.deadline, move || to_change(call.language, action)).await?;
            let (outcome, revision) = self.change_copy(call, call.store, change).await?;
            let (deleted, last) = match outcome {
                Outcome::DeletedThrough { count, last } => (count, Some(from_tuple(&Tuple::unqualified(last)))),
                Outcome::Deleted { count, .. } => (count, None),
                _ => (0, None),
            };
            let zookie = self.backend.zookie(call.store, revision)?.encode();
            let time_ms = self.backend.views()?.clock_time().0;
            Ok(wire::WriteCopyResponse { zookie, time_ms, deleted, cleared_through: last })
        })
    }

    /// Replaces the maximum silence of a read-only store; 0 stands for none. `false` if the feature level is too low for that.
    pub async fn set_max_silence(&self, call: Call, store: StoreId, max_silence_ms: u64) -> Result<bool, Error> {
        match self.backend.require_level(call.deadline, FeatureLevel::COPY_POSITIONS, "a maximum silence needs").await {
            Err(error) if error.code == ErrorCode::WrongState => return Ok(false),
            required => required?,
        }
        self.change_copy(call, store, CopyChange::SetMaxSilence { max_silence_ms }).await.map(|_| true)
    }

    /// Promotes a read-only store, even if it is an incomplete copy.
    pub async fn promote_anyway(&self, call: Call, called: &StoreRef) -> Result<StoreRecord, Error> {
        match self.set_only_writer(call, called, None).await {
            Err(error) if error.details.iter().any(|(name, value)| *name == COPY && value == INCOMPLETE) => {
                let store = self.find_store(called, call.deadline).await?;
                self.change_copy(call, store.id, CopyChange::PromoteAnyway).await.map(|_| store)
            }
            promoted => promoted,
        }
    }

    async fn change_copy(&self, call: Call, store: StoreId, change: CopyChange) -> Result<(Outcome, Revision), Error> {
        let applied = Box::pin(self.backend.propose(call, ChangeCopy { store, change }.into())).await?;
        let (code, problem) = match applied.outcome.refusal() {
            None => return Ok((applied.outcome.clone(), applied.revision)),
            Some(Refusal::UnknownStore) => (ErrorCode::UnknownStore, "the store was deleted".to_owned()),
            Some(Refusal::OwnedBySource { relation, source }) => (
                ErrorCode::WrongState,
                format!("the source {source} owns {relation}; promote the store, and remove its sources first"),
            ),
            Some(Refusal::TooManySuspensions { limit }) => {
                (ErrorCode::ResourceExhausted, format!("the cluster's limit of {limit} suspensions is reached"))
            }
            Some(Refusal::TooManyVersions { limit }) => {
                (ErrorCode::ResourceExhausted, format!("the store's limit of {limit} kept schema versions is reached"))
            }
            Some(Refusal::SchemaChanged { .. }) => (ErrorCode::WrongState, "the copy has no schema yet".to_owned()),
            Some(refusal) => (ErrorCode::Internal, format!("the copy has refused the step: {refusal:?}")),
        };
        Err(Error::new(code, format!("nothing was written: {problem}")))
    }
}

/// The detail of an error that says why a copy has refused a command.
const COPY: &str = "copy";
const INCOMPLETE: &str = "incomplete";

pub(crate) fn refusal_error(refusal: CopyRefusal) -> Error {
    let (detail, message) = match refusal {
        CopyRefusal::NotReadOnly => ("not_read_only", "the store is not read-only; see `quorate store read-only`"),
        CopyRefusal::OtherPosition => {
            ("other_position", "the copy is at another position of its primary; is a second migration running?")
        }
        CopyRefusal::HasPosition => (
            "has_position",
            "the store is a copy that another migration keeps equal to its primary; to fill it from elsewhere, add --replace",
        ),
        CopyRefusal::HasSources => (
            "has_sources",
            "the store has a source, so it cannot become a copy; run `quorate store promote`, and then `quorate connect sources \
             remove NAME --keep-relationships` for each source, and `quorate store read-only` again",
        ),
        CopyRefusal::Incomplete => (
            INCOMPLETE,
            "the store is an incomplete copy, which may have a grant without its ban; let its migration finish, or run \
             `quorate store promote --lose-uncopied-bans`",
        ),
    };
    Error::new(ErrorCode::WrongState, format!("nothing was written: {message}")).with(COPY, detail)
}

/// Refuses a maximum silence that is neither 0 nor within the limits.
pub fn check_max_silence(max_silence_ms: u64) -> Result<u64, Error> {
    if max_silence_ms == 0 || limits::MAX_SILENCE_MS.contains(&max_silence_ms) {
        return Ok(max_silence_ms);
    }
    Err(invalid(format!("a maximum silence is 5 seconds to 24 hours, not {max_silence_ms} ms")))
}

fn from_position(PrimaryPosition { lineage, store, index, history_hash }: PrimaryPosition) -> wire::CopyPosition {
    wire::CopyPosition { zookie: Zookie { lineage, shard: 0, revision: index, store }.encode(), history_hash }
}

fn to_position(position: Option<wire::CopyPosition>) -> Result<PrimaryPosition, Error> {
    let wire::CopyPosition { zookie, history_hash } = position.ok_or_else(|| invalid("a position is missing"))?;
    let Zookie { lineage, store, revision, .. } = Zookie::decode(&zookie)?;
    Ok(PrimaryPosition { lineage, store, index: revision, history_hash })
}

/// Parses schemas: not for network threads.
fn to_change(language: Language, action: Action) -> Result<CopyChange, Error> {
    Ok(match action {
        Action::MaxSilenceMs(limit) => CopyChange::OfferMaxSilence { max_silence_ms: check_max_silence(limit)? },
        Action::CurrentAtMs(time) => CopyChange::Current { time: TimestampMs(time) },
        Action::Forget(_) => CopyChange::Forget,
        Action::Begin(_) | Action::Step(_) if language != Language::Spicedb => {
            return Err(invalid("only stores with SpiceDB's schema language have positions"));
        }
        Action::Begin(wire::BeginCopy { copy_id, position, is_verified, origin }) => {
            let position = to_position(position)?;
            let origin = super::zookie_history::to_origin(position.lineage, origin.unwrap_or_default())?;
            CopyChange::Begin { copy_id, position, is_verified, origin }
        }
        Action::Step(step) => {
            if step.gate.len() > GATED_RELATIONS {
                return Err(invalid(format!("a gate has at most {GATED_RELATIONS} relations")));
            }
            CopyChange::Step(CopyStep {
                copy_id: step.copy_id,
                run: step.run,
                from: Revision::new(step.from_index),
                to: to_position(step.to)?,
                gate: step.gate.iter().map(|text| to_relation(text)).collect::<Result<_, _>>()?,
                current_at: step.current_at_ms.map(TimestampMs),
                content: step.content.map_or(Ok(CopyContent::Nothing), to_content)?,
            })
        }
    })
}

fn to_relation(text: &str) -> Result<TypeRelation, Error> {
    let (object_type, relation) = text.split_once('#').ok_or_else(|| invalid("a relation is written TYPE#RELATION"))?;
    Ok(TypeRelation { object_type: TypeName::new(object_type)?, relation: RelationName::new(relation)? })
}

fn to_content(content: Content) -> Result<CopyContent, Error> {
    Ok(match content {
        Content::Clear(clear) => {
            CopyContent::Clear { after: clear.after.map(to_stored_tuple).transpose()?.map(|it| it.key) }
        }
        Content::Relationships(relationships) => to_tuples(relationships)?,
        Content::Schema(text) => CopyContent::Schema { text: readable(text)? },
        Content::Rollout(rollout) => {
            let by = if rollout.by_resource { RolloutBy::Resource } else { RolloutBy::Subject };
            let share = RolloutShare::new(rollout.share).ok_or_else(|| invalid("`share` is above 100%"))?;
            let (written_at, text) = (Revision::new(rollout.written_at), readable(rollout.text)?);
            CopyContent::Rollout(Some(CopiedRollout { written_at, text, by, share }))
        }
        Content::EndRollout(_) => CopyContent::Rollout(None),
        Content::Suspensions(suspensions) => to_suspensions(suspensions)?,
        Content::Complete(mark) if mark.len() > limits::SUSPENSION_REASON_BYTES => {
            return Err(invalid("`complete` is longer than any reason"));
        }
        Content::Complete(mark) => CopyContent::Complete { mark },
    })
}

fn readable(text: String) -> Result<String, Error> {
    if text.len() > limits::SCHEMA_BYTES {
        return Err(invalid(format!("a schema has at most {} bytes", limits::SCHEMA_BYTES)));
    }
    schema::read(Language::Spicedb, &text)?;
    Ok(text)
}

fn to_tuples(
    wire::CopiedRelationships { updates, metadata_json }: wire::CopiedRelationships,
) -> Result<CopyContent, Error> {
    if updates.len() > limits::IMPORT_ENTRY_TUPLES {
        return Err(invalid(format!("a step has at most {} relationships", limits::IMPORT_ENTRY_TUPLES)));
    }
    let mut converted = Vec::with_capacity(updates.len());
    for update in updates {
        let kind = match update.operation() {
            Operation::Touch => UpdateKind::Touch,
            Operation::Delete => UpdateKind::Delete,
            Operation::Create | Operation::Unspecified => return Err(invalid("a step only touches and deletes")),
        };
        converted.push(TupleUpdate { kind, tuple: to_tuple(Language::Spicedb, update.relationship)? });
    }
    super::restore::check_page(converted.iter().map(|update| &update.tuple))?;
    // Metadata that watchers could not read must not stop the copy.
    let is_valid =
        metadata_json.len() <= limits::TRANSACTION_METADATA_BYTES && from_json_text(&metadata_json).is_some();
    Ok(CopyContent::Tuples { updates: converted, metadata_json: if is_valid { metadata_json } else { String::new() } })
}

fn to_suspensions(wire::CopiedSuspensions { subjects }: wire::CopiedSuspensions) -> Result<CopyContent, Error> {
    // An id can have two spellings.
    if subjects.len() > 2 * limits::SUSPENDED_PER_CALL {
        return Err(invalid(format!("a step has at most {} subjects", 2 * limits::SUSPENDED_PER_CALL)));
    }
    let to_terms = |wire::CopiedSuspension { origin, reason, until, .. }| {
        if reason.len() > limits::SUSPENSION_REASON_BYTES || reason.contains(char::is_control) {
            return Err(invalid(format!("a reason is one line of at most {} bytes", limits::SUSPENSION_REASON_BYTES)));
        }
        let origin = Some(origin.as_str()).filter(|name| !name.is_empty()).map(SourceName::new).transpose()?;
        Ok(SuspensionTerms::of_primary(origin, reason, until.map(to_timestamp).transpose()?))
    };
    let (mut named, mut wanted) = (BTreeSet::new(), Vec::new());
    for wire::CopiedSubject { subject, suspensions } in subjects {
        let subject = subject.unwrap_or_default();
        let subject = ObjectRef::kept(&subject.object_type, &subject.object_id)?;
        if !named.insert(subject.clone()) {
            return Err(invalid(format!("`{subject}` comes twice")));
        }
        wanted.push((subject, suspensions.into_iter().map(to_terms).collect::<Result<Vec<_>, Error>>()?));
    }
    Ok(CopyContent::Suspensions(wanted))
}
