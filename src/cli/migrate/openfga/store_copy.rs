//! Copies one store: its models, its tuples, and the changes since.
//! Also compares the contents of two stores, by a hash for each tuple.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use futures::{TryStreamExt as _, stream};
use prost_types::Timestamp;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{note, progress};
use quorate_convert::to_json_text;
use quorate_core::model::Language;
use quorate_wire::openfga::v1::{
    Store, Tuple, TupleChange, TupleKey, TupleKeyWithoutCondition, TupleOperation, WriteRequest, WriteRequestDeletes,
    WriteRequestWrites,
};

use super::CopyArgs;
use super::client::OpenfgaEndpoint;
use super::id_map::{CopiedStore, IdMap};
use crate::restrictions::RestrictionCopy;

/// Also read changes from this long before the copy began: clocks differ, and a source may report a write late.
/// Repeating changes has no effect as long as they are in order.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(600);
/// The maximum number of tuples in one write.
const PER_WRITE: usize = 100;
/// The maximum number of changes that are processed together.
const MAX_CHANGES: usize = 1_000_000;
/// The number of simultaneous writes.
const IN_FLIGHT: usize = 8;
/// The time between two comparisons of sides that differ.
const PAUSE: Duration = Duration::from_millis(200);
const IGNORE: &str = "ignore";

/// A tuple, and when it was written at the source.
type Dated = (TupleKey, Option<Timestamp>);

#[derive(Debug, Default)]
pub(super) struct StoreCopyResult {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) models: usize,
    pub(super) tuples: usize,
    /// Tuples that only the destination had.
    pub(super) deleted: usize,
    pub(super) changes: usize,
}

/// A store that is being copied and followed.
pub(super) struct StoreCopy {
    pub(super) moved: StoreCopyResult,
    /// The ids of its copy.
    pub(super) copied: CopiedStore,
    pub(super) restrictions: RestrictionCopy,
    /// The latest model that both sides have, by its id at the source.
    latest: String,
    /// The ids of all models at the destination, latest first.
    models: Vec<String>,
    /// The position in `models` of the earlier model that last accepted tuples which the latest one refused; 0 if none
    /// did.
    earlier: AtomicUsize,
    start: Timestamp,
    /// The position after the last change that was applied.
    token: String,
    /// The tuples that change while both sides are compared.
    touched: Option<ChangedTuples>,
}

impl StoreCopy {
    /// A copy that has not begun.
    fn new(
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        store: Store,
        copied: CopiedStore,
        args: &CopyArgs,
    ) -> Self {
        let (from, to) = (source.in_store(&store.id), destination.in_store(&copied.id));
        Self {
            restrictions: RestrictionCopy::new(from, Some(to), Language::Openfga, args.patience, args.restrictions),
            moved: StoreCopyResult { id: store.id, name: store.name, ..StoreCopyResult::default() },
            copied,
            latest: String::new(),
            models: Vec::new(),
            earlier: AtomicUsize::new(0),
            start: Timestamp::from(SystemTime::now() - CLOCK_SKEW_MARGIN),
            token: String::new(),
            touched: None,
        }
    }

    /// Copies the data of the source, and deletes data that only the destination has.
    pub(super) async fn begin(
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
        store: Store,
        args: &CopyArgs,
    ) -> Result<Self, Failure> {
        let there = destination.stores().await?;
        let copied = match ids.copy_of(&store.id).filter(|copied| there.iter().any(|known| known.id == copied.id)) {
            Some(copied) => copied,
            None => CopiedStore { id: destination.create_store(&store).await?, ..CopiedStore::default() },
        };
        ids.keep(&store.id, &copied)?;
        let mut moving = Self::new(source, destination, store, copied, args);
        // First, so that no tuple ever counts there without them.
        moving.restrictions.tighten().await.map_err(|failure| failure.at(format_args!("store {}", moving.moved.id)))?;
        moving.copy_models(source, destination, ids).await?;
        let there = moving.copy_tuples(source, destination).await?;
        moving.delete_others(destination, &there).await?;
        Ok(moving)
    }

    /// Copies missing models with their assertions. Begins with the oldest, so that the latest model is the same on
    /// both sides.
    pub(super) async fn copy_models(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
    ) -> Result<(), Failure> {
        let from = &self.moved.id;
        let to = self.copied.id.clone();
        let wanted = source.models(from).await?;
        let known = destination.models(&to).await?;
        self.models.clear();
        for model in wanted.iter().rev() {
            let copy = self.copied.models.get(&model.id).unwrap_or(&model.id).clone();
            let is_there = known.iter().any(|it| it.id == copy);
            let copy = if is_there { copy } else { destination.write_model(&to, model).await? };
            if self.copied.models.insert(model.id.clone(), copy.clone()).as_ref() != Some(&copy) {
                ids.keep(from, &self.copied)?;
            }
            let there = if is_there { destination.assertions(&to, &copy).await? } else { Vec::new() };
            let assertions = source.assertions(from, &model.id).await?;
            if assertions != there {
                destination.write_assertions(&to, &copy, assertions).await?;
            }
            self.models.insert(0, copy);
        }
        // A model that was written there would decide instead.
        let latest = destination.latest_model(&to).await?;
        if self.models.first().is_some_and(|copy| *copy != latest) {
            let message =
                format!("the latest model of the copy {to} is {latest}, which is not the latest one of the source");
            return Err(Failure::new(message).hint(
                "at the source, write the model that shall decide, even if it is the same, and repeat the command",
            ));
        }
        self.moved.models = wanted.len();
        self.latest = wanted.into_iter().next().map(|model| model.id).unwrap_or_default();
        Ok(())
    }

    async fn copy_tuples(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
    ) -> Result<TupleHashes, Failure> {
        let store = self.moved.id.clone();
        let mut all = TupleHashes::default();
        let bar = progress(None);
        let pages = stream::try_unfold(Some(String::new()), |token| {
            let store = store.as_str();
            async move {
                let Some(token) = token else { return Ok::<_, Failure>(None) };
                let page = source.read(store, token).await?;
                let next = Some(page.continuation_token).filter(|token| !token.is_empty());
                let dated = |tuple: Tuple| Some((tuple.key?, tuple.timestamp));
                let tuples: Vec<Dated> = page.tuples.into_iter().filter_map(dated).collect();
                Ok(Some((tuples, next)))
            }
        });
        let writes = pages.map_ok(|tuples| async {
            self.put(destination, tuples.clone()).await?;
            Ok(tuples)
        });
        let mut written = std::pin::pin!(writes.try_buffered(IN_FLIGHT));
        while let Some(tuples) = written.try_next().await? {
            tuples.iter().for_each(|(tuple, _)| all.add(tuple));
            bar.set_message(format!(
                "{}: {} tuples copied",
                quorate_core::text_encoding::printable(&self.moved.name),
                all.count()
            ));
        }
        bar.finish_and_clear();
        Ok(all)
    }

    /// Deletes tuples that only the destination has: the source may have deleted them since an earlier run.
    async fn delete_others(&mut self, destination: &OpenfgaEndpoint, there: &TupleHashes) -> Result<(), Failure> {
        let mut token = String::new();
        let mut others = Vec::new();
        loop {
            let page = destination.read(&self.copied.id, token).await?;
            others.extend(page.tuples.into_iter().filter_map(|tuple| tuple.key).filter(|tuple| !there.has(tuple)));
            token = page.continuation_token;
            if token.is_empty() {
                break;
            }
        }
        self.moved.deleted = others.len();
        for part in others.chunks(PER_WRITE) {
            self.delete(destination, part).await?;
        }
        Ok(())
    }

    /// Applies the new changes of the source, and returns their number. Only the last change of each tuple counts:
    /// intermediate states are skipped, so that revoked access never returns, not even for a moment.
    pub(super) async fn catch_up(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
    ) -> Result<usize, Failure> {
        let mut changes = Vec::new();
        let mut token = self.token.clone();
        loop {
            let page = source.changes(&self.moved.id, token.clone(), self.start).await?;
            let is_last = page.changes.is_empty();
            changes.extend(page.changes);
            if !page.continuation_token.is_empty() {
                token = page.continuation_token;
            }
            if is_last || changes.len() >= MAX_CHANGES {
                break;
            }
        }
        // A new model is not among the changes. Tuples may have been written under it.
        if source.latest_model(&self.moved.id).await? != self.latest {
            self.copy_models(source, destination, ids).await?;
        }
        let count = changes.len();
        if count > 0 {
            self.restrictions.tighten_before(None).await?;
        }
        if let Some(touched) = &mut self.touched {
            changes.iter().filter_map(|change| change.tuple_key.as_ref()).for_each(|key| touched.add(key));
        }
        let (deletes, writes) = final_changes(changes);
        for part in deletes.chunks(PER_WRITE) {
            self.delete(destination, part).await?;
        }
        for part in writes.chunks(PER_WRITE) {
            self.put(destination, part.to_vec()).await?;
        }
        self.token = token;
        self.moved.changes += count;
        Ok(count)
    }

    /// Follows the source until both sides are equal. If it `goes_on`, ignores tuples that change during the
    /// comparison.
    pub(super) async fn settle(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
        goes_on: bool,
        retry_timeout: Duration,
    ) -> Result<(), Failure> {
        let begin = Instant::now();
        loop {
            self.catch_up(source, destination, ids).await?;
            self.touched = goes_on.then(ChangedTuples::default);
            let there = TupleHashes::read(source, &self.moved.id).await?;
            let here = TupleHashes::read(destination, &self.copied.id).await?;
            self.moved.tuples = here.count();
            if goes_on {
                // Read all changes that the source made during the comparison.
                self.catch_up(source, destination, ids).await?;
            }
            let differences = there.differences(&here, &self.touched.take().unwrap_or_default());
            if differences == 0 {
                return Ok(());
            }
            if begin.elapsed() > retry_timeout {
                let store = &self.moved.id;
                return Err(Failure::new(format!("{differences} tuples of store {store} still differ"))
                    .hint("repeat the command while less is written to the source"));
            }
            note(format_args!(
                "{}: {differences} tuples differ, since the source is in use; following",
                self.moved.name
            ));
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Writes tuples that may already exist, also with another condition. Tuples that the latest model refuses were
    /// written under an earlier one, so the earlier models are tried for them.
    async fn put(&self, destination: &OpenfgaEndpoint, tuples: Vec<Dated>) -> Result<(), Failure> {
        let mut parts = if tuples.is_empty() { Vec::new() } else { vec![tuples] };
        while let Some(mut part) = parts.pop() {
            let earlier = self.earlier.load(Ordering::Relaxed);
            let mut refused = self.put_under(destination, 0, &part).await?;
            if refused.is_some() && earlier > 0 && self.put_under(destination, earlier, &part).await?.is_none() {
                continue;
            }
            if refused.is_some() && part.len() > 1 {
                let rest = part.split_off(part.len() / 2);
                parts.extend([rest, part]);
                continue;
            }
            for index in 1..self.models.len() {
                if refused.is_some() && self.put_under(destination, index, &part).await?.is_none() {
                    self.earlier.store(index, Ordering::Relaxed);
                    refused = None;
                }
            }
            if let Some(error) = refused {
                return Err(destination.explain(error));
            }
        }
        Ok(())
    }

    /// Writes tuples under the model at `index` in `models`. Returns the error if the model refuses them.
    async fn put_under(
        &self,
        destination: &OpenfgaEndpoint,
        index: usize,
        tuples: &[Dated],
    ) -> Result<Option<CallError>, Failure> {
        // An empty id means the latest model, also if a newer one exists by now.
        let model = if index == 0 { "" } else { self.models.get(index).map_or("", String::as_str) };
        let (keys, times): (Vec<TupleKey>, Vec<Option<Timestamp>>) = tuples.iter().cloned().unzip();
        let write = || self.request(model, Vec::new(), keys.clone());
        let written = match destination.write(&write(), &times).await {
            Err(error) if error.code() == tonic::Code::Aborted => {
                self.delete(destination, &keys).await?;
                destination.write(&write(), &times).await
            }
            written => written,
        };
        match written {
            Ok(()) => Ok(None),
            Err(error) if error.is_transient() => Err(destination.explain(error)),
            Err(error) => Ok(Some(error)),
        }
    }

    async fn delete(&self, destination: &OpenfgaEndpoint, tuples: &[TupleKey]) -> Result<(), Failure> {
        let deleted = destination.write(&self.request("", tuples.to_vec(), Vec::new()), &[]).await;
        deleted.map_err(|error| destination.explain(error))
    }

    fn request(&self, model: &str, deletes: Vec<TupleKey>, writes: Vec<TupleKey>) -> WriteRequest {
        let plain =
            |TupleKey { user, relation, object, condition: _ }| TupleKeyWithoutCondition { user, relation, object };
        let deletes =
            WriteRequestDeletes { tuple_keys: deletes.into_iter().map(plain).collect(), on_missing: IGNORE.to_owned() };
        let writes = WriteRequestWrites { tuple_keys: writes, on_duplicate: IGNORE.to_owned() };
        WriteRequest {
            store_id: self.copied.id.clone(),
            writes: Some(writes).filter(|writes| !writes.tuple_keys.is_empty()),
            deletes: Some(deletes).filter(|deletes| !deletes.tuple_keys.is_empty()),
            authorization_model_id: model.to_owned(),
        }
    }
}

/// Returns the final state of each tuple: first the deleted ones, then the written ones.
fn final_changes(changes: Vec<TupleChange>) -> (Vec<TupleKey>, Vec<Dated>) {
    let mut last = HashMap::new();
    for (at, change) in changes.into_iter().enumerate() {
        let is_deleted = change.operation() == TupleOperation::Delete;
        let Some(key) = change.tuple_key else { continue };
        let index = (key.user.clone(), key.relation.clone(), key.object.clone());
        last.insert(index, (at, is_deleted, (key, change.timestamp)));
    }
    let mut last: Vec<_> = last.into_values().collect();
    last.sort_unstable_by_key(|(at, _, _)| *at);
    let (deleted, written): (Vec<_>, Vec<_>) = last.into_iter().partition(|(_, is_deleted, _)| *is_deleted);
    let deleted = deleted.into_iter().map(|(_, _, (key, _))| key).collect();
    (deleted, written.into_iter().map(|(_, _, dated)| dated).collect())
}

// The contents of a store, as a hash for each tuple: used to compare two sides, and to find tuples that only one side
// has.

/// The tuples of a store: maps the hash of user, relation and object to the hash of the whole tuple.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TupleHashes(HashMap<u128, u128>);

/// The tuples that changed during a comparison, by the hash of user, relation and object.
#[derive(Debug, Default)]
pub(super) struct ChangedTuples(HashSet<u128>);

impl ChangedTuples {
    pub(super) fn add(&mut self, tuple: &TupleKey) {
        self.0.insert(about(tuple));
    }
}

impl TupleHashes {
    pub(super) async fn read(side: &OpenfgaEndpoint, store: &str) -> Result<Self, Failure> {
        let mut all = Self::default();
        let mut token = String::new();
        loop {
            let page = side.read(store, token).await?;
            page.tuples.iter().filter_map(|tuple| tuple.key.as_ref()).for_each(|key| all.add(key));
            token = page.continuation_token;
            if token.is_empty() {
                return Ok(all);
            }
        }
    }

    pub(super) fn add(&mut self, tuple: &TupleKey) {
        self.0.insert(about(tuple), whole(tuple));
    }

    pub(super) fn has(&self, tuple: &TupleKey) -> bool {
        self.0.get(&about(tuple)) == Some(&whole(tuple))
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Counts the tuples that only one side has, or that differ. Ignores those in `touched`.
    pub(super) fn differences(&self, other: &Self, touched: &ChangedTuples) -> usize {
        let lacks = |one: &Self, it: &(&u128, &u128)| one.0.get(it.0) != Some(it.1) && !touched.0.contains(it.0);
        let missing = self.0.iter().filter(|it| lacks(other, it)).count();
        missing + other.0.iter().filter(|it| !self.0.contains_key(it.0) && lacks(self, it)).count()
    }
}

fn about(TupleKey { user, relation, object, condition: _ }: &TupleKey) -> u128 {
    hash(&[user, relation, object])
}

/// Hashes the whole tuple. A missing context counts as an empty one.
fn whole(TupleKey { user, relation, object, condition }: &TupleKey) -> u128 {
    let Some(condition) = condition else { return hash(&[user, relation, object]) };
    let context = condition.context.as_ref().filter(|context| !context.fields.is_empty());
    hash(&[user, relation, object, &condition.name, &to_json_text(context).unwrap_or_default()])
}

fn hash(parts: &[&str]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    let mut first = [0; 16];
    first.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    u128::from_le_bytes(first)
}

#[cfg(test)]
mod tests {
    use quorate_wire::openfga::v1::RelationshipCondition;

    use super::*;

    #[test]
    fn of_several_changes_to_a_tuple_the_last_one_counts() {
        let change = |user: &str, operation: TupleOperation| TupleChange {
            tuple_key: Some(TupleKey { user: user.to_owned(), ..TupleKey::default() }),
            operation: operation.into(),
            timestamp: None,
        };
        use TupleOperation::{Delete, Write};
        let changes = [("a", Write), ("b", Write), ("a", Delete), ("c", Delete), ("c", Write)];
        let (deleted, written) = final_changes(changes.map(|(user, operation)| change(user, operation)).to_vec());
        let users = |keys: Vec<TupleKey>| keys.into_iter().map(|key| key.user).collect::<Vec<_>>();
        let written = written.into_iter().map(|(key, _)| key).collect();
        assert_eq!((users(deleted), users(written)), (vec!["a".to_owned()], vec!["b".to_owned(), "c".to_owned()]));
    }

    #[test]
    fn tuple_hashes_detect_different_users_and_conditions() {
        let tuple = |user: &str, condition: Option<&str>| TupleKey {
            user: user.to_owned(),
            relation: "viewer".to_owned(),
            object: "document:1".to_owned(),
            condition: condition.map(|name| RelationshipCondition { name: name.to_owned(), context: None }),
        };
        let mut one = TupleHashes::default();
        let mut other = TupleHashes::default();
        one.add(&tuple("user:a", None));
        other.add(&tuple("user:a", Some("low")));
        let mut touched = ChangedTuples::default();
        assert_eq!((one.differences(&other, &touched), one.count()), (1, 1));
        let mut same = tuple("user:a", Some("low"));
        same.condition.as_mut().expect("there").context = Some(Default::default());
        assert!(other.has(&same) && !other.has(&tuple("user:b", None)));
        one.add(&same);
        assert_eq!(one, other);
        one.add(&tuple("user:b", None));
        other.add(&tuple("user:c", None));
        assert_eq!((one.differences(&other, &touched), other.differences(&one, &touched)), (2, 2));
        touched.add(&tuple("user:b", Some("low")));
        assert_eq!(one.differences(&other, &touched), 1, "it is on its way");
    }
}
