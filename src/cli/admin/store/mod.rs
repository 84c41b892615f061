//! `quorate store`: manages stores. A store is a namespace with its own relationships, schemas, watches and floors
//! (minimum consistency levels of object types).

use std::collections::HashMap;
use std::io::{self, IsTerminal as _};

use clap::Subcommand;
use quorate_cli_common::await_enforced::{AwaitArgs, NoWaitArgs};
use quorate_cli_common::connection::{Connection, ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::max_silence::MaxSilenceArgs;
use quorate_cli_common::output::{Output, confirm, note, print_answer, print_line, table};
use quorate_cli_migrate::{MoveArgs, SealArgs, UnsealArgs, state_name};
use quorate_core::enforcement::DRIFT_PERCENT;
use quorate_core::model::{StoreName, StoreRef};
use quorate_service::POINT_LEASE;
use quorate_wire::openfga::v1 as openfga;
use quorate_wire::quorate::v1::{
    CreateStoreRequest, DeleteStoreRequest, GetStoreRequest, ListPointsRequest, ListStoresRequest,
    SetStoreLimitRequest, SetStoreReadOnlyRequest, Store, StoreState,
};
use serde_json::{Value, json};

mod copy_status;
mod restore;

/// The arguments of `quorate store`.
#[derive(Debug, clap::Args)]
pub struct StoreArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: StoreCommand,
}

#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// Create an empty store
    Create(CreateArgs),
    /// List the stores
    #[command(after_help = LIST_EXAMPLES)]
    List,
    /// Show the store that other commands use
    #[command(after_help = SHOW_EXAMPLES)]
    Show,
    /// Set a quota on the number of a store's relationships
    Limit(LimitArgs),
    /// Make the target of a migration read-only for everybody else
    #[command(after_help = READ_ONLY_EXAMPLES)]
    ReadOnly {
        /// Name or id of the store
        #[arg(value_name = "STORE")]
        which: StoreRef,
        /// Name of the API key that `quorate migrate` uses [default: the key of this command]
        #[arg(long, value_name = "KEY_NAME")]
        writer: Option<String>,
        #[command(flatten)]
        max_silence: MaxSilenceArgs,
    },
    /// Let a read-only store take writes again, and refuse those of its migration
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote {
        /// Name or id of the store
        #[arg(value_name = "STORE")]
        which: StoreRef,
        /// Promote a copy that is still being filled, although it may have grants without their bans
        #[arg(long)]
        lose_uncopied_bans: bool,
    },
    /// Move a store to another cluster, while it is in use
    Move(MoveArgs),
    /// Make a store refuse all queries and writes
    Seal(SealArgs),
    /// Let a sealed or paused store serve queries and writes again
    Unseal(UnsealArgs),
    /// Delete a store with all its data
    Delete(DeleteArgs),
    /// Bring a store back from a backup, as it was at some time
    Restore(restore::RestoreArgs),
}

pub(super) async fn run(args: StoreArgs) -> Result<Exit, Failure> {
    match args.command {
        StoreCommand::Create(new) => create(&args.connection, new).await,
        StoreCommand::List => list(&args.connection).await,
        StoreCommand::Show => show(&args.connection).await,
        StoreCommand::Limit(new) => limit(&args.connection, new).await,
        StoreCommand::ReadOnly { which, writer, max_silence } => {
            let request = SetStoreReadOnlyRequest {
                store: which.to_string(),
                read_only: true,
                writer: writer.unwrap_or_default(),
                max_silence_ms: Some(max_silence.required(&format!("the read-only store {which}"))?.millis()),
                lose_uncopied_bans: false,
            };
            set_read_only(&args.connection, request).await
        }
        StoreCommand::Promote { which, lose_uncopied_bans } => {
            let request =
                SetStoreReadOnlyRequest { store: which.to_string(), lose_uncopied_bans, ..Default::default() };
            set_read_only(&args.connection, request).await
        }
        StoreCommand::Move(command) => Box::pin(command.run(&args.connection)).await,
        StoreCommand::Seal(command) => command.run(&args.connection).await,
        StoreCommand::Unseal(command) => command.run(&args.connection).await,
        StoreCommand::Restore(old) => restore::run(&args.connection.without_store(), old).await,
        StoreCommand::Delete(old) => delete(&args.connection, old).await,
    }
}

const CREATE_EXAMPLES: &str = "\
Examples:
  quorate store create acme
  quorate schema write schema.zed --store acme
  quorate key create acme-app --cluster --scope read,write --store acme

The key needs the scope `admin`. A new store has no schema. The command prints its id, which never changes and is never \
reused.";

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_EXAMPLES)]
struct CreateArgs {
    /// Name of the store: 1 to 63 characters from a-z, 0-9 and . _ -, beginning with a letter
    #[arg(value_name = "NAME", value_parser = StoreName::new)]
    name: StoreName,
    /// Schema language of the store
    #[arg(long, value_name = "LANGUAGE", default_value = "spicedb")]
    language: String,
    /// Take the name of a deleted store although a key in the key file names it, and so reaches the new store
    #[arg(long)]
    reuse_name: bool,
}

async fn create(connection: &ConnectionArgs, args: CreateArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = CreateStoreRequest {
        name: args.name.to_string(),
        language: args.language,
        reuse_name: args.reuse_name,
        ..CreateStoreRequest::default()
    };
    let answer = cluster.write(async |node| node.stores().create_store(request.clone()).await).await?;
    let store = require_store(answer.store)?;
    let mut document = to_json(&store);
    document["zookie"] = answer.zookie.into();
    print_answer(connection.json, document, store.id)
}

const LIST_EXAMPLES: &str = "\
Examples:
  quorate store list
  quorate store list --json                one document per line

The store `default` always exists; requests that name no store use it. Stores that OpenFGA's API created may also have a \
display name, which need not be unique; commands take the name or the id.";

async fn list(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let mut stores: Vec<Store> = Vec::new();
    loop {
        let after = stores.last().map(|last| last.name.clone()).unwrap_or_default();
        let page = cluster
            .read(async |node| node.stores().list_stores(ListStoresRequest { after: after.clone(), limit: 0 }).await)
            .await?
            .stores;
        if page.is_empty() {
            break;
        }
        stores.extend(page);
    }
    let names = display_names(&cluster, &stores).await?;
    let mut output = Output::new();
    if connection.json {
        stores.iter().try_for_each(|store| output.json(&to_json_with(store, names.get(&store.id))))?;
    } else {
        // Only OpenFGA's API gives display names.
        let headings = ["NAME", "ID", "LANGUAGE", "RELATIONSHIPS", "DISPLAY NAME"];
        let columns = if names.is_empty() { headings.len() - 1 } else { headings.len() };
        let mut rows = table(&headings[..columns]);
        for store in stores {
            let display = names.get(&store.id).cloned().unwrap_or_default();
            let state = (store.state() > StoreState::Open).then(|| format!(" ({})", state_name(&store)));
            let size = size_text(&store) + state.as_deref().unwrap_or_default();
            rows.add_row([store.name, store.id, store.language, size, display].into_iter().take(columns));
        }
        output.table(&rows)?;
    }
    output.flush()?;
    Ok(Exit::Done)
}

const SHOW_EXAMPLES: &str = "\
Examples:
  quorate store show                    the store that this key uses
  quorate store show --store acme

Every command uses the store in --store or QUORATE_STORE; otherwise the store that its key is bound to; otherwise \
`default`.";

async fn show(connection: &ConnectionArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.read(async |node| node.stores().get_store(GetStoreRequest {}).await).await?;
    let store = require_store(answer.store)?;
    let display = display_name(&cluster, &store).await?;
    if connection.json {
        print_line(to_json_with(&store, display.as_ref()))?;
        return Ok(Exit::Done);
    }
    let mut output = Output::new();
    output.line(format_args!("name      {}", store.name))?;
    if let Some(display) = display {
        output.line(format_args!("display   {display}"))?;
    }
    output.line(format_args!("id        {}", store.id))?;
    output.line(format_args!("language  {}", store.language))?;
    output.line(format_args!("index     {}", store.created_at))?;
    output.line(format_args!("size      {} relationships", size_text(&store)))?;
    if store.state() > StoreState::Open {
        output.line(format_args!("state     {}", state_name(&store)))?;
    } else if let Some(writer) = &store.only_writer {
        output.line(format_args!("writes    read-only, except for a migration with the key {writer}"))?;
    }
    copy_status::lines(&store).into_iter().try_for_each(|line| output.line(line))?;
    output.flush()?;
    Ok(Exit::Done)
}

/// The number of relationships, and the limit. The number is unknown for a while after the upgrade of data from below feature level 12.
fn size_text(store: &Store) -> String {
    let count = store.relationships.map_or_else(|| "?".to_owned(), |count| count.to_string());
    store.relationship_limit.map_or_else(|| count.clone(), |limit| format!("{count} of {limit}"))
}

const LIMIT_EXAMPLES: &str = "\
Examples:
  quorate store limit acme 1000000
  quorate store limit acme --none

The key needs the scope `admin`. Above the limit, writes that only grant access are refused. Writes that revoke access or \
replace a value still succeed, and so do the writes of connectors. Concurrent writes can exceed the limit.";

#[derive(Debug, clap::Args)]
#[command(after_help = LIMIT_EXAMPLES)]
struct LimitArgs {
    /// Name or id of the store
    #[arg(value_name = "STORE")]
    which: StoreRef,
    /// Maximum number of relationships
    #[arg(value_name = "NUMBER", required_unless_present = "none")]
    relationships: Option<u64>,
    /// Remove the limit
    #[arg(long, conflicts_with = "relationships")]
    none: bool,
}

async fn limit(connection: &ConnectionArgs, args: LimitArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let request = SetStoreLimitRequest { store: args.which.to_string(), relationships: args.relationships };
    let store =
        require_store(cluster.write(async |node| node.stores().set_store_limit(request.clone()).await).await?.store)?;
    let rest = if args.none { ", and no limit" } else { "" };
    let text = format!("store {} has {} relationships{rest}", store.name, size_text(&store));
    print_answer(connection.json, to_json_with(&store, None), text)
}

const READ_ONLY_EXAMPLES: &str = "\
Examples:
  quorate store read-only default --writer migration --max-silence 15m

The key needs the scope `admin`. Until `quorate store promote`, only `quorate migrate` with the named key can change the \
store's relationships and schemas. Suspensions and floors stay possible. Once the migration has not been current for the \
maximum silence, every query fails; repeat the command to change that time.";

const PROMOTE_EXAMPLES: &str = "\
Examples:
  quorate store promote default

The key needs the scope `admin`. Changes that the migration has not copied yet are lost, including revocations: if the \
source still runs, stop its writes and run `quorate migrate verify` first. The promotion lifts the maximum silence.";

async fn set_read_only(connection: &ConnectionArgs, request: SetStoreReadOnlyRequest) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster.write(async |node| node.stores().set_store_read_only(request.clone()).await).await?;
    let store = require_store(answer.store)?;
    if request.max_silence_ms.is_some_and(|limit| limit > 0) && store.copy.is_none() {
        note(
            "warning: below feature level 17 the store has no maximum silence; give --max-silence to its migration too",
        );
    }
    let text = match &store.only_writer {
        Some(writer) => format!("store {} is read-only, except for a migration with the key {writer}", store.name),
        None => format!("store {} takes writes, and refuses those of its migration", store.name),
    };
    print_answer(connection.json, to_json_with(&store, None), text)
}

const DELETE_EXAMPLES: &str = "\
Examples:
  quorate store delete acme
  quorate store delete 01ARYZ6S410000000000000007 --yes

The command asks for confirmation. Without a terminal, it needs --yes.

The key needs the scope `admin`. A deleted store cannot be used or read any more, not even at an earlier state. Only \
`quorate store restore` brings it back, from a backup. Its name can be used again. Its disk space is freed once history no longer contains it.";

#[derive(Debug, clap::Args)]
#[command(after_help = DELETE_EXAMPLES)]
struct DeleteArgs {
    /// Name or id of the store, as `quorate store list` shows them
    #[arg(value_name = "STORE")]
    which: StoreRef,
    /// Delete without asking
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    waits: NoWaitArgs,
}

/// Asks the person at the terminal, and returns the store that they agreed to delete.
async fn confirm_deletion(cluster: &Connection, which: &StoreRef) -> Result<String, Failure> {
    let in_store = cluster.in_store(&which.to_string());
    let (store, what) = match in_store.read(async |node| node.stores().get_store(GetStoreRequest {}).await).await {
        Ok(answer) => {
            let store = require_store(answer.store)?;
            let size = store.relationships.map(|count| format!(", relationships: {count}")).unwrap_or_default();
            // By its id: another store may have the name when the answer comes.
            (store.id.clone(), format!("{} (id: {}{size})", store.name, store.id))
        }
        Err(error) if error.reached_no_server() => return Err(error.into()),
        // A key may delete without being allowed to read. The deletion reports any other problem.
        Err(_) => (which.to_string(), which.to_string()),
    };
    if confirm(&format!("Delete the store {what} with all its data?"))? {
        Ok(store)
    } else {
        Err(Failure::new("the store was not deleted"))
    }
}

/// Whether `store` has enforcement points, or may have.
async fn may_have_points(connection: &ConnectionArgs, store: &str) -> Result<bool, Failure> {
    let in_store = connection.open(DEFAULT_TIMEOUT)?.in_store(store);
    match in_store.read(async |node| node.edges().list_points(ListPointsRequest {}).await).await {
        Ok(list) => Ok(!list.points.is_empty()),
        Err(error) if error.reached_no_server() => Err(error.into()),
        // A key may delete without being allowed to read. The deletion reports any other problem.
        Err(_) => Ok(true),
    }
}

async fn delete(connection: &ConnectionArgs, args: DeleteArgs) -> Result<Exit, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    // A script that was started from a terminal inherits its input, but often captures the output.
    let can_ask = io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
    if !args.yes && !can_ask {
        let failure = Failure::usage("the store was not deleted: confirmation needs a terminal");
        return Err(failure.hint("add --yes to delete without confirmation"));
    }
    let store = if args.yes { args.which.to_string() } else { confirm_deletion(&cluster, &args.which).await? };
    let awaits_points = args.waits.waits() && may_have_points(connection, &store).await?;
    let request = DeleteStoreRequest { store };
    let answer = cluster.write(async |node| node.stores().delete_store(request.clone()).await).await?;
    if awaits_points {
        // The cluster forgets the points with their store. So it renews no lease, but cannot tell when the last one ends.
        tokio::time::sleep(POINT_LEASE + POINT_LEASE * DRIFT_PERCENT / 100).await;
    }
    let store = require_store(answer.store)?;
    let document = json!({ "deleted": to_json(&store), "zookie": answer.zookie });
    let text = format!("store {} deleted; its id was {}", store.name, store.id);
    // The zookie is one of the default store, whose wait covers all nodes.
    AwaitArgs::from(args.waits).done(&connection.without_store(), &answer.zookie, document, text).await
}

/// The store as JSON.
fn to_json(store: &Store) -> Value {
    json!({ "id": store.id, "name": store.name, "language": store.language, "created_at": store.created_at })
}

/// The same with its size, and with the display name if the store has one.
fn to_json_with(store: &Store, display_name: Option<&String>) -> Value {
    let mut document = to_json(store);
    (document["relationships"], document["relationship_limit"]) =
        (json!(store.relationships), json!(store.relationship_limit));
    if let Some(writer) = &store.only_writer {
        document["only_writer"] = json!(writer);
    }
    if let Some(copy) = copy_status::to_json(store) {
        document["copy"] = copy;
    }
    if store.state_version > 0 {
        document["state"] = json!(state_name(store));
    }
    if let Some(name) = display_name {
        document["display_name"] = json!(name);
    }
    document
}

/// Returns the store in an answer. Fails if there is none.
fn require_store(store: Option<Store>) -> Result<Store, Failure> {
    store.ok_or_else(|| Failure::new("the node's answer has no store; use the same version of `quorate` as the node"))
}

/// The maximum page size of OpenFGA's protocol.
const OPENFGA_PAGE: i32 = 100;

/// Only stores that OpenFGA's API created have display names. Several may have the same one; the unique name beside it is
/// made from the id then, which nobody recognizes.
fn may_have_display_name(store: &Store) -> bool {
    store.language == "openfga"
}

/// The display names of those of `stores` that have one, by id.
async fn display_names(cluster: &Connection, stores: &[Store]) -> Result<HashMap<String, String>, Failure> {
    let mut names = HashMap::new();
    let mut token = String::new();
    // The API calls a store without a display name by its unique name.
    let unique: HashMap<&str, &str> = stores
        .iter()
        .filter(|store| may_have_display_name(store))
        .map(|store| (store.id.as_str(), store.name.as_str()))
        .collect();
    if unique.is_empty() {
        return Ok(names);
    }
    loop {
        let request = openfga::ListStoresRequest {
            page_size: Some(OPENFGA_PAGE),
            continuation_token: token,
            name: String::new(),
        };
        let page = cluster.read(async |node| node.openfga().list_stores(request.clone()).await).await?;
        let named = page.stores.into_iter().map(|store| (store.id, store.name));
        names.extend(named.filter(|(id, name)| unique.get(id.as_str()).is_some_and(|unique| unique != name)));
        token = page.continuation_token;
        if token.is_empty() {
            return Ok(names);
        }
    }
}

/// The display name of `store`, if it has one.
async fn display_name(cluster: &Connection, store: &Store) -> Result<Option<String>, Failure> {
    if !may_have_display_name(store) {
        return Ok(None);
    }
    let answer = cluster
        .read(async |node| node.openfga().get_store(openfga::GetStoreRequest { store_id: store.id.clone() }).await);
    Ok(Some(answer.await?.name).filter(|name| *name != store.name))
}
