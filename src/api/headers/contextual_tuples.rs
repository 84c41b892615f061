//! Reads contextual relationships (unstored ones that count for one query) from gRPC metadata, since `authzed.api.v1`
//! has no field for them.

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::{HeaderMap, HeaderName};
use prost::Message as _;
use quorate_convert::{require_announced_relationships, to_tuple};
use quorate_core::model::{Error, ErrorCode, Language, Tuple, limits};
use quorate_core::mutant::Mutant;
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::metadata;
use tonic::metadata::MetadataMap;

use super::list_items;

static RELATIONSHIP: HeaderName = HeaderName::from_static(metadata::RELATIONSHIP);
/// gRPC allows binary metadata with and without padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The contextual relationships of a request, for a store of this language.
pub(crate) fn contextual_tuples(language: Language, metadata: &MetadataMap) -> Result<Vec<Tuple>, Error> {
    let headers: &HeaderMap = metadata.as_ref();
    let values = headers.get_all(&RELATIONSHIP);
    let encoded = || values.iter().flat_map(|value| list_items(value.as_bytes()));
    let (count, limit) = (encoded().count(), limits::CONTEXTUAL_RELATIONSHIPS);
    require_announced_relationships(headers, count)?;
    let invalid = |what: &str| Error::new(ErrorCode::InvalidArgument, format!("{RELATIONSHIP}: {what}"));
    if count > limit {
        return Err(invalid(&format!(
            "the request has {count} contextual relationships, but the limit is {limit}; send fewer, or store them"
        )));
    }
    let read = |encoded: &[u8]| {
        let bytes = BASE64.decode(encoded).map_err(|_| invalid("it is not base64"))?;
        let message = Relationship::decode(&*bytes).map_err(|_| invalid("it is not an authzed.api.v1.Relationship"))?;
        to_tuple(language, Some(message)).map_err(|error| invalid(&error.message))
    };
    encoded().skip(usize::from(Mutant::ContextualRelationshipDropped.is_on())).map(read).collect()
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
        for wrong in [&b"\xff"[..], b"\x12\x01a"] {
            let mut metadata = MetadataMap::new();
            metadata.append_bin("quorate-relationship-bin", MetadataValue::from_bytes(wrong));
            assert_eq!(
                contextual_tuples(Language::Spicedb, &metadata).expect_err("no relationship").code,
                ErrorCode::InvalidArgument
            );
        }
    }

    #[test]
    fn joined_values_count_one_by_one() {
        let encoded = |id: &str| {
            let object =
                |object_type: &str| Some(ObjectReference { object_type: object_type.into(), object_id: id.into() });
            let subject = Some(SubjectReference { object: object("user"), ..Default::default() });
            let message =
                Relationship { resource: object("group"), relation: "member".into(), subject, ..Default::default() };
            BASE64.encode(message.encode_to_vec())
        };
        let read = |values: &[String], announced: usize| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append("quorate-relationship-bin", value.parse().expect("plain text"));
            }
            headers.insert("x-quorate-relationship-count", announced.into());
            let tuples = contextual_tuples(Language::Spicedb, &MetadataMap::from_headers(headers));
            tuples.map(|tuples| Vec::from_iter(tuples.iter().map(|it| it.key.resource.object_id.to_string())))
        };
        let [a, bb, ccc] = ["a", "bb", "ccc"].map(encoded);
        let unpadded = [&a, &bb, &ccc].map(|it| it.trim_end_matches('=')).join(",");
        for values in [&[format!("{a}, {bb},\t{ccc}")][..], &[format!("{a},{bb}"), ccc.clone()], &[unpadded]] {
            assert_eq!(read(values, 3).expect("all three"), ["a", "bb", "ccc"]);
            assert!(read(values, 4).expect_err("one is lost").message.contains("but 3 arrived"));
        }
        assert!(read(&[String::new()], 0).expect("an empty list, joined").is_empty());
        assert!(read(&[String::new()], 1).expect_err("the value is lost").message.contains("but 0 arrived"));
        assert!(read(&[], 1).expect_err("all are lost").message.contains("but 0 arrived"));
        assert!(read(&[format!("{a},,{ccc}")], 3).is_err(), "an empty value stands in for no relationship");
        let too_many = vec![a; limits::CONTEXTUAL_RELATIONSHIPS + 1].join(",");
        assert!(read(&[too_many], 0).expect_err("too many").message.contains("the limit is 200"));
    }
}
