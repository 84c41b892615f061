//! Makes the calls to a running cluster that the crate `quorate-backup` needs, such as reading the log.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_backup::{
    BackupError, BackupWriter, Cluster, ErrorKind, LocationStatus, LogPiece, LogRead, Manifest, Overview, Position,
    Report, StateInfo, TemporaryDirectory,
};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::file_permissions::denied_user;
use quorate_cli_common::output::note;
use quorate_core::model::{Lineage, millis};
use quorate_io::{REFUSAL_HEADER, refused_files};
use quorate_wire::quorate::v1::read_log_response::Outcome;
use quorate_wire::quorate::v1::{
    self as wire, ForgetBackupRequest, ListBackupsRequest, ReadLogRequest, ReportBackupRequest,
};
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::file_stream::{BackupProgress, FileStream, TIMEOUT};
use super::{backup_error, upload};

/// The time limit of a call to one node, after which the next is asked.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Nodes {
    calls: Connection,
    /// The same nodes, for calls that take long.
    files: Connection,
}

impl Nodes {
    pub(super) fn open(connection: &ConnectionArgs) -> Result<Self, Failure> {
        let connection = connection.without_store();
        Ok(Self { calls: connection.open(CALL_TIMEOUT)?, files: connection.open_for(TIMEOUT)? })
    }
}

fn failed(error: CallError) -> BackupError {
    let kind =
        if error.is_transient() || error.reached_no_server() { ErrorKind::Unavailable } else { ErrorKind::Other };
    backup_error(error.into()).of_kind(kind)
}

/// Tells the node if this process refuses a new secret, so that the cluster's status and alerts show it.
fn with_refusal<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !refused_files().is_empty() {
        request.metadata_mut().insert(REFUSAL_HEADER, MetadataValue::from_static("true"));
    }
    request
}

fn unreadable() -> BackupError {
    BackupError::new("this version cannot read the node's answer")
}

impl Cluster for Nodes {
    type Files = (Manifest, FileStream, TemporaryDirectory);

    async fn overview(&self) -> Result<Overview, BackupError> {
        let response = self
            .calls
            .read(async |node| node.backups().list_backups(with_refusal(ListBackupsRequest {})).await)
            .await
            .map_err(failed)?;
        let cluster = |text: &String| text.parse::<Lineage>().map_err(|_| unreadable());
        let ancestor = |(at, lineage)| Ok((cluster(lineage)?, response.replaced_ms.get(at).copied()));
        let status = |backup: wire::ContinuousBackup| LocationStatus {
            location: backup.place,
            index: backup.index,
            reported_index: backup.reported_index,
            is_stopped: backup.stopped,
        };
        Ok(Overview {
            cluster: cluster(&response.lineage)?,
            ancestry: response.ancestors.iter().enumerate().map(ancestor).collect::<Result<_, BackupError>>()?,
            now_ms: response.now_ms,
            locations: response.backups.into_iter().map(status).collect(),
        })
    }

    /// A report can be repeated like a read.
    async fn report(&self, report: Report) -> Result<bool, BackupError> {
        let Report { location: place, cluster, process, replaces, progress, is_last, full_backup } = report;
        let full_backup =
            full_backup.map(|it| wire::FullBackup { taken_ms: it.taken_ms, interval_ms: millis(it.interval) });
        let progress = progress.map(|it| wire::BackupProgress { index: it.index, until_ms: it.until_ms });
        let request = ReportBackupRequest {
            place,
            process,
            replaces,
            progress,
            is_last,
            full_backup,
            lineage: cluster.to_string(),
        };
        Ok(self
            .calls
            .read(async |node| node.backups().report_backup(with_refusal(request.clone())).await)
            .await
            .map_err(failed)?
            .active)
    }

    async fn forget(&self, location: &str) -> Result<(), BackupError> {
        let request = ForgetBackupRequest { place: location.to_owned() };
        self.calls
            .write(async |node| node.backups().forget_backup(request.clone()).await)
            .await
            .map(drop)
            .map_err(failed)
    }

    async fn read_log(&self, cluster: Lineage, reader: u64, after: Option<Position>) -> Result<LogRead, BackupError> {
        let after = after.map(|Position { index, hash }| wire::LogPosition { index, hash });
        let request = ReadLogRequest { lineage: cluster.to_string(), after, reader };
        let response =
            self.calls.read(async |node| node.backups().read_log(request.clone()).await).await.map_err(failed)?;
        match (response.outcome(), response.end) {
            (Outcome::Read, Some(wire::LogPosition { index, hash })) => {
                let wire::ReadLogResponse { records, until_ms, has_more, has_changes, .. } = response;
                Ok(LogRead::Piece(LogPiece { records, end: Position { index, hash }, until_ms, has_more, has_changes }))
            }
            (Outcome::Purged, _) => Ok(LogRead::Purged),
            (Outcome::Diverged, _) => Ok(LogRead::Diverged),
            (Outcome::Read | Outcome::Unspecified, _) => Err(unreadable()),
        }
    }

    async fn snapshot(&self) -> Result<(StateInfo, Self::Files), BackupError> {
        let temporary = TemporaryDirectory::create()?;
        let (manifest, _, stream) =
            FileStream::open(&self.files, &BTreeSet::new(), false).await.map_err(backup_error)?;
        Ok((manifest.state.clone(), (manifest, stream, temporary)))
    }

    async fn copy(&self, files: Self::Files, writer: &mut BackupWriter) -> Result<(), BackupError> {
        let (manifest, mut stream, temporary) = files;
        let mut fetched = BackupProgress::default();
        upload::copy(&manifest, &mut stream, writer, temporary.path(), &mut fetched).await.map_err(backup_error)
    }

    fn note(&self, line: &str) {
        note(denied_user(line).map_or_else(|| line.to_owned(), |user| format!("{line}; {user}")));
    }

    fn random(&self) -> u64 {
        rand::random()
    }
}
