//! Makes the commands about a source (a database, topic or file that a connector reads) parts of its *job*: changes that take
//! several log entries, and that no query sees before all have come. Below the feature level of jobs, each command is written at once.

use quorate_consistency::Requirement;
use quorate_core::model::{Error, SourceName};
use quorate_state_machine::{ChangeJob, ChangeSource, CommandBody, Ingest, JobChange, JobPart};

use super::SourceService;
use crate::Call;

/// The place of a call in a job, as its connector says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JobMark {
    /// Changes end an open job; a call without changes leaves it open.
    #[default]
    None,
    Continues,
    /// Continues, but a row that only takes access away does so at once.
    Reloads,
    /// Continues, but each change that only takes access away does so at once.
    Beside,
    Ends,
}

impl SourceService {
    /// The part that a command with this mark is of its source's job; `None` if it names none.
    pub(super) async fn part_of_job(
        &self,
        call: Call,
        source: &SourceName,
        mark: JobMark,
    ) -> Result<Option<JobPart>, Error> {
        if mark == JobMark::None {
            return Ok(None);
        }
        if !self.jobs.is_available() {
            // This node may only lack the entry that raised the level.
            self.backend.read_context(call, Requirement::FullyConsistent).await?;
        }
        if !self.jobs.is_available() {
            return Ok(None);
        }
        let mut early = None;
        if matches!(mark, JobMark::Reloads | JobMark::Beside) {
            let state = self.find_source(call, Requirement::FullyConsistent, source).await?;
            let owned = state.relations.into_iter().map(|owned| owned.relation).collect();
            early = Some(self.jobs.early_revocations(call, owned, mark == JobMark::Beside).await?);
        }
        Ok(Some(JobPart { continues: mark != JobMark::Ends, early }))
    }
}

pub(super) fn rows_command(ingest: Ingest, part: Option<JobPart>) -> CommandBody {
    match part {
        Some(part) => ChangeJob { store: ingest.store, change: JobChange::Rows { ingest, part } }.into(),
        None => ingest.into(),
    }
}

pub(super) fn source_command(change: ChangeSource, part: Option<JobPart>) -> CommandBody {
    match part {
        Some(part) => ChangeJob { store: change.store, change: JobChange::Source { change, part } }.into(),
        None => change.into(),
    }
}
