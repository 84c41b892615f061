//! Enforces the limits of attributes (stored values of an object) on writes: an attribute has one value, or a set of
//! limited size.
//!
//! The state machine knows no schema, so the node that validates a write marks the updates that replace a value.

use std::ops::ControlFlow;

use foldhash::{HashMap, HashSet};
use quorate_core::model::{Error, ErrorCode, ObjectRef, RelationName, TupleKey, TupleUpdate, UpdateKind, limits};
use quorate_core::schema::{AttributeType, Schema};
use quorate_storage::store::ReadView;

fn attribute(schema: &Schema, key: &TupleKey) -> Option<AttributeType> {
    schema.attribute(key.resource.object_type.as_str(), key.relation.as_str())
}

/// Whether `key` is the one value of an attribute.
pub(crate) fn is_single(schema: &Schema, key: &TupleKey) -> bool {
    attribute(schema, key).is_some_and(|of| !of.is_set)
}

/// The updates as the log has them.
pub(crate) fn marked(schema: &Schema, updates: &[TupleUpdate]) -> Vec<TupleUpdate> {
    let mark = |update: &TupleUpdate| {
        let is_single = is_single(schema, &update.tuple.key);
        let kind = match update.kind {
            UpdateKind::Create if is_single => UpdateKind::CreateValue,
            UpdateKind::Touch if is_single => UpdateKind::TouchValue,
            other => other,
        };
        TupleUpdate { kind, tuple: update.tuple.clone() }
    };
    updates.iter().map(mark).collect()
}

/// The keys that `updates` write to attributes that are sets, or to those that are not.
fn written<'u>(schema: &Schema, updates: &'u [TupleUpdate], is_set: bool) -> impl Iterator<Item = &'u TupleKey> {
    let keys = updates.iter().filter(|update| update.kind != UpdateKind::Delete).map(|update| &update.tuple.key);
    keys.filter(move |key| attribute(schema, key).is_some_and(|of| of.is_set == is_set))
}

/// Refuses two values for an attribute that has one.
pub(super) fn check_single(schema: &Schema, updates: &[TupleUpdate]) -> Result<(), Error> {
    let mut seen = HashMap::default();
    for key in written(schema, updates, false) {
        if let Some(other) = seen.insert((&key.resource, &key.relation), &key.subject) {
            let message = format!(
                "`{}#{}` has one value, but the request writes `{other}` and `{}`; leave one out, or declare a `set<…>`",
                key.resource, key.relation, key.subject
            );
            return Err(Error::new(ErrorCode::DuplicateUpdate, message)
                .with("definition_name", &key.resource.object_type)
                .with("relationship", key));
        }
    }
    Ok(())
}

/// Whether [`check_sets`] has anything to read.
pub(super) fn adds_to_sets(schema: &Schema, updates: &[TupleUpdate]) -> bool {
    written(schema, updates, true).next().is_some()
}

/// Refuses a write that leaves more values in a set than it may have, as `view` shows the set. Concurrent writes can
/// still exceed the limit; the set then counts as one without values. The outer error is that of the store.
pub(super) fn check_sets(
    schema: &Schema,
    updates: &[TupleUpdate],
    view: &dyn ReadView,
) -> Result<Result<(), Error>, Error> {
    let mut sets: HashMap<(&ObjectRef, &RelationName), HashSet<String>> = HashMap::default();
    for key in written(schema, updates, true) {
        sets.entry((&key.resource, &key.relation)).or_default().insert(key.subject.object.object_id.to_string());
    }
    if sets.is_empty() {
        return Ok(Ok(()));
    }
    let tuples = view.tuples();
    let max_values = limits::VALUES_PER_SET;
    for ((resource, relation), values) in &mut sets {
        tuples.subjects(resource, relation, &mut |row| {
            values.insert(row.subject_id.to_owned());
            // The request cannot delete more than it has updates.
            if values.len() > max_values + updates.len() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    for key in updates.iter().filter(|update| update.kind == UpdateKind::Delete).map(|update| &update.tuple.key) {
        if let Some(values) = sets.get_mut(&(&key.resource, &key.relation)) {
            values.remove(key.subject.object.object_id.as_str());
        }
    }
    let full = written(schema, updates, true).find(|key| sets[&(&key.resource, &key.relation)].len() > max_values);
    Ok(full.map_or(Ok(()), |key| {
        let message = format!(
            "`{}#{}` would have more than {max_values} values; delete some, or make it a relation to objects",
            key.resource, key.relation
        );
        Err(Error::new(ErrorCode::InvalidArgument, message)
            .with("relationship", key)
            .with("maximum_values_allowed", max_values))
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_consistency::Requirement;
    use quorate_core::model::{Precondition, PreconditionKind, Revision, SubjectFilter, TupleFilter};
    use quorate_state_machine::{CommandBody, FeatureLevel, Outcome, Refusal};

    use super::*;
    use crate::testing::{TestNode, call, key, schema_change, update};
    use crate::{Services, WriteTuples};

    const SCHEMA: &str = "use attributes\ndefinition doc { attribute level: int; attribute tags: set<int> }";

    async fn start() -> (Arc<TestNode>, Arc<Services>) {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        (node, services)
    }

    /// `+` creates, `-` deletes, anything else touches.
    fn request(texts: &[impl AsRef<str>]) -> WriteTuples {
        let of = |text: &str| match text.split_at(1) {
            ("+", rest) => update(UpdateKind::Create, rest),
            ("-", rest) => update(UpdateKind::Delete, rest),
            _ => update(UpdateKind::Touch, text),
        };
        WriteTuples { updates: texts.iter().map(|text| of(text.as_ref())).collect(), ..WriteTuples::default() }
    }

    async fn stored(services: &Services) -> Vec<String> {
        let view = services.backend.read_context(call(), Requirement::FullyConsistent).await.expect("there").view;
        let mut all = Vec::new();
        let read = view.tuples().scan(&TupleFilter::default(), None, &mut |row| {
            all.push(row.tuple.key.to_string());
            ControlFlow::Continue(())
        });
        read.expect("reads");
        all
    }

    #[tokio::test]
    async fn a_value_replaces_whatever_else_stands_there() {
        let (_, services) = start().await;
        services.schemas.write_schema(call(), SCHEMA.replace("level: int", "level: set<int>")).await.expect("valid");
        services
            .tuples
            .write_tuples(call(), request(&["doc:a#level@int:1", "doc:a#level@int:2"]))
            .await
            .expect("a set");
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("a set can become single");
        let others = ["doc:a#tags@int:1", "doc:a#tags@int:2", "doc:b#level@int:1"];
        services.tuples.write_tuples(call(), request(&others)).await.expect("valid");
        let steps: [(&[&str], &str); 4] = [
            (&["doc:a#level@int:2"], "doc:a#level@int:2"),
            (&["+doc:a#level@int:3"], "doc:a#level@int:3"),
            (&["-doc:a#level@int:3", "doc:a#level@int:4"], "doc:a#level@int:4"),
            (&["doc:a#level@int:5", "-doc:a#level@int:4"], "doc:a#level@int:5"),
        ];
        for (texts, left) in steps {
            services.tuples.write_tuples(call(), request(texts)).await.expect("valid");
            assert_eq!(stored(&services).await, [&[left][..], &others].concat(), "{texts:?}");
        }
        let again = services.tuples.write_tuples(call(), request(&["+doc:a#level@int:5"])).await;
        assert_eq!(again.expect_err("it exists").code, ErrorCode::AlreadyExists);
        let both = services.tuples.write_tuples(call(), request(&["doc:a#level@int:6", "+doc:a#level@int:7"])).await;
        assert!(both.expect_err("two values").message.contains("`int:6` and `int:7`"));
    }

    #[tokio::test]
    async fn a_precondition_sees_the_value_before() {
        let (_, services) = start().await;
        services.tuples.write_tuples(call(), request(&["doc:a#level@int:1"])).await.expect("valid");
        let subject = Some(SubjectFilter::exactly(&key("doc:a#level@int:1").subject));
        let filter = TupleFilter { subject, ..TupleFilter::default() };
        let preconditions = vec![Precondition { kind: PreconditionKind::MustMatch, filter }];
        let swap = |text: &str| WriteTuples { preconditions: preconditions.clone(), ..request(&[text]) };
        services.tuples.write_tuples(call(), swap("doc:a#level@int:2")).await.expect("it was 1");
        let late = services.tuples.write_tuples(call(), swap("doc:a#level@int:3")).await;
        assert_eq!(late.expect_err("it is 2").code, ErrorCode::PreconditionFailed);
        assert_eq!(stored(&services).await, ["doc:a#level@int:2"]);
    }

    #[tokio::test]
    async fn a_write_is_marked_by_the_schema_under_which_it_is_applied() {
        let (node, services) = start().await;
        services.tuples.write_tuples(call(), request(&["doc:a#level@int:1"])).await.expect("valid");
        node.others.lock().push_back(schema_change(&node, &SCHEMA.replace("level: int", "level: set<int>")));
        services.tuples.write_tuples(call(), request(&["doc:a#level@int:2"])).await.expect("valid");
        assert_eq!(stored(&services).await, ["doc:a#level@int:1", "doc:a#level@int:2"]);
    }

    #[tokio::test]
    async fn a_set_does_not_grow_beyond_its_limit() {
        let (_, services) = start().await;
        let full: Vec<String> = (0..limits::VALUES_PER_SET).map(|n| format!("doc:a#tags@int:{n}")).collect();
        services.tuples.write_tuples(call(), request(&full)).await.expect("as many as may be");
        services.tuples.write_tuples(call(), request(&["doc:a#tags@int:0"])).await.expect("it is there already");
        let more = services.tuples.write_tuples(call(), request(&["doc:a#tags@int:-1"])).await;
        assert!(more.expect_err("one too many").message.contains("more than 100 values"));
        services
            .tuples
            .write_tuples(call(), request(&["doc:a#tags@int:-1", "-doc:a#tags@int:0"]))
            .await
            .expect("in its place");
    }

    #[tokio::test]
    async fn no_value_comes_with_a_query() {
        let (_, services) = start().await;
        let read_context = services.backend.read_context(call(), Requirement::FullyConsistent).await.expect("there");
        let sent = [update(UpdateKind::Touch, "doc:a#level@int:9").tuple];
        let Err(error) = services.backend.with_contextual(call(), read_context, &sent).await else {
            panic!("it was taken")
        };
        assert!(error.message.contains("`context.level`"), "{error}");
    }

    #[tokio::test]
    async fn apply_refuses_a_value_below_the_level_of_attributes() {
        let (node, _) = TestNode::start_at_first_level();
        node.raise(FeatureLevel::WRITE_TIMES);
        let write = quorate_state_machine::WriteTuples {
            store: call().store,
            schema_revision: Revision::ZERO,
            preconditions: Vec::new(),
            updates: vec![update(UpdateKind::TouchValue, "doc:a#level@int:1")],
            metadata_json: String::new(),
            request: None,
        };
        let refused = Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::WRITE_TIMES });
        assert_eq!(node.apply(CommandBody::WriteTuples(write)).outcome, refused);
    }
}
