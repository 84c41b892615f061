//! `quorate key list`: prints the keys of the cluster or of a key file, without their hashes. Given an API key for the cluster, it
//! also prints when each key was last used, and which permissions on other types the key's writes can grant.
//!
//! A node or an edge that does not answer is named in a warning. The entries of the file are printed in any case.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use comfy_table::Table;
use futures::future::join_all;
use jiff::Timestamp;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT, parse_endpoint};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, table};
use quorate_cli_common::write_record::to_cells;
use quorate_core::model::{Language, StoreRef, TypeName, TypeRelation};
use quorate_core::schema;
use quorate_runtime::security::{IssuerEntry, KeyEntry, Scope, ScopeLimits};
use quorate_wire::authzed::v1::ReadSchemaRequest;
use quorate_wire::quorate::v1::{GetStoreRequest, ListKeyUseRequest, ListKeyUseResponse};
use serde_json::{Value, json};

use super::indirect_grants::{Dependencies, IndirectGrant};
use super::{ShownKey, cluster, only, texts};

const EXAMPLES: &str = "\
Examples:
  quorate key list --cluster
  quorate key list --cluster --store acme     the keys that name this store
  quorate key list /etc/quorate/keys.toml
  quorate key list /etc/quorate/keys.toml --edge 127.0.0.1:50201 --json

Only hashes are stored, so the keys cannot be shown. --cluster needs the scope `admin`. LIMITS uses the flag names of `quorate key create`. A \
key may use all stores, sources, types and calls unless some are listed; other limits are those of the node or the cluster.

With a key in --key or QUORATE_KEY that has the scope `read` for everything, the command asks all nodes when each key was last \
used. The command also finds in the schema what a key that may write only some types can grant on other types. For a key that \
is not bound to stores, that is the schema of --store.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ListArgs {
    /// File that the nodes read as client.key_file
    #[arg(value_name = "FILE", env = "QUORATE_KEY_FILE", required_unless_present = "cluster")]
    file: Option<PathBuf>,
    /// List the keys that the cluster stores, instead of those of a file
    #[arg(long)]
    cluster: bool,
    /// Only the keys that the key or token of this name created
    #[arg(long, value_name = "NAME", requires = "cluster")]
    created_by: Option<String>,
    /// Also ask this edge when keys were last used, since nodes do not see an edge's clients; separate several with commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_endpoint)]
    edge: Vec<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The last uses of keys, on all nodes and edges that answered.
#[derive(Debug, Default)]
struct Uses {
    last: BTreeMap<String, Timestamp>,
    /// Since when all of them observe; `None` if none answered.
    since: Option<Timestamp>,
    /// The nodes and edges that did not answer.
    missing: Vec<String>,
}

/// What else a key's writes can grant, by the name of the store; `None` if a schema could not be read.
type Grants = Option<Vec<(String, IndirectGrant)>>;

/// The name of a store and the dependencies in its schema, by how keys name the store; `None` if they could not be read.
type Schemas = HashMap<Option<StoreRef>, Option<(String, Dependencies)>>;

fn read_file(file: &Path) -> Result<Vec<ShownKey>, Failure> {
    let mut entries = KeyEntry::list(file).map_err(|error| Failure::new(error.to_string()))?;
    let issuers = IssuerEntry::list(file).map_err(|error| Failure::new(error.to_string()))?;
    entries.extend(issuers.iter().flat_map(|issuer| issuer.grants.iter().map(|grant| issuer.as_key(grant))));
    Ok(entries.into_iter().map(ShownKey::from).collect())
}

/// A warning about a key that has expired, or soon will.
fn expiry_warning(KeyEntry { name, expires, .. }: &KeyEntry) -> Option<String> {
    const SOON_S: i64 = 14 * 24 * 3600;
    let expiry = expires.filter(|it| it.seconds().cast_signed() < Timestamp::now().as_second() + SOON_S)?;
    Some(format!("{name} {} at {expiry}", if expiry.has_passed() { "expired" } else { "expires" }))
}

pub(super) async fn run(args: &ListArgs, json: bool) -> Result<Exit, Failure> {
    let entries = match args.file.as_ref().filter(|_| !args.cluster) {
        Some(file) => read_file(file)?,
        None => cluster::list(&args.connection, args.created_by.as_deref()).await?,
    };
    entries
        .iter()
        .flat_map(|key| only::warnings(&key.entry).into_iter().chain(expiry_warning(&key.entry)))
        .for_each(warn);
    let (uses, is_reached) = match args.connection.has_key() {
        true => Uses::ask(args).await,
        false if args.edge.is_empty() => (Uses::default(), false),
        false => return Err(Failure::usage("--edge needs a key to ask with; give one with --key or QUORATE_KEY")),
    };
    let mut schemas = Schemas::new();
    let mut grants = Vec::new();
    for ShownKey { entry, .. } in &entries {
        grants.push(if is_reached { find_grants(&args.connection, entry, &mut schemas).await } else { None });
    }
    let mut output = Output::new();
    if json {
        for (key, grants) in entries.iter().zip(&grants) {
            output.json(&with_findings(key, &uses, grants))?;
        }
    } else if entries.is_empty() {
        output.line(if args.cluster { "no keys" } else { "the file has no keys" })?;
    } else {
        // As a text, since its cells have several lines.
        output.text(to_table(&entries, &uses).trim_fmt())?;
        for (ShownKey { entry, .. }, grants) in entries.iter().zip(&grants) {
            grant_lines(&entry.name, grants).iter().try_for_each(|line| output.text(line))?;
        }
        uses.since.iter().try_for_each(|since| output.text(format_args!("\nuses are known since {since}")))?;
    }
    output.flush()?;
    if !json && !args.connection.has_key() && !entries.is_empty() {
        note("with --key or QUORATE_KEY, this also shows when keys were used, and what else their writes can grant");
    }
    Ok(Exit::Done)
}

fn warn(problem: String) {
    note(format_args!("warning: {problem}"));
}

impl Uses {
    /// Asks one node, then the others and the edges. Also returns whether the first one answered.
    async fn ask(args: &ListArgs) -> (Self, bool) {
        let timeout = args.connection.timeout_or(DEFAULT_TIMEOUT);
        let ask = async |address: Option<&String>| -> Result<ListKeyUseResponse, Failure> {
            let connection = match address {
                Some(address) => args.connection.open_at(address, timeout)?,
                None => args.connection.open(timeout)?,
            };
            Ok(connection.read(async |node| node.keys().list_key_use(ListKeyUseRequest {}).await).await?)
        };
        let mut uses = Self::default();
        let first = ask(None).await;
        let is_reached = first.is_ok();
        let others = first.iter().flat_map(|answer| &answer.other_nodes);
        let others: Vec<String> = others.chain(&args.edge).cloned().collect();
        uses.add("the cluster", first);
        for (address, answer) in others.iter().zip(join_all(others.iter().map(|it| ask(Some(it)))).await) {
            uses.add(address, answer);
        }
        (uses, is_reached)
    }

    fn add(&mut self, who: &str, answer: Result<ListKeyUseResponse, Failure>) {
        let time = |time: Option<prost_types::Timestamp>| Timestamp::from_second(time?.seconds).ok();
        match answer {
            Ok(answer) => {
                self.since = self.since.max(time(answer.observed_since));
                for (name, used) in answer.keys.into_iter().filter_map(|key| Some((key.name, time(key.last_used)?))) {
                    self.last.entry(name).and_modify(|last| *last = used.max(*last)).or_insert(used);
                }
            }
            Err(failure) => {
                warn(format!(
                    "keys may have been used later than shown, since {who} did not say: {}",
                    failure.message()
                ));
                self.missing.push(who.to_owned());
            }
        }
    }

    /// An earlier key of the same name may have been used before this one was created.
    fn last_of(&self, key: &ShownKey) -> Option<&Timestamp> {
        let created = key.created.as_ref().and_then(|created| created.time);
        self.last.get(&key.entry.name).filter(|used| created.is_none_or(|created| used.as_second() >= created.seconds))
    }

    fn text(&self, key: &ShownKey) -> String {
        let none = if self.missing.is_empty() { "no use seen" } else { "unknown" };
        self.last_of(key).map_or_else(|| none.to_owned(), Timestamp::to_string)
    }
}

/// What else the writes of a key can grant. Reads each schema once.
async fn find_grants(connection: &ConnectionArgs, entry: &KeyEntry, schemas: &mut Schemas) -> Grants {
    let mut found = Vec::new();
    for scope in [Scope::Write, Scope::Connect] {
        let Some(ScopeLimits { types, relations, stores, .. }) = entry.only.get(&scope) else { continue };
        let relations: Option<Vec<TypeRelation>> =
            relations.as_ref().map(|all| all.iter().map(|it| it.0.clone()).collect());
        let of_relations =
            relations.as_ref().map(|all| all.iter().map(|it| it.object_type.clone()).collect::<Vec<TypeName>>());
        let Some(types) = of_relations.as_ref().or(types.as_ref()) else { continue };
        let stores = stores.as_ref().or(entry.stores.as_ref());
        for store in stores.map_or_else(|| vec![None], |stores| stores.iter().cloned().map(Some).collect()) {
            if !schemas.contains_key(&store) {
                let read = read_schema(connection, store.clone()).await.inspect_err(|failure| {
                    warn(format!("what else {} can grant is not known: {}", entry.name, failure.message()));
                });
                schemas.insert(store.clone(), read.ok());
            }
            let (name, dependencies) = schemas[&store].as_ref()?;
            for missing in types.iter().filter(|one| !dependencies.has(one)) {
                warn(format!("{}: the schema of the store {name} has no type {missing}", entry.name));
            }
            for missing in relations.iter().flatten().filter(|one| !dependencies.has_member(one)) {
                warn(format!("{}: the schema of the store {name} has no relation {missing}", entry.name));
            }
            for grant in
                dependencies.indirect_grants(types, relations.as_deref()).into_iter().map(|grant| (name.clone(), grant))
            {
                if !found.contains(&grant) {
                    found.push(grant);
                }
            }
        }
    }
    Some(found)
}

/// The name of a store, or of that of the flags, and the dependencies in its schema.
async fn read_schema(connection: &ConnectionArgs, store: Option<StoreRef>) -> Result<(String, Dependencies), Failure> {
    let cluster = store.into_iter().fold(connection.clone(), ConnectionArgs::in_store).open(DEFAULT_TIMEOUT)?;
    let store = cluster.read(async |node| node.stores().get_store(GetStoreRequest {}).await).await?;
    let store = store.store.unwrap_or_default();
    let text = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await?.schema_text;
    let language = Language::ALL.into_iter().find(|it| it.name() == store.language).unwrap_or(Language::Spicedb);
    let schema = schema::read(language, &text).map_err(|error| Failure::new(error.to_string()))?;
    Ok((store.name, Dependencies::from_schema(&schema)))
}

/// Adds to the JSON of a key what is known from the cluster.
fn with_findings(key: &ShownKey, uses: &Uses, grants: &Grants) -> Value {
    let mut document = key.to_json();
    if let Some(since) = uses.since {
        document["last_used"] = json!(uses.last_of(key).map(Timestamp::to_string));
        document["observed_since"] = json!(since.to_string());
        document["not_answered"] = json!(uses.missing);
    }
    if let Some(grants) = grants {
        let describe = |(store, grant): &(String, IndirectGrant)| {
            let IndirectGrant { resource_type, permissions, through } = grant;
            json!({ "store": store, "type": resource_type, "permissions": permissions, "through": through })
        };
        document["also_grants"] = grants.iter().map(describe).collect();
    }
    document
}

fn grant_lines(name: &str, grants: &Grants) -> Vec<String> {
    let line = |(store, IndirectGrant { resource_type, permissions, through }): &(String, IndirectGrant)| {
        let permissions = texts(permissions).join(", ");
        let through = Vec::from_iter(through.iter().cloned()).join(", ");
        format!("  on {resource_type}: {permissions}; through {through} (store {store})")
    };
    let mut lines: Vec<String> = grants.iter().flatten().map(line).collect();
    if !lines.is_empty() {
        lines.insert(0, format!("\nthe writes of {name} can also grant"));
    }
    lines
}

/// The limits share one column, because a column for each would be too wide for a terminal.
fn to_table(keys: &[ShownKey], uses: &Uses) -> Table {
    let has_ids = keys.iter().any(|key| key.metrics_id.is_some());
    let mut headings = vec!["NAME", "SCOPES", "LIMITS"];
    headings.extend(keys.iter().any(|key| key.created.is_some()).then_some("CREATED"));
    headings.extend(uses.since.map(|_| "LAST USED"));
    headings.extend(has_ids.then_some("METRICS ID"));
    let mut rows = table(&headings);
    for key @ ShownKey { entry, metrics_id, created } in keys {
        // Only the grants of issuers have names with spaces: a line for each claim.
        let mut cells = vec![entry.name.replace(", ", "\n  "), texts(&entry.scopes).join(","), limits(entry)];
        cells.extend(created.as_ref().map(|created| to_cells(None, Some(created)).join("\n").trim_end().to_owned()));
        cells.extend(uses.since.map(|_| uses.text(key)));
        cells.extend(has_ids.then(|| metrics_id.clone().unwrap_or_else(|| "-".to_owned())));
        rows.add_row(cells);
    }
    rows
}

/// The limits of the key, one on each line, with the names of the flags of `quorate key create`; `-` if there are none.
fn limits(entry: &KeyEntry) -> String {
    // All fields are named, here and in `to_json`, so that a new one cannot be forgotten.
    let KeyEntry {
        name: _,
        hash: _,
        scopes: _,
        stores,
        sources,
        types,
        points,
        rate,
        burst,
        concurrent,
        expires,
        only,
    } = entry;
    let stores = stores.iter().flatten().map(|store| format!("store {store}"));
    let sources = sources.iter().flatten().map(|source| format!("source {source}"));
    let types = types.iter().flatten().map(|name| format!("type {name} (edge only)"));
    let only = only.iter().flat_map(|(scope, ScopeLimits { types, relations, stores, calls })| {
        let types = types.iter().flatten().map(move |name| format!("only-type {scope}={name}"));
        let stores = stores.iter().flatten().map(move |store| format!("only-store {scope}={store}"));
        let relations = relations.iter().flatten().map(|relation| format!("only-relation {relation}"));
        types
            .chain(relations)
            .chain(stores)
            .chain(calls.iter().flatten().map(move |call| format!("only-call {scope}={call}")))
    });
    let counts = [("points", points), ("rate", rate), ("burst", burst), ("concurrent", concurrent)];
    let counts = counts.into_iter().filter_map(|(name, count)| count.map(|count| format!("{name} {count}")));
    let expires = expires.map(|expiry| format!("expires {expiry}"));
    let lines: Vec<String> = stores.chain(sources).chain(types).chain(only).chain(counts).chain(expires).collect();
    if lines.is_empty() { "-".to_owned() } else { lines.join("\n") }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use quorate_core::model::SourceName;
    use quorate_wire::quorate::v1::KeyUse;

    use super::super::to_json;
    use super::*;

    #[test]
    fn the_list_shows_every_restriction_of_a_key() {
        let free = KeyEntry::generate("billing", &[Scope::Read]).1;
        let bound = KeyEntry {
            stores: Some(vec!["acme".parse().expect("valid"), "01ARYZ6S410000000000000007".parse().expect("valid")]),
            sources: Some(vec![SourceName::new("crm").expect("valid")]),
            types: Some(vec![TypeName::new("document").expect("valid")]),
            points: NonZeroU32::new(20),
            rate: NonZeroU32::new(500),
            burst: NonZeroU32::new(900),
            concurrent: NonZeroU32::new(30),
            only: toml::from_str(r#"read = { types = ["folder"], stores = ["acme"], calls = ["Check"] }"#)
                .expect("valid"),
            ..KeyEntry::generate("crm-connector", &[Scope::Read, Scope::Connect, Scope::Edge]).1
        };
        let lines = [
            "store acme",
            "store 01ARYZ6S410000000000000007",
            "source crm",
            "type document (edge only)",
            "only-type read=folder",
            "only-store read=acme",
            "only-call read=Check",
            "points 20",
            "rate 500",
            "burst 900",
            "concurrent 30",
        ];
        assert_eq!((limits(&free).as_str(), limits(&bound)), ("-", lines.join("\n")));
        let expected = json!({
            "name": "crm-connector",
            "metrics_id": bound.metrics_id().expect("the key is limited to stores"),
            "scopes": ["read", "connect", "edge"],
            "stores": ["acme", "01ARYZ6S410000000000000007"],
            "sources": ["crm"],
            "types": ["document"],
            "only": { "read": { "types": ["folder"], "stores": ["acme"], "calls": ["Check"] } },
            "points": 20,
            "rate": 500,
            "burst": 900,
            "concurrent": 30,
        });
        assert_eq!(to_json(&bound), expected);
        let shown = to_table(&[free.into(), bound.into()], &Uses::default()).trim_fmt();
        assert!(shown.lines().all(|line| line.len() <= 80), "{shown}");
    }

    #[test]
    fn the_latest_use_counts_and_a_silent_node_leaves_the_others_unknown() {
        let time = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        let answer = |since, used| {
            let keys = vec![KeyUse { name: "billing".to_owned(), last_used: time(used) }];
            Ok(ListKeyUseResponse { keys, observed_since: time(since), other_nodes: Vec::new() })
        };
        let [billing, idle] =
            ["billing", "idle"].map(|name| ShownKey::from(KeyEntry::generate(name, &[Scope::Read]).1));
        let mut uses = Uses::default();
        uses.add("one", answer(1, 9));
        uses.add("two", answer(5, 7));
        assert_eq!([uses.text(&billing), uses.text(&idle)], ["1970-01-01T00:00:09Z", "no use seen"]);
        assert_eq!(uses.since.map(Timestamp::as_second), Some(5), "before, one of them would have missed a use");
        uses.add("three", Err(Failure::new("no connection")));
        assert_eq!(uses.text(&idle), "unknown");
    }
}
