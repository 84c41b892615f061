//! `quorate store restore`: copies one store from a backup into the running cluster, as a new store.
//!
//! Invariant: the copy answers no check before it has all relationships, its floors, and the suspensions of then and of today.

use std::path::PathBuf;

use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{counted, note, print_answer};
use quorate_cli_migrate::{copy_content, copy_restrictions};
use quorate_core::model::{StoreName, StoreRef};
use quorate_core::mutant;
use quorate_wire::quorate::v1::{
    CompleteStoreRequest, CreateStoreRequest, DeleteStoreRequest, GetStoreRequest, ListBackupsRequest,
    ListSourcesRequest, Store,
};
use serde_json::json;

use crate::backup_folder::{Moment, OpenBackup};

const EXAMPLES: &str = "\
Examples:
  quorate store restore acme --from s3://bucket/quorate --at 2026-12-01T11:59:00Z
  quorate store restore acme --from /backup/quorate --at 2026-12-01T11:59:00Z --as acme-then

The state comes from a continuous backup, or from the first backup after that time. It becomes a new store with a new id, which \
answers only when it is complete. Whoever was suspended then, or is suspended today, is suspended in it. All other revocations \
since that time are undone in it. The key needs the scopes `admin`, `read`, `write`, `schema` and `suspend`, and TMPDIR room \
for the whole backup.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RestoreArgs {
    /// Name or id that the store had at that time
    #[arg(value_name = "STORE")]
    which: StoreRef,
    /// Folder or bucket with backups
    #[arg(long, value_name = "PLACE")]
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
    /// Go on if the cluster no longer has the store and the backup ends before its deletion, so later suspensions are unknown
    #[arg(long)]
    without_later_suspensions: bool,
}

/// A store in a backup that this process serves.
struct Original {
    store: Store,
    connection: ConnectionArgs,
    backup: OpenBackup,
}

impl Original {
    async fn open(cluster: &ConnectionArgs, args: &RestoreArgs, called: StoreRef, at: Moment) -> Result<Self, Failure> {
        let (from, key_file) = (&args.from, args.decrypt_with.as_deref());
        let backup = match at {
            Moment::LATEST => OpenBackup::open_last_of(from, key_file, &called).await?,
            at => OpenBackup::open(from, key_file, at, Some(&called)).await?,
        };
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
        let original = Original::open(connection, &args, args.which.clone(), args.at).await?;
        let name = args.name.as_ref().map_or_else(|| original.store.name.clone(), ToString::to_string);
        require_free(&cluster, &name).await.map(|()| (original, name))
    });
    let (original, name) = prepared.await.unwrap_or_else(|| Err(stopped(interrupt.exit())))?;
    let request =
        CreateStoreRequest { name: String::new(), language: original.store.language.clone(), incomplete: true };
    let copy =
        cluster.write(async |node| node.stores().create_store(request.clone()).await).await?.store.unwrap_or_default();
    let filled = interrupt.unless_interrupted(fill(connection, &args, &original, &copy)).await;
    let (relationships, unowned) = match filled.unwrap_or_else(|| Err(stopped(interrupt.exit()))) {
        Ok(filled) => filled,
        Err(failure) => {
            let request = DeleteStoreRequest { store: copy.id.clone() };
            if cluster.write(async |node| node.stores().delete_store(request.clone()).await).await.is_err() {
                note(format_args!("the incomplete copy stays; remove it with `quorate store delete {}`", copy.id));
            }
            return Err(failure);
        }
    };
    let request = CompleteStoreRequest { store: copy.id.clone(), name: name.clone() };
    // It can be repeated like a read.
    let completed =
        cluster.read(async |node| node.stores().complete_store(request.clone()).await).await.map_err(|error| {
            Failure::from(error)
                .hint(format!("if `quorate store list` still has {}, delete it, and repeat the command", copy.name))
        })?;
    if !unowned.is_empty() {
        note(format_args!(
            "warning: no connector keeps these relations current in the new store, not even their revocations: {}. Register \
             their sources there",
            unowned.join(", ")
        ));
    }
    let document = json!({
        "id": copy.id,
        "name": name,
        "original_id": original.store.id,
        "relationships": relationships,
        "relations_without_source": unowned,
        "zookie": completed.zookie,
    });
    let count = counted(relationships, "relationship", "relationships");
    print_answer(
        connection.json,
        document,
        format_args!("store {name} is restored, with {count}; its id is {}", copy.id),
    )
}

/// Returns the number of relationships, and the relations that belonged to sources.
async fn fill(
    cluster: &ConnectionArgs,
    args: &RestoreArgs,
    original: &Original,
    copy: &Store,
) -> Result<(u64, Vec<String>), Failure> {
    let target = cluster.clone().in_store(reference(copy)?);
    let relationships = copy_content(&original.connection, &original.store, &target, copy).await?;
    let backup = original.connection.open(DEFAULT_TIMEOUT)?;
    let sources =
        backup.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await).await?.sources;
    let relations = sources.iter().flat_map(|source| &source.relations);
    let unowned = relations.map(|relation| format!("{}#{}", relation.object_type, relation.relation)).collect();
    copy_restrictions(&original.connection, &target, copy).await?;
    let running = cluster.open(DEFAULT_TIMEOUT)?;
    let today = find(&running, &original.store.id).await?;
    if today.is_none() {
        // It is deleted. A backup that has the deletion knows who was suspended then.
        let unknown = match Original::open(cluster, args, reference(&original.store)?, Moment::LATEST).await {
            Ok(last) => {
                if mutant::chosen() != Some("restored-store-forgets-last") {
                    copy_restrictions(&last.connection, &target, copy).await?;
                }
                let own = running.read(async |node| node.backups().list_backups(ListBackupsRequest {}).await).await?;
                if !last.backup.server.has_deletion && mutant::chosen() != Some("restore-needs-no-deletion") {
                    Some("the backup ends before the store's deletion".to_owned())
                } else {
                    // A restore may have brought the store back into this cluster, with new suspensions and another deletion.
                    (format!("{:016x}", last.backup.lineage) != own.lineage)
                        .then(|| "only a backup of another cluster has its deletion".to_owned())
                }
            }
            Err(failure) => Some(failure.message().to_owned()),
        };
        if let Some(why) = unknown {
            let what = format!("the last suspensions in that store are unknown: {why}");
            if !args.without_later_suspensions {
                return Err(Failure::new(format!("nothing was restored: {what}")).hint(
                    "if history still has the deletion, make a backup into that place, and repeat the command; or add --without-later-suspensions",
                ));
            }
            note(format_args!("warning: {what}"));
        }
    }
    // Or the store that has taken its place.
    if let Some(today) = today.or(find(&running, &original.store.name).await?).filter(|it| it.language == copy.language)
        && mutant::chosen() != Some("restored-store-forgets-today")
    {
        copy_restrictions(&cluster.clone().in_store(reference(&today)?), &target, copy).await?;
    }
    Ok((relationships, unowned))
}
