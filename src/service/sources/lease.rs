//! Registers a source (a database, topic or file that a connector reads), and gives out its lease: only one connector
//! at a time, the *holder*, may send the source's rows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Effect, Error, ErrorCode, SourceName, TypeRelation, limits};
use quorate_core::schema::{AccessEffect, DependencyGraph};
use quorate_state_machine::{
    OpenSource, Phase, ReconcileReason, SourceChange, SourceCounts, SourceRefusal, SourceState,
};

use super::{SourceLeaseToken, SourceService, not_owned, unexpected};
use crate::Call;

/// How often a connector competes with others for a source in one call.
const ATTEMPTS: usize = 5;
/// How long a holder may be silent by default.
const DEFAULT_LEASE: Duration = Duration::from_secs(30);
/// The values that a connector may choose, in milliseconds.
const LEASE_RANGE_MS: std::ops::RangeInclusive<u64> = 1_000..=600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRegistration {
    pub created: bool,
    /// Whether the relations that it owns have changed.
    pub changed: bool,
}

/// A connector's request to open a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRequest {
    pub source: SourceName,
    pub holder: String,
    /// A digest of its mapping.
    pub mapping: Vec<u8>,
    /// The lineage of the source itself.
    pub lineage: String,
    /// The relations that the mapping gives.
    pub relations: BTreeSet<TypeRelation>,
    /// How long it may be silent, in milliseconds; 0 for the default.
    pub hold_ms: u64,
    /// Whether it takes the source from the current holder.
    pub take_over: bool,
}

/// The result of opening a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpenResult {
    /// The connector holds the source now.
    Yes {
        /// Must be part of all that it sends.
        epoch: u64,
        position: Vec<u8>,
        phase: Phase,
        reasons: BTreeSet<ReconcileReason>,
        counts: SourceCounts,
        /// The effect on access of the mapping's relations, as far as the schemas in use have them.
        effects: BTreeMap<TypeRelation, AccessEffect>,
    },
    /// Another connector holds the source.
    HeldBy {
        holder: String,
        /// When its lease ends, if it stays silent.
        lapses_in: Duration,
    },
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, message)
}

impl SourceService {
    /// Adds a source, or changes which relations it owns.
    pub fn register_source(
        &self,
        call: Call,
        source: SourceName,
        relations: BTreeSet<TypeRelation>,
    ) -> BoxFuture<'_, Result<SourceRegistration, Error>> {
        Box::pin(async move {
            let max_allowed = limits::RELATIONS_PER_SOURCE;
            if !(1..=max_allowed).contains(&relations.len()) {
                return Err(invalid(format!("a source owns 1 to {max_allowed} relations, not {}", relations.len())));
            }
            let (outcome, done) = self.change_source(call, &source, SourceChange::Register { relations }).await?;
            match outcome {
                Ok(report) => {
                    self.changed(call.store, &done)?;
                    Ok(SourceRegistration { created: report.finished, changed: report.strays > 0 })
                }
                Err(SourceRefusal::OwnedBy { relation, source: owner }) => {
                    let message = format!(
                        "nothing was changed: {relation} belongs to the source {owner}; only one source can own a relation"
                    );
                    Err(Error::new(ErrorCode::RelationOwned, message).with("source", owner).with("relation", relation))
                }
                Err(SourceRefusal::TooMany { limit }) => {
                    let message =
                        format!("nothing was changed: the limit of {limit} sources is reached; remove one first");
                    Err(Error::new(ErrorCode::ResourceExhausted, message).with_effect(Effect::None))
                }
                Err(SourceRefusal::Lost(_)) => Err(being_removed(&source)),
                Err(refusal) => Err(unexpected(&source, &refusal)),
            }
        })
    }

    /// Makes a connector the holder of a source, unless another one holds it and was heard lately.
    pub fn open_source(&self, call: Call, request: OpenRequest) -> BoxFuture<'_, Result<OpenResult, Error>> {
        Box::pin(async move {
            check(&request)?;
            let OpenRequest { source, holder, mapping, lineage, relations, hold_ms, take_over } = request;
            let hold_ms = if hold_ms == 0 { DEFAULT_LEASE.as_millis() as u64 } else { hold_ms };
            for _ in 0..ATTEMPTS {
                let state = self.find_source(call, Requirement::FullyConsistent, &source).await?;
                if state.removal_keeps_relationships.is_some() {
                    return Err(being_removed(&source));
                }
                let left = state.lapses_at.0.saturating_sub(self.backend.views()?.now().0);
                if left > 0 && state.session.holder != holder && !take_over {
                    return Ok(OpenResult::HeldBy {
                        holder: state.session.holder,
                        lapses_in: Duration::from_millis(left),
                    });
                }
                let open = OpenSource {
                    replaces: state.session.epoch,
                    holder: holder.clone(),
                    hold_ms,
                    mapping: mapping.clone(),
                    lineage: lineage.clone(),
                    cluster: self.backend.lineage()?,
                    relations: relations.clone(),
                };
                let (outcome, done) = self.change_source(call, &source, SourceChange::Open(open)).await?;
                match outcome {
                    Ok(report) => {
                        self.changed(call.store, &done)?;
                        let opened = Requirement::AtLeastAsFresh(done.revision);
                        let SourceState { session, position, phase, reasons, counts, .. } =
                            self.find_source(call, opened, &source).await?;
                        if session.epoch == report.epoch {
                            // Without effects, a connector takes each relation for a ban.
                            let effects = self.effects(call, opened, relations).await.unwrap_or_default();
                            let epoch = session.epoch;
                            return Ok(OpenResult::Yes { epoch, position, phase, reasons, counts, effects });
                        }
                    }
                    // Another connector was quicker.
                    Err(SourceRefusal::Lost(_)) => {}
                    Err(SourceRefusal::NotOwned { relation }) => return Err(not_owned(&source, &relation)),
                    Err(refusal) => return Err(unexpected(&source, &refusal)),
                }
            }
            let message = format!("several connectors open the source {source} at the same time; run one");
            Err(Error::new(ErrorCode::Conflict, message))
        })
    }

    /// What each of `relations` can do under any schema in use. Leaves out those that no such schema has.
    async fn effects(
        &self,
        call: Call,
        requirement: Requirement,
        relations: BTreeSet<TypeRelation>,
    ) -> Result<BTreeMap<TypeRelation, AccessEffect>, Error> {
        let mut effects: BTreeMap<TypeRelation, AccessEffect> = BTreeMap::new();
        if relations.is_empty() {
            return Ok(effects);
        }
        let read_context = self.backend.read_context(call, requirement).await?;
        let find = move || {
            for ready in read_context.versions_in_use()? {
                let graph = DependencyGraph::of(ready.schema());
                for owned @ TypeRelation { object_type, relation } in &relations {
                    if ready.schema().member(object_type.as_str(), relation.as_str()).is_some() {
                        let AccessEffect { grants, restricts } =
                            graph.possible_effect((object_type.clone(), relation.clone()));
                        let effect = effects.entry(owned.clone()).or_default();
                        effect.grants |= grants;
                        effect.restricts |= restricts;
                    }
                }
            }
            Ok(effects)
        };
        self.backend.pool.run(call.deadline, find).await
    }

    /// Lets another connector open a source at once; `false` if somebody else holds it.
    pub fn release_source(
        &self,
        call: Call,
        source: SourceName,
        session: SourceLeaseToken,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let (outcome, done) = self.change_source(call, &source, SourceChange::Release(session)).await?;
            match outcome {
                Ok(_) => self.changed(call.store, &done).map(|_| true),
                Err(SourceRefusal::Lost(_)) => Ok(false),
                Err(refusal) => Err(unexpected(&source, &refusal)),
            }
        })
    }
}

pub(super) fn being_removed(source: &SourceName) -> Error {
    Error::new(ErrorCode::WrongState, format!("the source {source} is being removed; finish that first"))
}

fn check(OpenRequest { holder, mapping, lineage, hold_ms, .. }: &OpenRequest) -> Result<(), Error> {
    let holder_bytes = limits::SOURCE_HOLDER_BYTES;
    let lineage_bytes = limits::SOURCE_LINEAGE_BYTES;
    if !(1..=holder_bytes).contains(&holder.len()) {
        return Err(invalid(format!("holder has {} bytes; use 1 to {holder_bytes}", holder.len())));
    }
    if lineage.len() > lineage_bytes {
        return Err(invalid(format!("lineage has {} bytes; the limit is {lineage_bytes}", lineage.len())));
    }
    if mapping.len() > limits::SOURCE_MAPPING_BYTES {
        let max_allowed = limits::SOURCE_MAPPING_BYTES;
        return Err(invalid(format!("mapping has {} bytes; send a digest of at most {max_allowed}", mapping.len())));
    }
    if *hold_ms != 0 && !LEASE_RANGE_MS.contains(hold_ms) {
        let min_allowed = LEASE_RANGE_MS.start();
        let max_allowed = LEASE_RANGE_MS.end();
        return Err(invalid(format!("hold_ms is {hold_ms}; use {min_allowed} to {max_allowed}, or 0 for 30000")));
    }
    Ok(())
}
