//! Writes answers as JSON from their generated types. The tables list each message's fields in the order of their numbers, and
//! do not compile if one is missing.

use std::collections::BTreeMap;

use prost::Message;
use prost_reflect::{DynamicMessage, SerializeOptions};
use prost_types::{Struct, Timestamp};
use quorate_wire::authzed::v1 as authzed;
use quorate_wire::authzed::v1::LookupPermissionship;
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::openfga::v1 as openfga;
use quorate_wire::openfga::v1::batch_check_single_result::CheckResult;
use quorate_wire::openfga::v1::user::User;
use serde::ser::{Error, SerializeMap};
use serde::{Serialize, Serializer};

use super::descriptor;
use crate::gateway::openfga::OpenfgaJson;

type Writer = fn(&[u8]) -> Option<Vec<u8>>;

pub(super) const ANSWERS: &[(&str, Writer)] = &[
    ("authzed.api.v1.LookupResourcesResponse", text::<authzed::LookupResourcesResponse>),
    ("authzed.api.v1.LookupSubjectsResponse", text::<authzed::LookupSubjectsResponse>),
    ("authzed.api.v1.ReadRelationshipsResponse", text::<authzed::ReadRelationshipsResponse>),
    ("authzed.api.v1.CheckBulkPermissionsResponse", text::<authzed::CheckBulkPermissionsResponse>),
    ("openfga.v1.StreamedListObjectsResponse", text::<openfga::StreamedListObjectsResponse>),
    ("openfga.v1.ListObjectsResponse", text::<openfga::ListObjectsResponse>),
    ("openfga.v1.ListUsersResponse", text::<openfga::ListUsersResponse>),
    ("openfga.v1.ReadResponse", text::<openfga::ReadResponse>),
    ("openfga.v1.BatchCheckResponse", text::<openfga::BatchCheckResponse>),
];

/// The JSON of an `encoded` message with this full `name`, in the format of its protocol.
pub(in crate::gateway) fn write(name: &str, encoded: &[u8]) -> Option<Vec<u8>> {
    let (_, write) = ANSWERS.iter().find(|(known, _)| *known == name)?;
    write(encoded)
}

fn text<M: Message + Default + ToJson>(encoded: &[u8]) -> Option<Vec<u8>> {
    let message = M::decode(encoded).ok()?;
    let mut text = Vec::with_capacity(2 * encoded.len());
    serde_json::to_writer(&mut text, &Json(&message)).ok()?;
    Some(text)
}

/// `Serialize`, for the types of other crates.
trait ToJson {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error>;

    fn is_absent(&self) -> bool {
        false
    }
}

struct Json<'a, T>(&'a T);

impl<T: ToJson> Serialize for Json<'_, T> {
    fn serialize<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        self.0.write(json)
    }
}

/// What a protocol writes for an absent message.
#[derive(Clone, Copy)]
enum Absent {
    Omitted,
    Null,
}

impl Absent {
    fn write_field<O: SerializeMap>(self, object: &mut O, name: &str, value: &impl ToJson) -> Result<(), O::Error> {
        match self {
            Self::Omitted if value.is_absent() => Ok(()),
            Self::Omitted | Self::Null => object.serialize_entry(name, &Json(value)),
        }
    }
}

/// Takes `Message { field: "name", field as Enum: "name"; oneof: Variant => "name" }`.
macro_rules! to_json {
    ($absent:expr; $($message:ty {
        $($field:ident $(as $names:ty)?: $name:literal),* $(; $oneof:ident: $($variant:path => $case:literal),+)?
    })*) => {$(
        #[allow(deprecated, reason = "clients of earlier versions read these fields")]
        impl ToJson for $message {
            fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
                let Self { $($field,)* $($oneof)? } = self;
                let mut object = json.serialize_map(None)?;
                $(
                    $(let $field = &EnumValue(*$field, <$names>::try_from(*$field).ok().map(|it| it.as_str_name()));)?
                    Absent::write_field($absent, &mut object, $name, $field)?;
                )*
                $(match $oneof {
                    $(Some($variant(value)) => object.serialize_entry($case, &Json(value))?,)+
                    None => {}
                })?
                object.end()
            }
        }
    )*};
}

to_json! {
    Absent::Omitted;
    authzed::LookupResourcesResponse {
        looked_up_at: "lookedUpAt", resource_object_id: "resourceObjectId",
        permissionship as LookupPermissionship: "permissionship", partial_caveat_info: "partialCaveatInfo",
        after_result_cursor: "afterResultCursor"
    }
    authzed::LookupSubjectsResponse {
        looked_up_at: "lookedUpAt", subject_object_id: "subjectObjectId", excluded_subject_ids: "excludedSubjectIds",
        permissionship as LookupPermissionship: "permissionship", partial_caveat_info: "partialCaveatInfo",
        subject: "subject", excluded_subjects: "excludedSubjects", after_result_cursor: "afterResultCursor"
    }
    authzed::ResolvedSubject {
        subject_object_id: "subjectObjectId", permissionship as LookupPermissionship: "permissionship",
        partial_caveat_info: "partialCaveatInfo"
    }
    authzed::ReadRelationshipsResponse {
        read_at: "readAt", relationship: "relationship", after_result_cursor: "afterResultCursor"
    }
    authzed::Relationship {
        resource: "resource", relation: "relation", subject: "subject", optional_caveat: "optionalCaveat",
        optional_expires_at: "optionalExpiresAt"
    }
    authzed::CheckBulkPermissionsResponse { checked_at: "checkedAt", pairs: "pairs" }
    authzed::CheckBulkPermissionsPair { request: "request"; response: Response::Item => "item", Response::Error => "error" }
    authzed::CheckBulkPermissionsRequestItem {
        resource: "resource", permission: "permission", subject: "subject", context: "context"
    }
    authzed::CheckBulkPermissionsResponseItem {
        permissionship as Permissionship: "permissionship", partial_caveat_info: "partialCaveatInfo",
        debug_trace: "debugTrace"
    }
    authzed::ObjectReference { object_type: "objectType", object_id: "objectId" }
    authzed::SubjectReference { object: "object", optional_relation: "optionalRelation" }
    authzed::ContextualizedCaveat { caveat_name: "caveatName", context: "context" }
    authzed::PartialCaveatInfo { missing_required_context: "missingRequiredContext" }
    authzed::ZedToken { token: "token" }
    authzed::Cursor { token: "token" }
}

to_json! {
    Absent::Null;
    openfga::StreamedListObjectsResponse { object: "object" }
    openfga::ListObjectsResponse { objects: "objects" }
    openfga::ListUsersResponse { users: "users" }
    openfga::User { ; user: User::Object => "object", User::Userset => "userset", User::Wildcard => "wildcard" }
    openfga::Object { r#type: "type", id: "id" }
    openfga::UsersetUser { r#type: "type", id: "id", relation: "relation" }
    openfga::TypedWildcard { r#type: "type" }
    openfga::ReadResponse { tuples: "tuples", continuation_token: "continuation_token" }
    openfga::Tuple { key: "key", timestamp: "timestamp" }
    openfga::TupleKey { user: "user", relation: "relation", object: "object", condition: "condition" }
    openfga::BatchCheckResponse { result: "result" }
    openfga::BatchCheckSingleResult { ; check_result: CheckResult::Allowed => "allowed", CheckResult::Error => "error" }
}

/// Takes `Message: "full name" => the function that writes it by its descriptor`.
macro_rules! by_descriptor {
    ($($message:ty: $name:literal => $write:ident,)*) => {$(
        impl ToJson for $message {
            fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
                $write(&dynamic::<S::Error>($name, self)?, json)
            }
        }
    )*};
}

by_descriptor! {
    Struct: "google.protobuf.Struct" => as_authzed,
    tonic_types::Status: "google.rpc.Status" => as_authzed,
    authzed::DebugInformation: "authzed.api.v1.DebugInformation" => as_authzed,
    openfga::RelationshipCondition: "openfga.v1.RelationshipCondition" => as_openfga,
    openfga::CheckError: "openfga.v1.CheckError" => as_openfga,
}

fn dynamic<E: Error>(name: &str, message: &impl Message) -> Result<DynamicMessage, E> {
    DynamicMessage::decode(descriptor(name), message.encode_to_vec().as_slice()).map_err(E::custom)
}

fn as_authzed<S: Serializer>(message: &DynamicMessage, json: S) -> Result<S::Ok, S::Error> {
    message.serialize_with_options(json, &SerializeOptions::new().skip_default_fields(false))
}

fn as_openfga<S: Serializer>(message: &DynamicMessage, json: S) -> Result<S::Ok, S::Error> {
    OpenfgaJson(message).serialize(json)
}

impl ToJson for Timestamp {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        const YEAR_10000: i64 = 253_402_300_800;
        if (0..YEAR_10000).contains(&self.seconds) {
            return json.collect_str(self);
        }
        as_authzed(&dynamic::<S::Error>("google.protobuf.Timestamp", self)?, json)
    }
}

/// A number, and its name if it has one.
struct EnumValue(i32, Option<&'static str>);

impl ToJson for EnumValue {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        match self.1 {
            Some(name) => json.serialize_str(name),
            None => json.serialize_i32(self.0),
        }
    }
}

impl ToJson for String {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        json.serialize_str(self)
    }
}

impl ToJson for bool {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        json.serialize_bool(*self)
    }
}

impl<T: ToJson> ToJson for Option<T> {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        self.as_ref().map(Json).serialize(json)
    }

    fn is_absent(&self) -> bool {
        self.is_none()
    }
}

impl<T: ToJson> ToJson for Vec<T> {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        json.collect_seq(self.iter().map(Json))
    }
}

impl<T: ToJson> ToJson for BTreeMap<String, T> {
    fn write<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        json.collect_map(self.iter().map(|(name, value)| (name, Json(value))))
    }
}
