//! Opens a backup for questions about the past, in a temporary folder. Nothing changes where the backups are kept.

use std::cmp::Reverse;
use std::fmt;
use std::path::Path;

use futures::future::LocalBoxFuture;
use quorate::node::BackupServer;
use quorate::raft::{BackupState, Lineage, Replay, RestorePoint};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{note, progress};
use quorate_cli_common::past::{BackupChoice, ServedBackup};
use quorate_convert::Zookie;
use quorate_core::model::{StoreRef, TimestampMs};

use super::manifest::Manifest;
use super::object::failed;
use super::{Access, Backup, Catalog, Moment, Place, Span, TemporaryFolder, private_keys, time_text};

/// A backup that answers as long as this lives.
pub struct OpenBackup {
    /// Where it answers.
    pub server: BackupServer,
    /// The cluster that it is of.
    pub lineage: Lineage,
    files: TemporaryFolder,
    /// Keeps others from removing the backup.
    _place: Place,
}

impl fmt::Debug for OpenBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenBackup({})", self.files.path().display())
    }
}

fn taken(manifest: &Manifest) -> TimestampMs {
    TimestampMs(u64::try_from(manifest.created_ms).unwrap_or_default())
}

/// The first backup that was taken after the state.
fn first_after(catalog: Catalog, moment: Moment) -> Result<Option<Backup>, Failure> {
    let all = catalog.into_backups()?.into_iter();
    Ok(match moment.point {
        RestorePoint::Latest => None,
        // The time of a stale backup says nothing about its state.
        RestorePoint::Time(time) => {
            all.filter(|one| !one.is_stale && taken(&one.manifest) >= time).min_by_key(|one| taken(&one.manifest))
        }
        RestorePoint::Index(revision) => {
            let after = all.filter(|one| {
                Some(one.manifest.backed_up.lineage.0) == moment.lineage && one.manifest.backed_up.revision >= revision
            });
            after.min_by_key(|one| one.manifest.backed_up.revision)
        }
    })
}

impl OpenBackup {
    /// Opens a state at `address`, and says where it comes from: from a base and its log, or else from the history in the first
    /// backup after it. If a store is to be `copied`, that state of it is the newest one.
    pub async fn open(
        address: &Path,
        key_file: Option<&Path>,
        moment: Moment,
        copied: Option<&StoreRef>,
    ) -> Result<Self, Failure> {
        let place = Place::open(address, Access::Shared).await?;
        let catalog = place.catalog().await?;
        let found = match moment.point {
            RestorePoint::Latest => Some(Span::latest(&place, &catalog).await?),
            RestorePoint::Index(_) | RestorePoint::Time(_) => match Span::find(&place, &catalog, moment).await? {
                None => first_after(catalog, moment)?.map(Span::without_log),
                found => found,
            },
        };
        let Some(span) = found else {
            return Err(Failure::new(format!("{place} holds no backup from after that state"))
                .hint("`quorate backup list` shows the times that it has; for a later one, ask the cluster, without --backup, or make a backup now"));
        };
        Self::serve(place, &span, key_file, moment, copied).await
    }

    /// Opens the last state of a store that may be deleted. Once history has passed the deletion, the latest state no longer
    /// has it, but an earlier backup may.
    pub async fn open_last_of(address: &Path, key_file: Option<&Path>, store: &StoreRef) -> Result<Self, Failure> {
        let failure = match Self::open(address, key_file, Moment::LATEST, Some(store)).await {
            Ok(latest) => return Ok(latest),
            Err(failure) => failure,
        };
        let place = Place::open(address, Access::Shared).await?;
        let mut spans = Vec::new();
        for backup in place.catalog().await?.whole().filter(|backup| !backup.is_stale) {
            spans.push(Span::read(&place, backup.clone()).await?);
        }
        spans.sort_by_key(|span| Reverse(span.until_ms()));
        for span in spans {
            let place = Place::open(address, Access::Shared).await?;
            if let Ok(earlier) = Self::serve(place, &span, key_file, Moment::LATEST, Some(store)).await {
                return Ok(earlier);
            }
        }
        Err(failure)
    }

    async fn serve(
        place: Place,
        span: &Span,
        key_file: Option<&Path>,
        moment: Moment,
        copied: Option<&StoreRef>,
    ) -> Result<Self, Failure> {
        let Backup { name, manifest, .. } = &span.backup;
        let unreadable = |error: &dyn fmt::Display| {
            Failure::new(format!("the backup {name} cannot be read: {error}")).hint("`quorate backup verify` checks it")
        };
        let keys = private_keys(key_file, &span.backup)?;
        let files = place.temporary_folder()?;
        let bar = progress(Some(manifest.bytes()));
        let has_log = !span.log.segments.is_empty();
        let state = if has_log {
            let base = files.path().join("base");
            std::fs::create_dir(&base).map_err(failed("create", &base))?;
            place.copy(&span.backup, &keys, &base, &bar).await?;
            bar.finish_and_clear();
            let mut state =
                Replay::open(&base, files.path(), manifest.backed_up).map_err(|error| unreadable(&error))?;
            if let (RestorePoint::Latest, Some(StoreRef::Ulid(store))) = (moment.point, copied) {
                state.end_with_deletion_of(*store);
            }
            span.replay(&place, &keys, &mut state, moment.point).await?;
            state.into_state()
        } else {
            place.show(&span.backup, &keys, files.path(), &bar).await?;
            bar.finish_and_clear();
            BackupState::open(files.path(), manifest.backed_up)
        };
        let state = state.map_err(|error| unreadable(&error))?;
        let now = match moment.point {
            RestorePoint::Time(time) if has_log => time,
            RestorePoint::Index(_) if has_log => state.applied.cluster_time,
            RestorePoint::Latest | RestorePoint::Index(_) | RestorePoint::Time(_) => TimestampMs(span.until_ms()),
        };
        let server = BackupServer::start(state, now, moment.point, copied).await;
        let server = server.map_err(|error| Failure::new(error.to_string()).at(format_args!("the backup {name}")))?;
        if has_log {
            note(format_args!("from the backup {name}, and its log until {}", time_text(now.0)));
        } else {
            note(format_args!("from the backup {name}, taken {}", manifest.created()));
            // In earlier versions any node gave a backup, also one that was cut off from the others.
            if matches!(moment.point, RestorePoint::Time(time) if server.log_time < time) {
                let last = server.log_time.to_rfc3339();
                note(format_args!("its last write is of {last}: if its node was behind, it lacks later ones"));
            }
        }
        Ok(Self { server, lineage: manifest.backed_up.lineage, files, _place: place })
    }
}

/// Serves a backup at `address` that has the state.
pub fn open_backup<'a>(
    address: &'a Path,
    key_file: Option<&'a Path>,
    choice: BackupChoice<'a>,
) -> LocalBoxFuture<'a, Result<ServedBackup, Failure>> {
    Box::pin(async move {
        let moment = match choice {
            BackupChoice::Time(time) => Moment::at(time),
            BackupChoice::Zookie(token) => {
                Moment::of(Zookie::decode(token).map_err(|error| Failure::usage(error.to_string()))?)
            }
        };
        let backup = OpenBackup::open(address, key_file, moment, None).await?;
        Ok(ServedBackup {
            endpoint: backup.server.address.to_string(),
            key: backup.server.key.clone(),
            _server: Box::new(backup),
        })
    })
}
