//! Escapes the plain values of attributes that would also be ids in OpenFGA's language, such as `ipaddress:10.0.0.1`. Only
//! the schema of the store says which of the two they are.

use std::collections::HashSet;

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_core::caveat::ValueType;
use quorate_core::model::{ObjectId, SubjectRef, Tuple};
use quorate_core::schema::{Schema, spicedb};
use quorate_wire::authzed::v1::ReadSchemaRequest;
use tokio::sync::OnceCell;

/// Escapes the value of `tuple` if it is still plain, and `schema` has an attribute there.
pub(super) fn spell(schema: &Schema, tuple: &mut Tuple) {
    let key = &mut tuple.key;
    if schema.attribute(key.resource.object_type.as_str(), key.relation.as_str()).is_some()
        && let Some(id) = spelled(&key.subject)
    {
        key.subject.object.object_id = id;
    }
}

fn spelled(subject: &SubjectRef) -> Option<ObjectId> {
    let plain = subject.object.object_id.as_str();
    let of = ValueType::of_name(subject.object.object_type.as_str()).filter(|_| ObjectId::new(plain).is_err())?;
    ObjectId::new(&of.spell(plain).ok()?).ok()
}

/// Escapes plain values for one store. Reads its schema once, and only if a relationship may have such a value.
pub(super) struct ValueSpeller<'a> {
    connection: &'a ConnectionArgs,
    schema: OnceCell<Option<Schema>>,
}

impl<'a> ValueSpeller<'a> {
    pub(super) fn new(connection: &'a ConnectionArgs) -> Self {
        Self { connection, schema: OnceCell::new() }
    }

    /// Without the schema nothing is changed, and a node refuses a plain value with its spelling.
    pub(super) async fn spell(&self, mut tuples: Vec<Tuple>) -> Vec<Tuple> {
        if tuples.iter().any(|tuple| spelled(&tuple.key.subject).is_some())
            && let Some(schema) = self.schema.get_or_init(|| self.read()).await
        {
            tuples.iter_mut().for_each(|tuple| spell(schema, tuple));
        }
        tuples
    }

    /// Leaves out the values of attributes that a later one replaces, so that they never count. Without the schema, a node
    /// refuses such a batch, and its parts are written in order.
    pub(super) async fn last_values(&self, tuples: Vec<Tuple>) -> Vec<Tuple> {
        let mut seen = HashSet::new();
        let mut has_later = Vec::with_capacity(tuples.len());
        for Tuple { key, .. } in tuples.iter().rev() {
            let is_value = ValueType::of_name(key.subject.object.object_type.as_str()).is_some();
            has_later.push(is_value && !seen.insert((key.resource.clone(), key.relation.clone())));
        }
        if !has_later.contains(&true) {
            return tuples;
        }
        let Some(schema) = self.schema.get_or_init(|| self.read()).await else { return tuples };
        // A line that is wrong must still be refused.
        let is_single = |tuple: &Tuple| {
            let attribute = schema.attribute(tuple.key.resource.object_type.as_str(), tuple.key.relation.as_str());
            attribute.is_some_and(|of| !of.is_set) && schema.check_tuple(tuple).is_ok()
        };
        let marked = tuples.into_iter().zip(has_later.into_iter().rev());
        marked.filter(|(tuple, has_later)| !(*has_later && is_single(tuple))).map(|(tuple, _)| tuple).collect()
    }

    async fn read(&self) -> Option<Schema> {
        let cluster = self.connection.open(DEFAULT_TIMEOUT).ok()?;
        let answer = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await.ok()?;
        spicedb::parse(&answer.schema_text).ok()
    }
}

#[cfg(test)]
mod tests {
    use quorate_validation::text_format::relationship_syntax::parse_tuple;

    use super::*;

    #[test]
    fn an_id_of_another_language_is_a_value_only_where_the_schema_says_so() {
        let schema = spicedb::parse("use attributes\ndefinition doc { attribute host: ipaddress }").expect("valid");
        for (relation, id) in [("host", "10=2E0=2E0=2E1"), ("other", "10.0.0.1")] {
            let mut tuple = parse_tuple(&format!("doc:a#{relation}@ipaddress:10.0.0.1")).expect("valid");
            spell(&schema, &mut tuple);
            assert_eq!(tuple.key.subject.object.object_id.as_str(), id);
        }
    }
}
