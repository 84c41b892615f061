//! Converts check requests from protobuf messages to Quorate's own types, and decisions in both directions.

use prost::Message as _;
use prost_types::Struct;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, Error, ErrorCode, Language, limits};
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;

use crate::json::to_context;
use crate::relationships::{to_permission, to_resource, to_resource_like, to_subject, to_subject_like};

/// Reads the context of a request. Refuses one that is too large.
pub fn to_request_context(context: Option<&Struct>) -> Result<CaveatContext, Error> {
    let bytes = context.map_or(0, Struct::encoded_len);
    let max_bytes = limits::REQUEST_CONTEXT_BYTES;
    if bytes > max_bytes {
        let message =
            format!("the context has {bytes} bytes, but the limit is {max_bytes}; omit values that no caveat uses");
        return Err(Error::new(ErrorCode::InvalidArgument, message));
    }
    to_context(context)
}

/// Reads one check for a store of this language.
pub fn to_check_item(
    language: Language,
    resource: Option<wire::ObjectReference>,
    permission: &str,
    subject: Option<wire::SubjectReference>,
    context: Option<&Struct>,
) -> Result<CheckItem, Error> {
    Ok(CheckItem {
        resource: to_resource(language, resource)?,
        permission: to_permission(language, permission)?,
        subject: to_subject(language, subject)?,
        context: to_request_context(context)?,
    })
}

/// Reads many checks for a store of this language. Fails at the first malformed one.
pub fn to_check_items(
    language: Language,
    items: &[wire::CheckBulkPermissionsRequestItem],
) -> Result<Vec<CheckItem>, Error> {
    let mut read: Vec<CheckItem> = Vec::with_capacity(items.len());
    for (position, item) in items.iter().enumerate() {
        let next = to_check_item_like(language, item, read.last()).map_err(|error| {
            let message = format!("items[{position}]: {}", error.message);
            Error { message, ..error }
        })?;
        read.push(next);
    }
    Ok(read)
}

/// Reads one of many checks. It shares the names that are the same in the `last` one.
fn to_check_item_like(
    language: Language,
    item: &wire::CheckBulkPermissionsRequestItem,
    last: Option<&CheckItem>,
) -> Result<CheckItem, Error> {
    let same_permission = last.map(|last| &last.permission).filter(|last| last.as_str() == item.permission);
    Ok(CheckItem {
        resource: to_resource_like(language, item.resource.as_ref(), last.map(|last| &last.resource))?,
        permission: match same_permission {
            Some(permission) => permission.clone(),
            None => to_permission(language, &item.permission)?,
        },
        subject: to_subject_like(language, item.subject.as_ref(), last.map(|last| &last.subject))?,
        context: to_request_context(item.context.as_ref())?,
    })
}

/// The form of a decision on the wire.
pub fn from_decision(decision: &Decision) -> Permissionship {
    match decision {
        Decision::Allowed => Permissionship::HasPermission,
        Decision::Denied => Permissionship::NoPermission,
        Decision::Conditional { .. } => Permissionship::ConditionalPermission,
    }
}

/// Reads a decision, with the parameters that it lacks. Only a permission becomes an allow; `None` if the answer has no
/// decision that this version knows.
pub fn to_decision(found: Permissionship, missing: Option<&wire::PartialCaveatInfo>) -> Option<Decision> {
    match found {
        Permissionship::HasPermission => Some(Decision::Allowed),
        Permissionship::NoPermission => Some(Decision::Denied),
        Permissionship::ConditionalPermission => {
            let missing = missing.map(|info| info.missing_required_context.clone()).unwrap_or_default();
            Some(Decision::Conditional { missing })
        }
        Permissionship::Unspecified => None,
    }
}

/// The parameters that a conditional decision lacks.
pub fn from_missing(decision: &Decision) -> Option<wire::PartialCaveatInfo> {
    match decision {
        Decision::Allowed | Decision::Denied => None,
        Decision::Conditional { missing } => {
            Some(wire::PartialCaveatInfo { missing_required_context: missing.clone() })
        }
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Value;
    use prost_types::value::Kind;

    use super::*;

    fn text_of(bytes: usize) -> Struct {
        let value = Value { kind: Some(Kind::StringValue("x".repeat(bytes))) };
        Struct { fields: [("k".to_owned(), value)].into() }
    }

    #[test]
    fn a_decision_is_read_as_it_was_written() {
        for decision in [Decision::Allowed, Decision::Denied, Decision::Conditional { missing: vec!["ip".to_owned()] }]
        {
            let read = to_decision(from_decision(&decision), from_missing(&decision).as_ref());
            assert_eq!(read, Some(decision));
        }
        assert_eq!(to_decision(Permissionship::Unspecified, None), None);
    }

    /// Items that share names with the one before are read as they are alone.
    #[test]
    fn many_checks_are_read_as_each_alone() {
        let object = |(object_type, object_id): (&str, &str)| {
            Some(wire::ObjectReference { object_type: object_type.to_owned(), object_id: object_id.to_owned() })
        };
        let item = |resource, permission: &str, subject, relation: &str| wire::CheckBulkPermissionsRequestItem {
            resource: object(resource),
            permission: permission.to_owned(),
            subject: Some(wire::SubjectReference { object: object(subject), optional_relation: relation.to_owned() }),
            context: None,
        };
        let items = [
            item(("document", "a"), "view", ("user", "tom"), ""),
            item(("document", "b"), "view", ("user", "tom"), "..."),
            item(("document", "b"), "edit", ("user", "amy"), ""),
            item(("folder", "b"), "edit", ("group", "amy"), "member"),
            item(("folder", "c"), "edit", ("group", "amy"), "member"),
            item(("folder", "c"), "edit", ("group", "amy"), "owner"),
            item(("folder", "c"), "edit", ("group", "amy"), ""),
        ];
        let alone = |item: &wire::CheckBulkPermissionsRequestItem| {
            let resource = item.resource.clone();
            let subject = item.subject.clone();
            to_check_item(Language::Spicedb, resource, &item.permission, subject, None).expect("valid")
        };
        let expected: Vec<CheckItem> = items.iter().map(alone).collect();
        assert_eq!(to_check_items(Language::Spicedb, &items).expect("valid"), expected);
        let malformed = [items[0].clone(), item(("document", "*"), "view", ("user", "tom"), "")];
        let error = to_check_items(Language::Spicedb, &malformed).expect_err("malformed");
        assert!(error.message.starts_with("items[1]: "), "{error}");
    }

    #[test]
    fn a_context_is_bounded_by_its_size_on_the_wire() {
        let overhead = text_of(1 << 20).encoded_len() - (1 << 20);
        let fits = text_of(limits::REQUEST_CONTEXT_BYTES - overhead);
        assert_eq!(fits.encoded_len(), limits::REQUEST_CONTEXT_BYTES);
        assert!(to_request_context(Some(&fits)).expect("fits").get("k").is_some());
        let too_large = text_of(limits::REQUEST_CONTEXT_BYTES - overhead + 1);
        assert_eq!(to_request_context(Some(&too_large)).expect_err("large").code, ErrorCode::InvalidArgument);
        assert!(to_request_context(None).expect("none").is_empty());
    }
}
