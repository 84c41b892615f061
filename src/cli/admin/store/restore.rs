//! `quorate store restore`: copies one store from a backup into the running cluster, as a new store.
//!
//! The copy is created as an incomplete store: one that can be filled, but has no name yet and answers no check.
//!
//! Invariant: the copy answers no check before it has all records of the original, the original's floors (minimum
//! consistency levels), and the suspensions (blocked subjects) of both the restored time and the present. If the original was
//! sealed when it was last seen, so is the copy.

use std::path::PathBuf;

use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{counted, note, print_answer, progress};
use quorate_cli_migrate::{StoreWriter, copy_restrictions, report_restore};
use quorate_core::model::{Error, ErrorCode, StoreName, StoreRef};
use quorate_core::mutant::Mutant;
use quorate_service::{StoreReader, StoreRecords};
use quorate_wire::openfga::v1::ListStoresRequest;
use quorate_wire::quorate::v1::{
    CompleteStoreRequest, CreateStoreRequest, DeleteStoreRequest, DeletedStoreCopy, GetStoreRequest,
    ListBackupsRequest, ListSourcesRequest, SetStoreLimitRequest, Store, StoreState,
};
use serde_json::json;

use crate::backup::{MISSING_KEY, Moment, OpenBackup};

const EXAMPLES: &str = "\
Examples:
  quorate store restore acme --from s3://bucket/quorate --at 2026-12-01T11:59:00Z
  quorate store restore acme --from /backup/quorate --at 2026-12-01T11:59:00Z --as acme-then

The state comes from a continuous backup, or from the first backup after that time. It becomes a new store with a new id, \
which \
answers only when it is complete. Whoever was suspended then, or is suspended today, is suspended in it. All other revocations \
since that time are undone in it. The key needs the scopes `admin`, `read`, `write`, `schema` and `suspend`, and TMPDIR room \
for the whole backup.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RestoreArgs {
    /// Name or id that the store had at that time
    #[arg(value_name = "STORE")]
    which: StoreRef,
    /// Backup location: a directory or a bucket
    #[arg(long, value_name = "LOCATION")]
    from: PathBuf,
    /// A time, in UTC if it has no zone; or a zookie
    #[arg(long, value_name = "STATE", value_parser = Moment::parse)]
    at: Moment,
    /// Name of the new store [default: the name of then, which must be free]
    #[arg(long = "as", value_name = "NAME", value_parser = StoreName::new)]
    name: Option<StoreName>,
    /// File with the private key, if the backup is encrypted
    #[arg(long, env = "QUORATE_DECRYPT_WITH", hide_env_values = true, value_name = "FILE")]
    decrypt_with: Option<PathBuf>,
    /// Go on if the cluster no longer has the store, and later suspensions in it or in a deleted copy of it are unknown
    #[arg(long)]
    without_later_suspensions: bool,
    /// Take the name of another deleted store although a key in the key file names it, and so reaches the new store
    #[arg(long)]
    reuse_name: bool,
}

/// A store in a backup that this process serves.
struct Original {
    store: Store,
    connection: ConnectionArgs,
    backup: OpenBackup,
}

impl Original {
    /// The state to restore.
    async fn open(cluster: &ConnectionArgs, args: &RestoreArgs) -> Result<Self, Failure> {
        let backup = OpenBackup::open(&args.from, args.decrypt_with.as_deref(), args.at, Some(&args.which)).await?;
        Self::in_backup(cluster, backup, &args.which).await
    }

    /// The last state of the same store.
    async fn open_last(&self, cluster: &ConnectionArgs, args: &RestoreArgs) -> Result<Self, Failure> {
        let store = &self.reader().store;
        let backup = OpenBackup::open_last_of(&args.from, args.decrypt_with.as_deref(), store).await?;
        Self::in_backup(cluster, backup, &StoreRef::Ulid(store.ulid)).await
    }

    fn reader(&self) -> &StoreReader {
        self.backup.server.copied.as_ref().expect("the backup was opened for this store")
    }

    async fn in_backup(cluster: &ConnectionArgs, backup: OpenBackup, called: &StoreRef) -> Result<Self, Failure> {
        let served = cluster.redirected(backup.server.address.to_string(), backup.server.key.clone());
        let store = find(&served.open(DEFAULT_TIMEOUT)?, &called.to_string()).await?;
        let store = store.ok_or_else(|| Failure::new(format!("the backup has no store {called}")))?;
        Ok(Self { connection: served.in_store(reference(&store)?), store, backup })
    }
}

fn reference(store: &Store) -> Result<StoreRef, Failure> {
    store
        .id
        .parse()
        .map_err(|_| Failure::new("the node's answer has no store; use the same version of `quorate` as the node"))
}

async fn find(cluster: &Connection, called: &str) -> Result<Option<Store>, Failure> {
    match cluster.in_store(called).read(async |node| node.stores().get_store(GetStoreRequest {}).await).await {
        Err(error) if error.is_not_found() => Ok(None),
        answer => Ok(answer?.store),
    }
}

async fn require_free(cluster: &Connection, name: &str) -> Result<(), Failure> {
    let in_use = |_| {
        Err(Failure::new(format!("nothing was restored: the store {name} exists")).hint("name the new one with --as"))
    };
    find(cluster, name).await?.map_or(Ok(()), in_use)
}

pub(super) async fn run(connection: &ConnectionArgs, args: RestoreArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let mut interrupt = Interrupt::listen()?;
    let stopped = |exit| Failure::with_exit(exit, "stopped; no store was restored");
    let prepared = interrupt.unless_interrupted(async {
        // Before the backup is read, which may take long.
        require_free(&cluster, &args.name.as_ref().map_or_else(|| args.which.to_string(), ToString::to_string)).await?;
        let original = Original::open(connection, &args).await?;
        let name = args.name.as_ref().map_or_else(|| original.store.name.clone(), ToString::to_string);
        require_free(&cluster, &name).await?;
        let display_name = display_name(&cluster, &original.store, &name).await?;
        Ok::<_, Failure>((original, name, display_name))
    });
    let (original, name, display_name) = prepared.await.unwrap_or_else(|| Err(stopped(interrupt.exit())))?;
    let language = original.store.language.clone();
    let request =
        CreateStoreRequest { name: String::new(), language, incomplete: true, display_name, reuse_name: false };
    let copy =
        cluster.write(async |node| node.stores().create_store(request.clone()).await).await?.store.unwrap_or_default();
    let filled = interrupt.unless_interrupted(fill(connection, &args, &original, &copy)).await;
    let Filled { relationships, unowned, newest } = match filled.unwrap_or_else(|| Err(stopped(interrupt.exit()))) {
        Ok(filled) => filled,
        Err(failure) => {
            let request = DeleteStoreRequest { store: copy.id.clone() };
            if cluster.write(async |node| node.stores().delete_store(request.clone()).await).await.is_err() {
                note(format_args!("the incomplete copy stays; remove it with `quorate store delete {}`", copy.id));
            }
            return Err(failure);
        }
    };
    let request = CompleteStoreRequest {
        store: copy.id.clone(),
        name: name.clone(),
        original: Some(Store { state: newest.state, move_peer: newest.move_peer.clone(), ..original.store.clone() }),
        reuse_name: args.reuse_name,
        without_later_suspensions: args.without_later_suspensions,
    };
    // It can be repeated like a read.
    let completed =
        cluster.read(async |node| node.stores().complete_store(request.clone()).await).await.map_err(|error| {
            Failure::from(error)
                .hint(format!("if `quorate store list` still has {}, delete it, and repeat the command", copy.name))
        })?;
    report_restore(&original.connection.open(DEFAULT_TIMEOUT)?).await;
    note("no cluster key names the new store; create its keys with `quorate key create --cluster`");
    let is_sealed = |store: &Store| store.state() == StoreState::Sealed;
    let sealed = is_sealed(&newest) && find(&cluster, &copy.id).await?.as_ref().is_some_and(is_sealed);
    if sealed {
        note(format_args!(
            "the new store is sealed, like the original; open it with `quorate store unseal {}`",
            copy.id
        ));
    }
    if !unowned.is_empty() {
        note(format_args!(
            "warning: no connector keeps these relations current in the new store, not even their revocations: {}. Register \
             their sources there",
            unowned.join(", ")
        ));
    }
    let deleted_copies = Vec::from_iter(completed.deleted_copies.iter().map(report_deleted_copy));
    let document = json!({
        "id": copy.id,
        "name": name,
        "original_id": original.store.id,
        "relationships": relationships,
        "relations_without_source": unowned,
        "deleted_copies": deleted_copies,
        "sealed": sealed,
        "zookie": completed.zookie,
    });
    let count = counted(relationships, "relationship", "relationships");
    print_answer(
        connection.json,
        document,
        format_args!("store {name} is restored, with {count}; its id is {}", copy.id),
    )
}

/// The name by which OpenFGA's applications find the copy; empty for `name`. Beside an original that still exists, the copy
/// must not be mistaken for it.
async fn display_name(cluster: &Connection, original: &Store, name: &str) -> Result<String, Failure> {
    let shown = &original.display_name;
    if shown.is_empty() {
        return Ok(String::new());
    }
    if find(cluster, &original.id).await?.is_some() {
        note(format_args!("note: the store {shown:?} still exists, so OpenFGA's protocol lists the copy as {name}"));
        return Ok(String::new());
    }
    let request = ListStoresRequest { name: shown.clone(), ..ListStoresRequest::default() };
    let namesakes = cluster.read(async |node| node.openfga().list_stores(request.clone()).await).await;
    for other in namesakes?.stores {
        note(format_args!(
            "warning: the store {} is also called {shown:?}, so an application that searches by name may find either; delete \
             the one that it must not use",
            other.id
        ));
    }
    Ok(shown.clone())
}

/// Warns about the suspensions of a deleted copy, and returns the same as JSON.
fn report_deleted_copy(DeletedStoreCopy { id, name, suspensions, subjects }: &DeletedStoreCopy) -> serde_json::Value {
    let count = counted(*suspensions, "suspension", "suspensions");
    let copy = format!("{name} ({id}), a deleted copy of this store, had {count}");
    if subjects.is_empty() {
        note(format_args!(
            "warning: {copy} that the new store may lack. History no longer has the subjects: look them up in the audit log, \
             or \
             restore {id} from a backup, and suspend them again"
        ));
    } else {
        let more = if *suspensions > subjects.len() as u64 { " and more" } else { "" };
        note(format_args!(
            "warning: {copy} that the new store lacks: {}{more}. Suspend them again with `quorate subject suspend`",
            subjects.join(", ")
        ));
    }
    json!({ "id": id, "name": name, "suspensions": suspensions, "subjects": subjects })
}

/// Copies the records of the original as they are. Returns the number of relationships that have not expired.
async fn copy_records(cluster: &ConnectionArgs, original: &Original, copy: &Store) -> Result<u64, Failure> {
    let reader = original.reader().clone();
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let reading = tokio::task::spawn_blocking(move || {
        let ended = |_| Error::new(ErrorCode::Unavailable, "the restore has ended");
        reader.read(&mut |records| sender.blocking_send(records).map_err(ended))
    });
    let (writer, bar, mut count) = (StoreWriter::open(cluster, copy)?, progress(None), 0);
    while let Some(records) = receiver.recv().await {
        writer.write(records.encode()).await?;
        if let StoreRecords::Relationships(page) = records {
            count += page.iter().filter(|(tuple, _)| !tuple.qualifiers.expired(original.backup.server.log_time)).count()
                as u64;
            bar.set_message(format!("{count} relationships copied"));
        }
    }
    bar.finish_and_clear();
    let read = reading.await.map_err(|error| error.to_string()).and_then(|read| read.map_err(|error| error.message));
    read.map(|()| count).map_err(|why| Failure::new(format!("nothing was restored: the backup cannot be read: {why}")))
}

/// A copy that only lacks its name.
struct Filled {
    relationships: u64,
    /// The relations that belonged to sources.
    unowned: Vec<String>,
    /// The original as it is today, or else as it was last seen in a backup.
    newest: Store,
}

async fn fill(
    cluster: &ConnectionArgs,
    args: &RestoreArgs,
    original: &Original,
    copy: &Store,
) -> Result<Filled, Failure> {
    let target = cluster.clone().in_store(reference(copy)?);
    copy_restrictions(&original.connection, &target, copy).await?;
    let relationships = copy_records(cluster, original, copy).await?;
    let backup = original.connection.open(DEFAULT_TIMEOUT)?;
    let sources =
        backup.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await).await?.sources;
    let relations = sources.iter().flat_map(|source| &source.relations);
    let unowned = relations.map(|relation| format!("{}#{}", relation.object_type, relation.relation)).collect();
    let running = cluster.open(DEFAULT_TIMEOUT)?;
    if original.store.relationship_limit.is_some() {
        let request = SetStoreLimitRequest { store: copy.id.clone(), relationships: original.store.relationship_limit };
        running.read(async |node| node.stores().set_store_limit(request.clone()).await).await?;
    }
    let today = find(&running, &original.store.id).await?;
    let own = running.read(async |node| node.backups().list_backups(ListBackupsRequest {}).await).await?;
    let lineage = format!("{:016x}", original.backup.lineage);
    // The indexes of any other cluster mean nothing here.
    let shares_log = lineage == own.lineage || own.ancestors.contains(&lineage);
    // A store with the original's id may be a later one, whose move here has not copied the suspensions yet.
    let is_original = |store: &Store| shares_log && store.created_at == original.store.created_at;
    let complete = today.clone().filter(|store| is_original(store) || store.state() != StoreState::Receiving);
    let mut newest = complete.clone().unwrap_or_else(|| original.store.clone());
    if complete.as_ref().is_none_or(|store| shares_log && !is_original(store)) {
        // The original is deleted. A backup that has the deletion knows who was suspended then.
        let unknown = match original.open_last(cluster, args).await {
            Ok(last) => {
                newest = complete.unwrap_or_else(|| last.store.clone());
                if !Mutant::RestoredStoreForgetsLast.is_on() {
                    copy_restrictions(&last.connection, &target, copy).await?;
                }
                let has_deletion =
                    if Mutant::RestoreNeedsNoDeletion.is_on() { true } else { last.backup.server.has_deletion };
                if !has_deletion {
                    Some("the backup ends before the store's deletion".to_owned())
                } else {
                    // A restore may have brought the store back into this cluster, with new suspensions and another deletion.
                    (format!("{:016x}", last.backup.lineage) != own.lineage)
                        .then(|| "only a backup of another cluster has its deletion".to_owned())
                }
            }
            Err(failure) if failure.reason() == Some(MISSING_KEY) && !args.without_later_suspensions => {
                return Err(failure.at("nothing was restored"));
            }
            Err(failure) => Some(failure.message().to_owned()),
        };
        if let Some(why) = unknown {
            let what = format!("the last suspensions in that store are unknown: {why}");
            if !args.without_later_suspensions {
                return Err(Failure::new(format!("nothing was restored: {what}")).hint(
                    "if history still has the deletion, make a backup to that location, and repeat the command; or add \
                     --without-later-suspensions",
                ));
            }
            note(format_args!("warning: {what}"));
        }
    }
    // Or the store that has taken its place.
    let today = today.or(find(&running, &original.store.name).await?).filter(|it| it.language == copy.language);
    let today = if Mutant::RestoredStoreForgetsToday.is_on() { None } else { today };
    if let Some(today) = today {
        copy_restrictions(&cluster.clone().in_store(reference(&today)?), &target, copy).await?;
    }
    Ok(Filled { relationships, unowned, newest })
}

#[cfg(test)]
mod tests {
    use quorate_cli_migrate::StorePart;
    use quorate_core::model::StoreId;
    use quorate_state_machine::{AlterStore, CommandBody, SetShadow, StoreAlteration};

    /// The part of its store that a command changes. No match has a `_`, so a new command does not compile until its state is a
    /// [`StorePart`], on which a move, a restore and a migration have their verdicts.
    fn part_of(command: &CommandBody) -> Option<StorePart> {
        use CommandBody::*;
        Some(match command {
            WriteTuples(_) | DeleteTuples(_) | DeleteStep(_) | DeleteObject(_) | Prescanned(_) | RemoveExpired(_)
            | UndoTuples(_) | GuardedUndo(_) | SetTuples(_) | MoveTuples(_) => StorePart::Relationships,
            WriteSchema(_) | Modelled(_) => StorePart::Schema,
            CommandBody::ChangeCopy(_) => StorePart::ReadOnlyMark,
            ChangeCounter(_) => StorePart::Counters,
            SetFloors(_) => StorePart::Floors,
            SetShadow(_) => StorePart::Shadow,
            ChangeReleases(_) => StorePart::SchemaVersions,
            ChangePoints(_) => StorePart::EnforcementModes,
            // A store with an unfinished job does not move.
            ChangeJob(_) => StorePart::Relationships,
            Ingest(_) | ChangeSource(_) => StorePart::Sources,
            ChangeSuspensions(_) | KeyedSuspensions { .. } => StorePart::Suspensions,
            Authored(authored) => return part_of(&authored.change),
            AlterStore(alter) => match alter.change {
                StoreAlteration::SetLimit { .. } | StoreAlteration::Count { .. } => StorePart::Limit,
                StoreAlteration::MakeReadOnly { .. } | StoreAlteration::Promote => StorePart::ReadOnlyMark,
                StoreAlteration::Complete { .. }
                | StoreAlteration::CompleteCopy { .. }
                | StoreAlteration::SetState(_)
                | StoreAlteration::Receive { .. } => StorePart::State,
            },
            AdmitNode(_)
            | AdvanceWatermark { .. }
            | RaiseLevel(_)
            | SetLocality { .. }
            | SetHomeRegion { .. }
            | RepairTime(_)
            | OpenCluster
            | ChangeKeys(_)
            | AnnounceMemberChange
            | ChangeReadLeases(_)
            | ChangeBackups(_)
            | CreateStore(_)
            | DeleteStore(_) => return None,
        })
    }

    #[test]
    fn the_commands_of_a_store_change_listed_parts() {
        let store = StoreId::DEFAULT;
        let promote = AlterStore { store, change: StoreAlteration::Promote };
        for command in [SetShadow { store, trial: None }.into(), promote.into(), CommandBody::AnnounceMemberChange] {
            assert_eq!(part_of(&command).is_some(), command.store().is_some(), "{command:?}");
        }
    }
}
