//! Handles the *maximum silence* of a source (a database or topic that a connector reads): how long the source may go
//! without being known to be current, before queries that depend on it fail. An operator sets the limit, and the
//! connector reports when the source was current.

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, SilenceLimit, SourceName, StoreId, TimestampMs, limits};
use quorate_state_machine::SourceChange;

use super::{SourceLeaseToken, SourceService, unexpected};
use crate::Call;

impl SourceService {
    /// Sets the maximum silence of a source, or lifts it with 0.
    pub fn set_max_silence(
        &self,
        call: Call,
        source: SourceName,
        max_silence_ms: u64,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if max_silence_ms > 0 {
                if !limits::MAX_SILENCE_MS.contains(&max_silence_ms) {
                    let message = format!("a maximum silence is 5 seconds to 24 hours, not {max_silence_ms} ms");
                    return Err(Error::new(ErrorCode::InvalidArgument, message));
                }
                let state = self.find_source(call, Requirement::FullyConsistent, &source).await?;
                if let Some(reason) = why_never_current(&state.source_lineage) {
                    let message = format!("the source {source} cannot have a maximum silence: {reason}");
                    return Err(Error::new(ErrorCode::WrongState, message).with("source", &source));
                }
            }
            let (outcome, done) =
                self.change_source(call, &source, SourceChange::SetMaxSilence { max_silence_ms }).await?;
            outcome.map_err(|refusal| unexpected(&source, &refusal))?;
            self.changed(call.store, &done).map(drop)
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
    ) -> BoxFuture<'_, Option<TimestampMs>> {
        Box::pin(async move {
            self.silence_limit(call.store, &source)?;
            if let Some(time) = time {
                // The rows are stored, so the call must not fail. The next report replaces one that is lost.
                let _ = self.change_source(call, &source, SourceChange::Current { session, time }).await;
            }
            Some(self.backend.views().ok()?.clock_time())
        })
    }

    pub(super) fn silence_limit(&self, store: StoreId, source: &SourceName) -> Option<SilenceLimit> {
        let limits = self.backend.views().ok()?.silence_limits(store)?;
        limits.iter().find(|limit| limit.source == *source).cloned()
    }
}

/// Why the connector that gave a source this lineage cannot tell a quiet source from a broken one. Connectors of other kinds
/// can report through `Ingest`.
fn why_never_current(lineage: &str) -> Option<&'static str> {
    match lineage.split(' ').next() {
        None | Some("") => Some("no connector has opened the source yet; start its connector first"),
        Some("kafka") => Some("a quiet topic does not show whether Debezium still reads the database"),
        Some("lines") => Some("a file that does not grow does not show whether its writer still runs"),
        Some("scim") => Some("an identity provider sends nothing while nothing changes"),
        Some(_) => None,
    }
}
