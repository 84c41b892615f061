//! The details of a node's refusal: what programs read in place of the message.

use std::collections::HashMap;

use prost::Message as _;
use quorate_wire::google::rpc;
use tonic::Status;

/// `google.rpc.ErrorInfo`, with the fields that are used here.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ErrorInfo {
    #[prost(string, tag = "1")]
    pub(crate) reason: String,
    #[prost(map = "string, string", tag = "3")]
    pub(crate) metadata: HashMap<String, String>,
}

impl ErrorInfo {
    /// The details of a failed call; empty if it has none.
    pub(crate) fn from_status(refusal: &Status) -> Self {
        rpc::Status::decode(refusal.details()).map(|status| Self::from_item(&status)).unwrap_or_default()
    }

    /// The details of one item inside a response.
    pub(crate) fn from_item(refusal: &rpc::Status) -> Self {
        let info = refusal.details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.ErrorInfo"));
        info.and_then(|info| Self::decode(info.value.as_slice()).ok()).unwrap_or_default()
    }
}
