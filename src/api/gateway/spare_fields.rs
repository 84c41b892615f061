//! Removes *spare fields* from the JSON of a query: fields of a neighbouring call, such as `context` in an expansion. SpiceDB
//! ignores every unknown field, so programs send these unnoticed.
//!
//! Invariant: no removed field could have narrowed a filter, named a subject, or asked for a fresher answer. Writes and
//! deletions have no spare fields, except those of a tuple that OpenFGA's `Write` deletes.

use prost_reflect::{Kind, MessageDescriptor};
use quorate_convert::descriptors;
use quorate_runtime::security::Scope;
use serde_json::Value as Json;

use crate::methods::Method;
use crate::quotas::MemoryShare;

const PACKAGE: &str = "authzed.api.v1";
pub(super) const OPENFGA_WRITE: &str = "openfga.v1.WriteRequest";
/// Spare in every query that lacks them, by their names in lower case and without underscores.
const SPARE: [&str; 6] =
    ["context", "withtracing", "withdebug", "optionallimit", "optionalconcretelimit", "optionaltransactionmetadata"];

/// The JSON of a request without its spare fields; `None` if the request has none, `text` is not JSON, or `share` has no
/// memory for its tree.
pub(super) fn without_spare_fields(request: &MessageDescriptor, text: &[u8], share: &mut MemoryShare) -> Option<Json> {
    const OBJECT_BYTES: usize = 800;
    let objects = text.iter().filter(|byte| **byte == b'{').count();
    if !(is_query(request) || request.full_name() == OPENFGA_WRITE)
        || share.reserve(text.len() + objects * OBJECT_BYTES).is_err()
    {
        return None;
    }
    let mut json = serde_json::from_slice(text).ok()?;
    if request.full_name() == OPENFGA_WRITE {
        remove_from_deletions(&mut json);
    } else {
        remove(request, &mut json);
    }
    Some(json)
}

/// Programs delete the tuples or database rows that they have read, and OpenFGA's SDK for JavaScript passes all their fields on.
fn remove_from_deletions(write: &mut Json) {
    let keys = write.pointer_mut("/deletes/tuple_keys").and_then(Json::as_array_mut);
    for key in keys.into_iter().flatten().filter_map(Json::as_object_mut) {
        key.retain(|name, _| ["user", "relation", "object"].contains(&name.as_str()));
    }
}

fn is_query(request: &MessageDescriptor) -> bool {
    descriptors().services().filter(|service| service.package_name() == PACKAGE).any(|service| {
        service.methods().filter(|method| method.input() == *request).any(|method| {
            let path = format!("/{}/{}", service.full_name(), method.name());
            Method::needed(Method::at(&path)) == Scope::Read
        })
    })
}

fn remove(message: &MessageDescriptor, json: &mut Json) {
    let Json::Object(fields) = json else { return };
    // This call has no arguments, and is always fully consistent.
    if message.name() == "ReadSchemaRequest" {
        return fields.clear();
    }
    fields.retain(|name, value| {
        let Some(field) = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name)) else {
            return !(value.is_null() || SPARE.contains(&name.replace('_', "").to_lowercase().as_str()));
        };
        if let ("items", Kind::Message(item), Json::Array(items)) = (field.name(), field.kind(), value) {
            items.iter_mut().for_each(|json| remove(&item, json));
        }
        true
    });
}
