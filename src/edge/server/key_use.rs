//! `quorate.v1.KeyService` on an edge: reports when each API key in the edge's key file was last used.

use std::sync::Arc;

use quorate_convert::to_status;
use quorate_core::model::{Error, ErrorCode};
use quorate_keys::Keyring;
use quorate_wire::quorate::v1::key_service_server::KeyService;
use quorate_wire::quorate::v1::{ListKeyUseRequest, ListKeyUseResponse};
use tonic::{Request, Response, Status};

use super::keys::{KEY_USE, binding_for};

/// Serves the use of the keys in a keyring, if there is one.
pub(super) struct KeyUseService(pub(super) Option<Arc<Keyring>>);

impl KeyService for KeyUseService {
    async fn list_key_use(&self, _: Request<ListKeyUseRequest>) -> Result<Response<ListKeyUseResponse>, Status> {
        const NO_FILE: &str = "this edge records no use of keys, since it was started without --key-file";
        let binding = binding_for(KEY_USE).map_err(to_status)?;
        binding.require_all_types("ListKeyUse").map_err(to_status)?;
        let uses = self.0.as_ref().map(|keyring| keyring.uses().into_message());
        uses.map(Response::new).ok_or_else(|| to_status(Error::new(ErrorCode::Unsupported, NO_FILE)))
    }
}
