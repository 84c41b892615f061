//! `quorate backup verify`: checks every file against its hash, then opens the files as a database and checks every
//! record. Changes nothing in the folder of backups, which may be read-only.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate::raft::inspect_backup;
use quorate::store::Inspection;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, counted, note, progress};
use serde_json::json;

use crate::backup_folder::TemporaryFolder;
use crate::backup_folder::manifest::Manifest;
use crate::backup_folder::repository::{Access, Repository};

const EXAMPLES: &str = "\
Examples:
  quorate backup verify /backup/quorate                   every backup in the folder
  quorate backup verify /backup/quorate --at 1234         the one at this index

Compares each file with its hash and each block with its checksum, decodes every record, compares the two indexes of the \
relationships with each other, and compares index, cluster and hash chain with the manifest. Nothing is written to the \
folder. The exit code is 1 if anything differs.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VerifyArgs {
    /// Folder with backups
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Index or name of the only backup to verify
    #[arg(long, value_name = "INDEX")]
    at: Option<String>,
    /// Print JSON, one document per line
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &VerifyArgs) -> Result<Exit, Failure> {
    let repository = Repository::open(&args.dir, Access::Shared)?;
    let names = match args.at.as_deref() {
        Some(at) => vec![repository.pick(Some(at))?.name()],
        None => repository.names()?,
    };
    let mut output = Output::new();
    let mut known = BTreeSet::new();
    let mut last_failure: Option<Failure> = None;
    for name in &names {
        // The others are verified all the same: whoever has a damaged backup needs to know which are whole.
        let inspection = match repository.manifest(name).and_then(|manifest| verify(&repository, &manifest, &mut known))
        {
            Ok(inspection) => inspection,
            Err(failure) => {
                if let Some(earlier) = last_failure.replace(failure.at(name)) {
                    note(earlier.message());
                }
                continue;
            }
        };
        let Inspection { revision, relationships, versions, schemas, .. } = inspection;
        if args.json {
            output.json(&json!({
                "name": name,
                "index": revision.index(),
                "relationships": relationships,
                "versions": versions,
                "schemas": schemas,
            }))?;
        } else {
            let relationships = counted(relationships, "relationship", "relationships");
            let schemas = counted(schemas, "schema version", "schema versions");
            output.line(format_args!("{name} is complete: {relationships} and {schemas}"))?;
        }
        output.flush()?;
    }
    if names.is_empty() {
        return Err(Failure::new(format!("{} holds no backup", args.dir.display())));
    }
    last_failure.map_or(Ok(Exit::Done), Err)
}

/// Verifies a backup. Skips the hashes of objects in `known`, which were checked before.
fn verify(repository: &Repository, manifest: &Manifest, known: &mut BTreeSet<[u8; 32]>) -> Result<Inspection, Failure> {
    let folder = TemporaryFolder::create(repository)?;
    let bar = progress(Some(manifest.bytes()));
    bar.set_message("checking hashes");
    for file in &manifest.files {
        if !known.contains(&file.blake3) {
            repository.check(file)?;
            repository.check_blocks(file, &folder.0)?;
            known.insert(file.blake3);
        }
        bar.inc(file.bytes);
    }
    bar.finish_and_clear();
    for file in &manifest.files {
        repository.show(file, &folder.0)?;
    }
    let bar = progress(Some(1));
    bar.set_message("reading all records");
    let advance = |read, all| {
        bar.set_length(all);
        bar.set_position(read);
    };
    let inspected = inspect_backup(&folder.0, &advance).map_err(|error| Failure::new(error.to_string()));
    bar.finish_and_clear();
    let (found, inspection) = inspected?;
    if found != manifest.backed_up || inspection.oldest != manifest.oldest {
        let message = format!("the files contain {found:?}, but the manifest says {:?}", manifest.backed_up);
        return Err(Failure::new(message));
    }
    Ok(inspection)
}
