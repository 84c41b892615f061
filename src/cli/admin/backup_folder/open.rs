//! Opens a backup for questions about the past. Nothing in the folder of backups changes, and its tables are not copied:
//! a temporary folder gives them their names.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use futures::future::LocalBoxFuture;
use quorate::node::BackupServer;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::note;
use quorate_cli_common::past::{BackupChoice, ServedBackup};
use quorate_convert::Zookie;
use quorate_core::model::TimestampMs;

use super::manifest::Manifest;
use super::object::failed;
use super::{Access, Repository};

/// A backup that answers as long as this lives.
struct OpenBackup {
    server: BackupServer,
    files: TemporaryFolder,
    /// Keeps others from removing the backup.
    _repository: Repository,
}

impl fmt::Debug for OpenBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenBackup({})", self.files.0.display())
    }
}

/// A folder that is removed when this is dropped.
pub struct TemporaryFolder(pub PathBuf);

impl TemporaryFolder {
    /// Creates one in the system's place for them; where there is none, as in some containers, in the repository.
    pub fn create(repository: &Repository) -> Result<Self, Failure> {
        let name = format!("quorate-backup-{:016x}", rand::random::<u64>());
        let create = |parent: PathBuf| {
            let path = parent.join(&name);
            fs::DirBuilder::new().mode(0o700).create(&path).map_err(failed("create", &path))?;
            Ok::<_, Failure>(Self(path))
        };
        create(std::env::temp_dir()).or_else(|failure| create(repository.temporary()).map_err(|_| failure))
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        // What stays is links and a few small files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn taken(manifest: &Manifest) -> TimestampMs {
    TimestampMs(u64::try_from(manifest.created_ms).unwrap_or_default())
}

/// The first backup that was taken after the state.
fn first_after(manifests: Vec<Manifest>, choice: BackupChoice<'_>) -> Result<Option<Manifest>, Failure> {
    let all = manifests.into_iter();
    Ok(match choice {
        BackupChoice::Time(time) => all.filter(|one| taken(one) >= time).min_by_key(taken),
        BackupChoice::Zookie(token) => {
            let Zookie { lineage, revision, .. } =
                Zookie::decode(token).map_err(|error| Failure::usage(error.to_string()))?;
            let after = all.filter(|one| one.backed_up.lineage == lineage && one.backed_up.revision >= revision);
            after.min_by_key(|one| one.backed_up.revision)
        }
    })
}

impl OpenBackup {
    /// Opens the first backup in `folder` that was taken after the state, and says which one it is.
    async fn open(folder: &Path, choice: BackupChoice<'_>) -> Result<Self, Failure> {
        let repository = Repository::open(folder, Access::Shared)?;
        let mut manifests = repository.manifests()?;
        // The time of a stale backup says nothing about its state.
        manifests.retain(|one| matches!(choice, BackupChoice::Zookie(_)) || !repository.is_stale(&one.name()));
        let Some(manifest) = first_after(manifests, choice)? else {
            return Err(Failure::new(format!("{} holds no backup from after that state", folder.display()))
                .hint("ask the cluster, without --backup; `quorate backup list` shows when each was taken"));
        };
        let files = TemporaryFolder::create(&repository)?;
        manifest.files.iter().try_for_each(|file| repository.show(file, &files.0))?;
        let name = manifest.name();
        let server = BackupServer::start(&files.0, manifest.backed_up, taken(&manifest)).await.map_err(|error| {
            Failure::new(format!("the backup {name} cannot be read: {error}")).hint("`quorate backup verify` checks it")
        })?;
        note(format_args!("from the backup {name}, taken {}", manifest.created()));
        // In earlier versions any node gave a backup, also one that was cut off from the others.
        if matches!(choice, BackupChoice::Time(time) if server.log_time < time) {
            let last = server.log_time.to_rfc3339();
            note(format_args!("its last write is of {last}: if its node was behind, it lacks later ones"));
        }
        Ok(Self { server, files, _repository: repository })
    }
}

/// Serves the first backup in `folder` that was taken after the state.
pub fn open_backup<'a>(
    folder: &'a Path,
    choice: BackupChoice<'a>,
) -> LocalBoxFuture<'a, Result<ServedBackup, Failure>> {
    Box::pin(async move {
        let backup = OpenBackup::open(folder, choice).await?;
        Ok(ServedBackup {
            endpoint: backup.server.address.to_string(),
            key: backup.server.key.clone(),
            _server: Box::new(backup),
        })
    })
}
