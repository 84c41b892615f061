//! `quorate backup`: creates and manages backups of a running cluster. They are kept in a folder or a bucket.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Subcommand;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_answer;
use serde_json::json;

use crate::backup_folder::{Access, Place, Repository, failure};

mod bases;
mod create;
mod file_stream;
mod list;
mod log_shipping;
mod retention;
mod run;
mod upload;
mod verify;

/// The arguments of `quorate backup`.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up continuously, so that any moment can be restored
    Run(Box<run::RunArgs>),
    /// Back up all data of a node to a folder or a bucket
    Create(Box<create::CreateArgs>),
    /// Show the backups in a folder or a bucket
    List(list::ListArgs),
    /// Read whole backups, and check that they are complete and undamaged
    Verify(verify::VerifyArgs),
    /// Remove a backup, and the files that no other backup needs
    Remove(RemoveArgs),
    /// Tell the cluster that a continuous backup has ended for good
    Forget(Box<run::ForgetArgs>),
}

impl BackupArgs {
    /// What an interrupted command leaves behind, and how to continue. `None` for quick commands, and for those that
    /// report it elsewhere.
    pub fn interruption_hint(&self) -> Option<&'static str> {
        match self.command {
            BackupCommand::Verify(_) => Some("no backup was changed; repeat the command to start again"),
            BackupCommand::Remove(_) => Some("repeat the command to remove the rest"),
            BackupCommand::Run(_) | BackupCommand::Create(_) | BackupCommand::List(_) | BackupCommand::Forget(_) => {
                None
            }
        }
    }
}

pub(super) async fn run(args: BackupArgs) -> Result<Exit, Failure> {
    match args.command {
        BackupCommand::Run(args) => run::run(*args).await,
        BackupCommand::Forget(args) => run::forget(&args).await,
        BackupCommand::Create(args) => create::run(*args).await,
        BackupCommand::List(args) => list::list(&args).await,
        BackupCommand::Verify(args) => verify::run(&args).await,
        BackupCommand::Remove(args) => remove(&args).await,
    }
}

// `quorate backup remove`.

const REMOVE_EXAMPLES: &str = "\
Examples:
  quorate backup remove /backup/quorate --at 1234

In a folder whose backups share files, those that others need are kept, and nothing is removed while the manifest of any \
backup is damaged. Elsewhere, damaged and unfinished backups can be removed too. No private key is needed.";

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_EXAMPLES)]
pub(super) struct RemoveArgs {
    /// Folder or bucket with backups
    #[arg(value_name = "PLACE")]
    dir: PathBuf,
    /// Index or name of the backup
    #[arg(long, value_name = "INDEX")]
    at: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn remove(args: &RemoveArgs) -> Result<Exit, Failure> {
    let place = Place::open(&args.dir, Access::Exclusive).await?;
    let name = place.catalog().await?.only_name(&args.at)?;
    let removed = match &place {
        Place::Repository(repository) => remove_shared(repository, &name)?,
        Place::Archive(archive) => archive.remove(&name).await.map_err(failure)?,
    };
    print_answer(
        args.json,
        json!({ "name": name, "removed_files": removed }),
        format_args!("removed {name}, and {removed} files that no other backup needs"),
    )
}

/// Removes a backup that shares files with others, and returns the number of files that went with it.
fn remove_shared(repository: &Repository, name: &str) -> Result<usize, Failure> {
    // Read all manifests before removing anything: objects that a damaged manifest needs must stay.
    let others = repository.manifests()?.into_iter().filter(|manifest| manifest.name() != name);
    let needed: BTreeSet<[u8; 32]> = others.flat_map(|manifest| manifest.files).map(|file| file.blake3).collect();
    repository.remove_manifest(name)?;
    let spare: Vec<[u8; 32]> = repository.objects(usize::MAX)?.difference(&needed).copied().collect();
    for hash in &spare {
        repository.remove_object(hash)?;
    }
    Ok(spare.len())
}

#[cfg(test)]
mod tests {
    use quorate::raft::{BackupInfo, Lineage};
    use quorate::store::FileEntry;
    use quorate_core::model::Revision;

    use super::*;
    use crate::backup_folder::manifest::Manifest;

    #[tokio::test]
    async fn what_other_backups_need_stays() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("backups");
        let repository = Repository::open_or_create(&dir).unwrap();
        let file = |text: &str| {
            let entry = FileEntry {
                name: "000001.sst".to_owned(),
                bytes: text.len() as u64,
                blake3: *blake3::hash(text.as_bytes()).as_bytes(),
            };
            let mut object = repository.receive(entry.clone()).unwrap();
            object.write(text.as_bytes()).unwrap();
            repository.keep(object, &entry.blake3).unwrap();
            entry
        };
        let old = file("old");
        let shared = file("shared");
        let new = file("new");
        for (index, files) in [(5, vec![old.clone(), shared.clone()]), (6, vec![shared.clone(), new.clone()])] {
            let backed_up = BackupInfo { lineage: Lineage(7), revision: Revision::new(index), term: 1, chain: [0; 32] };
            let oldest = Revision::new(1);
            let version = "0".to_owned();
            repository.add(&Manifest { backed_up, node_id: 1, oldest, version, created_ms: 0, files }).unwrap();
        }
        drop(repository);
        remove(&RemoveArgs { dir: dir.clone(), at: "5".to_owned(), json: false }).await.unwrap();
        let repository = Repository::open(&dir, Access::Shared).unwrap();
        assert_eq!(repository.names().unwrap().len(), 1);
        let kept = repository.objects(usize::MAX).unwrap();
        assert_eq!(kept, BTreeSet::from([shared.blake3, new.blake3]));
    }
}
