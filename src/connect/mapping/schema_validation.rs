//! Validates a connector's mapping file against the cluster's schema: the schema must allow every relationship that the
//! mapping can derive from a row.

use quorate_core::caveat::ValueType;
use quorate_core::model::{CaveatUse, ObjectId, ObjectRef, Qualifiers, SubjectRef, TimestampMs, Tuple, TupleKey};
use quorate_core::schema::{Member, Schema};

use super::problem::{Fault, Problem};
use super::template::Part;
use super::{Entry, Mapping};

impl Mapping {
    pub fn validate(&self, schema: &Schema) -> Vec<Problem> {
        let entries = self.tables.iter().flat_map(|table| &table.entries);
        let faults = entries.flat_map(|entry| validate_entry(entry, schema));
        let unknown = self.relations.iter().filter_map(|((object_type, relation), offset)| {
            let written = schema.member(object_type.as_str(), relation.as_str()).and_then(Member::written);
            written
                .is_none()
                .then(|| Fault::new(*offset, format!("the schema has no relation {object_type}#{relation}")))
        });
        faults.chain(unknown).map(|fault| fault.locate(&self.text)).chain(self.validate_suspend(schema)).collect()
    }

    /// The problem with `suspend`, if the schema lacks its type. No check asks about such a subject, so leavers would keep their
    /// access.
    pub fn validate_suspend(&self, schema: &Schema) -> Option<Problem> {
        let entry = self.scim.as_ref()?.suspend.entries.first()?;
        let subject_type = &entry.relationship.subject_type;
        let message = format!("the schema has no definition {subject_type}, so nobody would be suspended");
        (!schema.definitions.contains_key(subject_type)).then(|| entry.written.fault(0, message).locate(&self.text))
    }
}

fn validate_entry(entry: &Entry, schema: &Schema) -> Vec<Fault> {
    let mut faults = Vec::new();
    if let Err(error) = schema.check_tuple(&example(entry)) {
        faults.push(entry.written.fault(0, error.message));
    }
    let Some(caveat) = &entry.caveat else { return faults };
    let Some(definition) = schema.caveats.get(&caveat.name) else { return faults };
    for (name, _) in caveat.context.iter().filter(|(name, _)| !definition.parameters().contains_key(name)) {
        let known: Vec<&str> = definition.parameters().keys().map(String::as_str).collect();
        let message = format!("caveat {} has no parameter {name:?}; it has: {}", caveat.name, known.join(", "));
        faults.push(caveat.quoted.fault(0, message));
    }
    faults
}

/// An example of the relationships that rows will give, with arbitrary ids.
fn example(entry: &Entry) -> Tuple {
    let template = &entry.relationship;
    let any = ObjectId::new("x").expect("a constant");
    let is_wildcard = template.subject_id.parts == [Part::Text(ObjectId::WILDCARD.to_owned())];
    let value = ValueType::of_name(template.subject_type.as_str())
        .and_then(|of| ["0", "::", "2030-01-01T00:00:00Z"].into_iter().find_map(|plain| of.spell(plain).ok()))
        .and_then(|id| ObjectId::new(&id).ok());
    let subject_id = if is_wildcard { ObjectId::wildcard() } else { value.unwrap_or_else(|| any.clone()) };
    let key = TupleKey {
        resource: ObjectRef { object_type: template.resource_type.clone(), object_id: any },
        relation: template.relation.clone(),
        subject: SubjectRef {
            object: ObjectRef { object_type: template.subject_type.clone(), object_id: subject_id },
            relation: template.subject_relation.clone(),
        },
    };
    let caveat =
        entry.caveat.as_ref().map(|caveat| CaveatUse { name: caveat.name.to_string(), context_json: String::new() });
    Tuple { key, qualifiers: Qualifiers { caveat, expires_at: entry.expires.as_ref().map(|_| TimestampMs(1)) } }
}
