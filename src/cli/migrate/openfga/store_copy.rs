//! Copies one store: its models, its tuples, and the changes since.
//! Also compares the contents of two stores, by a hash for each tuple.
//!
//! Invariant: in a store that others can write to, each tuple and each change of the source is applied once, apart from those of
//! an interrupted batch. Applied again, a grant would undo a later revocation in the copy.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::{TryStreamExt as _, stream};
use prost_types::Timestamp;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{note, progress};
use quorate_convert::to_json_text;
use quorate_core::model::Language;
use quorate_wire::openfga::v1::{
    Assertion, Store, Tuple, TupleChange, TupleKey, TupleKeyWithoutCondition, TupleOperation, WriteRequest,
    WriteRequestDeletes, WriteRequestWrites,
};

use super::CopyArgs;
use super::client::OpenfgaEndpoint;
use super::id_map::{CopiedStore, IdMap};
use super::progress::{ProgressArgs, ProgressFile, StoreProgress};
use crate::restrictions::RestrictionCopy;

/// The maximum number of tuples in one write.
const PER_WRITE: usize = 100;
/// The maximum number of changes that are processed together.
const MAX_CHANGES: usize = 1_000_000;
/// The number of simultaneous writes.
const IN_FLIGHT: usize = 8;
/// The time between two comparisons of sides that differ.
const PAUSE: Duration = Duration::from_millis(200);
/// The shortest time between two saves while the tuples are copied.
const SAVE_EVERY: Duration = Duration::from_millis(200);
/// The number of differing tuples that a failure names for each side.
const SHOWN: usize = 10;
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
    progress: StoreProgress,
    /// Where the progress is saved; `None` if each run repairs the copy.
    file: Option<ProgressFile>,
    /// Whether the progress is that of an earlier run, after which others may have changed the copy.
    is_resumed: bool,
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
            progress: StoreProgress::begin(),
            file: None,
            is_resumed: false,
            touched: None,
        }
    }

    /// Copies the data of the source that the `saved` progress does not include. Without such progress, also deletes data that
    /// only the destination has.
    pub(super) async fn begin(
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
        store: Store,
        args: &CopyArgs,
        saved: Option<&ProgressArgs>,
    ) -> Result<Self, Failure> {
        let there = destination.stores().await?;
        let found = ids.copy_of(&store.id).filter(|copied| there.iter().any(|known| known.id == copied.id));
        let is_new = found.is_none();
        let copied = match found {
            Some(copied) => copied,
            None => CopiedStore { id: destination.create_store(&store).await?, ..CopiedStore::default() },
        };
        ids.keep(&store.id, &copied)?;
        let mut moving = Self::new(source, destination, store, copied, args);
        if let Some(saved) = saved {
            moving.load_progress(destination, saved, is_new).await?;
        }
        // First, so that no tuple ever counts there without them.
        moving.restrictions.tighten().await.map_err(|failure| failure.at(format_args!("store {}", moving.moved.id)))?;
        moving.copy_models(source, destination, ids).await?;
        let there = moving.copy_tuples(source, destination).await?;
        if !moving.is_resumed {
            moving.delete_others(destination, &there).await?;
        }
        moving.progress.next_page = None;
        moving.save()?;
        Ok(moving)
    }

    /// Continues an earlier run, or begins one where that undoes nobody's writes.
    async fn load_progress(
        &mut self,
        destination: &OpenfgaEndpoint,
        args: &ProgressArgs,
        is_new: bool,
    ) -> Result<(), Failure> {
        let StoreCopyResult { id, name, .. } = &self.moved;
        let (cluster, is_read_only) = destination.lineage_and_is_read_only(&self.copied.id).await?;
        let file = ProgressFile::new(&args.state, cluster, &self.copied.id)?;
        if !is_new && !is_read_only {
            // A leftover --replace has no effect on a store that was copied completely.
            match file.read()?.filter(|saved| saved.next_page.is_none() || !args.replace) {
                Some(saved) => (self.progress, self.is_resumed) = (saved, true),
                None if !args.replace && destination.is_in_use(&self.copied.id).await? => {
                    let state = args.state.display();
                    let message = format!("the store {id} ({name}) is in use here, and {state} has no progress for it");
                    return Err(Failure::new(message).hint(
                        "the store was not changed; continue a migration with its --state, choose other stores with --only, \
                         or add --replace to discard all changes that were made here",
                    ));
                }
                None => {}
            }
        }
        self.file = Some(file);
        self.save()
    }

    fn save(&self) -> Result<(), Failure> {
        self.file.as_ref().map_or(Ok(()), |file| file.save(&self.progress))
    }

    /// Completes the failure of a read at the source, whose saved token may have expired.
    fn explain_read(&self, failure: Failure) -> Failure {
        let Some(file) = self.file.as_ref().filter(|_| self.is_resumed) else { return failure };
        let advice = failure.advice().map(|advice| format!("{advice}; ")).unwrap_or_default();
        failure.hint(format!("{advice}if the source refuses the saved token: {}", file.how_to_begin_again()))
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
            let hash = hash_of_assertions(&assertions);
            let is_changed = self.progress.assertions.insert(model.id.clone(), hash.clone()) != Some(hash);
            if assertions != there && (is_changed || !self.is_resumed) {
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
        self.save()
    }

    /// Copies the pages of tuples that are still missing, and returns their tuples.
    async fn copy_tuples(
        &self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
    ) -> Result<TupleHashes, Failure> {
        let mut all = TupleHashes::default();
        let bar = progress(None);
        let pages = stream::try_unfold(self.progress.next_page.clone(), |token| async move {
            let Some(token) = token else { return Ok::<_, Failure>(None) };
            let page = source.read(&self.moved.id, token).await.map_err(|failure| self.explain_read(failure))?;
            let next = Some(page.continuation_token).filter(|token| !token.is_empty());
            let dated = |tuple: Tuple| Some((tuple.key?, tuple.timestamp));
            let tuples: Vec<Dated> = page.tuples.into_iter().filter_map(dated).collect();
            Ok(Some(((tuples, next.clone()), next)))
        });
        let writes = pages.map_ok(|(tuples, next_page)| async move {
            self.put(destination, tuples.clone()).await?;
            Ok((tuples, next_page))
        });
        let mut written = std::pin::pin!(writes.try_buffered(IN_FLIGHT));
        let mut saved_at = Instant::now();
        while let Some((tuples, next_page)) = written.try_next().await? {
            if let Some(file) = self.file.as_ref().filter(|_| next_page.is_some() && saved_at.elapsed() >= SAVE_EVERY) {
                file.save(&StoreProgress { next_page, ..self.progress.clone() })?;
                saved_at = Instant::now();
            }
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
        let mut token = self.progress.changes_token.clone();
        loop {
            let page = source.changes(&self.moved.id, token.clone(), Some(self.progress.start.into())).await;
            let page = page.map_err(|failure| self.explain_read(failure))?;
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
        if token != self.progress.changes_token {
            self.progress.changes_token = token;
            self.save()?;
        }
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
        // The number of applied changes before the last comparison that found differences.
        let mut differed_at = None;
        loop {
            self.catch_up(source, destination, ids).await?;
            let changes = self.moved.changes;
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
            // The source has changed nothing that could explain them.
            let is_lasting = differed_at.replace(changes) == Some(self.moved.changes);
            if self.is_resumed && (is_lasting || begin.elapsed() > retry_timeout) {
                return Err(self.report(source, destination, &there, &here, differences).await?);
            }
            if begin.elapsed() > retry_timeout {
                let store = &self.moved.id;
                return Err(Failure::new(format!("{differences} tuples of store {store} still differ"))
                    .hint("repeat the command while less is written to the source"));
            }
            if !self.is_resumed {
                let name = &self.moved.name;
                note(format_args!("{name}: {differences} tuples differ, since the source is in use; following"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The failure that names the differences of a resumed copy, which are not repaired.
    async fn report(
        &self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        there: &TupleHashes,
        here: &TupleHashes,
        differences: usize,
    ) -> Result<Failure, Failure> {
        let StoreCopyResult { id, name, .. } = &self.moved;
        let only_there = here.first_missing(source, id).await?;
        let only_here = there.first_missing(destination, &self.copied.id).await?;
        let mut failure =
            Failure::new(format!("{differences} tuples of store {id} ({name}) differ, and were not repaired"));
        for (side, tuples) in [("only at the source", &only_there), ("only here", &only_here)] {
            if !tuples.is_empty() {
                failure = failure.and(format_args!("{side}, for example: {}", tuples.join(", ")));
            }
        }
        let again = self.file.as_ref().map(ProgressFile::how_to_begin_again).unwrap_or_default();
        Ok(failure.with("only_at_source", only_there).with("only_at_target", only_here).hint(format!(
            "if applications write to this store here, its migration is over: choose other stores with --only; if the source \
             reports changes late, repeat the command; {again}"
        )))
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

    /// The first tuples of `store` at `side` that are not among these, as text.
    async fn first_missing(&self, side: &OpenfgaEndpoint, store: &str) -> Result<Vec<String>, Failure> {
        let mut missing = Vec::new();
        let mut token = String::new();
        loop {
            let page = side.read(store, token).await?;
            let keys = page.tuples.into_iter().filter_map(|tuple| tuple.key).filter(|key| !self.has(key));
            missing.extend(keys.map(|key| format!("{}#{}@{}", key.object, key.relation, key.user)));
            token = page.continuation_token;
            if token.is_empty() || missing.len() >= SHOWN {
                missing.truncate(SHOWN);
                return Ok(missing);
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

fn hash_of_assertions(assertions: &[Assertion]) -> String {
    let encoded: Vec<u8> = assertions.iter().flat_map(prost::Message::encode_length_delimited_to_vec).collect();
    blake3::hash(&encoded).to_hex().to_string()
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
