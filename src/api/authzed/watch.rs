//! The gRPC handler of SpiceDB's `authzed.api.v1.WatchService`, which streams changes to relationships and the schema.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_consistency::Zookie;
use quorate_convert::add_history_hash;
use quorate_core::model::{Error, ErrorCode};
use quorate_io::detach_stream;
use quorate_runtime::request_attributes::note_request;
use quorate_service::{Services, WatchStart};
use quorate_wire::authzed::v1::watch_service_server::WatchService;
use quorate_wire::authzed::v1::{WatchRequest, WatchResponse};
use quorate_wire::metadata;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::call;
use super::convert::{self, WatchMessage};
use crate::audit::summary;
use crate::key_binding::{binding, require_watch};
use crate::to_status;

pub(crate) struct Watch {
    services: Arc<Services>,
}

impl Watch {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }
}

/// Refuses a value that is neither yes nor no: a client that is not understood would take the changes alone for a whole
/// copy.
fn wants(metadata: &MetadataMap, name: &'static str) -> Result<bool, Error> {
    match metadata.get(name).map(|value| value.as_bytes()) {
        None | Some(b"false" | b"False" | b"FALSE" | b"0" | b"") => Ok(false),
        Some(b"true" | b"True" | b"TRUE" | b"1") => Ok(true),
        Some(_) => Err(Error::new(ErrorCode::InvalidArgument, format!("{name} must be true or false"))),
    }
}

/// The hash of the history up to the state that `token` names; empty if the cluster keeps none.
fn history_hash(services: &Services, token: &str) -> Result<String, Error> {
    let hash = services.watches.history_hash(Zookie::decode(token)?.revision)?;
    Ok(if hash == 0 { String::new() } else { format!("{hash:016x}") })
}

/// Refuses a start whose index the cluster has used for other entries than the client has followed.
fn require_history(services: &Services, start: &WatchStart, followed: &[u8]) -> Result<(), Error> {
    const LOST: &str = "the token names a state that is not part of this cluster's history, as after the volumes of all \
                        nodes were set back; start again with a snapshot";
    let WatchStart::After(token) = start else { return Ok(()) };
    let is_own = followed.is_empty() || history_hash(services, token)?.as_bytes() == followed;
    if is_own { Ok(()) } else { Err(Error::new(ErrorCode::ZookieFromFuture, LOST)) }
}

/// Adds the hash of the history to a message with a token.
fn with_history_hash(services: &Services, mut message: WatchMessage) -> Result<WatchMessage, Error> {
    if let Some(token) = &message.rest.changes_through {
        let hash = history_hash(services, &token.token)?;
        add_history_hash(&mut message.rest, hash);
    }
    Ok(message)
}

impl WatchService for Watch {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let call = call(&self.services, &request).await?;
        let binding = binding(&request)?;
        let snapshot = wants(request.metadata(), metadata::WATCH_SNAPSHOT).map_err(to_status)?;
        let with_records = wants(request.metadata(), metadata::WATCH_RECORDS).map_err(to_status)?;
        let followed = request.metadata().get(metadata::WATCH_HISTORY_HASH).cloned();
        let watch = convert::to_watch(call.language, request.into_inner(), snapshot).map_err(to_status)?;
        note_request(|| summary::watch(&watch));
        require_watch(&binding, &watch).map_err(to_status)?;
        let start = watch.start.clone();
        let events = self.services.watches.watch(call, watch).await.map_err(to_status)?;
        // Only now this node has surely applied the start.
        if let Some(followed) = &followed {
            require_history(&self.services, &start, followed.as_bytes()).map_err(to_status)?;
        }
        let services = Arc::clone(&self.services);
        let to_response = move |event| {
            let response = convert::from_watch(event, with_records);
            if followed.is_some() { with_history_hash(&services, response) } else { Ok(response) }
        };
        let responses = events.map(move |event| event.and_then(&to_response).map_err(to_status));
        Ok(detach_stream(Response::new(responses.boxed()), WatchMessage::into_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_asked_for_or_not_in_any_usual_spelling() {
        let wanted = |value: Option<&str>| {
            let mut metadata = MetadataMap::new();
            if let Some(value) = value {
                metadata.insert("quorate-watch-snapshot", value.parse().expect("ASCII"));
            }
            wants(&metadata, "quorate-watch-snapshot").map_err(|error| error.code)
        };
        assert_eq!(wanted(None), Ok(false));
        // Values that say no were accepted in every version.
        for (no, yes) in [("false", "true"), ("False", "True"), ("FALSE", "TRUE"), ("0", "1")] {
            assert_eq!((wanted(Some(no)), wanted(Some(yes))), (Ok(false), Ok(true)), "{no}, {yes}");
        }
        assert_eq!(wanted(Some("")), Ok(false));
        for unclear in ["yes", "2", "tru"] {
            assert_eq!(wanted(Some(unclear)), Err(ErrorCode::InvalidArgument), "{unclear}");
        }
    }
}
