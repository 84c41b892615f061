//! `quorate backup verify`: checks every file against its hash, then opens the files as a database and checks every
//! record. Changes nothing where the backups are kept, which may be read-only.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate::node::{Restoration, RestorationError};
use quorate::raft::{RestorePoint, inspect_backup};
use quorate::store::Inspection;
use quorate_backup::PrivateKeys;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, counted, note, print_answer, progress};
use quorate_core::model::Revision;
use serde_json::json;

use crate::backup_folder::manifest::Manifest;
use crate::backup_folder::object::check_blocks;
use crate::backup_folder::{Access, Backup, Place, Span, failure, private_keys, time_text};

const CONCURRENT_SEGMENTS: usize = 16;

const EXAMPLES: &str = "\
Examples:
  quorate backup verify /backup/quorate                   every backup in the folder
  quorate backup verify /backup/quorate --at 1234         the one at this index
  quorate backup verify s3://bucket/quorate --decrypt-with backup.key
  quorate backup verify s3://bucket/quorate --restore     for a weekly job

Compares each file with its hash and each block with its checksum, decodes every record, compares the two indexes of the \
relationships with each other, and compares index, cluster and hash chain with the manifest. Nothing is written to the \
folder or bucket. The exit code is 1 if anything differs.

A backup that is encrypted or in a bucket is copied to TMPDIR for this. Without a private key, an encrypted backup is only \
compared with its hashes.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VerifyArgs {
    /// Folder or bucket with backups
    #[arg(value_name = "PLACE")]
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
    let keys = args.decrypt_with.as_deref().map(PrivateKeys::read).transpose().map_err(failure)?.unwrap_or_default();
    let place = Place::open(&args.dir, Access::Shared).await?;
    let catalog = place.catalog().await?;
    if args.restore {
        let span = match &args.at {
            Some(at) => Span::read(&place, catalog.pick(Some(at))?).await?,
            None => Span::latest(&place, &catalog).await?,
        };
        return restore(&place, &span, args).await;
    }
    let backups = catalog.into_matches(args.at.as_deref())?;
    let mut output = Output::new();
    let mut known = BTreeSet::new();
    let mut last_failure: Option<Failure> = None;
    for (name, backup) in backups {
        // The others are verified all the same: whoever has a damaged backup needs to know which are whole.
        match async {
            let span = Span::read(&place, backup?).await?;
            let finding = verify(&place, &span.backup, &keys, &mut known).await?;
            check_log(&place, &span).await.map(|()| finding)
        }
        .await
        {
            Ok(finding) => report(&mut output, args.json, &name, finding)?,
            Err(failure) => {
                if let Some(earlier) = last_failure.replace(failure.at(name)) {
                    note(earlier.message());
                }
            }
        }
    }
    last_failure.map_or(Ok(Exit::Done), Err)
}

/// Restores into a temporary folder. That compares the hash chain of each state with the one that the cluster had.
async fn restore(place: &Place, span: &Span, args: &VerifyArgs) -> Result<Exit, Failure> {
    let Backup { name, manifest, .. } = &span.backup;
    let keys = private_keys(args.decrypt_with.as_deref(), &span.backup)?;
    let failed = |error: RestorationError| Failure::new(error.to_string()).at(name);
    let temporary = place.temporary_folder()?;
    let restoration = Restoration::begin(&temporary.path().join("node")).map_err(failed)?;
    let bar = progress(Some(manifest.bytes()));
    place.copy(&span.backup, &keys, restoration.files(), &bar).await?;
    bar.finish_and_clear();
    let mut state = restoration.replay(manifest.backed_up).map_err(failed)?;
    span.replay(place, &keys, &mut state, RestorePoint::Latest).await?;
    let (index, until) = (state.position().index, time_text(span.until_ms()));
    restoration.perform(state, false, None).await.map_err(failed)?;
    let document = json!({ "name": name, "index": index.index(), "until": until, "restored": true });
    print_answer(
        args.json,
        document,
        format_args!("{name} was restored to index {index}, as of {until}, with the cluster's hash"),
    )
}

/// Compares the segments of a log with their hashes.
async fn check_log(place: &Place, span: &Span) -> Result<(), Failure> {
    if let (Place::Archive(archive), Some(base)) = (place, &span.backup.base) {
        let checks = stream::iter(&span.log.segments).map(|segment| archive.check_segment(base, segment));
        checks.buffered(CONCURRENT_SEGMENTS).try_collect::<()>().await.map_err(failure)?;
    }
    span.refuse_hole()
}

/// How far a backup without faults was verified.
enum Finding {
    /// All its records were read.
    Records(Inspection),
    /// It is encrypted, and there is no key: its objects match their hashes.
    Hashes(Revision),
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
        Finding::Hashes(revision) if as_json => {
            output.json(&json!({ "name": name, "index": revision.index(), "hashes_only": true }))?;
        }
        Finding::Hashes(_) => {
            output
                .line(format_args!("{name} matches its hashes; only --decrypt-with shows that it can be restored"))?;
        }
    }
    output.flush()
}

/// Verifies a backup. Skips the hashes of shared files in `known`, which were checked before.
async fn verify(
    place: &Place,
    backup: &Backup,
    keys: &PrivateKeys,
    known: &mut BTreeSet<[u8; 32]>,
) -> Result<Finding, Failure> {
    let manifest = &backup.manifest;
    let bar = progress(Some(manifest.bytes()));
    bar.set_message("checking hashes");
    if let (Place::Archive(archive), Some(base)) = (place, &backup.base)
        && base.is_encrypted()
        && keys.is_empty()
    {
        for file in &base.files {
            archive.check(base, file).await.map_err(failure)?;
            bar.inc(file.clear.bytes);
        }
        bar.finish_and_clear();
        return Ok(Finding::Hashes(manifest.backed_up.revision));
    }
    let temporary = place.temporary_folder()?;
    let folder = temporary.path();
    match place {
        Place::Repository(repository) => {
            for file in &manifest.files {
                if !known.contains(&file.blake3) {
                    repository.check(file)?;
                    repository.check_blocks(file, folder)?;
                    known.insert(file.blake3);
                }
                bar.inc(file.bytes);
            }
            place.show(backup, keys, folder, &bar).await?;
        }
        Place::Archive(_) => {
            place.copy(backup, keys, folder, &bar).await?;
            manifest.files.iter().try_for_each(|file| check_blocks(&folder.join(&file.name), file, folder))?;
        }
    }
    bar.finish_and_clear();
    inspect(folder, manifest).map(Finding::Records)
}

/// Reads all records of the files in `folder`, and compares their state with the manifest.
fn inspect(folder: &Path, manifest: &Manifest) -> Result<Inspection, Failure> {
    let bar = progress(Some(1));
    bar.set_message("reading all records");
    let advance = |read, all| {
        bar.set_length(all);
        bar.set_position(read);
    };
    let inspected = inspect_backup(folder, &advance).map_err(|error| Failure::new(error.to_string()));
    bar.finish_and_clear();
    let (found, inspection) = inspected?;
    if found != manifest.backed_up || inspection.oldest != manifest.oldest {
        let message = format!("the files contain {found:?}, but the manifest says {:?}", manifest.backed_up);
        return Err(Failure::new(message));
    }
    Ok(inspection)
}
