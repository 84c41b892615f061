//! `quorate backup verify`: checks every file against its hash, then opens the files as a database and checks every
//! record.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::json;

use super::manifest::Manifest;
use super::repository::{Access, Repository};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::{Output, counted, progress};
use crate::raft::inspect_backup;
use crate::store::Inspection;

const EXAMPLES: &str = "\
Examples:
  quorate backup verify /backup/quorate                   every backup in the folder
  quorate backup verify /backup/quorate --at 1234         the one at this index

Compares each file with its hash, decodes every record, compares the two indexes of the relationships with each other, \
and compares index, cluster and hash chain with the manifest. The exit code is 1 if anything differs.";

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
    let repository = Repository::open(&args.dir, Access::Exclusive)?;
    let manifests = match args.at.as_deref() {
        Some(at) => vec![repository.pick(Some(at))?],
        None => repository.manifests()?,
    };
    let mut output = Output::new();
    let mut known = BTreeSet::new();
    for manifest in &manifests {
        let inspection = verify(&repository, manifest, &mut known).map_err(|error| error.at(manifest.name()))?;
        let Inspection { revision, relationships, versions, schemas, .. } = inspection;
        if args.json {
            output.json(&json!({
                "name": manifest.name(),
                "index": revision.index(),
                "relationships": relationships,
                "versions": versions,
                "schemas": schemas,
            }))?;
        } else {
            let relationships = counted(relationships, "relationship", "relationships");
            let schemas = counted(schemas, "schema version", "schema versions");
            output.line(format_args!("{} is complete: {relationships} and {schemas}", manifest.name()))?;
        }
        output.flush()?;
    }
    if manifests.is_empty() {
        return Err(Failure::new(format!("{} holds no backup", args.dir.display())));
    }
    Ok(Exit::Done)
}

/// Verifies a backup. Skips the hashes of objects in `known`, which were checked before.
fn verify(repository: &Repository, manifest: &Manifest, known: &mut BTreeSet<[u8; 32]>) -> Result<Inspection, Failure> {
    let bar = progress(Some(manifest.bytes()));
    bar.set_message("checking hashes");
    for file in &manifest.files {
        if !known.contains(&file.blake3) {
            repository.check(file)?;
            known.insert(file.blake3);
        }
        bar.inc(file.bytes);
    }
    bar.finish_and_clear();
    let folder = repository.temporary("verify")?;
    for file in &manifest.files {
        repository.link(file, &folder)?;
    }
    let bar = progress(Some(1));
    bar.set_message("reading all records");
    let advance = |read, all| {
        bar.set_length(all);
        bar.set_position(read);
    };
    let inspected = inspect_backup(&folder, &advance).map_err(|error| Failure::new(error.to_string()));
    bar.finish_and_clear();
    repository.clear_temporary()?;
    let (found, inspection) = inspected?;
    if found != manifest.backed_up || inspection.oldest != manifest.oldest {
        let message = format!("the files contain {found:?}, but the manifest says {:?}", manifest.backed_up);
        return Err(Failure::new(message));
    }
    Ok(inspection)
}
