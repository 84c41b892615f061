//! `quorate relationship delete --skip-owned`: deletes the matching relationships that no source (a connector's
//! database or topics) owns, and lists the rest.
//!
//! A source owns whole relations, and a deletion that touches an owned relation is refused. So each other relation that
//! the filter can match gets its own deletion, even if nothing matches there now: no later undo may bring a match back.
//! The relations that only grant come first, and never wait. A job then deletes the remaining matches together.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::pin::pin;

use quorate_cli_common::await_enforced::AwaitArgs;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::{NOTHING_WRITTEN, WriteKey};
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::job::StoreOrder;
use quorate_cli_common::output::counted;
use quorate_cli_common::store_schema;
use quorate_core::schema::{Relation, Schema};
use quorate_validation::text_format::relationship_syntax::RelationshipText;
use quorate_wire::authzed::v1::{ReadRelationshipsRequest, RelationshipFilter};
use quorate_wire::quorate::v1::ListSourcesRequest;
use serde_json::{Value, json};

use super::deletion::{
    DeleteResult, PATIENCE, SHOWN, TIMEOUT, at_once, conclude, confirm_deletion, delete, delete_absent, delete_as_job,
    interrupted_wait,
};
use super::undo::latest_zookie;
use super::written_range::WrittenRange;

/// The most relationships of sources that are named; the others are counted.
const NAMED: usize = 1_000;

/// The relationships that match, by who may delete them.
#[derive(Default)]
struct Matches {
    /// Filters for all that no source owns.
    deletable: Vec<RelationshipFilter>,
    deletable_count: u64,
    examples: Vec<String>,
    /// The first of the others, each with its source.
    owned: Vec<(String, String)>,
    owned_count: u64,
}

impl Matches {
    async fn find(
        connection: &ConnectionArgs,
        cluster: &Connection,
        filters: Vec<RelationshipFilter>,
    ) -> Result<Self, Failure> {
        let listed =
            cluster.read(async |node| node.connectors().list_sources(ListSourcesRequest::default()).await).await?;
        let mut owners = BTreeMap::new();
        for source in listed.sources {
            owners.extend(source.relations.into_iter().map(|it| ((it.object_type, it.relation), source.name.clone())));
        }
        let mut matches = Self::default();
        for filter in filters {
            let request = ReadRelationshipsRequest {
                consistency: Some(fully_consistent()),
                relationship_filter: Some(filter.clone()),
                ..ReadRelationshipsRequest::default()
            };
            let mut stream =
                cluster.read(async |node| node.permissions().read_relationships(request.clone()).await).await?;
            let mut relations = BTreeSet::new();
            while let Some(item) = stream.message().await.map_err(CallError::in_stream)? {
                let found = item.relationship.unwrap_or_default();
                let relation = (found.resource.clone().unwrap_or_default().object_type, found.relation.clone());
                let text = || RelationshipText::from_wire(found).to_string();
                if let Some(source) = owners.get(&relation) {
                    matches.owned_count += 1;
                    matches.owned.extend((matches.owned.len() < NAMED).then(|| (text(), source.clone())));
                } else {
                    matches.deletable_count += 1;
                    matches.examples.extend((matches.examples.len() < SHOWN).then(text));
                    relations.insert(relation);
                }
            }
            if owners.is_empty() {
                matches.deletable.push(filter);
                continue;
            }
            let (_, schema) = store_schema::read(connection).await?;
            relations.extend(possible_matches(&schema, &filter).into_iter().filter(|it| !owners.contains_key(it)));
            let narrowed = |(resource_type, optional_relation)| RelationshipFilter {
                resource_type,
                optional_relation,
                ..filter.clone()
            };
            matches.deletable.extend(relations.into_iter().map(narrowed));
        }
        Ok(matches)
    }

    /// What to print after `count` were deleted, as JSON and as text.
    fn report(&self, count: u64, zookie: &str, is_complete: bool) -> (Value, String) {
        let owned: Vec<Value> =
            self.owned.iter().map(|(text, source)| json!({ "relationship": text, "source": source })).collect();
        let document = json!({ "zookie": zookie, "deleted": count, "complete": is_complete, "owned": owned, "owned_count": self.owned_count });
        // Writing to a string cannot fail.
        let mut text = format!("{} deleted", counted(count, "relationship", "relationships"));
        if self.owned_count > 0 {
            let _ = write!(
                text,
                "\n{}; change the rows there:",
                counted(self.owned_count, "follows a source, and stays", "follow a source, and stay")
            );
        }
        for (relationship, source) in &self.owned {
            let _ = write!(text, "\n  {relationship} (source {source})");
        }
        if self.owned_count > self.owned.len() as u64 {
            text.push_str("\n  …");
        }
        let _ = write!(text, "\nzookie: {zookie}");
        (document, text)
    }
}

/// The types and relations in which `filter` can match anything.
fn possible_matches(schema: &Schema, filter: &RelationshipFilter) -> Vec<(String, String)> {
    let fits = |asked: &str, name: &str| asked.is_empty() || asked == name;
    let subject_type = filter.optional_subject_filter.as_ref().map_or("", |subject| subject.subject_type.as_str());
    let allows = |relation: &Relation| {
        relation.allowed.iter().any(|allowed| fits(subject_type, allowed.subject.subject_type().as_str()))
    };
    let mut relations = Vec::new();
    for definition in schema.definitions.values().filter(|it| fits(&filter.resource_type, it.name.as_str())) {
        for (name, member) in &definition.members {
            if fits(&filter.optional_relation, name.as_str()) && member.written().is_some_and(allows) {
                relations.push((definition.name.to_string(), name.to_string()));
            }
        }
    }
    relations
}

/// Deletes the relationships that match one of `filters` and follow no source.
pub(super) async fn delete_others(
    connection: &ConnectionArgs,
    filters: Vec<RelationshipFilter>,
    is_confirmed: bool,
    written: &WrittenRange,
    awaits: AwaitArgs,
) -> Result<Exit, Failure> {
    if filters.is_empty() {
        return Err(Failure::usage("add at least one filter, for example --resource-type document"));
    }
    let cluster = connection.open(TIMEOUT)?;
    let mut matches = Matches::find(connection, &cluster, filters).await?;
    let has_matches = matches.deletable_count > 0;
    if has_matches && !is_confirmed && !confirm_deletion(matches.deletable_count, &matches.examples)? {
        return awaits.declined("nothing was deleted");
    }
    let mut count = 0_u64;
    let mut zookie = if matches.deletable.is_empty() { latest_zookie(&cluster).await? } else { String::new() };
    let mut cut_short = None;
    let mut interrupt = Interrupt::listen()?;
    let order = StoreOrder::read(&cluster, PATIENCE).await?;
    matches.deletable.sort_by_key(|filter| order.may_match_restriction(filter));
    let first_restricting = matches.deletable.partition_point(|filter| !order.may_match_restriction(filter));
    let mut is_absent = !has_matches;
    for (number, filter) in matches.deletable.iter().enumerate() {
        let explain = |failure, count| match (written.explain(connection, failure), count) {
            (failure, 0) => failure,
            (failure, _) => {
                failure.not_at(NOTHING_WRITTEN).at(format_args!("after {count} relationships were deleted"))
            }
        };
        if number == first_restricting && matches.deletable.len() > 1 {
            let asked_to_stop = pin!(async {
                interrupt.asked().await;
                interrupt.exit()
            });
            let deleted = delete_as_job(&cluster, &matches.deletable, written, asked_to_stop).await;
            if let Some(deleted) = deleted.map_err(|failure| explain(failure, count))? {
                // A ban that matches from now on may have come with a grant, whose filter is already sent.
                (count, is_absent) = (count + deleted, true);
            }
        }
        let mut stopped = None;
        let deleted = if is_absent {
            delete_absent(&cluster, filter).await.map(|zookie| DeleteResult { count: 0, zookie, cut_short: None })
        } else {
            let asked_to_stop = async {
                interrupt.asked().await;
                *stopped.insert(interrupt.exit())
            };
            delete(&cluster, &cluster, at_once(filter.clone()), &WriteKey::random(), written, asked_to_stop).await
        };
        let deleted = deleted.map_err(|failure| explain(failure, count))?;
        (count, zookie) = (count + deleted.count, deleted.zookie);
        if count > 0 {
            // Outside the undo's range, a filter that finds nothing would count as a later revocation.
            written.add(&zookie);
        }
        cut_short = deleted.cut_short.or(stopped.filter(|_| number + 1 < matches.deletable.len()));
        if cut_short.is_some() {
            break;
        }
    }
    let (mut document, text) = matches.report(count, &zookie, cut_short.is_none());
    written.add_undo_command(connection, &mut document);
    let waited = tokio::select! {
        // First, since it prints the result before it waits.
        biased;
        done = awaits.done(connection, &zookie, document, text) => done,
        () = interrupt.asked_again() => Err(interrupted_wait(interrupt.exit(), connection, &zookie)),
    };
    written.print_undo_command(connection);
    conclude(waited, cut_short)
}
