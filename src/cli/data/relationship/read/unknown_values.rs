//! Keeps an attribute unknown across an export and an import. A single-valued attribute with several values is unknown in the
//! cluster, but an import lets the last value count. So the export adds the marker of an unknown value after those values.

use std::time::Duration;

use quorate_cli_common::connection::Connection;
use quorate_cli_common::output::note;
use quorate_core::caveat::ValueType;
use quorate_core::schema::{Schema, spicedb};
use quorate_wire::authzed::v1::{ReadSchemaRequest, Relationship};

/// How long the query of the schema may take: a list of an older state needs no leader, and must not wait for one.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Follows an export, in which the values of an attribute stand together.
#[derive(Default)]
pub(super) struct UnknownValues {
    /// The first value of the current attribute, and whether others have followed.
    current: Option<(Relationship, bool)>,
    /// Read at the first attribute with several values. The inner `None` says that this has failed.
    schema: Option<Option<Schema>>,
}

impl UnknownValues {
    /// The marker that must come before `next`, or at the end of the export.
    pub(super) async fn marker_before(
        &mut self,
        next: Option<&Relationship>,
        cluster: &Connection,
    ) -> Option<Relationship> {
        if let (Some((first, has_several)), Some(next)) = (&mut self.current, next)
            && (&first.resource, &first.relation) == (&next.resource, &next.relation)
        {
            *has_several = true;
            return None;
        }
        let next = next.filter(|next| is_value(next)).map(|next| (next.clone(), false));
        let (mut marker, _) = std::mem::replace(&mut self.current, next).filter(|(_, has_several)| *has_several)?;
        let holder = marker.resource.as_ref()?;
        if self.schema.is_none() {
            let schema = read_schema(cluster).await;
            if schema.is_none() {
                note(format_args!(
                    "warning: {}:{}#{} has several values, and the schema cannot be read. Unless it is a set, it is unknown \
                     here, but an import would let the last value count",
                    holder.object_type, holder.object_id, marker.relation
                ));
            }
            self.schema = Some(schema);
        }
        let schema = self.schema.as_ref()?.as_ref()?;
        let of = schema.attribute(&holder.object_type, &marker.relation).filter(|of| !of.is_set)?;
        let value = marker.subject.as_mut()?.object.as_mut()?;
        (value.object_type, value.object_id) = (of.value.name().to_owned(), ValueType::UNKNOWN_ID.to_owned());
        Some(marker)
    }
}

fn is_value(relationship: &Relationship) -> bool {
    let subject = relationship.subject.as_ref().and_then(|subject| subject.object.as_ref());
    subject.is_some_and(|subject| ValueType::of_name(&subject.object_type).is_some())
}

/// `None` if it cannot be read.
async fn read_schema(cluster: &Connection) -> Option<Schema> {
    let answer = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await);
    spicedb::parse(&tokio::time::timeout(TIMEOUT, answer).await.ok()?.ok()?.schema_text).ok()
}
