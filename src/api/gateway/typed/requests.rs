//! Parses the JSON of requests into their generated types, if it has the usual form: only the fields of the table, with
//! unescaped names, and enums by name. `json_limits.rs` has scanned the text before, so no field occurs twice.
//!
//! serde's derived code would not do: it also takes an array for a struct.

use std::fmt;

use prost::Message;
use prost_reflect::DynamicMessage;
use prost_types::{Struct, Timestamp};
use quorate_wire::authzed::v1 as authzed;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::openfga::v1 as openfga;
use quorate_wire::openfga::v1::ConsistencyPreference;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::descriptor;

type Parser = fn(&[u8]) -> Option<Vec<u8>>;

pub(super) const REQUESTS: &[(&str, Parser)] = &[
    ("authzed.api.v1.CheckBulkPermissionsRequest", encoded::<authzed::CheckBulkPermissionsRequest>),
    ("authzed.api.v1.WriteRelationshipsRequest", encoded::<authzed::WriteRelationshipsRequest>),
    ("openfga.v1.BatchCheckRequest", encoded::<openfga::BatchCheckRequest>),
    ("openfga.v1.WriteRequest", encoded::<openfga::WriteRequest>),
];

/// The protobuf encoding of `text`, which is the JSON of a message with this full `name`.
pub(in crate::gateway) fn parse(name: &str, text: &[u8]) -> Option<Vec<u8>> {
    let (_, parse) = REQUESTS.iter().find(|(known, _)| *known == name)?;
    parse(text)
}

fn encoded<M: Message + FromJson>(text: &[u8]) -> Option<Vec<u8>> {
    // A text is validated faster at once than string by string.
    let Json(message) = serde_json::from_str::<Json<M>>(str::from_utf8(text).ok()?).ok()?;
    Some(message.encode_to_vec())
}

/// `Deserialize`, for the types of other crates.
trait FromJson: Sized {
    fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Self, D::Error>;
}

struct Json<T>(T);

impl<'de, T: FromJson> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        T::read(json).map(Json)
    }
}

/// Fills a message from an object.
struct Fields<M>(M);

/// The value of a field; `None` for `null`.
fn field_value<'de, T: FromJson, O: MapAccess<'de>>(object: &mut O) -> Result<Option<T>, O::Error> {
    Ok(object.next_value::<Option<Json<T>>>()?.map(|json| json.0))
}

/// No client sees this error.
fn unusual<E: Error>() -> E {
    E::custom("not the usual form")
}

/// Takes `Message { field: "name", field as Enum: "name" }`. A field is also known by its name in the protocol.
macro_rules! from_json {
    ($($message:ty { $($field:ident $(as $names:ty)?: $name:literal),* })*) => {$(
        impl FromJson for $message {
            fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
                json.deserialize_map(Fields(Self::default()))
            }
        }

        impl<'de> Visitor<'de> for Fields<$message> {
            type Value = $message;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<O: MapAccess<'de>>(mut self, mut object: O) -> Result<$message, O::Error> {
                while let Some(name) = object.next_key::<&str>()? {
                    $(if [$name, stringify!($field)].contains(&name) {
                        let value = field_value(&mut object)?;
                        $(
                            let number = |name: String| <$names>::from_str_name(&name).map(i32::from);
                            let value = value.map(|name| number(name).ok_or_else(unusual::<O::Error>)).transpose()?;
                        )?
                        self.0.$field = value.unwrap_or_default();
                        continue;
                    })*
                    return Err(unusual());
                }
                Ok(self.0)
            }
        }
    )*};
}

from_json! {
    authzed::CheckBulkPermissionsRequest { consistency: "consistency", items: "items", with_tracing: "withTracing" }
    authzed::CheckBulkPermissionsRequestItem {
        resource: "resource", permission: "permission", subject: "subject", context: "context"
    }
    authzed::WriteRelationshipsRequest {
        updates: "updates", optional_preconditions: "optionalPreconditions",
        optional_transaction_metadata: "optionalTransactionMetadata"
    }
    authzed::RelationshipUpdate { operation as Operation: "operation", relationship: "relationship" }
    authzed::Relationship {
        resource: "resource", relation: "relation", subject: "subject", optional_caveat: "optionalCaveat",
        optional_expires_at: "optionalExpiresAt"
    }
    authzed::ObjectReference { object_type: "objectType", object_id: "objectId" }
    authzed::SubjectReference { object: "object", optional_relation: "optionalRelation" }
    authzed::ContextualizedCaveat { caveat_name: "caveatName", context: "context" }

    // Without `store_id`: the path gives it, and must not be overruled.
    openfga::BatchCheckRequest {
        checks: "checks", authorization_model_id: "authorization_model_id",
        consistency as ConsistencyPreference: "consistency"
    }
    openfga::WriteRequest { writes: "writes", deletes: "deletes", authorization_model_id: "authorization_model_id" }
    openfga::BatchCheckItem {
        tuple_key: "tuple_key", contextual_tuples: "contextual_tuples", context: "context",
        correlation_id: "correlation_id"
    }
    openfga::CheckRequestTupleKey { user: "user", relation: "relation", object: "object" }
    openfga::ContextualTupleKeys { tuple_keys: "tuple_keys" }
    openfga::WriteRequestWrites { tuple_keys: "tuple_keys", on_duplicate: "on_duplicate" }
    openfga::WriteRequestDeletes { tuple_keys: "tuple_keys", on_missing: "on_missing" }
    openfga::TupleKey { user: "user", relation: "relation", object: "object", condition: "condition" }
    openfga::TupleKeyWithoutCondition { user: "user", relation: "relation", object: "object" }
    openfga::RelationshipCondition { name: "name", context: "context" }
}

/// Takes `Message: "full name"`.
macro_rules! by_descriptor {
    ($($message:ty: $name:literal,)*) => {$(
        impl FromJson for $message {
            fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
                DynamicMessage::deserialize(descriptor($name), json)?.transcode_to().map_err(D::Error::custom)
            }
        }
    )*};
}

by_descriptor! {
    Struct: "google.protobuf.Struct",
    Timestamp: "google.protobuf.Timestamp",
    authzed::Consistency: "authzed.api.v1.Consistency",
    authzed::Precondition: "authzed.api.v1.Precondition",
}

impl FromJson for String {
    fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        Self::deserialize(json)
    }
}

impl FromJson for bool {
    fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        Self::deserialize(json)
    }
}

impl<T: FromJson> FromJson for Option<T> {
    fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        T::read(json).map(Some)
    }
}

impl<T: FromJson> FromJson for Vec<T> {
    fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        Ok(Vec::<Json<T>>::deserialize(json)?.into_iter().map(|json| json.0).collect())
    }
}
