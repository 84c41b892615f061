//! Shadow tests (*shadows*): a sample of a store's live checks is also evaluated (*tried*) under a second schema. The
//! client's answer neither waits for that nor depends on it. Differences are counted, and some are kept with both
//! explanations.
//!
//! The Raft log determines the second schema, so it is the same on all nodes, also after restarts. Each node has its
//! own results.
//!
//! Read in this order: this file (which checks) → `worker` (when) → `stats` (the results) → `difference`. `compare`
//! evaluates given checks, such as those in a file.

mod compare;
mod difference;
mod stats;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::Arc;

pub use compare::Comparison;
pub use difference::{DecisionChange, Difference};
use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, Error, ErrorCode, Revision, RolloutShare, limits};
use quorate_state_machine::{SetShadow, ShadowDefinition, ShadowRefusal};
pub use stats::DifferenceCount;
use stats::ShadowStats;
use worker::{ShadowJob, ShadowWorker};

use crate::backend::{Backend, ReadContext, proposal_result};
use crate::schema_cache::ReadySchema;
use crate::schema_text::read_written;
use crate::{Call, ItemAnswer, SchemaVersionId, VersionService};

/// Limit for the name of a schema that is not a version.
const NAME_CHARS: usize = 200;

/// Another schema than the active one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OtherSchema {
    Version(SchemaVersionId),
    /// A text that the caller has.
    Text {
        /// The caller's name for it.
        name: String,
        text: String,
    },
}

/// The schema that checks are tried with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShadowSchema {
    /// A version, or the caller's name for the schema.
    pub name: String,
    /// The part of the checks that are tried.
    pub share: RolloutShare,
    pub since: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShadowReport {
    /// The schema that is tried; `None` if there is no shadow.
    pub tried: Option<ShadowSchema>,
    /// Checks that were answered by both schemas.
    pub compared: u64,
    /// Checks that were not tried for lack of time.
    pub dropped: u64,
    /// The numbers of checks that were answered differently, by kind.
    pub differences: Vec<DifferenceCount>,
}

/// A check that will be tried once it is answered.
pub(super) struct SampledCheck {
    stats: Arc<ShadowStats>,
    read_context: ReadContext,
    item: CheckItem,
}

/// Evaluates checks under another schema as well, and reports the differences.
#[derive(Clone)]
pub struct ShadowService {
    backend: Arc<Backend>,
    versions: VersionService,
    worker: Arc<ShadowWorker>,
}

impl ShadowService {
    pub(crate) fn new(backend: &Arc<Backend>, versions: &VersionService) -> Self {
        Self { backend: Arc::clone(backend), versions: versions.clone(), worker: Arc::default() }
    }

    /// Ends the thread that tries checks.
    pub(crate) fn stop(&self) {
        self.worker.stop();
    }

    /// Tries a part of the store's checks with `other`, from now on. Replaces the store's previous shadow.
    pub fn start_shadow(
        &self,
        call: Call,
        other: OtherSchema,
        share: RolloutShare,
    ) -> BoxFuture<'_, Result<ShadowSchema, Error>> {
        Box::pin(async move {
            if share == RolloutShare::NONE {
                const NOTHING: &str = "a shadow needs a share above 0%; `quorate schema shadow stop` stops it";
                return Err(Error::new(ErrorCode::InvalidArgument, NOTHING));
            }
            let (name, ready) = self.other_schema(call, other).await?;
            let trial =
                ShadowDefinition { name: name.clone(), language: call.language, text: ready.text.to_string(), share };
            let set = SetShadow { store: call.store, trial: Some(trial) };
            let set = proposal_result::<SetShadow>(self.backend.propose(call, set.into()).await?)?;
            match set.outcome {
                Ok(()) => {
                    self.backend.receipt(call.store, set.revision, set.repeated)?;
                    Ok(ShadowSchema { name, share, since: set.revision })
                }
                Err(ShadowRefusal::TooMany { limit }) => {
                    let message = format!(
                        "no shadow was started: the limit of {limit} in all stores together is reached; stop one first"
                    );
                    Err(Error::new(ErrorCode::ResourceExhausted, message))
                }
            }
        })
    }

    /// Ends the shadow of the store, and returns it if there was one.
    pub fn stop_shadow(&self, call: Call) -> BoxFuture<'_, Result<Option<ShadowSchema>, Error>> {
        Box::pin(async move {
            let running = self.running_shadow(call).await?;
            if running.is_some() {
                let set = SetShadow { store: call.store, trial: None };
                let set = proposal_result::<SetShadow>(self.backend.propose(call, set.into()).await?)?;
                self.backend.receipt(call.store, set.revision, set.repeated)?;
            }
            Ok(running)
        })
    }

    /// The results on this node since the shadow, or the node, was started.
    pub fn shadow_report(&self, call: Call) -> BoxFuture<'_, Result<ShadowReport, Error>> {
        Box::pin(async move {
            let Some(tried) = self.running_shadow(call).await? else { return Ok(ShadowReport::default()) };
            let stats = self.worker.stats_of(call.store, tried.since);
            let found = stats.map(|stats| stats.report()).unwrap_or_default();
            Ok(ShadowReport { tried: Some(tried), ..found })
        })
    }

    /// Some of the checks that were answered differently on this node, with both explanations.
    pub fn shadow_differences(&self, call: Call) -> BoxFuture<'_, Result<Vec<Difference>, Error>> {
        Box::pin(async move {
            let Some(tried) = self.running_shadow(call).await? else { return Ok(Vec::new()) };
            let stats = self.worker.stats_of(call.store, tried.since);
            Ok(stats.map(|stats| stats.examples()).unwrap_or_default())
        })
    }

    /// The running shadow, once everything acknowledged before is applied here.
    async fn running_shadow(&self, call: Call) -> Result<Option<ShadowSchema>, Error> {
        self.backend.read_context(call, Requirement::FullyConsistent).await?;
        let running = self.backend.views()?.shadow(call.store);
        self.backend.await_stable_state(call.deadline).await?;
        Ok(running.map(|shadow| ShadowSchema {
            name: shadow.trial.name.clone(),
            share: shadow.trial.share,
            since: shadow.since,
        }))
    }

    /// Prepares a schema for use, and returns it with its name.
    async fn other_schema(&self, call: Call, other: OtherSchema) -> Result<(String, Arc<ReadySchema>), Error> {
        let (name, text) = match other {
            OtherSchema::Version(id) => (id.to_string(), self.versions.read_schema_version(call, id).await?),
            OtherSchema::Text { name, text } => (name.chars().take(NAME_CHARS).collect(), text.into()),
        };
        if text.len() > limits::SCHEMA_BYTES {
            let message = format!("the schema has {} bytes; the limit is {}", text.len(), limits::SCHEMA_BYTES);
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let read = move || {
            let schema = read_written(call.language, &text)?;
            Ok(Arc::new(ReadySchema::new(None, Arc::clone(&text), schema)))
        };
        Ok((name, self.backend.pool.run(call.deadline, read).await?))
    }

    /// Picks a check that is about to be answered, if it is to be tried. Without a shadow, costs one read of memory.
    pub(super) fn sample(&self, read_context: &ReadContext, item: &CheckItem) -> Option<SampledCheck> {
        let views = self.backend.views().ok()?;
        let shadow = views.shadow(read_context.store)?;
        let stats = self.worker.stats(read_context.store, &shadow, views);
        stats.samples_next().then(|| SampledCheck { stats, read_context: read_context.clone(), item: item.clone() })
    }

    /// Tries a picked check, now that it is answered.
    pub(super) fn submit_sample(&self, sample: Option<SampledCheck>, answer: &Decision) {
        if let Some(SampledCheck { stats, read_context, item }) = sample {
            self.submit(ShadowJob { stats, read_context, answered: vec![(item, answer.clone())] });
        }
    }

    /// Tries a part of many checks that were answered together.
    pub(super) fn sample_bulk(
        &self,
        read_context: &ReadContext,
        items: &[CheckItem],
        answers: &[Result<ItemAnswer, Error>],
    ) {
        let Ok(views) = self.backend.views() else { return };
        let Some(shadow) = views.shadow(read_context.store) else { return };
        let stats = self.worker.stats(read_context.store, &shadow, views);
        let answered = items.iter().zip(answers);
        let answered = answered.filter_map(|(item, answer)| Some((item, &answer.as_ref().ok()?.decision)));
        let sample = answered.filter(|_| stats.samples_next());
        let answered: Vec<_> = sample.map(|(item, decision)| (item.clone(), decision.clone())).collect();
        if !answered.is_empty() {
            self.submit(ShadowJob { stats, read_context: read_context.clone(), answered });
        }
    }

    fn submit(&self, mut job: ShadowJob) {
        // The queue and the examples are bounded by their number of checks.
        const MAX_CONTEXT_BYTES: usize = 16 << 10;
        let sampled = job.answered.len();
        job.answered.retain(|(item, _)| item.context.to_json_text().len() <= MAX_CONTEXT_BYTES);
        job.stats.count_dropped(sampled - job.answered.len());
        // If the network threads are late, the node has too much to do already.
        if self.backend.pool.has_time() && !job.answered.is_empty() {
            self.worker.enqueue(job);
        } else {
            job.drop_all();
        }
    }
}
