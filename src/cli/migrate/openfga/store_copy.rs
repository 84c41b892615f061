//! Copies one store: its models, its tuples, and the changes since.
//! Also compares the contents of two stores.
//!
//! Invariant: in a store that others can write to, each tuple and each change of the source is applied once, apart from those of
//! an interrupted batch. Applied again, a grant would undo a later revocation in the copy.
//!
//! Invariant: no state of the copy allows what no state of the source allows, unless the command has warned of it.

use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use quorate_cli_common::complete_store::require_complete;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::job::{GATE_POLL_INTERVAL, Gates};
use quorate_cli_common::output::note;
use quorate_core::model::Language;
use quorate_wire::openfga::v1::{Assertion, Store, TupleChange};

use super::CopyArgs;
use super::client::{OpenfgaEndpoint, PAGE};
use super::difference::{Change, net_changes};
use super::id_map::{CopiedStore, IdMap};
use super::model_barrier::SourceModels;
use super::progress::{ProgressArgs, ProgressFile, StoreProgress};
use super::tuple_hashes::{ChangedTuples, TupleHashes};
use super::tuple_writer::TupleWriter;
use crate::restrictions::RestrictionCopy;

/// The number of changes from which on they are applied before further ones are read.
pub(super) const MAX_CHANGES: usize = 1_000_000;
/// After this many pages that were not full, the end of the changes counts as reached: a busy source never has an empty one.
const SHORT_PAGES: usize = 3;
/// The time between two comparisons of sides that differ.
const PAUSE: Duration = Duration::from_millis(200);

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
    pub(super) source_models: SourceModels,
    /// The tuples of the copy, apart from what others have written since they were last read.
    pub(super) held: TupleHashes,
    /// False for the target of a move, which answers no query, and so needs no order.
    is_queried: bool,
    patience: Duration,
    /// The ids of all models at the destination, latest first.
    models: Vec<String>,
    /// The position in `models` of the earlier model that last accepted tuples which the latest one refused; 0 if none
    /// did.
    earlier: AtomicUsize,
    pub(super) progress: StoreProgress,
    /// Where the progress is saved; `None` if each run repairs the copy.
    file: Option<ProgressFile>,
    /// Whether the progress is that of an earlier run, after which others may have changed the copy.
    pub(super) is_resumed: bool,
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
            source_models: SourceModels::default(),
            held: TupleHashes::default(),
            is_queried: !args.is_move,
            patience: args.patience,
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
        require_complete(&source.in_store(&store.id)).await?;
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
        moving.held = TupleHashes::read(destination, &moving.copied.id).await?;
        moving.read_models(source, destination).await?;
        moving.write_models(source, destination, ids, moving.source_models.copied).await?;
        if let Some(first) = moving.progress.next_page.clone() {
            moving.copy_all(source, destination, ids, first).await?;
        }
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

    pub(super) fn save(&self) -> Result<(), Failure> {
        self.save_as(&self.progress)
    }

    pub(super) fn save_as(&self, progress: &StoreProgress) -> Result<(), Failure> {
        self.file.as_ref().map_or(Ok(()), |file| file.save(progress))
    }

    /// Completes the failure of a read at the source, whose saved token may have expired.
    pub(super) fn explain_read(&self, failure: Failure) -> Failure {
        let Some(file) = self.file.as_ref().filter(|_| self.is_resumed) else { return failure };
        let advice = failure.advice().map(|advice| format!("{advice}; ")).unwrap_or_default();
        failure.hint(format!("{advice}if the source refuses the saved token: {}", file.how_to_begin_again()))
    }

    /// Reads the models of the source, and finds out how many of them the copy has.
    pub(super) async fn read_models(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
    ) -> Result<(), Failure> {
        let all: Vec<_> = source.models(&self.moved.id).await?.into_iter().rev().collect();
        let known = destination.models(&self.copied.id).await?;
        let copies = all.iter().map(|model| self.copied.models.get(&model.id).unwrap_or(&model.id));
        self.source_models.copied = copies.take_while(|copy| known.iter().any(|it| it.id == **copy)).count();
        self.source_models.all = all;
        if self.is_queried {
            self.source_models.compile();
        }
        Ok(())
    }

    /// Copies those of the oldest `count` models that are missing, and the assertions of all these. Begins with the oldest, so
    /// that the latest model is the same on both sides.
    pub(super) async fn write_models(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
        count: usize,
    ) -> Result<(), Failure> {
        let from = &self.moved.id;
        let to = self.copied.id.clone();
        let known = destination.models(&to).await?;
        self.models.clear();
        for model in &self.source_models.all[..count] {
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
        self.source_models.copied = count;
        if self.is_queried {
            self.source_models.compile();
        }
        // A model that was written there would decide instead.
        let latest = destination.latest_model(&to).await?;
        if self.source_models.is_complete() && self.models.first().is_some_and(|copy| *copy != latest) {
            let message =
                format!("the latest model of the copy {to} is {latest}, which is not the latest one of the source");
            return Err(Failure::new(message).hint(
                "at the source, write the model that shall decide, even if it is the same, and repeat the command",
            ));
        }
        self.moved.models = count;
        self.save()
    }

    pub(super) fn writer<'a>(&'a self, destination: &'a OpenfgaEndpoint) -> TupleWriter<'a> {
        let Self { copied, source_models, models, earlier, patience, .. } = self;
        TupleWriter { destination, store: &copied.id, source_models, models, earlier, patience: *patience }
    }

    /// Applies a net difference to the copy.
    pub(super) async fn apply(
        &mut self,
        destination: &OpenfgaEndpoint,
        difference: Vec<Change>,
    ) -> Result<(), Failure> {
        // After a failure, the copy is not used any further.
        self.held.apply(&difference);
        self.writer(destination).apply(difference).await
    }

    /// Reads the changes after the saved token, and the models that they may have been written under. Returns them with the token
    /// after them, and whether they are all. They end between two writes of the source, soon after `limit` at the latest.
    pub(super) async fn read_changes(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        mut limit: usize,
    ) -> Result<(Vec<TupleChange>, String, bool), Failure> {
        let mut changes: Vec<TupleChange> = Vec::new();
        let mut token = self.progress.changes_token.clone();
        let mut known_gates = Gates::default();
        loop {
            let (mut short_pages, mut is_all) = (0, true);
            while short_pages < SHORT_PAGES {
                let page = source.changes(&self.moved.id, token.clone(), Some(self.progress.start.into())).await;
                let page = page.map_err(|failure| self.explain_read(failure))?;
                let is_next_write =
                    page.changes.first().map(|it| it.timestamp) != changes.last().map(|it| it.timestamp);
                if changes.len() >= limit && is_next_write {
                    is_all = page.changes.is_empty();
                    break;
                }
                short_pages +=
                    if page.changes.is_empty() { SHORT_PAGES } else { usize::from(page.changes.len() < PAGE as usize) };
                changes.extend(page.changes);
                if !page.continuation_token.is_empty() {
                    token = page.continuation_token;
                }
            }
            // A model that is newer than the last page may be newer than further changes too.
            if source.latest_model(&self.moved.id).await? != self.source_models.newest() {
                self.read_models(source, destination).await?;
                continue;
            }
            if changes.is_empty() || !self.is_queried {
                return Ok((changes, token, is_all));
            }
            // The changes must not end within a gate of a Quorate source: all its gates must have ended before the last page.
            let gates = Gates::read(&source.in_store(&self.moved.id), self.patience).await;
            let gates = gates.map_err(|error| source.explain(error))?;
            if gates.is_lasting() {
                tokio::time::sleep(GATE_POLL_INTERVAL).await;
            } else if gates.is_empty() || gates == known_gates && is_all {
                return Ok((changes, token, is_all));
            }
            (known_gates, limit) = (gates, usize::MAX);
        }
    }

    /// Applies the new changes and models of the source, and returns the number of changes.
    pub(super) async fn catch_up(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
    ) -> Result<usize, Failure> {
        let (mut changes, token, is_all) = self.read_changes(source, destination, MAX_CHANGES).await?;
        let count = changes.len();
        if count > 0 || !self.source_models.is_complete() {
            self.restrictions.tighten_before(None).await?;
        }
        if let Some(touched) = &mut self.touched {
            changes.iter().filter_map(|change| change.tuple_key.as_ref()).for_each(|key| touched.add(key));
        }
        let others_write = self.file.is_some();
        while !self.source_models.is_complete() {
            let older = if self.is_queried { self.source_models.take_older(&mut changes) } else { Vec::new() };
            self.apply(destination, net_changes(&self.held, older, others_write)).await?;
            // Changes that are not read yet may be older than the model too.
            if changes.is_empty() && !is_all {
                break;
            }
            let models = &self.source_models;
            let through = if changes.is_empty() || !self.is_queried { models.all.len() } else { models.copied + 1 };
            self.write_models(source, destination, ids, through).await?;
        }
        self.apply(destination, net_changes(&self.held, changes, others_write)).await?;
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
}

fn hash_of_assertions(assertions: &[Assertion]) -> String {
    let encoded: Vec<u8> = assertions.iter().flat_map(prost::Message::encode_length_delimited_to_vec).collect();
    blake3::hash(&encoded).to_hex().to_string()
}
