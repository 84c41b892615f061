//! `quorate backup`: creates and manages backups of a running cluster. They are kept in a repository, a folder that
//! several backups share.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Subcommand;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, print_answer, table};
use serde_json::json;

use crate::backup_folder::{Access, Repository};

mod create;
mod verify;

/// The arguments of `quorate backup`.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up all data of a node; files of earlier backups are not copied again
    Create(Box<create::CreateArgs>),
    /// Show the backups in a folder
    List(ListArgs),
    /// Read whole backups, and check that they are complete and undamaged
    Verify(verify::VerifyArgs),
    /// Remove a backup, and the files that no other backup needs
    Remove(RemoveArgs),
}

impl BackupArgs {
    /// What an interrupted command leaves behind, and how to continue. `None` for quick commands, and for those that
    /// report it elsewhere.
    pub fn interruption_hint(&self) -> Option<&'static str> {
        match self.command {
            BackupCommand::Verify(_) => Some("no backup was changed; repeat the command to start again"),
            BackupCommand::Remove(_) => Some("repeat the command to remove the rest"),
            BackupCommand::Create(_) | BackupCommand::List(_) => None,
        }
    }
}

pub(super) async fn run(args: BackupArgs) -> Result<Exit, Failure> {
    match args.command {
        BackupCommand::Create(args) => create::run(*args).await,
        BackupCommand::List(args) => list(&args),
        BackupCommand::Verify(args) => verify::run(&args),
        BackupCommand::Remove(args) => remove(&args),
    }
}

// `quorate backup list`.

const LIST_EXAMPLES: &str = "\
Examples:
  quorate backup list /backup/quorate
  quorate backup list /backup/quorate --json              one document per line

OLDEST is the oldest index that exact reads can use after a restore. TAKEN is the time by the clock of the machine that \
created the backup. A backup that is marked `stale` may lack writes from long before that time.";

#[derive(Debug, clap::Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(super) struct ListArgs {
    /// Folder with backups
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn list(args: &ListArgs) -> Result<Exit, Failure> {
    let repository = Repository::open(&args.dir, Access::Shared)?;
    let manifests = repository.manifests()?;
    let mut output = Output::new();
    if args.json {
        for manifest in &manifests {
            output.json(&json!({
                "name": manifest.name(),
                "lineage": format!("{:016x}", manifest.backed_up.lineage),
                "index": manifest.backed_up.revision.index(),
                "oldest_index": manifest.oldest.index(),
                "zookie": manifest.zookie(),
                "node_id": manifest.node_id,
                "taken": manifest.created(),
                "version": manifest.version,
                "files": manifest.files.len(),
                "bytes": manifest.bytes(),
                "stale": repository.is_stale(&manifest.name()),
            }))?;
        }
    } else {
        let mut rows = table(&["CLUSTER", "INDEX", "OLDEST", "NODE", "TAKEN", "FILES", "BYTES", "NOTE"]);
        for manifest in &manifests {
            rows.add_row([
                format!("{:016x}", manifest.backed_up.lineage),
                manifest.backed_up.revision.to_string(),
                manifest.oldest.to_string(),
                manifest.node_id.to_string(),
                manifest.created(),
                manifest.files.len().to_string(),
                manifest.bytes().to_string(),
                if repository.is_stale(&manifest.name()) { "stale" } else { "" }.to_owned(),
            ]);
        }
        output.table(&rows)?;
    }
    output.flush()?;
    Ok(Exit::Done)
}

// `quorate backup remove`.

const REMOVE_EXAMPLES: &str = "\
Examples:
  quorate backup remove /backup/quorate --at 1234

Files that other backups in the folder need are kept. Nothing is removed while the manifest of any backup is damaged.";

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_EXAMPLES)]
pub(super) struct RemoveArgs {
    /// Folder with backups
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Index or name of the backup
    #[arg(long, value_name = "INDEX")]
    at: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn remove(args: &RemoveArgs) -> Result<Exit, Failure> {
    let repository = Repository::open(&args.dir, Access::Exclusive)?;
    let name = repository.pick(Some(&args.at))?.name();
    // Read all manifests before removing anything: objects that a damaged manifest needs must stay.
    let others = repository.manifests()?.into_iter().filter(|manifest| manifest.name() != name);
    let needed: BTreeSet<[u8; 32]> = others.flat_map(|manifest| manifest.files).map(|file| file.blake3).collect();
    repository.remove_manifest(&name)?;
    let spare: Vec<[u8; 32]> = repository.objects(usize::MAX)?.difference(&needed).copied().collect();
    for hash in &spare {
        repository.remove_object(hash)?;
    }
    print_answer(
        args.json,
        json!({ "name": name, "removed_files": spare.len() }),
        format_args!("removed {name}, and {} files that no other backup needs", spare.len()),
    )
}

#[cfg(test)]
mod tests {
    use quorate::raft::BackupInfo;
    use quorate::store::FileEntry;
    use quorate_core::model::Revision;

    use super::*;
    use crate::backup_folder::manifest::Manifest;

    #[test]
    fn what_other_backups_need_stays() {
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
            let backed_up = BackupInfo { lineage: 7, revision: Revision::new(index), term: 1, chain: [0; 32] };
            let oldest = Revision::new(1);
            let version = "0".to_owned();
            repository.add(&Manifest { backed_up, node_id: 1, oldest, version, created_ms: 0, files }).unwrap();
        }
        drop(repository);
        remove(&RemoveArgs { dir: dir.clone(), at: "5".to_owned(), json: false }).unwrap();
        let repository = Repository::open(&dir, Access::Shared).unwrap();
        assert_eq!(repository.names().unwrap().len(), 1);
        let kept = repository.objects(usize::MAX).unwrap();
        assert_eq!(kept, BTreeSet::from([shared.blake3, new.blake3]));
    }
}
