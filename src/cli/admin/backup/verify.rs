//! `quorate backup verify`: checks every file against its hash, then opens the files as a database and checks every
//! record. Changes nothing where the backups are kept, which may be read-only.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_backup::{Digest, Entry, Location, Manifest, Plan, Planner, Target};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, counted, note, print_answer, progress};
use quorate_raft::inspect_backup;
use quorate_state_machine::InitialAccess;
use quorate_storage::store::Inspection;
use serde_json::json;

use super::state::{check_blocks, expected, time_text};
use super::{Replayed, Source, failure};

const CONCURRENT_SEGMENTS: usize = 16;

const EXAMPLES: &str = "\
Examples:
  quorate backup verify /backup/quorate                   every backup there
  quorate backup verify /backup/quorate --at 1234         the one at this index
  quorate backup verify s3://bucket/quorate --decrypt-with backup.key
  quorate backup verify s3://bucket/quorate --restore     for a weekly job

Compares each file with its hash and each block with its checksum, decodes every record, compares the two indexes of the \
relationships with each other, and compares index, cluster and hash chain with the manifest. Nothing is written to the \
backup location. The exit code is 1 if anything differs.

A backup that is encrypted or in a bucket is copied to TMPDIR for this. Without a private key, an encrypted backup is only \
compared with its hashes.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VerifyArgs {
    /// Backup location: a directory or a bucket
    #[arg(value_name = "LOCATION")]
    dir: PathBuf,
    /// File with the private key of encrypted backups
    #[arg(long, env = "QUORATE_DECRYPT_WITH", hide_env_values = true, value_name = "FILE")]
    decrypt_with: Option<PathBuf>,
    /// Index or name of the only backup to verify
    #[arg(long, value_name = "INDEX")]
    at: Option<String>,
    /// Restore the latest state into TMPDIR instead, or that of --at with its log, and compare its hash with the cluster's
    #[arg(long)]
    restore: bool,
    /// Print JSON, one document per line
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &VerifyArgs) -> Result<Exit, Failure> {
    let source = Source::open(&args.dir, args.decrypt_with.as_deref()).await?;
    if args.restore {
        return restore(&source, args).await;
    }
    let mut output = Output::new();
    let mut known = BTreeSet::new();
    let mut last_failure: Option<Failure> = None;
    // After a failure, the others are verified all the same: whoever has a damaged backup needs to know which are intact.
    for entry in source.listing.matches(args.at.as_deref()).map_err(failure)? {
        match verify_with_log(&source, entry, &mut known).await {
            Ok(finding) => report(&mut output, args.json, &entry.name, finding)?,
            Err(failure) => {
                if let Some(earlier) = last_failure.replace(failure.at(&entry.name)) {
                    note(earlier.message());
                }
            }
        }
    }
    // Each backup may be intact, and yet the latest state is lost or cannot be told.
    let has_log = source.listing.manifests().any(Manifest::is_continuous);
    if last_failure.is_none() && args.at.is_none() && has_log {
        Planner::new(&source.listing).plan(Target::Latest).map_err(failure)?;
    }
    last_failure.map_or(Ok(Exit::Done), Err)
}

/// Restores into a temporary directory. That compares the hash chain of each state with the one that the cluster had.
async fn restore(source: &Source, args: &VerifyArgs) -> Result<Exit, Failure> {
    let temporary = source.location.temporary_directory().map_err(failure)?;
    let target = args.at.as_deref().map_or(Target::Latest, Target::BackupWithLog);
    let (plan, Replayed { state, holder, .. }) = source.restore_node(target, &temporary.path().join("node")).await?;
    let (name, index, until) = (&plan.full.name, state.position().index, time_text(plan.until_ms));
    holder
        .perform(state, BTreeSet::new(), None, InitialAccess::Closed)
        .await
        .map_err(|error| Failure::new(error.to_string()).at(name))?;
    let document = json!({ "name": name, "index": index.index(), "until": until, "restored": true });
    print_answer(
        args.json,
        document,
        format_args!("{name} was restored to index {index}, as of {until}, with the cluster's hash"),
    )
}

async fn verify_with_log(source: &Source, entry: &Entry, known: &mut BTreeSet<Digest>) -> Result<Finding, Failure> {
    entry.manifest.as_ref().map_err(|error| failure(error.clone()))?;
    let plan = Plan::with_own_log(entry).expect("it has a manifest");
    let finding = verify(source, &plan.full, known).await?;
    if let Location::Archive(archive) = &source.location {
        let checks = stream::iter(&plan.segments).map(|segment| archive.check_segment(segment));
        checks.buffered(CONCURRENT_SEGMENTS).try_collect::<()>().await.map_err(failure)?;
    }
    plan.refuse_hole(entry).map(|()| finding).map_err(failure)
}

/// How far a backup without faults was verified.
enum Finding {
    /// All its records were read.
    Records(Inspection),
    /// It is encrypted, and there is no key: its objects match their hashes.
    Hashes(u64),
}

fn report(output: &mut Output, as_json: bool, name: &str, finding: Finding) -> Result<(), Failure> {
    match finding {
        Finding::Records(Inspection { revision, relationships, versions, schemas, .. }) if as_json => {
            output.json(&json!({
                "name": name,
                "index": revision.index(),
                "hashes_only": false,
                "relationships": relationships,
                "versions": versions,
                "schemas": schemas,
            }))?
        }
        Finding::Records(Inspection { relationships, schemas, .. }) => {
            let relationships = counted(relationships, "relationship", "relationships");
            let schemas = counted(schemas, "schema version", "schema versions");
            output.line(format_args!("{name} is complete: {relationships} and {schemas}"))?;
        }
        Finding::Hashes(index) if as_json => {
            output.json(&json!({ "name": name, "index": index, "hashes_only": true }))?;
        }
        Finding::Hashes(_) => {
            output
                .line(format_args!("{name} matches its hashes; only --decrypt-with shows that it can be restored"))?;
        }
    }
    output.flush()
}

/// Verifies a backup. Skips the hashes of shared files in `known`, which were checked before.
async fn verify(source: &Source, manifest: &Manifest, known: &mut BTreeSet<Digest>) -> Result<Finding, Failure> {
    let Source { location, keys, .. } = source;
    let bar = progress(Some(manifest.bytes()));
    bar.set_message("checking hashes");
    if let (Location::Archive(archive), true) = (location, manifest.is_encrypted() && keys.is_empty()) {
        for file in &manifest.files {
            archive.check(manifest, file).await.map_err(failure)?;
            bar.inc(file.clear.bytes);
        }
        bar.finish_and_clear();
        return Ok(Finding::Hashes(manifest.state.index));
    }
    let temporary = location.temporary_directory().map_err(failure)?;
    let directory = temporary.path();
    if let Location::Repository(repository) = location {
        for file in &manifest.files {
            if !known.contains(&file.clear.blake3) {
                repository.check(file).map_err(failure)?;
                check_blocks(&repository.object(&file.clear.blake3), file, directory)?;
                known.insert(file.clear.blake3);
            }
            bar.inc(file.clear.bytes);
        }
    }
    location.show(manifest, keys, directory, &|bytes| bar.inc(bytes)).await.map_err(failure)?;
    if let Location::Archive(_) = location {
        manifest.files.iter().try_for_each(|file| check_blocks(&directory.join(&file.name), file, directory))?;
    }
    bar.finish_and_clear();
    inspect(directory, manifest).map(Finding::Records)
}

/// Reads all records of the files in `directory`, and compares their state with the manifest.
fn inspect(directory: &Path, manifest: &Manifest) -> Result<Inspection, Failure> {
    let bar = progress(Some(1));
    bar.set_message("reading all records");
    let advance = |read, all| {
        bar.set_length(all);
        bar.set_position(read);
    };
    let inspected = inspect_backup(directory, &advance).map_err(|error| Failure::new(error.to_string()));
    bar.finish_and_clear();
    let (found, inspection) = inspected?;
    if found != expected(manifest) || inspection.oldest.index() != manifest.state.oldest_index {
        let message = format!("the files contain {found:?}, but the manifest says {:?}", expected(manifest));
        return Err(Failure::new(message));
    }
    Ok(inspection)
}
