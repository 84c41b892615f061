//! The gRPC handlers of `quorate.v1.BackupService`: stream a full backup or the log, and track the progress of backups.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{self, BoxStream, StreamExt as _};
use quorate_audit::AdminRequest;
use quorate_core::model::{Error, ErrorCode, Revision, TimestampMs, limits};
use quorate_io::detach_stream;
use quorate_runtime::request_attributes::note_request;
use quorate_service::{
    BackupProgress, BackupRequest, BackupStream, ChangeBackups, ClusterAdmin, ContinuousBackup, FullBackup,
    HistoryPosition, Lineage, LogPiece, LogRead,
};
use quorate_wire::CallMessage;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::backup_part::Part;
use quorate_wire::quorate::v1::backup_service_server::BackupService;
use quorate_wire::quorate::v1::read_log_response::Outcome;
use tonic::{Request, Response, Status};

use crate::process_versions::note_backup;
use crate::to_status;

/// Short: a backup that waits for one node could ask another.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Backup {
    admin: Arc<dyn ClusterAdmin>,
}

impl Backup {
    pub(crate) fn new(admin: Arc<dyn ClusterAdmin>) -> Self {
        Self { admin }
    }
}

impl BackupService for Backup {
    type CreateBackupStream = BoxStream<'static, Result<wire::BackupPart, Status>>;

    async fn create_backup(
        &self,
        request: Request<wire::CreateBackupRequest>,
    ) -> Result<Response<Self::CreateBackupStream>, Status> {
        let wire::CreateBackupRequest { have, allow_stale } = request.into_inner();
        let have = have.into_iter().map(<[u8; 32]>::try_from);
        let have: HashSet<[u8; 32]> = have.collect::<Result<_, _>>().map_err(|hash| {
            let message = format!("a BLAKE3 hash has 32 bytes, and `have` names one of {}", hash.len());
            to_status(Error::new(ErrorCode::InvalidArgument, message))
        })?;
        let BackupStream { manifest, chunks } =
            self.admin.backup(BackupRequest { have, allow_stale }).await.map_err(to_status)?;
        let first = stream::iter([Ok(part(Part::Manifest(manifest)))]);
        let chunks = chunks.map(|chunk| chunk.map(|chunk| part(Part::Chunk(chunk))).map_err(to_status));
        Ok(detach_stream(Response::new(first.chain(chunks).boxed()), CallMessage::into_bytes))
    }

    async fn read_log(
        &self,
        request: Request<wire::ReadLogRequest>,
    ) -> Result<Response<wire::ReadLogResponse>, Status> {
        let wire::ReadLogRequest { lineage, after, reader } = request.into_inner();
        let after = after.map(|after| HistoryPosition { index: Revision::new(after.index), hash: after.hash });
        let read = async { self.admin.log_export()?.read(reader, to_lineage(&lineage)?, after, deadline()).await };
        let only =
            |outcome: Outcome| wire::ReadLogResponse { outcome: outcome.into(), ..wire::ReadLogResponse::default() };
        Ok(Response::new(match read.await.map_err(to_status)? {
            LogRead::Piece(LogPiece { records, end, until, has_more, has_changes }) => {
                let end = Some(wire::LogPosition { index: end.index.index(), hash: end.hash });
                wire::ReadLogResponse { records, end, until_ms: until.0, has_more, has_changes, ..only(Outcome::Read) }
            }
            LogRead::Purged => only(Outcome::Purged),
            LogRead::Diverged => only(Outcome::Diverged),
        }))
    }

    async fn list_backups(
        &self,
        request: Request<wire::ListBackupsRequest>,
    ) -> Result<Response<wire::ListBackupsResponse>, Status> {
        // A standby makes no other call.
        note_backup(&request);
        let overview = async { self.admin.log_export()?.overview(deadline()).await }.await.map_err(to_status)?;
        Ok(Response::new(wire::ListBackupsResponse {
            lineage: format!("{:016x}", overview.lineage),
            ancestors: overview.foundings.iter().map(|founding| format!("{:016x}", founding.from)).collect(),
            replaced_ms: overview.foundings.iter().map(|founding| founding.time.0).collect(),
            now_ms: overview.now.0,
            backups: ContinuousBackup::all(overview.places, &overview.full_backups, overview.now)
                .into_iter()
                .map(ContinuousBackup::into_message)
                .collect(),
        }))
    }

    async fn report_backup(
        &self,
        request: Request<wire::ReportBackupRequest>,
    ) -> Result<Response<wire::ReportBackupResponse>, Status> {
        note_backup(&request);
        let wire::ReportBackupRequest { place, process, replaces, progress, is_last, lineage, full_backup } =
            request.into_inner();
        let progress =
            progress.map(|it| BackupProgress { through: Revision::new(it.index), until: TimestampMs(it.until_ms) });
        let report = async {
            let export = self.admin.log_export()?;
            if export.lineage() != to_lineage(&lineage)? {
                return Ok(false);
            }
            let (place, replaces) = (to_place(place)?, Revision::new(replaces));
            let report = ChangeBackups::Report { place: place.clone(), process, replaces, progress, is_last };
            let is_active = export.change(report, deadline()).await?;
            if let Some(wire::FullBackup { taken_ms, interval_ms }) = full_backup.filter(|_| is_active) {
                export.record_full(place, FullBackup { taken: TimestampMs(taken_ms), interval_ms }, deadline()).await?;
            }
            Ok::<_, Error>(is_active)
        };
        Ok(Response::new(wire::ReportBackupResponse { active: report.await.map_err(to_status)? }))
    }

    async fn forget_backup(
        &self,
        request: Request<wire::ForgetBackupRequest>,
    ) -> Result<Response<wire::ForgetBackupResponse>, Status> {
        let place = to_place(request.into_inner().place).map_err(to_status)?;
        note_request(|| AdminRequest::ForgetBackup { place: place.clone() });
        let forget = async { self.admin.log_export()?.change(ChangeBackups::Forget { place }, deadline()).await };
        forget.await.map(|_| Response::new(wire::ForgetBackupResponse {})).map_err(to_status)
    }
}

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

fn to_lineage(text: &str) -> Result<Lineage, Error> {
    let invalid =
        |_| Error::new(ErrorCode::InvalidArgument, "`lineage` must be that of a cluster, as its status has it");
    text.parse().map_err(invalid)
}

/// Validates the name of a backup location.
fn to_place(text: String) -> Result<String, Error> {
    let limit = limits::BACKUP_LOCATION_BYTES;
    if (1..=limit).contains(&text.len()) && !text.contains(char::is_control) {
        return Ok(text);
    }
    Err(Error::new(
        ErrorCode::InvalidArgument,
        format!("`place` must have 1 to {limit} bytes, and no control character"),
    ))
}

fn part(part: Part) -> wire::BackupPart {
    wire::BackupPart { part: Some(part) }
}
