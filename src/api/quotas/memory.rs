//! The memory limits of all requests together: for their bodies, and for what those are decoded to.
//!
//! A half-read body never waits for memory: two could wait for each other forever. A complete message waits to be decoded. A request
//! that could not fit even if it were alone is not told to retry.

use std::time::Duration;

use quorate_core::model::{Error, ErrorCode, limits};
use quorate_io::process_memory;
use quorate_runtime::config::MemorySize;
use quorate_runtime::sharing::{Claim, Client, FairLimit};
use quorate_wire::request_messages::never_fits;
use tonic::Status;

use super::refusals;
use crate::to_status;

/// The number of bytes in one unit of memory.
const MEMORY_UNIT_BYTES: usize = 4 << 10;
/// The memory for the decoded messages of reads, again for those of changes, and again for AuthZEN's requests.
const DECODED_BUDGET: MemorySize = MemorySize::Percent(if cfg!(test) { 0 } else { 10 });
const DECODED_BUDGET_NAME: &str = "requests";

/// The memory for decoded requests. A clone is the same budget.
#[derive(Debug, Clone)]
pub(crate) struct DecodedBudget {
    bytes: FairLimit,
    capacity: usize,
    limit: usize,
}

impl DecodedBudget {
    pub(crate) fn new() -> Self {
        let capacity = DECODED_BUDGET.bytes().max(2 * limits::MESSAGE_BYTES);
        let bytes = FairLimit::new(capacity).with_gauge(DECODED_BUDGET_NAME, 1);
        Self { bytes, capacity, limit: process_memory::request_limit() }
    }

    /// The most memory that one request may take.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Waits at most `patience` for a claim of `bytes`. A request that takes more than the budget has claims all of it.
    pub(crate) async fn reserve(&self, client: Client, bytes: usize, patience: Duration) -> Result<Claim, Status> {
        let mut claim = self.bytes.claim_for(client);
        let waited = tokio::time::timeout(patience, claim.grow(bytes.min(self.capacity), DECODED_BUDGET_NAME)).await;
        if waited.is_ok() { Ok(claim) } else { Err(no_memory(claim.client())) }
    }

    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        self.bytes.held()
    }
}

fn no_memory(client: &Client) -> Status {
    refusals::count("memory", client);
    let message = format!(
        "the requests that the node is reading need more memory than it has for them, and {}; send a smaller request, or try \
         again later",
        client.over_share()
    );
    to_status(Error::new(ErrorCode::ResourceExhausted, message))
}

#[derive(Debug, Clone)]
pub(crate) struct MemoryBudget {
    pieces: FairLimit,
    bytes: usize,
    client: Client,
}

impl MemoryBudget {
    /// Creates a budget of this many bytes.
    pub(crate) fn new(bytes: usize) -> Self {
        let pieces = FairLimit::new(bytes / MEMORY_UNIT_BYTES).with_gauge("request_bodies", MEMORY_UNIT_BYTES);
        Self { pieces, bytes, client: Client::default() }
    }

    /// The same budget, whose shares count for `client`.
    pub(crate) fn of(&self, client: &Client) -> Self {
        Self { client: client.clone(), ..self.clone() }
    }

    pub(crate) fn share(&self) -> MemoryShare {
        self.share_of(self.client.clone())
    }

    /// A further share of the request that has `other`.
    pub(crate) fn share_beside(&self, other: &MemoryShare) -> MemoryShare {
        MemoryShare { beside: other.reserved.amount(), ..self.share() }
    }

    pub(super) fn share_of(&self, client: Client) -> MemoryShare {
        MemoryShare { reserved: self.pieces.claim_for(client), left: 0, limit: self.bytes, beside: 0 }
    }
}

/// The budget for JSON: for the texts, and the messages that are made of them.
impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(process_memory::request_limit())
    }
}

/// The memory of one body, released on drop.
#[derive(Debug)]
pub(crate) struct MemoryShare {
    reserved: Claim,
    /// The unused bytes of the last unit.
    left: usize,
    /// The bytes of the whole budget.
    limit: usize,
    /// The units that the request holds in another share.
    beside: usize,
}

impl MemoryShare {
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        if let Some(left) = self.left.checked_sub(bytes) {
            self.left = left;
            return Ok(());
        }
        let pieces = (bytes - self.left).div_ceil(MEMORY_UNIT_BYTES);
        if pieces > (self.limit / MEMORY_UNIT_BYTES).saturating_sub(self.reserved.amount() + self.beside) {
            return Err(never_fits(self.limit));
        }
        if !self.reserved.try_grow(pieces) {
            return Err(no_memory(self.reserved.client()));
        }
        self.left = self.left + pieces * MEMORY_UNIT_BYTES - bytes;
        Ok(())
    }

    /// Makes the share at least this large.
    pub(super) fn grow_to(&mut self, bytes: usize) -> Result<(), Status> {
        self.reserve(bytes.saturating_sub(self.reserved.amount() * MEMORY_UNIT_BYTES - self.left))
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
        assert_eq!(one.reserve(usize::MAX / 2).expect_err("far too much").code(), tonic::Code::OutOfRange);
        assert_eq!(
            memory.share_beside(&one).reserve(1).expect_err("the request has it all").code(),
            tonic::Code::OutOfRange
        );
        drop(one);
        assert_eq!(memory.pieces.held(), 0);
    }
}
