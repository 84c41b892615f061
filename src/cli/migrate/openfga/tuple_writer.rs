//! Applies a net difference to the copy of a store. First runs, repeated runs and following all write through this file.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::job::{Job, has_jobs};
use quorate_cli_common::output::{note, progress};
use quorate_core::schema::NetChange;
use quorate_wire::openfga::v1::{
    TupleKey, TupleKeyWithoutCondition, WriteRequest, WriteRequestDeletes, WriteRequestWrites,
};

use super::client::OpenfgaEndpoint;
use super::difference::Change;
use super::model_barrier::SourceModels;
use super::tuple_hashes::TupleHashes;
use super::write_order::{WriteCall, per_write, plan};

/// The number of simultaneous writes.
pub(super) const IN_FLIGHT: usize = 8;
const IGNORE: &str = "ignore";

pub(super) struct TupleWriter<'a> {
    pub(super) destination: &'a OpenfgaEndpoint,
    /// The id of the copy.
    pub(super) store: &'a str,
    pub(super) source_models: &'a SourceModels,
    /// The ids of the models at the destination, latest first.
    pub(super) models: &'a [String],
    /// The position in `models` of the earlier model that last accepted tuples which the latest one refused; 0 if none did.
    pub(super) earlier: &'a AtomicUsize,
    pub(super) patience: Duration,
}

/// Says that the copy passes through states which its source never had. Stopping would hold up the revocations behind them.
pub(super) fn warn_of_order(store: &str, what: &str) {
    note(format_args!(
        "warning: no order of writes is safe for {what} in the store {store}; until they are written, the copy may allow what \
         its source never did"
    ));
}

impl TupleWriter<'_> {
    pub(super) async fn apply(&self, difference: Vec<Change>) -> Result<(), Failure> {
        if difference.is_empty() {
            return Ok(());
        }
        let plan = plan(&self.source_models.order(), difference);
        self.send_all(plan.deletions).await?;
        self.send_all(plan.restrictions).await?;
        if !plan.unordered.is_empty() && !self.stage(&plan.unordered).await? {
            warn_of_order(self.store, &format!("{} changes that can restrict access", plan.unordered.len()));
            for changes in plan.unordered.chunks(per_write()) {
                self.send_replacing(changes).await?;
            }
        }
        self.send_all(plan.grants).await
    }

    /// Writes `changes` as one job; false if the destination has no jobs.
    async fn stage(&self, changes: &[Change]) -> Result<bool, Failure> {
        let cluster = self.destination.in_store(self.store);
        if !self.destination.is_cluster() || !has_jobs(&cluster, self.patience).await? {
            return Ok(false);
        }
        let updates = changes.iter().filter_map(|change| Some((change.to_update()?, change.time))).collect();
        let job = Job::new(&cluster, self.patience);
        if let Err(error) = job.stage_copies(updates).await {
            job.abandon().await;
            return Err(error.into());
        }
        job.publish(&progress(None)).await?;
        Ok(true)
    }

    /// Deletes the tuples that `changes` replace, and then sends the changes.
    async fn send_replacing(&self, changes: &[Change]) -> Result<(), Failure> {
        let replaced = changes.iter().filter(|change| change.kind == NetChange::Replace);
        self.send(replaced.map(|change| Change::delete(change.tuple.clone())).collect()).await?;
        self.send(changes.to_vec()).await
    }

    async fn send_all(&self, calls: Vec<WriteCall>) -> Result<(), Failure> {
        let sends: Vec<_> = calls.into_iter().map(|call| self.send(call)).collect();
        stream::iter(sends).buffer_unordered(IN_FLIGHT).try_collect().await
    }

    /// Makes one call, if one model accepts all its tuples. Tuples that the latest model refuses were written under an earlier
    /// one, and count for nothing under the latest. So they are written first, each under a model that accepts it.
    pub(super) async fn send(&self, call: WriteCall) -> Result<(), Failure> {
        let mut parts = if call.is_empty() { Vec::new() } else { vec![call] };
        while let Some(part) = parts.pop() {
            let earlier = self.earlier.load(Ordering::Relaxed);
            let mut refused = self.send_under(0, &part).await?;
            if refused.is_some() && earlier > 0 && self.send_under(earlier, &part).await?.is_none() {
                continue;
            }
            if refused.is_some() && part.len() > 1 {
                let counts = |it: &Change| it.kind == NetChange::Delete || self.source_models.counts_at_copy(&it.tuple);
                let (mut rest, mut first): (Vec<Change>, Vec<Change>) = part.into_iter().partition(counts);
                if first.is_empty() || rest.is_empty() {
                    first.append(&mut rest);
                    rest = first.split_off(first.len() / 2);
                }
                parts.extend([rest, first]);
                continue;
            }
            for index in 1..self.models.len() {
                if refused.is_some() && self.send_under(index, &part).await?.is_none() {
                    self.earlier.store(index, Ordering::Relaxed);
                    refused = None;
                }
            }
            if let Some(error) = refused {
                return Err(self.destination.explain(error));
            }
        }
        Ok(())
    }

    /// Makes a call under the model at `index` in `models`. Returns the error if the model refuses it.
    async fn send_under(&self, index: usize, changes: &[Change]) -> Result<Option<CallError>, Failure> {
        // An empty id means the latest model, also if a newer one exists by now.
        let model = if index == 0 { "" } else { self.models.get(index).map_or("", String::as_str) };
        let written = match self.write(model, changes).await {
            Err(error) if error.code() == tonic::Code::Aborted => {
                self.delete_conflicting(changes).await?;
                self.write(model, changes).await
            }
            written => written,
        };
        match written {
            Ok(()) => Ok(None),
            Err(error) if error.is_transient() => Err(self.destination.explain(error)),
            Err(error) => Ok(Some(error)),
        }
    }

    /// Deletes those tuples to be written that somebody else has written to the copy with another condition.
    async fn delete_conflicting(&self, changes: &[Change]) -> Result<(), Failure> {
        let mut conflicting = Vec::new();
        for Change { tuple, .. } in changes.iter().filter(|change| change.kind != NetChange::Delete) {
            let mut held = TupleHashes::default();
            self.destination.read_one(self.store, tuple).await?.inspect(|stored| held.add(stored));
            if held.has_key(tuple) && !held.has(tuple) {
                conflicting.push(Change::delete(tuple.clone()));
            }
        }
        if conflicting.is_empty() {
            return Ok(());
        }
        self.write("", &conflicting).await.map_err(|error| self.destination.explain(error))
    }

    async fn write(&self, model: &str, changes: &[Change]) -> Result<(), CallError> {
        let (deleted, written): (Vec<&Change>, Vec<&Change>) =
            changes.iter().partition(|change| change.kind == NetChange::Delete);
        let plain = |change: &Change| {
            let TupleKey { user, relation, object, condition: _ } = change.tuple.clone();
            TupleKeyWithoutCondition { user, relation, object }
        };
        let deletes =
            WriteRequestDeletes { tuple_keys: deleted.into_iter().map(plain).collect(), on_missing: IGNORE.to_owned() };
        let (tuple_keys, times): (Vec<TupleKey>, Vec<_>) =
            written.into_iter().map(|it| (it.tuple.clone(), it.time)).unzip();
        let writes = WriteRequestWrites { tuple_keys, on_duplicate: IGNORE.to_owned() };
        let request = WriteRequest {
            store_id: self.store.to_owned(),
            writes: Some(writes).filter(|writes| !writes.tuple_keys.is_empty()),
            deletes: Some(deletes).filter(|deletes| !deletes.tuple_keys.is_empty()),
            authorization_model_id: model.to_owned(),
        };
        self.destination.write(&request, &times).await
    }
}
