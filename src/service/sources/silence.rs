//! Handles the *maximum silence* of a source (a database or topic that a connector reads): how long the source may go
//! without being known to be current, before queries that depend on it fail. The connector chooses the limit, and reports
//! when the source was current. An operator can override the connector's choice.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, SilenceLimit, SourceName, StoreId, TimestampMs, limits};
use quorate_state_machine::{FeatureLevel, SilenceChoice, SourceChange};

use super::{SourceLeaseToken, SourceService, unexpected};
use crate::Call;

impl SourceService {
    /// Overrides the connector's choice with a limit, or with 0 for none. `None` ends the override. Returns the limit in force.
    pub fn set_max_silence(
        &self,
        call: Call,
        source: SourceName,
        max_silence_ms: Option<u64>,
    ) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            max_silence_ms.map(validate).transpose()?;
            let state = self.find_source(call, Requirement::FullyConsistent, &source).await?;
            if max_silence_ms.is_some_and(|limit| limit > 0) && state.source_lineage.is_empty() {
                let message = format!(
                    "the source {source} cannot have a maximum silence: no connector has opened the source yet; start its \
                     connector with --max-silence"
                );
                return Err(Error::new(ErrorCode::WrongState, message).with("source", &source));
            }
            let change = match max_silence_ms {
                Some(max_silence_ms) => SourceChange::SetMaxSilence { max_silence_ms },
                None => {
                    let level = FeatureLevel::CHOSEN_SILENCES;
                    self.backend.require_level(call.deadline, level, "a connector's choice of a limit needs").await?;
                    SourceChange::ClearMaxSilence
                }
            };
            let (outcome, done) = self.change_source(call, &source, change).await?;
            outcome.map_err(|refusal| unexpected(&source, &refusal))?;
            self.changed(call.store, &done)?;
            self.backend.read_context(call, Requirement::AtLeastAsFresh(done.revision)).await?;
            Ok(self.max_silence_ms(call.store, &source))
        })
    }

    /// Records the limit that the holder chose, or 0 for none. Returns whether the cluster has that choice now: not below
    /// [`FeatureLevel::CHOSEN_SILENCES`], and not if the session has ended.
    pub fn choose_max_silence(
        &self,
        call: Call,
        source: SourceName,
        session: SourceLeaseToken,
        max_silence_ms: u64,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            validate(max_silence_ms)?;
            let state = self.find_source(call, Requirement::FullyConsistent, &source).await?;
            if !self.connectors_choose() {
                return Ok(false);
            }
            // Each opening of a source repeats the choice, and the change log should have only its changes.
            if self.silence_choice(call, &source, state.number).await?.chosen_ms == max_silence_ms {
                return Ok(true);
            }
            let change = SourceChange::ChooseMaxSilence { session, max_silence_ms };
            let (outcome, done) = self.change_source(call, &source, change).await?;
            // The response to the rows says whether the source has a limit.
            self.backend.read_context(call, Requirement::AtLeastAsFresh(done.revision)).await?;
            Ok(outcome.is_ok())
        })
    }

    /// Records that the stored position has all changes that the source had at `time`, if its connector said so. Returns the
    /// cluster's time, from which the connector counts its next report; `None` if the source has no limit.
    pub fn report_current(
        &self,
        call: Call,
        source: SourceName,
        session: SourceLeaseToken,
        time: Option<TimestampMs>,
        no_grant_is_missing: bool,
    ) -> BoxFuture<'_, Option<TimestampMs>> {
        Box::pin(async move {
            self.silence_limit(call.store, &source)?;
            if let Some(time) = time {
                let report = if no_grant_is_missing && self.connectors_choose() {
                    SourceChange::CurrentInReconcile { session, time }
                } else {
                    SourceChange::Current { session, time }
                };
                // The rows are stored, so the call must not fail. The next report replaces one that is lost.
                let _ = self.change_source(call, &source, report).await;
            }
            Some(self.backend.views().ok()?.clock_time())
        })
    }

    fn connectors_choose(&self) -> bool {
        self.backend.views().is_ok_and(|views| views.level() >= FeatureLevel::CHOSEN_SILENCES)
    }

    pub(super) async fn silence_choice(
        &self,
        call: Call,
        source: &SourceName,
        number: u64,
    ) -> Result<SilenceChoice, Error> {
        let views = Arc::clone(self.backend.views()?);
        let has_limit = self.silence_limit(call.store, source).is_some();
        let read = move || Ok(SilenceChoice::read(views.key_values(), call.store, number, has_limit)?);
        self.backend.pool.run(call.deadline, read).await
    }

    /// The limit in force; 0 for none.
    pub(super) fn max_silence_ms(&self, store: StoreId, source: &SourceName) -> u64 {
        self.silence_limit(store, source).map_or(0, |limit| limit.max_silence_ms)
    }

    pub(super) fn silence_limit(&self, store: StoreId, source: &SourceName) -> Option<SilenceLimit> {
        let limits = self.backend.views().ok()?.silence_limits(store)?;
        limits.iter().find(|limit| limit.source == *source).cloned()
    }
}

fn validate(max_silence_ms: u64) -> Result<(), Error> {
    if max_silence_ms == 0 || limits::MAX_SILENCE_MS.contains(&max_silence_ms) {
        return Ok(());
    }
    let message = format!("a maximum silence is 5 seconds to 24 hours, not {max_silence_ms} ms");
    Err(Error::new(ErrorCode::InvalidArgument, message))
}
