//! Invariant: stores are isolated. No answer in one store depends on the data of another, and no answer is from a state
//! in which the store does not exist.
//!
//! The right answers of a store follow from its own entries alone. An answer that these do not explain, and that
//! another store would have given, comes from there.

use quorate_core::model::StoreRecord;

use crate::history::{Op, OperationResult};
use crate::model::Model;

/// `stores` has the history and the replayed log of each store.
pub fn broken(stores: &[(&StoreRecord, &[Op], &Model)]) -> Vec<String> {
    let mut broken = Vec::new();
    for (store, history, model) in stores {
        for op in *history {
            let OperationResult::Check { query, found: Ok((index, verdict)), .. } = &op.did else { continue };
            if model.deleted.is_some_and(|deleted| deleted <= *index) {
                broken.push(format!("{} has no data at {index}: {op:?}", store.name));
            }
            let times = model.times_of_check(*index, &op.seen);
            let explains = |model: &Model| model.verdicts(query, *index, times).contains(verdict);
            let other = stores.iter().find(|(other, _, model)| other.id != store.id && explains(model));
            if let Some((other, ..)) = other.filter(|_| !explains(model)) {
                broken.push(format!("{} answers as {} would: {op:?}", store.name, other.name));
            }
        }
    }
    broken
}
