//! `quorate key`: creates, lists and removes API keys: those that the cluster stores, or those in a key file
//! (`client.key_file`). A key's secret is shown only when the key is created.

mod cluster;
mod indirect_grants;
mod list;
mod only;

use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::Subcommand;
pub(crate) use cluster::at_opening;
use jiff::Timestamp;
use list::ListArgs;
use only::OnlyArgs;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::duration::parse_duration;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_line};
use quorate_cli_common::write_record::{self, ReasonArgs};
use quorate_core::model::{SourceName, StoreRef, UtcTime};
use quorate_runtime::security::{Expiry, KeyEntry, Scope, generate_cluster_secret};
use quorate_wire::quorate::v1::WriteRecord;
use serde_json::{Value, json};

/// The arguments of `quorate key`.
#[derive(Debug, clap::Args)]
pub struct KeyArgs {
    #[command(subcommand)]
    command: KeyCommand,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Create an API key in the cluster, or its entry for the key file
    Create(Box<CreateArgs>),
    /// List the keys of the cluster or a file, with their rights and last use
    List(Box<ListArgs>),
    /// Remove a key from the cluster or a file, so that it stops working
    Remove(Box<RemoveArgs>),
}

pub(super) async fn run(args: KeyArgs) -> Result<Exit, Failure> {
    match args.command {
        KeyCommand::Create(create) => self::create(*create, args.json).await,
        KeyCommand::List(list) => list::run(&list, args.json).await,
        KeyCommand::Remove(remove) => self::remove(&remove, args.json).await,
    }
}

/// A key of the cluster or of a file, as it is printed.
struct ShownKey {
    entry: KeyEntry,
    metrics_id: Option<String>,
    /// Only the cluster knows who created a key.
    created: Option<WriteRecord>,
}

impl From<KeyEntry> for ShownKey {
    fn from(entry: KeyEntry) -> Self {
        Self { metrics_id: entry.metrics_id(), entry, created: None }
    }
}

impl ShownKey {
    fn to_json(&self) -> Value {
        let mut document = to_json(&self.entry);
        if let Some(id) = &self.metrics_id {
            document["metrics_id"] = json!(id);
        }
        if self.created.is_some() {
            document["created"] = write_record::to_json(self.created.as_ref());
        }
        document
    }
}

// `quorate key create`: prints the key once on standard output. Its entry, which has only a hash, is stored in the cluster,
// appended to the file, or printed.

const CREATE_EXAMPLES: &str = "\
Examples:
  quorate key create shop --cluster --scope read,write --expires 90d
  quorate key create hr --cluster --scope write --only-relation org#member
  quorate key create billing --scope read --append-to /etc/quorate/keys.toml
  quorate key create importer --scope read --scope write --scope schema
  quorate key create acme-app --scope read,write --store acme      for this store only
  quorate key create crm-connector --scope connect --source crm    writes what this source owns
  quorate key create gateway --scope edge --only-type document --points 20
  quorate key create docs --scope read,write --only-type document,folder
  quorate key create web --scope read --only-call CheckPermission
  quorate key create pay --scope read,write --only-type write=payment

The key is shown once and stored nowhere. A cluster key works at every node at once; to create one, you need the scope `admin` \
and each scope that you give, without limits. Nodes reload a file within 30 seconds, or at once on SIGHUP.

To rotate a key, create one with another name, switch its users to it, and remove the old one with `quorate key \
remove`.";

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_EXAMPLES)]
// Here `--store` names the stores of the new key, and the call itself is about none.
#[command(mut_arg("store", |store| store.long("store-of-call").env(None).hide(true)))]
#[command(mut_arg("reason", |reason| reason.requires("cluster")))]
pub(super) struct CreateArgs {
    /// Name of the key, which the audit log and messages show
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: String,
    /// What the key may be used for; repeat the flag for several
    #[arg(long, required = true, value_enum, value_name = "SCOPE", value_delimiter = ',')]
    scope: Vec<Scope>,
    /// Store that the key can access, by name or id; repeat the flag for several [default: all stores, and the cluster]
    #[arg(long = "store", value_name = "STORE", value_delimiter = ',')]
    stores: Vec<StoreRef>,
    /// Source that the key can connect with the scope `connect`; repeat the flag for several [default: all sources]
    #[arg(long, value_name = "SOURCE", value_delimiter = ',', value_parser = parse_source)]
    source: Vec<SourceName>,
    #[command(flatten)]
    only: OnlyArgs,
    /// With scope edge: maximum enforcement points at the same time [default: as many as the cluster may have]
    #[arg(long, value_name = "COUNT")]
    points: Option<NonZeroU32>,
    /// Maximum requests per second on each node and edge [default: limits.rate_per_key of the node; at an edge, no limit]
    #[arg(long, value_name = "COUNT")]
    rate: Option<NonZeroU32>,
    /// Maximum burst of requests [default: as many as in one second]
    #[arg(long, value_name = "COUNT", requires = "rate")]
    burst: Option<NonZeroU32>,
    /// Maximum open requests on each node and edge [default: limits.concurrent_requests_per_key of the node; at an edge, no limit]
    #[arg(long, value_name = "COUNT")]
    concurrent: Option<NonZeroU32>,
    /// When the key stops working: a time such as 2030-01-01T00:00:00Z, or one from now, such as 90d [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_expiry)]
    expires: Option<Expiry>,
    /// Store the key in the cluster
    #[arg(long, conflicts_with = "append_to")]
    cluster: bool,
    /// Add the entry to this file, which the nodes read as client.key_file
    #[arg(long, value_name = "FILE")]
    append_to: Option<PathBuf>,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn create(args: CreateArgs, json: bool) -> Result<Exit, Failure> {
    let mut scopes = args.scope;
    scopes.sort_unstable();
    scopes.dedup();
    let key = if args.cluster { generate_cluster_secret() } else { KeyEntry::generate(&args.name, &scopes).0 };
    let entry = KeyEntry::of_key(&args.name, &key, &scopes);
    let stores = Some(args.stores).filter(|stores| !stores.is_empty());
    let sources = Some(args.source).filter(|sources| !sources.is_empty());
    if args.points.is_some() && !scopes.contains(&Scope::Edge) {
        return Err(Failure::usage("--points is for keys with --scope edge"));
    }
    // The other scopes are not limited to sources, although the flag looks as if they were. With the scope schema, a key
    // registers and removes only these; with the scope suspend, it has only these as origins.
    if sources.is_some() && !scopes.iter().any(|scope| [Scope::Connect, Scope::Schema, Scope::Suspend].contains(scope))
    {
        return Err(Failure::usage("--source is for keys with --scope connect or schema, and for those that suspend"));
    }
    let entry = KeyEntry {
        stores,
        sources,
        points: args.points,
        rate: args.rate,
        burst: args.burst,
        concurrent: args.concurrent,
        expires: args.expires,
        only: args.only.limits(&scopes)?,
        ..entry
    };
    entry.check().map_err(|problem| Failure::usage(format!("the entry {problem}")))?;
    if !json {
        only::warnings(&entry).iter().for_each(|problem| note(format_args!("warning: {problem}")));
    }
    match &args.append_to {
        Some(path) => {
            entry.append_to(path).map_err(|error| Failure::new(error.to_string()))?;
            if !json {
                note(format!("added to {}. The key is printed once, on standard output", path.display()));
            }
        }
        None if args.cluster => {
            cluster::create(&args.reason.add_to(&args.connection), &entry).await?;
            if !json {
                note("stored in the cluster. The key is printed once, on standard output");
            }
        }
        None if json => {}
        None => {
            note("add this to the file that the nodes read as client.key_file:");
            note(entry.to_toml());
            note("the key is printed once, on standard output");
        }
    }
    if json {
        let mut document = to_json(&entry);
        document["key"] = json!(key);
        if !args.cluster {
            document["entry"] = json!(entry.to_toml());
            document["added_to"] = json!(args.append_to);
        }
        print_line(document)?;
    } else {
        print_line(&key)?;
    }
    Ok(Exit::Done)
}

fn parse_expiry(text: &str) -> Result<Expiry, &'static str> {
    const FORM: &str =
        "write a future time with its zone, such as 2030-01-01T00:00:00Z, or one from now, such as 12h or 90d";
    let from_now = || Timestamp::now().checked_add(parse_duration(text)?).ok().map(UtcTime::from);
    let time = UtcTime::parse(text).or_else(from_now).and_then(UtcTime::millis);
    time.map(Expiry::at).filter(|expiry| !expiry.has_passed()).ok_or(FORM)
}

fn parse_source(text: &str) -> Result<SourceName, String> {
    SourceName::new(text).map_err(|error| error.to_string())
}

fn parse_name(text: &str) -> Result<String, String> {
    KeyEntry::check_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

/// Converts an entry to JSON, without the hash: a key that a person invented could be guessed from it.
pub(super) fn to_json(entry: &KeyEntry) -> Value {
    let KeyEntry { name, hash: _, scopes, stores, sources, types, points, rate, burst, concurrent, expires, only } =
        entry;
    let mut document = json!({
        "name": name,
        "scopes": texts(scopes),
        "rate": rate,
        "burst": burst,
        "concurrent": concurrent,
    });
    if let Some(id) = entry.metrics_id() {
        document["metrics_id"] = json!(id);
    }
    if let Some(stores) = stores {
        document["stores"] = json!(texts(stores));
    }
    if let Some(sources) = sources {
        document["sources"] = json!(texts(sources));
    }
    if let Some(types) = types {
        document["types"] = json!(texts(types));
    }
    if let Some(points) = points {
        document["points"] = json!(points);
    }
    if let Some(expires) = expires {
        document["expires"] = json!(expires);
    }
    if !only.is_empty() {
        document["only"] = json!(only);
    }
    document
}

/// The values in the format of the flags of `quorate key create`.
fn texts<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(T::to_string).collect()
}

// `quorate key remove`: removes a key from the cluster, or an entry from a file, where everything else stays unchanged.

const REMOVE_EXAMPLES: &str = "\
Examples:
  quorate key remove shop --cluster --reason leaked
  quorate key remove billing --from /etc/quorate/keys.toml

With --cluster, the command returns once no node accepts the key, and no later write of the key commits. That takes about ten \
seconds if a node does not answer.

Nodes reload a file within 30 seconds, or at once on SIGHUP. Remove the key on every node. The key's open watches \
and exports end within two seconds of the reload. The last key of a file cannot be removed: create another key first.";

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_EXAMPLES)]
#[command(mut_arg("reason", |reason| reason.requires("cluster")))]
pub(super) struct RemoveArgs {
    /// Name of the key, as `quorate key list` shows it
    #[arg(value_name = "NAME")]
    name: String,
    /// File that the nodes read as client.key_file
    #[arg(long, value_name = "FILE", env = "QUORATE_KEY_FILE", required_unless_present = "cluster")]
    from: Option<PathBuf>,
    /// Remove a key that the cluster stores, instead of one in a file
    #[arg(long)]
    cluster: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn remove(args: &RemoveArgs, json: bool) -> Result<Exit, Failure> {
    let Some(file) = args.from.as_ref().filter(|_| !args.cluster) else {
        return cluster::remove(&args.reason.add_to(&args.connection), &args.name, json).await;
    };
    let removed = KeyEntry::remove(&args.name, file);
    let (entry, left) = removed.map_err(|error| Failure::new(error.to_string()))?;
    if json {
        print_line(json!({ "removed": to_json(&entry), "left": left }))?;
    } else {
        print_line(format_args!("{} is removed from {}", entry.name, file.display()))?;
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: CreateArgs,
    }

    #[tokio::test]
    async fn a_limit_that_limits_nothing_is_refused() {
        for (words, problem) in [
            (
                "crm --scope read --source crm",
                "--source is for keys with --scope connect or schema, and for those that suspend",
            ),
            ("crm --scope read --points 3", "--points is for keys with --scope edge"),
        ] {
            let line = Line::try_parse_from(["create"].into_iter().chain(words.split(' ')));
            let Ok(Line { args }) = line else { panic!("{words} are known flags") };
            assert_eq!(create(args, true).await.expect_err(words).message(), problem);
        }
        // A limit that limits something is no obstacle; the file for the entry is one.
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "[").expect("writable");
        let path = file.path().to_str().expect("plain");
        for scope in ["connect", "schema"] {
            let words = ["create", "crm", "--scope", scope, "--source", "crm", "--append-to", path];
            let Ok(Line { args }) = Line::try_parse_from(words) else { panic!("{words:?} are known flags") };
            let refused = create(args, true).await.expect_err("the file is damaged");
            assert!(refused.message().contains(path), "{refused:?}");
        }
    }
}
