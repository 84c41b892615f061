//! The memory limit for the bodies of all requests together.
//!
//! A half-read body never waits for memory: two could wait for each other forever. A complete message waits to be decoded.

use std::time::Duration;

use quorate_core::model::limits;
use quorate_runtime::config::{MemorySize, buffer_size};
use quorate_runtime::sharing::{Claim, Client, FairLimit};
use tonic::Status;

use super::refusals;

/// The number of bytes in one unit of memory.
const MEMORY_UNIT_BYTES: usize = 4 << 10;
/// Decoded and converted, a message of many short names takes about this many times its size.
const DECODED_FACTOR: usize = 12;
/// The memory for the decoded messages of reads, and again for those of changes.
const DECODED_BUDGET: MemorySize = MemorySize::Percent(if cfg!(test) { 0 } else { 10 });
const DECODED_BUDGET_NAME: &str = "requests";
/// How long a message may wait for room.
const MAX_WAIT: Duration = Duration::from_secs(60);

pub(super) fn decoded_budget() -> FairLimit {
    FairLimit::new(DECODED_BUDGET.bytes().max(2 * limits::MESSAGE_BYTES)).with_gauge(DECODED_BUDGET_NAME, 1)
}

/// Waits until `claim` has what a message of `bytes` takes when the message is decoded. Requests have a limited number of
/// items, so the largest consist of long texts, which do not grow.
pub(super) async fn reserve_decoded(claim: &mut Claim, bytes: usize) -> Result<(), Status> {
    let room = claim.grow(bytes.saturating_mul(DECODED_FACTOR).min(limits::MESSAGE_BYTES), DECODED_BUDGET_NAME);
    let waited = tokio::time::timeout(MAX_WAIT, room).await;
    waited.map_err(|_| no_memory(claim.client()))
}

fn no_memory(client: &Client) -> Status {
    refusals::count("memory", client);
    Status::resource_exhausted(format!(
        "the requests that the node is reading need more memory than it has for them, and {}; send a smaller request, or try \
         again later",
        client.over_share()
    ))
}

#[derive(Debug, Clone)]
pub(crate) struct MemoryBudget {
    pieces: FairLimit,
    client: Client,
}

impl MemoryBudget {
    /// Creates a budget of this many bytes.
    pub(crate) fn new(bytes: usize) -> Self {
        let pieces = FairLimit::new(bytes / MEMORY_UNIT_BYTES).with_gauge("request_bodies", MEMORY_UNIT_BYTES);
        Self { pieces, client: Client::default() }
    }

    /// The same budget, whose shares count for `client`.
    pub(crate) fn of(&self, client: &Client) -> Self {
        Self { pieces: self.pieces.clone(), client: client.clone() }
    }

    /// The same, but smaller on a node with little memory. The largest message of gRPC always fits.
    pub(crate) fn at_most(bytes: usize) -> Self {
        Self::new(buffer_size(bytes).max(2 * limits::MESSAGE_BYTES))
    }

    pub(crate) fn share(&self) -> MemoryShare {
        self.share_of(self.client.clone())
    }

    pub(super) fn share_of(&self, client: Client) -> MemoryShare {
        MemoryShare { reserved: self.pieces.claim_for(client), left: 0 }
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::at_most(limits::GATEWAY_BODIES_BYTES)
    }
}

/// The memory of one body, released on drop.
#[derive(Debug)]
pub(crate) struct MemoryShare {
    reserved: Claim,
    /// The unused bytes of the last unit.
    left: usize,
}

impl MemoryShare {
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        if let Some(left) = self.left.checked_sub(bytes) {
            self.left = left;
            return Ok(());
        }
        let pieces = (bytes - self.left).div_ceil(MEMORY_UNIT_BYTES);
        if !self.reserved.try_grow(pieces) {
            return Err(no_memory(self.reserved.client()));
        }
        self.left = self.left + pieces * MEMORY_UNIT_BYTES - bytes;
        Ok(())
    }

    pub(super) fn release(&mut self) {
        self.reserved.resize(0);
        self.left = 0;
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn shares_never_take_more_than_there_is_and_give_it_back() {
        let memory = MemoryBudget::new(3 * MEMORY_UNIT_BYTES);
        let mut one = memory.share();
        (0..MEMORY_UNIT_BYTES).for_each(|_| one.reserve(1).expect("one piece"));
        let mut other = memory.share();
        other.reserve(2 * MEMORY_UNIT_BYTES).expect("the rest");
        assert_eq!(one.reserve(1).expect_err("nothing left").code(), tonic::Code::ResourceExhausted);
        memory.of(&Client::new("quiet", "app")).share().reserve(1).expect("another client is below its share");
        drop(other);
        one.reserve(2 * MEMORY_UNIT_BYTES).expect("given back");
        assert_eq!(one.reserve(usize::MAX / 2).expect_err("far too much").code(), tonic::Code::ResourceExhausted);
        drop(one);
        assert_eq!(memory.pieces.held(), 0);
    }
}
