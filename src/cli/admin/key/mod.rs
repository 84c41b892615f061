//! `quorate key`: creates, lists and removes the API keys in a key file (`client.key_file`). A key's secret is shown
//! only when the key is created. Only `list` connects to a cluster.

mod indirect_grants;
mod list;
mod only;

use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::Subcommand;
use list::ListArgs;
use only::OnlyArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_line};
use quorate_core::model::{SourceName, StoreRef};
use quorate_runtime::security::{KeyEntry, Scope};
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
    /// Create an API key, and its entry for the key file
    Create(Box<CreateArgs>),
    /// List the keys in a file, with what they can do and their last use
    List(Box<ListArgs>),
    /// Remove a key from a file, so that it stops working
    Remove(RemoveArgs),
}

pub(super) async fn run(args: KeyArgs) -> Result<Exit, Failure> {
    match args.command {
        KeyCommand::Create(create) => self::create(*create, args.json),
        KeyCommand::List(list) => list::run(&list, args.json).await,
        KeyCommand::Remove(remove) => self::remove(&remove, args.json),
    }
}

// `quorate key create`: prints the key once on standard output. Its entry, which has only a hash, is appended to the
// file or printed.

const CREATE_EXAMPLES: &str = "\
Examples:
  quorate key create billing --scope read --append-to /etc/quorate/keys.toml
  quorate key create importer --scope read --scope write --scope schema
  quorate key create acme-app --scope read,write --store acme      for this store only
  quorate key create crm-connector --scope connect --source crm    writes what this source owns
  quorate key create gateway --scope edge --only-type document --points 20
  quorate key create docs --scope read,write --only-type document,folder
  quorate key create web --scope read --only-call CheckPermission
  quorate key create pay --scope read,write --only-type write=payment

The key is shown once and stored nowhere. Nodes reload the file within 30 seconds, or at once on SIGHUP.

To rotate a key, create one with another name, switch its users to it, and remove the old one with `quorate key \
remove`.";

#[derive(Debug, clap::Args)]
#[command(after_help = CREATE_EXAMPLES)]
pub(super) struct CreateArgs {
    /// Name of the key, which the audit log and messages show
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: String,
    /// What the key may be used for; repeat the flag for several
    #[arg(long, required = true, value_enum, value_name = "SCOPE", value_delimiter = ',')]
    scope: Vec<Scope>,
    /// Store that the key can access, by name or id; repeat the flag for several [default: all stores, and the cluster]
    #[arg(long, value_name = "STORE", value_delimiter = ',')]
    store: Vec<StoreRef>,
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
    /// Add the entry to this file, which the nodes read as client.key_file
    #[arg(long, value_name = "FILE")]
    append_to: Option<PathBuf>,
}

pub(super) fn create(args: CreateArgs, json: bool) -> Result<Exit, Failure> {
    let mut scopes = args.scope;
    scopes.sort_unstable();
    scopes.dedup();
    let (key, entry) = KeyEntry::generate(&args.name, &scopes);
    let stores = Some(args.store).filter(|stores| !stores.is_empty());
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
        document["entry"] = json!(entry.to_toml());
        document["added_to"] = json!(args.append_to);
        print_line(document)?;
    } else {
        print_line(&key)?;
    }
    Ok(Exit::Done)
}

fn parse_source(text: &str) -> Result<SourceName, String> {
    SourceName::new(text).map_err(|error| error.to_string())
}

fn parse_name(text: &str) -> Result<String, String> {
    KeyEntry::check_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

/// Converts an entry to JSON, without the hash: a key that a person invented could be guessed from it.
pub(super) fn to_json(entry: &KeyEntry) -> Value {
    let KeyEntry { name, hash: _, scopes, stores, sources, types, points, rate, burst, concurrent, only } = entry;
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
    if !only.is_empty() {
        document["only"] = json!(only);
    }
    document
}

/// The values in the format of the flags of `quorate key create`.
fn texts<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(T::to_string).collect()
}

// `quorate key remove`: removes an entry from a file; everything else in it stays unchanged.

const REMOVE_EXAMPLES: &str = "\
Examples:
  quorate key remove billing --from /etc/quorate/keys.toml

Nodes reload the file within 30 seconds, or at once on SIGHUP. Remove the key on every node. The key's open watches \
and exports end within two seconds of the reload. The last key of a file cannot be removed: create another key first.";

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_EXAMPLES)]
pub(super) struct RemoveArgs {
    /// Name of the key, as `quorate key list` shows it
    #[arg(value_name = "NAME")]
    name: String,
    /// File that the nodes read as client.key_file
    #[arg(long, value_name = "FILE", env = "QUORATE_KEY_FILE")]
    from: PathBuf,
}

pub(super) fn remove(args: &RemoveArgs, json: bool) -> Result<Exit, Failure> {
    let removed = KeyEntry::remove(&args.name, &args.from);
    let (entry, left) = removed.map_err(|error| Failure::new(error.to_string()))?;
    if json {
        print_line(json!({ "removed": to_json(&entry), "left": left }))?;
    } else {
        print_line(format_args!("{} is removed from {}", entry.name, args.from.display()))?;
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

    #[test]
    fn a_limit_that_limits_nothing_is_refused() {
        for (words, problem) in [
            (
                "crm --scope read --source crm",
                "--source is for keys with --scope connect or schema, and for those that suspend",
            ),
            ("crm --scope read --points 3", "--points is for keys with --scope edge"),
        ] {
            let line = Line::try_parse_from(["create"].into_iter().chain(words.split(' ')));
            let Ok(Line { args }) = line else { panic!("{words} are known flags") };
            assert_eq!(create(args, true).expect_err(words).message(), problem);
        }
        // A limit that limits something is no obstacle; the file for the entry is one.
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "[").expect("writable");
        let path = file.path().to_str().expect("plain");
        for scope in ["connect", "schema"] {
            let words = ["create", "crm", "--scope", scope, "--source", "crm", "--append-to", path];
            let Ok(Line { args }) = Line::try_parse_from(words) else { panic!("{words:?} are known flags") };
            let refused = create(args, true).expect_err("the file is damaged");
            assert!(refused.message().contains(path), "{refused:?}");
        }
    }
}
