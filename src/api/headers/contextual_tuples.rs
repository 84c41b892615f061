//! Reads contextual relationships (unstored ones that count for one query) from gRPC metadata, since `authzed.api.v1`
//! has no field for them.

use http::{HeaderMap, HeaderName};
use prost::Message as _;
use quorate_convert::to_tuple;
use quorate_core::model::{Error, ErrorCode, Language, Tuple, limits};
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::metadata;
use tonic::metadata::MetadataMap;

static CONTEXTUAL_TUPLE_HEADER: HeaderName = HeaderName::from_static(metadata::RELATIONSHIP);

/// The contextual relationships of a request, for a store of this language.
pub(crate) fn contextual_tuples(language: Language, metadata: &MetadataMap) -> Result<Vec<Tuple>, Error> {
    // Most requests have none.
    let headers: &HeaderMap = metadata.as_ref();
    if !headers.contains_key(&CONTEXTUAL_TUPLE_HEADER) {
        return Ok(Vec::new());
    }
    let invalid = |what: &str| Error::new(ErrorCode::InvalidArgument, format!("{}: {what}", metadata::RELATIONSHIP));
    let (count, limit) = (headers.get_all(&CONTEXTUAL_TUPLE_HEADER).iter().count(), limits::CONTEXTUAL_RELATIONSHIPS);
    if count > limit {
        return Err(invalid(&format!(
            "the request has {count} contextual relationships, but the limit is {limit}; send fewer, or store them"
        )));
    }
    let read = |value: &tonic::metadata::BinaryMetadataValue| {
        let bytes = value.to_bytes().map_err(|_| invalid("it is not base64"))?;
        let message = Relationship::decode(bytes).map_err(|_| invalid("it is not an authzed.api.v1.Relationship"))?;
        to_tuple(language, Some(message)).map_err(|error| invalid(&error.message))
    };
    metadata.get_all_bin(metadata::RELATIONSHIP).iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use quorate_wire::authzed::v1::{ObjectReference, SubjectReference};
    use tonic::metadata::MetadataValue;

    use super::*;

    #[test]
    fn relationships_come_as_messages() {
        let object = |object_type: &str, object_id: &str| {
            Some(ObjectReference { object_type: object_type.into(), object_id: object_id.into() })
        };
        let subject = |id| Some(SubjectReference { object: object("user", id), ..Default::default() });
        let message = |id| Relationship {
            resource: object("document", "plan"),
            relation: "viewer".into(),
            subject: subject(id),
            ..Default::default()
        };
        let mut metadata = MetadataMap::new();
        for id in ["ada", "bob"] {
            metadata.append_bin("quorate-relationship-bin", MetadataValue::from_bytes(&message(id).encode_to_vec()));
        }
        let found = contextual_tuples(Language::Spicedb, &metadata).expect("two");
        let found: Vec<String> = found.iter().map(|tuple| tuple.key.to_string()).collect();
        assert_eq!(found, ["document:plan#viewer@user:ada", "document:plan#viewer@user:bob"]);
        for wrong in [&b"\xff"[..], b""] {
            let mut metadata = MetadataMap::new();
            metadata.append_bin("quorate-relationship-bin", MetadataValue::from_bytes(wrong));
            assert_eq!(
                contextual_tuples(Language::Spicedb, &metadata).expect_err("no relationship").code,
                ErrorCode::InvalidArgument
            );
        }
    }
}
