//! The discovery endpoints of the SCIM server: its features, its kinds of resources, and their attributes (RFC 7643,
//! sections 5 to 7).

use serde_json::{Value, json};

use super::attributes::{Attribute, ENTERPRISE, ResourceKind, ValueType, named};
use super::message::{MAX_PAGE_RESOURCES, ScimResponse};

const CORE: &str = "urn:ietf:params:scim:schemas:core:2.0";

/// The answer at `/endpoint` or `/endpoint/id`; `None` if there is nothing.
pub(super) fn document(base: &str, endpoint: &str, id: Option<&str>) -> Option<ScimResponse> {
    let (kind, all) = match endpoint {
        "ServiceProviderConfig" if id.is_none() => return Some(ScimResponse::ok(features(base))),
        "ResourceTypes" => ("ResourceType", ResourceKind::ALL.map(resource_type).to_vec()),
        "Schemas" => ("Schema", schemas()),
        _ => return None,
    };
    let complete = |mut document: Value| {
        let location = format!("{base}/{endpoint}/{}", document["id"].as_str().unwrap_or_default());
        document["schemas"] = json!([format!("{CORE}:{kind}")]);
        document["meta"] = json!({ "resourceType": kind, "location": location });
        document
    };
    let total = all.len();
    let mut all = all.into_iter().map(complete);
    match id {
        None => Some(ScimResponse::list(all.collect(), 1, total)),
        Some(id) => all.find(|document| document["id"] == id).map(ScimResponse::ok),
    }
}

fn features(base: &str) -> Value {
    json!({
        "schemas": [format!("{CORE}:ServiceProviderConfig")],
        "patch": { "supported": true },
        "bulk": { "supported": false, "maxOperations": 0, "maxPayloadSize": 0 },
        "filter": { "supported": true, "maxResults": MAX_PAGE_RESOURCES },
        "changePassword": { "supported": false },
        "sort": { "supported": false },
        "etag": { "supported": true },
        "authenticationSchemes": [
            { "type": "oauthbearertoken", "name": "Bearer token", "description": "A line of the connector's token file" },
        ],
        "meta": { "resourceType": "ServiceProviderConfig", "location": format!("{base}/ServiceProviderConfig") },
    })
}

fn resource_type(kind: ResourceKind) -> Value {
    let endpoint = format!("/{}", kind.endpoint());
    let mut document = json!({ "id": kind.name(), "name": kind.name(), "endpoint": endpoint, "schema": kind.urn() });
    if kind == ResourceKind::User {
        document["schemaExtensions"] = json!([{ "schema": ENTERPRISE, "required": false }]);
    }
    document
}

fn schemas() -> Vec<Value> {
    let of_kind = |kind: ResourceKind| {
        // Attributes that all resources have are in no schema.
        let is_own = |one: &&Attribute| !one.is_read_only() && !matches!(one.name, "externalId" | ENTERPRISE);
        let own = kind.attributes().iter().filter(is_own);
        let attributes: Vec<Value> = own.map(|one| attribute(one, one.name == kind.name_attribute())).collect();
        json!({ "id": kind.urn(), "name": kind.name(), "attributes": attributes })
    };
    let employee = named(ResourceKind::User.attributes(), ENTERPRISE).expect("users have the extension");
    let extension = json!({ "id": ENTERPRISE, "name": "EnterpriseUser", "attributes": parts(employee) });
    ResourceKind::ALL.into_iter().map(of_kind).chain([extension]).collect()
}

fn parts(of: &Attribute) -> Vec<Value> {
    // The type of a member follows from its id. Filters may name it, but it is neither stored nor returned.
    let is_stored = |part: &&Attribute| of.name != "members" || part.name != "type";
    of.parts().iter().filter(is_stored).map(|part| attribute(part, false)).collect()
}

fn attribute(attribute: &Attribute, is_name: bool) -> Value {
    let (value_type, more) = match attribute.value {
        ValueType::Text | ValueType::Role => ("string", ("caseExact", json!(false))),
        ValueType::Id => ("string", ("caseExact", json!(true))),
        ValueType::Reference => ("reference", ("referenceTypes", json!(["User", "Group"]))),
        ValueType::Time => ("dateTime", ("caseExact", json!(false))),
        ValueType::Boolean => ("boolean", ("caseExact", json!(false))),
        ValueType::Complex(_) => ("complex", ("subAttributes", json!(parts(attribute)))),
    };
    json!({
        "name": attribute.name,
        "type": value_type,
        "multiValued": attribute.is_list,
        "required": is_name,
        "mutability": "readWrite",
        "returned": "default",
        "uniqueness": if is_name { "server" } else { "none" },
        (more.0): more.1,
    })
}
