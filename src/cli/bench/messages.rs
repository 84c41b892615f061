//! Reduced protobuf messages for `quorate bench`: responses with only the fields that the benchmark reads, and the few
//! messages of etcd that it needs. Other fields are not copied, so the load generator takes little of a shared machine.

/// The `HealthCheckRequest` about a server as a whole.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HealthRequest {}

/// A `HealthCheckResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HealthResponse {
    #[prost(int32, tag = "1")]
    pub(super) status: i32,
}

/// Of `CheckPermissionResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct CheckResponse {
    #[prost(int32, tag = "2")]
    pub(super) permissionship: i32,
}

/// Of OpenFGA's `CheckResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct OpenfgaCheckResponse {
    #[prost(bool, tag = "1")]
    pub(super) allowed: bool,
}

/// Of `CheckBulkPermissionsResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BulkCheckResponse {
    #[prost(message, repeated, tag = "2")]
    pub(super) pairs: Vec<BulkCheckPair>,
}

/// Of `CheckBulkPermissionsPair`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BulkCheckPair {
    #[prost(message, optional, tag = "2")]
    pub(super) item: Option<BulkCheckItem>,
    #[prost(message, optional, tag = "3")]
    pub(super) error: Option<ItemError>,
}

/// Of `google.rpc.Status`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ItemError {
    #[prost(int32, tag = "1")]
    pub(super) code: i32,
    #[prost(string, tag = "2")]
    pub(super) message: String,
}

/// Of `CheckBulkPermissionsResponseItem`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BulkCheckItem {
    #[prost(int32, tag = "1")]
    pub(super) permissionship: i32,
}

/// Of `LookupResourcesResponse`, and of `ResolvedSubject`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct LookupResponse {
    #[prost(string, tag = "2")]
    pub(super) resource: String,
    #[prost(message, optional, tag = "6")]
    pub(super) subject: Option<LookupSubjectsResponse>,
}

/// Of `ResolvedSubject`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct LookupSubjectsResponse {
    #[prost(string, tag = "1")]
    pub(super) id: String,
}

/// Of `WriteRelationshipsResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WriteResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) at: Option<Token>,
}

/// A `ZedToken`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Token {
    #[prost(string, tag = "1")]
    pub(super) token: String,
}

/// Of `ImportBulkRelationshipsResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ImportResponse {
    #[prost(uint64, tag = "1")]
    pub(super) count: u64,
}

/// etcd's `PutRequest`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: prost::bytes::Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: prost::bytes::Bytes,
}

/// etcd's `PutResponse` and `TxnResponse`, of which nothing is looked at.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PutResponse {}

/// etcd's `RangeRequest`, for one key.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: prost::bytes::Bytes,
    /// Whether the node may answer from what it has.
    #[prost(bool, tag = "7")]
    pub(super) serializable: bool,
}

/// Of etcd's `RangeResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pub(super) found: Vec<KeyValue>,
}

/// Of etcd's `KeyValue`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) value: prost::bytes::Bytes,
}

/// etcd's `TxnRequest`, without conditions.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    pub(super) success: Vec<TxnOperation>,
}

/// etcd's `RequestOp`, when it is a put.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TxnOperation {
    #[prost(message, optional, tag = "2")]
    pub(super) put: Option<PutRequest>,
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_wire::authzed::v1 as wire;

    use super::*;

    #[test]
    fn reduced_messages_decode_the_fields_of_the_full_ones() {
        let token = Some(wire::ZedToken { token: "z".to_owned() });
        let check =
            wire::CheckPermissionResponse { checked_at: token.clone(), permissionship: 2, ..Default::default() };
        assert_eq!(CheckResponse::decode(check.encode_to_vec().as_slice()).unwrap().permissionship, 2);
        let allowed = quorate_wire::openfga::v1::CheckResponse { allowed: true, ..Default::default() };
        assert!(OpenfgaCheckResponse::decode(allowed.encode_to_vec().as_slice()).unwrap().allowed);
        let item = wire::CheckBulkPermissionsResponseItem { permissionship: 1, ..Default::default() };
        let pair = wire::CheckBulkPermissionsPair {
            request: None,
            response: Some(wire::check_bulk_permissions_pair::Response::Item(item)),
        };
        let bulk = wire::CheckBulkPermissionsResponse { checked_at: token.clone(), pairs: vec![pair] };
        let read = BulkCheckResponse::decode(bulk.encode_to_vec().as_slice()).unwrap();
        assert_eq!(read.pairs[0].item.as_ref().unwrap().permissionship, 1);
        let found = wire::LookupResourcesResponse { resource_object_id: "r".to_owned(), ..Default::default() };
        assert_eq!(LookupResponse::decode(found.encode_to_vec().as_slice()).unwrap().resource, "r");
        let subject = wire::ResolvedSubject { subject_object_id: "s".to_owned(), ..Default::default() };
        let found = wire::LookupSubjectsResponse { subject: Some(subject), ..Default::default() };
        assert_eq!(LookupResponse::decode(found.encode_to_vec().as_slice()).unwrap().subject.unwrap().id, "s");
        let written = wire::WriteRelationshipsResponse { written_at: token };
        assert_eq!(WriteResponse::decode(written.encode_to_vec().as_slice()).unwrap().at.unwrap().token, "z");
        let loaded = wire::ImportBulkRelationshipsResponse { num_loaded: 9 };
        assert_eq!(ImportResponse::decode(loaded.encode_to_vec().as_slice()).unwrap().count, 9);
    }
}
