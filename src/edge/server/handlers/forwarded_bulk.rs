//! Sends a bulk check to a node. A message has a copy of a shared context for each check, so an AuthZEN batch may be too large for
//! one. It then goes in parts, which are all answered from the state of the first.

use std::sync::Arc;

use quorate_convert::to_status;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Error, ErrorCode};
use quorate_gate::authzen::copy_bytes;
use quorate_gate::bulk_check_request;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::{CheckBulkPermissionsRequest, CheckBulkPermissionsResponse, Consistency};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::node;

/// The memory of one part when it is decoded. That fits on the smallest node, and so does the length of its message.
const PART_BYTES: usize = 32 << 20;

#[derive(Clone)]
pub(super) struct ForwardedBulk {
    pub(super) items: Arc<Vec<CheckItem>>,
    pub(super) consistency: Option<Consistency>,
    pub(super) with_tracing: bool,
    /// If not, the items came in one message, and fit into one.
    pub(super) shares_contexts: bool,
}

/// The response has one pair for each item. The pairs do not repeat the items.
pub(super) async fn send(
    channel: Channel,
    request: Request<ForwardedBulk>,
) -> Result<Response<CheckBulkPermissionsResponse>, Status> {
    let (metadata, extensions, ForwardedBulk { items, mut consistency, with_tracing, shares_contexts }) =
        request.into_parts();
    let mut all: Option<CheckBulkPermissionsResponse> = None;
    let mut is_pinned = false;
    let mut done = 0;
    loop {
        let part = if shares_contexts { first_part(&items[done..]) } else { &items[..] };
        let message = CheckBulkPermissionsRequest { with_tracing, ..bulk_check_request(part, consistency.clone()) };
        let request = Request::from_parts(metadata.clone(), extensions.clone(), message);
        let mut answer = node(channel.clone()).check_bulk_permissions(request).await?.into_inner();
        if answer.pairs.len() != part.len() {
            return Err(unavailable("a node answered other checks than those in the request"));
        }
        answer.pairs.iter_mut().for_each(|pair| pair.request = None);
        match &mut all {
            None => all = Some(answer),
            Some(all) if all.checked_at == answer.checked_at => all.pairs.append(&mut answer.pairs),
            // Only after a write do the parts name their state: a floor can refuse that.
            Some(all) if !is_pinned => {
                consistency =
                    Some(Consistency { requirement: all.checked_at.clone().map(Requirement::AtExactSnapshot) });
                is_pinned = true;
                continue;
            }
            Some(_) => return Err(unavailable("a node answered the parts of a batch from different states")),
        }
        done += part.len();
        if done == items.len() {
            return Ok(Response::new(all.unwrap_or_default()));
        }
    }
}

/// As many of `items` as fit into a part, but at least one.
fn first_part(items: &[CheckItem]) -> &[CheckItem] {
    let mut bytes = 0;
    let too_many = items.iter().position(|item| {
        bytes += copy_bytes(item);
        bytes > PART_BYTES
    });
    &items[..too_many.map_or(items.len(), |count| count.max(1))]
}

fn unavailable(message: &str) -> Status {
    to_status(Error::new(ErrorCode::Unavailable, message))
}
