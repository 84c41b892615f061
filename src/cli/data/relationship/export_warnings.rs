//! Warns when an export of all relationships loses restrictions, so that importing it would allow more. An export lacks
//! suspensions (blocked subjects). And a single-valued attribute with several values counts as unknown in the cluster,
//! but an import would let the last value count.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::output::note;
use quorate_core::caveat::ValueType;
use quorate_core::schema::{Schema, spicedb};
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::authzed::v1::{ObjectReference, ReadSchemaRequest, Relationship};
use quorate_wire::quorate::v1::GetFloorsRequest;

/// How long each query may take: a list of an older state needs no leader, and must not wait for one.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Attribute {
    object_type: String,
    name: String,
}

/// Follows an export, in which the values of an attribute stand together.
#[derive(Default)]
pub(super) struct ExportWarnings {
    /// The object and the attribute of the last value.
    last: Option<(ObjectReference, String)>,
    /// The id of the first object that has several values.
    several_values: BTreeMap<Attribute, String>,
}

impl ExportWarnings {
    pub(super) fn add(&mut self, Relationship { resource, relation, subject, .. }: &Relationship) {
        let value = subject.as_ref().and_then(|subject| subject.object.as_ref());
        let is_value = value.is_some_and(|value| ValueType::of_name(&value.object_type).is_some());
        let Some(resource) = resource.as_ref().filter(|_| is_value) else { return };
        if self.last.as_ref().is_some_and(|(object, name)| object == resource && name == relation) {
            let attribute = Attribute { object_type: resource.object_type.clone(), name: relation.clone() };
            self.several_values.entry(attribute).or_insert_with(|| resource.object_id.clone());
        } else {
            self.last = Some((resource.clone(), relation.clone()));
        }
    }

    /// Never fails: the list is complete, and other products do not know these queries.
    pub(super) async fn print(self, connection: &ConnectionArgs, cluster: &Connection) {
        let floors = cluster.read(async |node| node.consistency().get_floors(GetFloorsRequest {}).await);
        if let Ok(Ok(floors)) = tokio::time::timeout(TIMEOUT, floors).await
            && floors.has_suspensions == Some(true)
        {
            let list = ShellCommand::new("subject list").store(connection.store());
            note(format_args!(
                "warning: subjects are suspended, which this list does not say; `{list}` shows them, and `quorate migrate \
                 from-spicedb` takes them along"
            ));
        }
        if self.several_values.is_empty() {
            return;
        }
        let schema = read_schema(cluster).await;
        for (Attribute { object_type, name }, id) in &self.several_values {
            if schema.as_ref().is_none_or(|schema| schema.attribute(object_type, name).is_some_and(|of| !of.is_set)) {
                note(format_args!(
                    "warning: {object_type}:{id}#{name} has several values, and maybe other objects too. Unless it is a set, \
                     it is unknown here, but an import would let the last value count"
                ));
            }
        }
    }
}

/// `None` if it cannot be read.
async fn read_schema(cluster: &Connection) -> Option<Schema> {
    let answer = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await);
    spicedb::parse(&tokio::time::timeout(TIMEOUT, answer).await.ok()?.ok()?.schema_text).ok()
}
