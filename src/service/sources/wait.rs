//! Waits until checks reflect a commit of a source (a database or topic that a connector reads): all its grants, and
//! all its revocations.
//!
//! After a source had to be read again, rows that the source no longer has keep their relationships until they are
//! removed, and an operator may have to confirm that removal. So the connector's position alone does not show that a
//! revocation has arrived.

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Error, ErrorCode, SourceName};
use quorate_core::text_encoding::ShellCommand;

use super::{Phase, ReconcileReason, SourceService, SourceState};
use crate::Call;
use crate::backend::unknown_outcome;

/// A request to wait for a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitForSource {
    pub source: SourceName,
    /// All changes up to this version must be stored.
    pub version: u64,
    /// Whether rows that are still to be removed do not matter.
    pub position_only: bool,
}

impl SourceService {
    /// Waits until a source has stored all changes up to a version, and returns a state that includes them.
    pub fn wait_for_source(&self, call: Call, wait: WaitForSource) -> BoxFuture<'_, Result<Zookie, Error>> {
        Box::pin(async move {
            let WaitForSource { source, version, position_only } = wait;
            let changes = self.backend.changes()?;
            let confirm = ShellCommand::new("connect sources confirm")
                .arg(&source)
                .store(self.backend.suggested_name(call.store));
            let mut requirement = Requirement::MinimizeLatency;
            loop {
                let applied = self.backend.read_context(call, requirement).await?.zookie.revision;
                let lacks = match self.find_source(call, requirement, &source).await {
                    Ok(state) => match lacks(&state, version, position_only, &confirm)
                        .or(self.unpublished(call, &source, version, position_only).await?)
                    {
                        None => return self.has_all(call, &source).await,
                        Some(lacks) => lacks,
                    },
                    // This node may lack the entry that registered it.
                    Err(error)
                        if error.code == ErrorCode::UnknownSource && requirement != Requirement::FullyConsistent =>
                    {
                        requirement = Requirement::FullyConsistent;
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                requirement = Requirement::MinimizeLatency;
                let late = || {
                    let message = format!("the source {source} does not have that commit yet: {lacks}");
                    Error::new(ErrorCode::DeadlineExceeded, message).with("source", &source)
                };
                let more = tokio::time::timeout_at(call.deadline.into(), changes.applied_after(applied));
                more.await.map_err(|_| late())??;
            }
        })
    }

    /// The message for a source whose open job may have staged changes up to `version`. To be called after the source was read.
    async fn unpublished(
        &self,
        call: Call,
        source: &SourceName,
        version: u64,
        position_only: bool,
    ) -> Result<Option<String>, Error> {
        let views = self.backend.views()?;
        // The record of a source can be ahead of the applied jobs.
        views.view(call.store, Requirement::AtLeastAsFresh(views.stored_revision()?), call.deadline).await?;
        let jobs = views.jobs(call.store)?.unwrap_or_default();
        let job = jobs.of_source(source).filter(|job| job.complete_before < version);
        Ok(job.filter(|job| job.is_publishing() || !position_only).map(|job| {
            let phase = if job.is_publishing() { "are being published" } else { "are staged until their job ends" };
            format!("{} changes {phase}; see `quorate connect sources list`", job.changes)
        }))
    }

    /// A zookie for a source that lacks nothing.
    async fn has_all(&self, call: Call, source: &SourceName) -> Result<Zookie, Error> {
        // Read again, since its job may have been published just now.
        let state = self.find_source(call, Requirement::MinimizeLatency, source).await?;
        self.backend.await_stable_state(call.deadline).await.map_err(unknown_outcome)?;
        if state.round > 1 {
            // Rows may have been removed after the position was stored, and no record says when.
            let newest = self.backend.read_context(call, Requirement::FullyConsistent).await;
            return Ok(newest.map_err(unknown_outcome)?.zookie);
        }
        self.backend.zookie(call.store, state.complete_to.1)
    }
}

/// What has to happen before the source has all changes up to `version`.
fn lacks(state: &SourceState, version: u64, position_only: bool, confirm: &ShellCommand) -> Option<String> {
    let unconfirmed = state.findings().unconfirmed;
    // A connector that keeps rows reports trouble. A kept row counts as sent once a row that it joins has changed.
    let keeps_rows = unconfirmed > 0 && !state.progress.trouble.is_empty();
    let is_removing = (state.counts.unsent > 0 || keeps_rows) && !position_only;
    match state.phase {
        Phase::Sending if is_removing && unconfirmed > 0 => Some(format!(
            "{unconfirmed} rows that it has no longer keep their relationships until somebody runs `{confirm}`"
        )),
        Phase::Sweeping if is_removing => Some("rows that it has no longer are being removed".to_owned()),
        Phase::Sending if is_removing => Some("all its rows are being read again".to_owned()),
        Phase::Due if state.complete_to.0 < version => Some(due(state)),
        Phase::Idle | Phase::Due | Phase::Sending | Phase::Sweeping => {
            (state.complete_to.0 < version).then(|| behind(state))
        }
    }
}

/// The message for a source whose rows must all be read, for the first time or again.
fn due(state: &SourceState) -> String {
    let is_new = state.reasons.contains(&ReconcileReason::New);
    let what = if is_new { "its rows were never read" } else { "all its rows have to be read again" };
    format!("{what}; see whether its connector runs")
}

/// The message for a source whose connector has not reached the awaited version.
fn behind(state: &SourceState) -> String {
    let trouble = &state.progress.trouble;
    match state.progress.position.as_str() {
        _ if !trouble.is_empty() => format!("its connector is in trouble: {trouble}"),
        "" => "see whether its connector runs".to_owned(),
        position => format!("it is read up to {position}; see whether its connector runs"),
    }
}
