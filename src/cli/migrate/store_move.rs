//! `quorate store move`: moves a store to another cluster, while it is in use.
//!
//! | source | target | step |
//! |---|---|---|
//! | open | receiving | copy, compare, follow |
//! | paused | receiving | drain |
//! | paused | paused | switch the route; both sides give the same answers |
//! | sealed | paused | wait for the source's nodes and edges |
//! | sealed | open | done |
//!
//! Invariant: neither side answers once the other has accepted a client's write. The clusters hold these states, and change them
//! by compare-and-set. So a repeated command finds its step, and a killed command's delayed change of state has no effect.
//! Each run gives a unique reason for its calls, and the target takes writes only from the run that last set its state.

mod keys;

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT, parse_endpoint};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::random_idempotency_key;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::{confirm, note};
use quorate_core::model::{Author, Language, StoreName, StoreRef};
use quorate_core::mutant::Mutant;
use quorate_core::text_encoding::ShellCommand;
use quorate_wire::metadata;
use quorate_wire::quorate::v1::StoreState::{Open, Paused, Receiving, Sealed};
use quorate_wire::quorate::v1::{self as wire, ListPointsRequest, Store, TypeMode};

use self::keys::OnConflict;
use crate::destination::{Destination, is_schema_conflict};
use crate::from_spicedb::{ReplicationArgs, replicate};
use crate::moved_state::MovedStateCopy;
use crate::restrictions::RestrictionCopy;
use crate::retry_budget::retry;
use crate::store_restore::{PATIENCE, language_of};
use crate::store_state::{StoreHandle, latest_zookie, state_name};
use crate::{move_checks, openfga, order, store_parts, verify};

const EXAMPLES: &str = "\
Examples:
  quorate store move acme --to https://two.internal:50051 --switch ./route-acme-to-two
  quorate store move acme --to https://two.internal:50051 --abandon

Name the clusters themselves, not their proxy. The keys need the scopes read, write, schema, suspend, audit and admin, and \
at the target each scope of the store's cluster keys, which move with the store. After \
any interruption, repeat the command. The command of --switch gets the variables MOVED_STORE_NAME and MOVED_STORE_ID, and may \
run more than once. docs/operate/scaling-out.md describes a whole move.";
const REPEAT: &str = "repeat the command to continue, or add --abandon";
/// The code of the failure of a run that another command has overtaken.
const SUPERSEDED: &str = "MOVE_SUPERSEDED";
/// The code of the failure of a run whose copy cannot follow a change of the schema.
const COPY_OUTDATED: &str = "MOVE_COPY_OUTDATED";
/// The source takes writes again if its last changes are not copied in this time.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The arguments of `quorate store move`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct MoveArgs {
    /// Name or id of the store
    #[arg(value_name = "STORE")]
    which: StoreRef,
    /// Nodes of the target cluster, as in --endpoint; the flags for TLS apply to both clusters
    #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_endpoint)]
    to: Vec<String>,
    /// API key for the target [default: --key]
    #[arg(long, env = "QUORATE_TO_KEY", hide_env_values = true, value_name = "KEY")]
    to_key: Option<String>,
    /// Shell command that routes clients to the target [default: stop there, with writes paused]
    #[arg(long, value_name = "COMMAND")]
    switch: Option<String>,
    /// Finish the move: you have switched the route
    #[arg(long)]
    switched: bool,
    /// Open the source again, and delete the copy; switch the route back first
    #[arg(long)]
    abandon: bool,
    /// Start without asking
    #[arg(long)]
    yes: bool,
}

impl MoveArgs {
    pub async fn run(self, connection: &ConnectionArgs) -> Result<Exit, Failure> {
        match Box::pin(self.run_once(connection)).await {
            Err(failure) if failure.reason() == Some(COPY_OUTDATED) => {
                note(format_args!("{}; copying again", failure.message()));
                // As a new run, so that the target refuses the delayed writes of the first one.
                Box::pin(self.run_once(connection)).await
            }
            outcome => outcome,
        }
    }

    async fn run_once(&self, connection: &ConnectionArgs) -> Result<Exit, Failure> {
        let run = format!("{}{}", Author::MOVE_RUN_PREFIX, random_idempotency_key());
        let connection = &connection.with_metadata(metadata::REASON, &run);
        let mut source = StoreHandle::open(connection, &self.which.to_string()).await?;
        let cluster = connection.at_cluster(self.to.clone(), self.to_key.clone());
        if !self.abandon {
            move_checks::require_scopes(&source, &cluster).await?;
        }
        let target = self.target(&cluster, &mut source).await?;
        let (mut moving, mut interrupt) = (StoreMove { source, target }, Interrupt::listen()?);
        let outcome = interrupt.unless_interrupted(moving.run(self)).await;
        match outcome.unwrap_or_else(|| Err(Failure::with_exit(interrupt.exit(), "the move was stopped").hint(REPEAT)))
        {
            Ok(outcome) => moving.source.print(outcome),
            Err(failure) if moving.has_paused() && failure.reason() != Some(SUPERSEDED) => {
                Err(failure.and("the store's writes may still be paused").hint(REPEAT))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Finds the copy of this move, or creates it once the user agrees.
    async fn target(&self, cluster: &ConnectionArgs, source: &mut StoreHandle) -> Result<StoreHandle, Failure> {
        let (state, is_open) = (state_name(&source.store), source.store.state() == Open);
        let Store { id, name, language, only_writer, display_name, .. } = source.store.clone();
        if only_writer.is_some() {
            return Err(Failure::new("the store is a read-only copy here").hint("--endpoint names the source"));
        }
        let found = match StoreHandle::open(cluster, &id).await {
            Ok(target) if target.store.move_peer == source.identity => return Ok(target),
            Ok(target) => Some(target),
            Err(failure) if failure.reason() == Some("UNKNOWN_STORE") => None,
            Err(failure) => return Err(failure.at("the target").and(format_args!("the source is {state}"))),
        };
        if self.abandon || !is_open {
            return Err(Failure::new(format!("store {name} is {state}, and has no move to that cluster under way")));
        }
        if let Some(StoreHandle { store, flags, identity, .. }) = &found
            && (store.state() != Open
                || *identity == source.identity
                || Destination::open(flags, PATIENCE)?.reader().head().await?.is_some())
        {
            return Err(Failure::new(format!("the target already has a store {name}")).hint("check --to"));
        }
        move_checks::require_movable(source).await?;
        store_parts::report_move(&source.calls).await?;
        keys::report_unmovable(source).await?;
        if !(self.yes || io::stdin().is_terminal() && confirm(&format!("Move the store {name}?"))?) {
            return Err(Failure::new("the store was not moved").hint("add --yes to start without asking"));
        }
        // Fails if the key lacks the scope `admin`.
        source.set(Open, "").await?;
        if found.is_none() {
            let request = wire::CreateStoreRequest { name, language, display_name, ..Default::default() };
            let calls = cluster.with_metadata(metadata::NEW_ID, &id).open(DEFAULT_TIMEOUT)?;
            let created = calls.write(async |node| node.stores().create_store(request.clone()).await).await;
            created.map_err(|error| Failure::from(error).at("the target"))?;
        }
        let mut target = StoreHandle::open(cluster, &id).await?;
        // Another run may have filled the store since it was found empty or missing.
        target.store.state_version = found.map_or(0, |empty| empty.store.state_version);
        target.set(Receiving, &source.identity).await?;
        Ok(target)
    }
}

struct StoreMove {
    source: StoreHandle,
    target: StoreHandle,
}

impl StoreMove {
    /// Whether this move is the reason why the source is not open.
    fn holds_source(&self) -> bool {
        self.source.store.state() != Open && self.source.store.move_peer == self.target.identity
    }

    fn has_paused(&self) -> bool {
        self.holds_source() && self.target.store.state() != Open
    }

    /// Continues from the step that the states show. Returns the outcome, for people.
    async fn run(&mut self, args: &MoveArgs) -> Result<&'static str, Failure> {
        let mut paused_at = None;
        let is_ours = self.holds_source();
        match (self.source.store.state(), self.target.store.state()) {
            (Sealed, Open) if is_ours && !args.abandon => return Ok("has moved"),
            (Paused | Sealed, Paused) if is_ours && !args.abandon => {}
            (source, Receiving | Paused) if is_ours || source == Open => {
                self.claim_target().await?;
                self.source.enforce(Open, "").await?;
                if args.abandon {
                    return self.delete_copy().await.map(|()| "stays here, and is open");
                }
                paused_at = Some(self.copy_and_pause().await?);
            }
            // An operator has sealed the source during the copy, or another move has.
            (Sealed, Receiving) if args.abandon => {
                self.claim_target().await?;
                return self.delete_copy().await.map(|()| "stays sealed");
            }
            (Sealed, Receiving) => {
                let unseal = ShellCommand::new("store unseal").arg(&self.source.store.name);
                return Err(Failure::new("the store was sealed during its copy")
                    .hint(format!("run `{unseal}` and repeat the command, or add --abandon to delete the copy")));
            }
            _ => {
                let (source, target) = (state_name(&self.source.store), state_name(&self.target.store));
                return Err(Failure::new(format!("the move is over: the source is {source}, and the target {target}"))
                    .hint("before a new move, unseal the current copy if it is sealed, and delete the outdated one"));
            }
        }
        let progress = self.state_file();
        self.target.enforce(Paused, &self.source.identity).await?;
        let _ = std::fs::remove_file(progress); // There may be none.
        // A sealed source does not show that the route was switched: an operator may have sealed it.
        if paused_at.is_some() || !args.switched {
            if paused_at.is_none() {
                // No pause stops a suspension in all stores, and this one may have been long.
                self.copy_restrictions().await?;
            }
            let Some(command) = &args.switch else {
                return Ok("is copied, and its writes are paused; switch the route, and repeat with --switched");
            };
            self.switch(command).await?;
        }
        note("sealing the source");
        self.source.enforce(if Mutant::MoveSkipsSeal.is_on() { Paused } else { Sealed }, &self.target.identity).await?;
        note("opening the target");
        // No pause stops a suspension in all stores.
        self.copy_settings().await?;
        self.target.enforce(Open, &self.source.identity).await?;
        paused_at.inspect(|at| note(format_args!("writes were paused for {:.1?}", at.elapsed())));
        Ok("has moved")
    }

    /// Fences earlier runs, and makes the target stop answering.
    async fn claim_target(&mut self) -> Result<(), Failure> {
        let progress = self.state_file();
        let claimed = self.target.enforce(Receiving, &self.source.identity).await;
        let _ = std::fs::rename(progress, self.state_file()); // Without the file, the copy starts again.
        claimed
    }

    /// Runs the command of `--switch`. The clusters cannot fence that command, so the run first checks that it is still current.
    async fn switch(&self, command: &str) -> Result<(), Failure> {
        note("switching the route");
        if !(self.source.is_current().await? && self.target.is_current().await?) {
            return Err(Failure::new("the route was not switched: another command has continued or ended the move")
                .because(SUPERSEDED)
                .hint("`quorate store list` shows the store's state at each cluster"));
        }
        let mut shell = tokio::process::Command::new("sh");
        shell.env("MOVED_STORE_NAME", &self.source.store.name).env("MOVED_STORE_ID", &self.source.store.id);
        let status = shell.args(["-c", command]).stdout(io::stderr()).kill_on_drop(true).status().await;
        let status = status.map_err(|error| Failure::new(format!("cannot run the command of --switch: {error}")))?;
        if status.success() { Ok(()) } else { Err(Failure::new(format!("the command of --switch failed ({status})"))) }
    }

    /// Makes the target equal to the source, which is paused afterwards. Returns when the pause began.
    async fn copy_and_pause(&mut self) -> Result<Instant, Failure> {
        move_checks::require_movable(&self.source).await?;
        note("copying the store");
        // These come first, since the target has limits for them.
        self.copy_restrictions().await?;
        keys::copy(&self.source, &self.target, OnConflict::Fail).await?;
        let mut state = MovedStateCopy::begin(&self.source, &self.target).await?;
        // A store may be above its limit.
        self.set_limit(None).await?;
        let rest = if language_of(&self.source.store) == Language::Openfga {
            openfga::store_move::copy(&self.source.flags, &self.target.flags, &self.source.store).await?.boxed_local()
        } else {
            self.copy_relationships().await.map_err(|failure| failure.hint(REPEAT))?
        };
        state.catch_up().await?;
        note("pausing writes");
        let paused_at = Instant::now();
        self.source.set(Paused, &self.target.identity).await?;
        note("copying the last changes");
        let drain = async {
            store_parts::require_movable(&self.source.calls).await?;
            rest.await?;
            state.finish().await?;
            self.copy_settings().await
        };
        let late = |_| Err(Failure::new("the last changes were not copied in time").hint(REPEAT));
        let drained = tokio::time::timeout(DRAIN_TIMEOUT, drain).await.unwrap_or_else(late);
        if drained.is_err() {
            self.source.set(Open, "").await?;
        }
        drained.map(|()| paused_at)
    }

    /// Like [`openfga::store_move::copy`], for a store with a schema of SpiceDB.
    async fn copy_relationships(&self) -> Result<LocalBoxFuture<'static, Result<(), Failure>>, Failure> {
        let reader = |flags: &ConnectionArgs| {
            let mut reader = Destination::open(flags, PATIENCE)?.reader().clone();
            reader.size = self.source.store.relationships;
            Ok::<_, Failure>(reader)
        };
        let (source, target) =
            (reader(&self.source.flags)?, Destination::open(&self.target.flags, PATIENCE)?.of_move());
        let (from, state) = (self.source.flags.endpoint_names().join(","), self.state_file());
        let mut interrupt = Interrupt::listen()?;
        let mut catch_up = async move || {
            let goal = latest_zookie(&source.connection()).await?;
            let args = ReplicationArgs::of_move(from.clone(), goal.clone(), state.clone(), PATIENCE);
            let saved = match replicate(&source, &target, &args, &mut interrupt).await {
                // The target gets the newest schema, which may lack a relation that the copy or a pending change still has.
                Err(failure) if is_schema_conflict(&failure) => {
                    let _ = std::fs::remove_file(&state); // There may be none.
                    return Err(failure
                        .at("the copy does not fit the source's schema")
                        .because(COPY_OUTDATED)
                        .hint(REPEAT));
                }
                replicated => replicated?.0,
            };
            let through = saved.through.filter(|through| order::covers(through, &goal) == Some(true));
            through.zip(Some(saved.schema)).ok_or_else(|| Failure::new("the move was stopped"))
        };
        catch_up().await?;
        // Under a floor, the first copy has parts of later states.
        let (through, schema) = catch_up().await?;
        note("comparing both sides");
        // Under a floor, only an audit can read an exact state.
        let [there, here] =
            [&self.source, &self.target].map(|it| reader(&it.flags.with_metadata(metadata::PAST, "true")));
        let copied = latest_zookie(&self.target.calls).await?;
        if !verify::are_equal([(&there?, &through), (&here?, &copied)], &schema, PATIENCE).await? {
            return Err(Failure::new("the copy differs from the source, so abandon the move"));
        }
        // Each round copies what was written during the one before, so the last one is short.
        for _ in 0..3 {
            catch_up().await?;
        }
        Ok(Box::pin(async move { catch_up().await.map(drop) }))
    }

    /// Copies suspensions and floors. The target must have all relationships, or else answer no checks.
    async fn copy_restrictions(&self) -> Result<(), Failure> {
        let (source, target) = (self.source.calls.clone(), Some(self.target.calls.clone()));
        let language = language_of(&self.source.store);
        let mut copy = RestrictionCopy::new(source, target, language, PATIENCE, Default::default()).of_move();
        match copy.tighten().await? {
            Some(wanted) => copy.relax(&wanted).await,
            None => Ok(()),
        }
    }

    /// Copies keys, suspensions, floors, enforcement modes and the limit. The target must have all relationships.
    async fn copy_settings(&self) -> Result<(), Failure> {
        keys::copy(&self.source, &self.target, OnConflict::Warn).await?;
        self.copy_restrictions().await?;
        let (source, target) = (&self.source.calls, &self.target.calls);
        let list = |side| retry(side, PATIENCE, async |node| node.edges().list_points(ListPointsRequest {}).await);
        let (wanted, held) = (list(source).await?.modes, list(target).await?.modes);
        let removed =
            held.iter().filter(|it| !wanted.contains(it)).map(|it| TypeMode { mode: 0, share: 0, ..it.clone() });
        for TypeMode { resource_type, mode, share } in
            removed.chain(wanted.iter().filter(|it| !held.contains(it)).cloned())
        {
            let request = wire::SetPointModeRequest { resource_type, mode, share };
            retry(target, PATIENCE, async |node| node.edges().set_point_mode(request.clone()).await).await?;
        }
        let now = retry(source, PATIENCE, async |node| node.stores().get_store(wire::GetStoreRequest {}).await).await?;
        self.set_limit(now.store.and_then(|store| store.relationship_limit)).await
    }

    async fn set_limit(&self, relationships: Option<u64>) -> Result<(), Failure> {
        let request = wire::SetStoreLimitRequest { store: self.target.store.id.clone(), relationships };
        retry(&self.target.calls, PATIENCE, async |node| node.stores().set_store_limit(request.clone()).await).await?;
        Ok(())
    }

    async fn delete_copy(&self) -> Result<(), Failure> {
        let _ = std::fs::remove_file(self.state_file()); // There may be none.
        if self.target.store.name == StoreName::DEFAULT {
            note("the target's default store cannot be deleted; it keeps the copy, and answers no checks");
            return Ok(());
        }
        let request = wire::DeleteStoreRequest { store: self.target.store.id.clone() };
        Ok(self.target.calls.write(async |node| node.stores().delete_store(request.clone()).await).await.map(drop)?)
    }

    /// Records the progress of the copy. The name has the target's version, so the file is not found once a run in another
    /// directory has taken over, which may have emptied the target.
    fn state_file(&self) -> PathBuf {
        format!("quorate-move-{}-{}.json", self.target.identity, self.target.store.state_version).into()
    }
}
