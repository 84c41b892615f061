//! Adds a backup fault to a synthetic record (a simulated valid run that tests the checkers). The restored backup has
//! the last state, and the fault's expectation holds.

use serde_json::json;

use super::Simulation;
use crate::history::{Expectation, FaultKind, FaultRecord, ListingDigest, RestoredBackup, Store};

impl Simulation {
    pub(super) fn backup(&self) -> FaultRecord {
        let (index, _, state, _) = self.latest();
        let listings = vec![ListingDigest::of(Store::Default, "seat", state.list("seat", None))];
        let backup = RestoredBackup { index: *index, failure: None, listings };
        let expectations = vec![Expectation::always("all is well", true)];
        FaultRecord {
            kind: FaultKind::Backup,
            nodes: vec![1],
            leader: Some(1),
            from: 0,
            until: 1,
            effective: Some(true),
            recovered_after: None,
            detail: json!({ (FaultRecord::BACKUP): backup, (FaultRecord::EXPECTATIONS): expectations }),
        }
    }
}
