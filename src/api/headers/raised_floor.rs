//! Adds the response header `quorate-consistency-raised` when a floor (the minimum consistency level of an object type)
//! made a request stricter than it asked for. The header names the level and the object type.

use quorate_service::RaisedFloor;
use quorate_wire::metadata;
use tonic::Response;
use tonic::metadata::{Ascii, MetadataValue};

/// Makes a response with this message, and the header if a floor applied.
pub(crate) fn respond<T>(message: T, raised: Option<&RaisedFloor>) -> Response<T> {
    let mut response = Response::new(message);
    let value: Option<MetadataValue<Ascii>> = raised.and_then(|raised| raised.to_string().parse().ok());
    if let Some(value) = value {
        response.metadata_mut().insert(metadata::CONSISTENCY_RAISED, value);
    }
    response
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Floor, TypeName};

    use super::*;

    #[test]
    fn only_a_raised_consistency_gets_the_header() {
        let by = TypeName::new("tenant/payment").expect("valid");
        let raised = RaisedFloor { to: Floor::FullyConsistent, by };
        let found = respond((), Some(&raised));
        assert_eq!(
            found.metadata().get("quorate-consistency-raised").expect("it was raised"),
            "fully_consistent (tenant/payment)"
        );
        assert!(respond((), None).metadata().is_empty());
    }
}
