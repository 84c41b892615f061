//! Previews a schema change (a *plan*): validates it like a write, against a snapshot, and writes nothing.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_convert::from_planned;
use quorate_core::model::{Error, Language, limits};
use quorate_core::schema::compatibility::{never_allowed, orphaning};
use quorate_core::schema::diff;
use quorate_wire::quorate::v1::{PlanSchemaResponse, SchemaObstacle};

use super::orphans::{GuardMatches, SearchBounds, search};
use super::{SchemaService, excess_values, under_way};
use crate::Call;
use crate::backend::ReadContext;
use crate::schema_text::{read_written, to_stored};
use crate::sources::unmarked_value;

/// Something that prevents a schema from being written, or relationships from counting.
fn obstacle(reason: String, GuardMatches { count, examples }: GuardMatches) -> SchemaObstacle {
    SchemaObstacle { reason, relationships: count, examples: examples.iter().map(ToString::to_string).collect() }
}

impl SchemaService {
    /// The changes if `text` became the schema, and what prevents that. Searches at most [`limits::PLAN_ROWS`]
    /// relationships.
    pub fn plan_schema(&self, call: Call, text: String) -> BoxFuture<'_, Result<PlanSchemaResponse, Error>> {
        Box::pin(async move {
            let read_context = self.backend.read_context(call, Requirement::FullyConsistent).await?;
            let views = Arc::clone(self.backend.views()?);
            let store = self.backend.suggested_name(call.store);
            let plan = move || {
                let new = read_written(call.language, &text)?;
                if call.language == Language::Openfga {
                    // More is refused in a new model than in a stored one.
                    to_stored(text)?;
                }
                let current = read_context.active_schema()?;
                let rollout =
                    read_context.rollout().map(|(rollout, _)| under_way(rollout.version, store.clone()).message);
                let ReadContext { view, zookie, now, .. } = read_context;
                let old = current.schema();
                let changes = diff(old, &new)?.into_iter().map(|change| from_planned(change, call.language)).collect();
                let zookie = zookie.encode();
                let guards = orphaning(old, &new);
                let bounds = SearchBounds { rows: limits::PLAN_ROWS, until: call.deadline };
                let orphans = search(view.as_ref(), &guards, now, bounds)?;
                let incomplete = orphans.incomplete;
                let found = guards.into_iter().zip(orphans.by_guard).filter(|(_, found)| found.count > 0);
                if call.language == Language::Openfga {
                    let changed = never_allowed(old, &new).into_iter();
                    let changed = changed.map(|it| obstacle(unfitting(&it.details), GuardMatches::default()));
                    let found = found.map(|(guard, found)| obstacle(unaccepted(&guard.details), found));
                    let without_effect = found.chain(changed).collect();
                    return Ok(PlanSchemaResponse {
                        changes,
                        obstacles: Vec::new(),
                        without_effect,
                        incomplete,
                        zookie,
                    });
                }
                let refused = never_allowed(old, &new)
                    .into_iter()
                    .map(|it| it.what)
                    .chain(unmarked_value(views.key_values(), call.store, store.as_ref(), old, &new)?)
                    .chain(rollout);
                let refused = refused.map(|reason| obstacle(reason, GuardMatches::default()));
                let obstacles = refused.chain(found.map(|(guard, found)| obstacle(guard.what, found))).collect();
                let excess = excess_values::search(view.as_ref(), old, &new)?;
                let incomplete = incomplete || excess.incomplete;
                Ok(PlanSchemaResponse { changes, obstacles, without_effect: excess.found, incomplete, zookie })
            };
            self.backend.pool.run(call.deadline, plan).await
        })
    }
}

/// What a change to the schema does, for programs.
type Details = [(&'static str, String)];

fn detail<'d>(details: &'d Details, name: &str) -> &'d str {
    details.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value.as_str())
}

/// Which stored values a new model no longer accepts, for people.
fn unfitting(details: &Details) -> String {
    let condition = detail(details, "caveat_name");
    let parameter = detail(details, "parameter_name");
    let change = match detail(details, "operation") {
        "remove_parameter" => "is gone",
        _ => "has another type",
    };
    format!(
        "parameter `{parameter}` of condition `{condition}` {change}: relationships with a value for it do not count"
    )
}

/// Describes, for a message, what a new model no longer accepts.
fn unaccepted(details: &Details) -> String {
    let detail = |name| detail(details, name);
    let object_type = detail("resource_type");
    let relation = detail("relation");
    match detail("operation") {
        "delete_object_definition" => format!("the type `{object_type}` no longer exists"),
        "delete_relation_reverse_check" => format!("the relation `{object_type}#{relation}` no longer exists"),
        "remove_allowed_type" => {
            format!("`{object_type}#{relation}` no longer accepts `{}`", detail("allowed_type"))
        }
        _ => format!("`{object_type}#{relation}` no longer accepts relationships"),
    }
}

#[cfg(test)]
mod tests {

    use quorate_core::model::{ErrorCode, TimestampMs, UpdateKind};

    use crate::WriteTuples;
    use crate::testing::{SCHEMA, TestNode, call, update};

    #[tokio::test]
    async fn a_plan_finds_the_same_obstacles_as_a_write_and_writes_nothing() {
        let (node, services) = TestNode::start();
        let with_caveat = format!("caveat odd(num int) {{ num % 2 == 1 }} {SCHEMA}");
        services.schemas.write_schema(call(), with_caveat.clone()).await.expect("valid");
        let tuples = ["document:a#viewer@user:b", "document:b#viewer@user:b", "document:a#viewer@user:*"];
        let updates = tuples.map(|text| update(UpdateKind::Touch, text)).to_vec();
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        let before = node.applied();

        /// A text, the number of its changes, and what prevents them, with the number of relationships.
        type Case<'a> = (String, usize, &'a [(&'a str, u64)]);
        let cases: [Case<'_>; 5] = [
            (with_caveat.clone(), 0, &[]),
            (with_caveat.replace("user | user:* |", "user:* |"), 1, &[("cannot remove allowed type `user`", 2)]),
            (with_caveat.replace("| user:* |", "|"), 1, &[("cannot remove allowed type `user:*`", 1)]),
            (with_caveat.replace("| group#member", ""), 1, &[]),
            (with_caveat.replace("(num int)", "(num uint)"), 2, &[("cannot change the type", 0)]),
        ];
        for (text, changes, expected) in cases {
            let plan = services.schemas.plan_schema(call(), text.clone()).await.expect("valid");
            assert_eq!(plan.changes.len(), changes, "{text}: {:?}", plan.changes);
            assert_eq!(plan.obstacles.len(), expected.len(), "{text}: {:?}", plan.obstacles);
            for (obstacle, (reason, count)) in plan.obstacles.iter().zip(expected) {
                assert!(obstacle.reason.contains(reason), "{obstacle:?}");
                assert_eq!(obstacle.relationships, *count, "{obstacle:?}");
            }
            assert!(!plan.incomplete);
            let written = services.schemas.write_schema(call(), text.clone()).await;
            assert_eq!(written.is_ok(), expected.is_empty(), "{text}: {written:?}");
            services.schemas.write_schema(call(), with_caveat.clone()).await.expect("back again");
        }
        let plan = services.schemas.plan_schema(call(), "definition user {}".to_owned()).await.expect("valid");
        assert_eq!(plan.obstacles.len(), 1, "{:?}", plan.obstacles);
        assert_eq!(
            services.schemas.plan_schema(call(), "definition".to_owned()).await.expect_err("bad").code,
            ErrorCode::SchemaParse
        );
        assert!(node.applied() > before, "the writes between");
        let last = node.applied();
        services.schemas.plan_schema(call(), String::new()).await.expect("valid");
        assert_eq!(node.applied(), last);
    }

    #[tokio::test]
    async fn expired_relationships_block_no_schema_change() {
        let (_, services) = TestNode::start();
        let text = "use expiration definition user {} definition doc { relation own: user | user with expiration }";
        services.schemas.write_schema(call(), text.to_owned()).await.expect("valid");
        let expiring = |subject, at| {
            let mut expiring = update(UpdateKind::Touch, &format!("doc:a#own@user:{subject}"));
            expiring.tuple.qualifiers.expires_at = Some(TimestampMs(at));
            expiring
        };
        let updates = vec![expiring("gone", 1), expiring("there", u64::MAX)];
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        let new = text.replace(" | user with expiration", "");
        let plan = services.schemas.plan_schema(call(), new).await.expect("valid");
        let found: Vec<_> = plan.obstacles.iter().map(|it| (it.relationships, it.examples.clone())).collect();
        assert_eq!(found, [(1, vec!["doc:a#own@user:there".to_owned()])]);
    }
}
