//! Lets `quorate bench` measure etcd for comparison, with each relationship stored as a key. It covers the two
//! operations that both systems have: a durable, replicated write, and a linearizable read.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use prost::bytes::Bytes;
use quorate_cli_common::failure::Failure;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::connection::{NodeConnection, OperationResult};
use super::dataset::{Dataset, Distribution, DistributionSampler, Query};
use super::messages::{PutRequest, RangeRequest, TxnOperation, TxnRequest};
use super::operation::{Call, Expected, Operation};
use super::operation_sequence::{ETCD_VALUE, etcd_key};

/// Puts in a transaction; etcd takes 128.
const PUTS: u64 = 100;
const IN_FLIGHT: usize = 16;
const PREPARED: u64 = 1 << 16;

/// Loads the flat part of the dataset.
pub(super) async fn load(lane: &NodeConnection, dataset: &Dataset) -> Result<(), Failure> {
    let flat = &dataset.flat;
    let starts = (0..flat.pairs()).step_by(usize::try_from(PUTS).expect("a small number"));
    futures::stream::iter(starts)
        .map(|start| {
            let mut lane = lane.clone();
            async move {
                let numbers = start..(start + PUTS).min(flat.pairs());
                let put = |at| PutRequest { key: key(&flat.nth_pair(at)), value: Bytes::from_static(ETCD_VALUE) };
                let success = numbers.map(|at| TxnOperation { put: Some(put(at)) }).collect();
                let request = TxnRequest { success };
                lane.perform(&Operation::new(Call::EtcdTransaction, &request, Expected::Done, PUTS)).await
            }
        })
        .buffer_unordered(IN_FLIGHT)
        .try_for_each(|_| async { Ok(()) })
        .await
        .map_err(|status| Failure::new(format!("loading: {}", status.message())))
}

pub(super) fn reads(dataset: &Dataset, serializable: bool, seed: u64) -> Arc<[Operation]> {
    let mut random = StdRng::seed_from_u64(seed);
    let picker = DistributionSampler::new(Distribution::Uniform, dataset.flat.documents());
    let read = |query: &Query| {
        let request = RangeRequest { key: key(query), serializable };
        Operation::new(Call::EtcdRange, &request, Expected::Value(Bytes::from_static(ETCD_VALUE)), 1)
    };
    (0..PREPARED)
        .map(|_| {
            let document = picker.pick(&mut random);
            read(&dataset.flat.hit(document, &mut random))
        })
        .collect()
}

/// Which of these were written, acknowledged, and are not there.
pub(super) async fn wrong_answers(lane: &NodeConnection, queries: &[Query]) -> Result<Vec<Query>, Failure> {
    let mut wrong = Vec::new();
    for query in queries {
        let request = RangeRequest { key: key(query), serializable: false };
        let value = Expected::Value(Bytes::from_static(ETCD_VALUE));
        let answer = lane.clone().perform(&Operation::new(Call::EtcdRange, &request, value, 1)).await;
        match answer.map_err(|status| Failure::new(status.message()))? {
            OperationResult::Right(_) => {}
            OperationResult::Wrong(_) => wrong.push(query.clone()),
        }
    }
    Ok(wrong)
}

fn key(query: &Query) -> Bytes {
    etcd_key(&query.document, &query.user)
}
