//! Opens a backup for queries about the past, in a temporary directory. Nothing changes where the backups are kept.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use quorate::node::BackupServer;
use quorate_backup::{BackupError, ErrorKind, Location, Plan, Planner, Target, TemporaryDirectory};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{note, progress};
use quorate_cli_common::past::{BackupChoice, ServedBackup};
use quorate_convert::Zookie;
use quorate_core::model::{Lineage, StoreRecord, StoreRef, TimestampMs};
use quorate_raft::{BackupState, Replay};

use super::state::{expected, plain, point_of, taken, time_text, unopened};
use super::{Moment, Replayed, Source, failure};

/// A backup that answers as long as this lives.
pub struct OpenBackup {
    pub server: BackupServer,
    /// The cluster that it is of.
    pub lineage: Lineage,
    files: TemporaryDirectory,
    /// Keeps others from removing the backup.
    _source: Arc<Source>,
}

impl fmt::Debug for OpenBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenBackup({})", self.files.path().display())
    }
}

/// A state in a temporary directory.
struct Loaded {
    plan: Plan,
    state: BackupState,
    files: TemporaryDirectory,
}

fn unreadable(plan: &Plan, error: impl fmt::Display) -> BackupError {
    BackupError::new(format!("the backup {} cannot be read: {error}", plan.full.name))
        .hint("`quorate backup verify` checks it")
}

/// Loads a backup without a log, to be read only.
async fn load_files(source: &Source, plan: Plan) -> Result<Loaded, BackupError> {
    let files = source.location.temporary_directory()?;
    let bar = progress(Some(plan.full.bytes()));
    source.location.show(&plan.full, &source.keys, files.path(), &|bytes| bar.inc(bytes)).await?;
    bar.finish_and_clear();
    let state = BackupState::open(files.path(), expected(&plan.full)).map_err(|error| unreadable(&plan, error))?;
    Ok(Loaded { plan, state, files })
}

/// Loads exactly `target`. The log ends early at the deletion of the store `last_of`.
async fn load(source: &Source, target: Target<'_>, last_of: Option<&StoreRecord>) -> Result<Loaded, BackupError> {
    if let Location::Repository(_) = source.location {
        return load_files(source, Planner::new(&source.listing).plan(target)?).await;
    }
    let begin = || {
        let files = source.location.temporary_directory()?;
        let full = files.path().join("full");
        std::fs::create_dir(&full).map(|()| (files, full)).map_err(plain)
    };
    let open = |files: &TemporaryDirectory, expected| {
        let mut state =
            Replay::open(&files.path().join("full"), files.path(), expected).map_err(|error| unopened(&error))?;
        if let Some(store) = last_of {
            state.end_with_deletion_of(store.clone());
        }
        Ok(state)
    };
    let (plan, Replayed { state, holder: files, .. }) = source.restore(target, begin, open).await?;
    let state = state.into_state().map_err(|error| unreadable(&plan, error))?;
    Ok(Loaded { plan, state, files })
}

impl OpenBackup {
    /// Opens a state at `address`, and says where it comes from: from a full backup and the log, or else from the history in
    /// the first backup after it. If a store is to be `copied`, that state of it is the newest one.
    pub async fn open(
        address: &Path,
        key_file: Option<&Path>,
        Moment(target): Moment,
        copied: Option<&StoreRef>,
    ) -> Result<Self, Failure> {
        let source = Arc::new(Source::open(address, key_file).await?);
        match load(&source, target, None).await {
            Ok(loaded) => {
                let has_log = loaded.plan.full.is_continuous() || !loaded.plan.segments.is_empty();
                Self::serve(source, loaded, has_log, target, copied).await
            }
            Err(error) if error.kind == ErrorKind::NotCovered => {
                let Some(later) = Planner::new(&source.listing).first_after(target).map_err(failure)? else {
                    return Err(Failure::new(format!(
                        "{} holds no backup from after that state",
                        source.listing.location
                    ))
                    .hint(
                        "`quorate backup list` shows the times that it has; for a later one, ask the cluster, without \
                            --backup, or make a backup now",
                    ));
                };
                let loaded = load_files(&source, Plan::of(later)).await.map_err(failure)?;
                Self::serve(source, loaded, false, target, copied).await
            }
            Err(error) => Err(failure(error)),
        }
    }

    /// Opens the last state of a store that may be deleted. Once history has passed the deletion, the latest state no longer
    /// has it, but an earlier backup may. One that cannot be read is passed over only for one that has the deletion.
    pub async fn open_last_of(address: &Path, key_file: Option<&Path>, store: &StoreRecord) -> Result<Self, Failure> {
        let called = StoreRef::Ulid(store.ulid);
        let source = Arc::new(Source::open(address, key_file).await?);
        let earlier = Planner::new(&source.listing).latest_first().into_iter().map(Target::BackupWithLog);
        let (mut unread, mut lacks_store) = (None, None);
        for target in std::iter::once(Target::Latest).chain(earlier) {
            match load(&source, target, Some(store)).await {
                Err(error) => unread = unread.or(Some(failure(error))),
                Ok(mut loaded) => {
                    // A store that moves away and back keeps its id, so the deletion of that id may be another store's.
                    loaded.state.deleted.retain(|gone| gone.record.id == store.id);
                    let has_log = !loaded.plan.segments.is_empty();
                    match Self::serve(Arc::clone(&source), loaded, has_log, target, Some(&called)).await {
                        Ok(opened) if opened.server.has_deletion || unread.is_none() => return Ok(opened),
                        Ok(_) => break,
                        Err(failure) => lacks_store = lacks_store.or(Some(failure)),
                    }
                }
            }
        }
        Err(unread.or(lacks_store).expect("the latest state was tried"))
    }

    async fn serve(
        source: Arc<Source>,
        Loaded { plan, state, files }: Loaded,
        has_log: bool,
        target: Target<'_>,
        copied: Option<&StoreRef>,
    ) -> Result<Self, Failure> {
        let name = &plan.full.name;
        let now = match target {
            Target::Time(time) if has_log => TimestampMs(time),
            Target::Index(..) if has_log => state.applied.cluster_time,
            _ => TimestampMs(plan.until_ms),
        };
        let server = BackupServer::start(state, now, point_of(target), copied).await;
        let server = server.map_err(|error| Failure::new(error.to_string()).at(format_args!("the backup {name}")))?;
        if has_log {
            note(format_args!("from the backup {name}, and its log until {}", time_text(now.0)));
        } else {
            note(format_args!("from the backup {name}, taken {}", taken(&plan.full)));
            // In earlier versions any node gave a backup, also one that was cut off from the others.
            if matches!(target, Target::Time(time) if server.log_time.0 < time) {
                let last = server.log_time.to_rfc3339();
                note(format_args!("its last write is of {last}: if its node was behind, it lacks later ones"));
            }
        }
        Ok(Self { server, lineage: plan.cluster(), files, _source: source })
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
