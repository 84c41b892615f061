//! Keeps a read-only store (a *copy*), or the target of a move, equal to a store of another Quorate cluster (its *primary*).
//!
//! The primary sends everything in one ordered stream (`stream`), and the copy stores its position in that stream with each
//! step (`steps`). So the state file only matters while the copy is filled (`fill`); afterwards the migration continues from the
//! stored position (`follow`). Both sides need feature level 17. Without it, `replication` polls, and has no position.

mod currency;
mod failback;
mod fill;
mod follow;
mod parts;
mod steps;
mod stream;
mod uncopied;

use std::sync::Once;
use std::time::Duration;

pub(super) use currency::{CurrentReports, SourceStates, latest_store, limit_to_set};
pub(super) use failback::{FailbackArgs, Refill};
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::max_silence::MaxSilence;
use quorate_cli_common::output::note;
use quorate_convert::Zookie;
use quorate_core::model::Language;
use quorate_wire::quorate::v1::write_copy_request::Action;
use quorate_wire::quorate::v1::{BeginCopy, CopyOrigin, CopyPhase, CopyPosition, CopyStatus, Store, WatchStoreRequest};
use tonic::Code;

use self::follow::Follower;
use self::steps::{CopySteps, number_of};
use self::stream::{OpenStream, StoreChange, index_of};
use super::destination::Destination;
use super::initial_copy::CopyResult;
use super::order::are_of_one_store;
use super::replication::ReplicationResult;
use super::restrictions::{RestrictionArgs, RestrictionCopy};
use super::retry_budget::RetryBudget;
use super::source::{Source, problem};
use super::state_file::{MigrationProgress, StateFile};
use super::store_state::latest_zookie;
use super::verify;

const REFILL: &str = "fill the copy again, with --replace and another --state";
/// How long the copy is observed for a migration that is running already. That one reports every second.
const OBSERVATION: Duration = Duration::from_millis(2500);

/// What a migration was asked to do.
pub(super) struct CopyOptions {
    /// The address of the primary, for messages.
    pub(super) from: String,
    /// For a move: the token to stop at.
    pub(super) goal: Option<String>,
    pub(super) follows: bool,
    pub(super) replaces: bool,
    pub(super) keeps: bool,
    pub(super) failback: FailbackArgs,
    pub(super) patience: Duration,
    pub(super) restrictions: RestrictionArgs,
    pub(super) max_silence: Option<MaxSilence>,
}

/// How a store gets the changes of its source.
pub(super) enum Route<'a> {
    Stream(Box<CopyMigration<'a>>),
    /// By `replication`. A read-only store is told when it is current.
    Polling(Option<CurrentReports>),
}

pub(super) struct CopyMigration<'a> {
    source: &'a Source,
    destination: &'a Destination,
    target: Connection,
    options: CopyOptions,
    store: Store,
    status: CopyStatus,
    /// The primary's latest state, if the store has no position that it continues from.
    latest: Option<StoreChange>,
}

/// Explains an error of the primary.
fn primary_problem(from: &str, error: CallError) -> Failure {
    let hint = match (error.reason().as_deref(), error.code()) {
        (Some("FOREIGN_ZOOKIE"), _) => {
            format!(
                "the copy follows another store: check --from, --from-store and --store. If the primary was restored or \
                 recovered, {REFILL}"
            )
        }
        (Some("ZOOKIE_FROM_FUTURE"), _) => {
            format!("the primary was rolled back, and may have lost revocations; {REFILL}")
        }
        (_, Code::OutOfRange) => format!("the primary no longer has the history that the copy needs; {REFILL}"),
        (_, Code::PermissionDenied) => super::restrictions::HINT.to_owned(),
        _ => return problem(from, error),
    };
    Failure::from(error).at(format_args!("the source at {from}")).hint(hint)
}

/// Explains an error of the copy.
fn copy_problem(error: CallError) -> Failure {
    let is_denied = error.code() == Code::PermissionDenied;
    let failure = Failure::from(error).at("the copy");
    if is_denied { failure.hint(super::restrictions::HINT) } else { failure }
}

/// Chooses the route, and changes nothing but the maximum silence, unless a position must go for `--replace`.
pub(super) async fn choose_route<'a>(
    source: &'a Source,
    destination: &'a Destination,
    store: Option<Store>,
    mut options: CopyOptions,
    found: Option<&MigrationProgress>,
) -> Result<Route<'a>, Failure> {
    let target = destination.reader().connection();
    let Some(store) = store.filter(|store| store.only_writer.is_some()) else { return Ok(Route::Polling(None)) };
    let is_move = options.goal.is_some();
    if currency::is_moving(&store) != is_move {
        return Ok(Route::Polling(None));
    }
    let limit = limit_to_set(&store, options.max_silence, options.follows)?;
    let status = store.copy.clone().unwrap_or_default();
    let continues = status.position.is_some() && !options.replaces;
    if continues && options.keeps {
        return Err(Failure::usage("the store is a copy, to which --keep cannot add").hint(REFILL));
    }
    // Before the first run, an unreachable source is more likely a wrong address than an outage.
    let first_patience = options.patience;
    if options.follows {
        options.patience = Duration::MAX;
    }
    let latest = if continues || options.keeps || store.language != Language::Spicedb.name() {
        None
    } else {
        let patience = if found.is_some() { options.patience } else { first_patience };
        probe(source, &options, store.copy.is_some(), patience, found.is_some()).await?
    };
    // A move or a first fill that has begun without positions ends without them.
    let has_begun = found.is_some_and(|saved| is_move || (saved.through.is_none() && status.promoted_at == 0));
    let streams = continues || latest.is_some() && !has_begun;
    if !streams {
        if status.position.is_some() {
            CopySteps::new(target.clone(), first_patience, 0, CopyPosition::default())
                .call(Action::Forget(true))
                .await
                .map_err(copy_problem)?;
        }
        return Ok(Route::Polling((!is_move).then(|| CurrentReports::start(target, limit))));
    }
    if let Some(limit) = limit {
        currency::set_limit(&target, limit, options.patience).await.map_err(copy_problem)?;
    }
    Ok(Route::Stream(Box::new(CopyMigration { source, destination, target, options, store, status, latest })))
}

/// The latest state of the source, as the start of its stream; `None` if one of the sides has no such stream.
async fn probe(
    source: &Source,
    options: &CopyOptions,
    has_positions: bool,
    patience: Duration,
    has_begun: bool,
) -> Result<Option<StoreChange>, Failure> {
    static WARNING: Once = Once::new();
    let mut budget = RetryBudget::new(patience);
    loop {
        let error = match source.head().await {
            Ok(head) if head.as_ref().is_none_or(|head| Zookie::decode(&head.token).is_err()) => return Ok(None),
            Ok(_) if !has_positions => break,
            Ok(_) => {
                let request = WatchStoreRequest {
                    after: None,
                    with_state: true,
                    skip_suspensions: options.restrictions.skip_restrictions,
                };
                match OpenStream::open(&source.streams(), &request).await {
                    Ok(mut stream) => match stream.next().await {
                        Ok(state) => return Ok(Some(state)),
                        Err(error) => error,
                    },
                    // A node of 1.7.0 denies a call that it does not know, unless the key has the scope `admin`.
                    Err(error) if matches!(error.code(), Code::Unimplemented | Code::PermissionDenied) => break,
                    Err(error) if error.reason().as_deref() == Some("WRONG_STATE") => break,
                    Err(error) => error,
                }
            }
            Err(error) if error.reached_no_server() && !has_begun => return Err(problem(&options.from, error)),
            Err(error) if !error.is_transient() => return Err(problem(&options.from, error)),
            Err(error) => error,
        };
        budget.wait(error).await.map_err(|error| primary_problem(&options.from, error))?;
    }
    WARNING.call_once(|| {
        note(
            "warning: both clusters need feature level 17, and a key that may call WatchStore, for one ordered stream; without \
             it, schemas and suspensions arrive out of order, and the copy has no position",
        );
    });
    Ok(None)
}

impl CopyMigration<'_> {
    /// Whether the state file is of a migration without positions that has filled the store.
    pub(super) fn can_adopt(&self, saved: &MigrationProgress) -> bool {
        self.status.position.is_none() && saved.through.is_some()
    }

    /// Whether the store may have taken writes of its own since it was filled.
    pub(super) fn was_promoted(&self) -> bool {
        self.status.promoted_at > 0
    }

    /// Gives the store the position of the state file, if it has the primary's relationships of that state.
    pub(super) async fn adopt(&mut self, saved: &MigrationProgress) -> Result<bool, Failure> {
        let CopyOptions { from, patience, .. } = &self.options;
        let through = saved.through.clone().unwrap_or_default();
        let after = Some(CopyPosition { zookie: through.clone(), history_hash: 0 });
        let request = WatchStoreRequest { after, with_state: false, skip_suspensions: true };
        let start = stream::StoreStream::open(self.source, request, *patience).next().await;
        let position = start.map_err(|error| primary_problem(from, error))?.position;
        note("comparing both sides, so that the copy gets a position");
        let own = latest_zookie(&self.target).await?;
        let sides = [(self.source, through.as_str()), (self.destination.reader(), own.as_str())];
        if !verify::are_equal(sides, &saved.schema, *patience).await? {
            return Ok(false);
        }
        let origin = self.refill().origin(&self.options.from).await?;
        self.begin(saved, position, true, origin).await?;
        Ok(true)
    }

    /// The failure if `adopt` has found a difference.
    pub(super) fn differs() -> Failure {
        Failure::new("the store differs from its primary at the position in the state file, so it may allow what the primary denies")
            .hint(format!("`quorate migrate verify` lists the differences; {REFILL}"))
    }

    /// Whether the primary has floors, under which it cannot be read at an earlier state.
    pub(super) fn has_floors(&self) -> bool {
        self.latest.as_ref().is_some_and(|latest| latest.has_new_floors)
    }

    /// Gives up positions, and reports instead.
    pub(super) fn into_reports(self) -> CurrentReports {
        CurrentReports::start(self.target, None)
    }

    async fn begin(
        &mut self,
        saved: &MigrationProgress,
        position: CopyPosition,
        is_verified: bool,
        origin: CopyOrigin,
    ) -> Result<(), Failure> {
        let copy_id = number_of(&saved.salt);
        let steps = CopySteps::new(self.target.clone(), self.options.patience, copy_id, position.clone());
        let begin = BeginCopy { copy_id, position: Some(position.clone()), is_verified, origin: Some(origin) };
        steps.call(Action::Begin(begin)).await.map_err(copy_problem)?;
        let phase = if is_verified { CopyPhase::Adopting } else { CopyPhase::Clearing };
        self.status = CopyStatus { position: Some(position), copy_id, phase: phase.into(), ..self.status.clone() };
        Ok(())
    }

    fn refill(&self) -> Refill<'_> {
        Refill { source: self.source, target: self.destination.reader(), patience: self.options.patience }
    }

    /// Closes the store, to fill it with the primary's latest state. Checks everything that could prevent that first.
    async fn begin_fill(&mut self, file: &mut StateFile) -> Result<MigrationProgress, Failure> {
        let options = &self.options;
        let latest = match self.latest.take() {
            Some(latest) => Some(latest),
            None => probe(self.source, options, true, options.patience, true).await?,
        };
        let latest =
            latest.ok_or_else(|| Failure::new(format!("the source at {} has no stream for copies", options.from)))?;
        let own = latest_zookie(&self.target).await?;
        if are_of_one_store(&own, &latest.position.zookie) {
            return Err(Failure::usage(format!("{} is the cluster that this would write to", options.from))
                .hint("nothing was changed; --from names the source, and --endpoint the cluster for the copy"));
        }
        let follows_it = self.status.position.as_ref().map(|it| are_of_one_store(&it.zookie, &latest.position.zookie));
        if !options.replaces && follows_it == Some(false) {
            return Err(Failure::new("the store is a copy of another store").hint(REFILL));
        }
        if !options.replaces
            && follows_it.is_none()
            && let (_, Some(example)) = self.destination.content().await?
        {
            return Err(super::from_spicedb::not_empty(&example));
        }
        let origin = match options.goal {
            Some(_) => self.refill().origin(&options.from).await?,
            None => Box::pin(self.refill().settle(&options.from, options.failback)).await?,
        };
        // The copy must not open in a state from before the repeated revocations.
        let repeated = match options.failback.repeat_revocations {
            true => probe(self.source, options, true, options.patience, true).await?,
            false => None,
        };
        let latest = repeated.unwrap_or(latest);
        let schema = latest.schema.map(|schema| schema.text).unwrap_or_default();
        let saved = self.progress(&own, &schema, &latest.position.zookie);
        self.begin(&saved, latest.position, false, origin).await?;
        file.save(&saved)?;
        Ok(saved)
    }

    fn progress(&self, own_zookie: &str, schema: &str, start: &str) -> MigrationProgress {
        let lineage = Zookie::decode(own_zookie).map(|zookie| zookie.lineage.to_string()).unwrap_or_default();
        MigrationProgress::new(&self.options.from, &lineage, schema, start).in_store(&self.store.id)
    }

    /// Refuses to run beside another migration of the store. One that has died takes no more steps.
    async fn require_alone(&mut self) -> Result<(), Failure> {
        let is_recent = self.status.age_ms.is_none_or(|age| Duration::from_millis(age) < 4 * OBSERVATION);
        if self.status.position.is_none() || self.options.replaces || !is_recent {
            return Ok(());
        }
        // The last step of one that has died may still arrive.
        let mut seen = Vec::new();
        for pause in [OBSERVATION / 5, OBSERVATION] {
            tokio::time::sleep(pause).await;
            let store = latest_store(&self.target, self.options.patience).await?;
            seen.push(store.and_then(|store| store.copy).unwrap_or_default());
        }
        let (after, before) = (seen.pop().unwrap_or_default(), seen.pop().unwrap_or_default());
        let has_reported = after.age_ms.is_some_and(|age| Duration::from_millis(age) < OBSERVATION);
        if has_reported || (&before.position, before.local_index) != (&after.position, after.local_index) {
            return Err(Failure::new("another migration keeps this copy current").hint("stop that one first"));
        }
        self.status = after;
        Ok(())
    }

    /// Fills the store if necessary, and follows the primary. `found` is the content of the state file.
    pub(super) async fn run(
        mut self,
        file: &mut StateFile,
        found: Option<MigrationProgress>,
        interrupt: &mut Interrupt,
    ) -> Result<(MigrationProgress, Option<CopyResult>, ReplicationResult), Failure> {
        let prepared = interrupt.unless_interrupted(Box::pin(self.prepare(file, found))).await;
        let mut saved = prepared.ok_or_else(|| interrupt.stopped_in_preparation())??;
        let position = self.status.position.clone().unwrap_or_default();
        let mut steps = CopySteps::new(self.target.clone(), self.options.patience, self.status.copy_id, position);
        let (mut copied, mut result) = (None, ReplicationResult::default());
        let work = self.fill_and_follow(&mut steps, &mut saved, file, &mut copied, &mut result);
        let ended = interrupt.unless_interrupted(Box::pin(work)).await;
        file.save(&saved)?;
        if ended.transpose()?.is_none() && saved.through.is_none() {
            return Err(Failure::with_exit(interrupt.exit(), format!("stopped after {} relationships", saved.copied))
                .hint("the store answers no query until it is complete; repeat the command to continue"));
        }
        (result.retries, result.zookie) = (steps.retries(), steps.zookie);
        Ok((saved, copied, result))
    }

    async fn prepare(
        &mut self,
        file: &mut StateFile,
        found: Option<MigrationProgress>,
    ) -> Result<MigrationProgress, Failure> {
        let is_own = found.as_ref().is_some_and(|saved| number_of(&saved.salt) == self.status.copy_id);
        if !is_own && self.options.goal.is_none() {
            self.require_alone().await?;
        }
        let is_filled =
            matches!(self.status.phase(), CopyPhase::Adopting | CopyPhase::Complete) && !self.options.replaces;
        let mut saved = match (found, self.status.position.clone()) {
            (Some(saved), Some(_)) if is_own => saved,
            (found, Some(position)) if is_filled => {
                let own = latest_zookie(&self.target).await?;
                let mut saved = found.unwrap_or_else(|| self.progress(&own, "", &position.zookie));
                saved.through = Some(position.zookie);
                saved
            }
            _ => return self.begin_fill(file).await,
        };
        saved.source.clone_from(&self.options.from);
        match saved.through {
            Some(_) if self.options.goal.is_some() => {}
            Some(_) => note(format_args!("continuing after {} transactions", saved.transactions)),
            None => note(format_args!("continuing after {} relationships", saved.copied)),
        }
        Ok(saved.in_store(&self.store.id))
    }

    async fn fill_and_follow(
        &self,
        steps: &mut CopySteps,
        saved: &mut MigrationProgress,
        file: &mut StateFile,
        copied: &mut Option<CopyResult>,
        result: &mut ReplicationResult,
    ) -> Result<(), Failure> {
        let (source, options) = (self.source, &self.options);
        if self.status.phase() == CopyPhase::Clearing {
            fill::clear(steps).await?;
        }
        // The file may be older than the position.
        let has_pages = matches!(self.status.phase(), CopyPhase::Adopting | CopyPhase::Complete);
        if saved.through.is_none() && !has_pages && steps.index() == index_of(&saved.start) {
            *copied = Some(fill::fill(source, steps, options.patience, saved, file).await?);
        }
        let floors = options.goal.is_none().then(|| {
            let target = Some(self.target.clone());
            RestrictionCopy::new(source.connection(), target, Language::Spicedb, options.patience, options.restrictions)
        });
        let is_complete = self.status.phase() == CopyPhase::Complete;
        let mut follower = Follower { source, options, steps, saved, file, result, floors, is_complete, schema: None };
        follower.run().await
    }
}
