//! Copies a store's restrictions during a migration: suspensions (blocked subjects) and floors (minimum consistency
//! levels). No change stream has them, so they are read from the source and the target, and compared.
//!
//! New restrictions are copied at once (`tighten`). A suspension is ended (`relax`) only when the target has all
//! relationships of that moment, because a resumed subject may have lost relationships just before. The migration marks
//! its own suspensions in their reason text, and ends no others. Only a move lowers floors.
//!
//! A rollout (a canary release of a schema) cannot be copied, and the schema that both sides show is then not the one
//! that decides. So a rollout stops the migration.
//!
//! Invariant: no change arrives at the target before a suspension that preceded it at the source, and still holds there.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::idempotency_key::KeyUse;
use quorate_cli_common::output::note;
use quorate_cli_data::floor::{self, FloorsByType};
use quorate_core::model::Language;
use quorate_core::mutant::Mutant;
use quorate_wire::quorate::v1::floor::Least;
use quorate_wire::quorate::v1::{
    Floor, GetFloorsRequest, GetFloorsResponse, GetRolloutRequest, ListSuspensionsRequest, SetFloorsRequest, Suspension,
};
use tonic::Code;

use super::order::covers;
use super::retry_budget::{retry, retry_with_key};
use super::suspensions::{self, SuspensionDifferences};

/// The time between two comparisons while a source is followed: a multiple of the time that one takes, within bounds.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(10);
const PAUSE_FACTOR: u32 = 10;
/// How long a command that was asked to stop takes at most for its last comparison.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const HINT: &str = "suspensions need the scope `suspend` on both sides, and floors `admin` at the target; \
                    --skip-restrictions goes on without them, and lets the suspended in there";

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct RestrictionArgs {
    /// Continue even if suspensions or floors cannot be copied
    #[arg(long)]
    pub(super) skip_restrictions: bool,
}

/// The restrictions of one store of Quorate.
pub(super) struct Restrictions {
    /// A state that is at least as new as they are.
    pub(super) zookie: String,
    /// A state that they are at least as new as.
    read_after: String,
    floors: FloorsByType,
    floors_version: u64,
    /// `None` if there may be some, and the key cannot list them.
    suspensions: Option<Vec<Suspension>>,
    /// Whether there certainly are some.
    has_suspensions: bool,
}

impl Restrictions {
    /// The floors of an answer, with suspensions that are not known.
    fn of_floors(answer: GetFloorsResponse) -> Result<Self, Failure> {
        let zookie = answer.read_at.clone().unwrap_or_default().token;
        let (floors_version, has_suspensions) = (answer.version, answer.has_suspensions == Some(true));
        let floors = floor::by_type(answer)?;
        Ok(Self { read_after: zookie.clone(), zookie, floors, floors_version, suspensions: None, has_suspensions })
    }
}

/// Compares the restrictions of two stores, and copies them.
pub(super) struct RestrictionCopy {
    source: Connection,
    /// `None` for a file.
    target: Option<Connection>,
    language: Language,
    retry_timeout: Duration,
    args: RestrictionArgs,
    /// When to compare again; `None` if the source is another product.
    due: Option<Instant>,
    /// A state of the source whose restrictions the target has.
    copied_through: String,
    /// The suspensions of the source, as last read.
    last_read: Option<Vec<Suspension>>,
    /// Whether those have changed since the last [`Self::tighten`], whose result therefore must end none.
    has_source_changed: bool,
    has_warned: bool,
    /// Whether the reasons of copied suspensions name the source, so that [`Self::relax`] can end them.
    marks_copies: bool,
    /// Whether the target takes the place of the source.
    is_move: bool,
}

impl RestrictionCopy {
    pub(super) fn new(
        source: Connection,
        target: Option<Connection>,
        language: Language,
        retry_timeout: Duration,
        args: RestrictionArgs,
    ) -> Self {
        Self {
            source,
            target,
            language,
            retry_timeout,
            args,
            due: Some(Instant::now()),
            copied_through: String::new(),
            last_read: None,
            has_source_changed: false,
            has_warned: false,
            marks_copies: true,
            is_move: false,
        }
    }

    /// Leaves the reasons as they are, for a copy that will not follow its source.
    pub(super) fn without_marks(self) -> Self {
        Self { marks_copies: false, ..self }
    }

    /// For a move: the target gets exactly the source's floors, and no copy of a suspension in all stores that its cluster has too.
    pub(super) fn of_move(self) -> Self {
        Self { is_move: true, ..self }
    }

    /// Whether it is time to compare again.
    pub(super) fn is_due(&self) -> bool {
        self.due.is_some_and(|due| due <= Instant::now())
    }

    /// Gives the target the restrictions that it lacks, or fails and names them. Returns those of the source, for
    /// [`Self::relax`].
    pub(super) async fn tighten(&mut self) -> Result<Option<Restrictions>, Failure> {
        if self.due.is_none() {
            return Ok(None);
        }
        let began = Instant::now();
        let wanted = self.copy().await;
        let is_foreign = matches!(wanted, Ok(None));
        self.due = (!is_foreign).then(|| Instant::now() + (began.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE));
        self.has_source_changed = false;
        let wanted = self.unless_skipped(wanted)?;
        if !is_foreign {
            self.refuse_rollouts().await?;
        }
        Ok(wanted)
    }

    /// Gives the target the restrictions that may have preceded changes which were just read. `token` is the state after
    /// them, if the protocol has one. One comparison serves all changes that the source has by then.
    pub(super) async fn tighten_before(&mut self, token: Option<&str>) -> Result<(), Failure> {
        if self.due.is_none() || token.is_some_and(|token| covers(&self.copied_through, token) == Some(true)) {
            return Ok(());
        }
        let copied = self.copy().await.map(drop);
        self.unless_skipped(copied)?;
        self.refuse_rollouts().await
    }

    /// Fails while a side has a rollout that the other lacks. That cannot be skipped, since the rollout can be ended at any time.
    pub(super) async fn refuse_rollouts(&mut self) -> Result<(), Failure> {
        let mut rollouts = Vec::new();
        for (name, side) in [("source", Some(self.source.clone())), ("target", self.target.clone())] {
            let Some(side) = side else { continue };
            let answer = retry(&side, self.retry_timeout, async |node| {
                node.schema_versions().get_rollout(GetRolloutRequest {}).await
            });
            let rollout = match answer.await {
                Ok(answer) => Ok(answer.rollout),
                Err(error) if error.code() == Code::Unimplemented => Ok(None),
                Err(error) => Err(Failure::from(error).at(format_args!("the rollout of the {name}"))),
            };
            let rollout = self.unless_skipped(rollout)?;
            let rollout = if Mutant::MoveIgnoresRollout.is_on() { None } else { rollout };
            rollouts.extend(rollout.map(|rollout| (name, (rollout.version, rollout.by, rollout.share))));
        }
        match &rollouts[..] {
            [] => Ok(()),
            [(_, original), (_, copy)] if original == copy => Ok(()),
            [(name, (version, ..)), ..] => {
                let message = format!(
                    "the {name} has a rollout of the schema version {version}, so it decides checks by another schema than the other side"
                );
                let hint = format!(
                    "end it in that store of the {name} with `schema rollout finish` or `back`, and repeat the command"
                );
                Err(Failure::new(message).hint(hint))
            }
        }
    }

    /// Gives the target the restrictions that it lacks, whatever else either side has.
    pub(super) async fn copy(&mut self) -> Result<Option<Restrictions>, Failure> {
        let Some(wanted) = self.read_source().await? else { return Ok(None) };
        // Also if the target lacks nothing: it may still have the copy of an earlier suspension of that subject.
        self.has_source_changed |= wanted.suspensions != self.last_read;
        self.last_read.clone_from(&wanted.suspensions);
        let added = self.add(&wanted).await;
        self.copied_through.clone_from(&wanted.read_after);
        added.map(|()| Some(wanted))
    }

    /// Gives the target the floors that it lacks, for a migration whose stream has the suspensions.
    pub(super) async fn copy_floors(&mut self) -> Result<(), Failure> {
        let copied = async {
            let Some(target) = &self.target else { return Ok(()) };
            let (wanted, held) = (self.floors(&self.source).await?, self.floors(target).await?);
            self.add_floors(target, &Restrictions::of_floors(wanted)?, &Restrictions::of_floors(held)?).await
        };
        let copied = copied.await;
        self.unless_skipped(copied)
    }

    /// Keeps trying for as long as a side is away.
    pub(super) fn never_give_up(&mut self) {
        self.retry_timeout = Duration::MAX;
    }

    /// Ends or shortens the copied suspensions as the source has done. The target must have the relationships of the state
    /// of `wanted`.
    pub(super) async fn relax(&mut self, wanted: &Restrictions) -> Result<(), Failure> {
        if self.has_source_changed {
            return Ok(());
        }
        let relaxed = self.remove(wanted).await;
        self.unless_skipped(relaxed)
    }

    /// What a copy would still have to do, for people. Where only one side can have suspensions, that is all of them.
    pub(super) async fn differences(&mut self) -> Result<Vec<String>, Failure> {
        let found = self.compare().await;
        self.unless_skipped(found)
    }

    fn unless_skipped<T: Default>(&mut self, result: Result<T, Failure>) -> Result<T, Failure> {
        match result {
            Err(failure) if self.args.skip_restrictions => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    note(format_args!("warning: {}", failure.message()));
                }
                Ok(T::default())
            }
            Err(failure) => Err(failure.hint(HINT)),
            Ok(value) => Ok(value),
        }
    }

    async fn compare(&self) -> Result<Vec<String>, Failure> {
        let (wanted, held) = match (self.read_source().await?, self.read_target().await?) {
            (None, None) => return Ok(Vec::new()),
            (Some(only), None) | (None, Some(only)) => {
                let lost = listed(&only, "cluster");
                let lost = if only.has_suspensions { lost? } else { lost.unwrap_or_default() };
                return if lost.is_empty() { Ok(Vec::new()) } else { Err(suspensions::cannot_hold(lost)) };
            }
            (Some(wanted), Some(held)) => (wanted, held),
        };
        let mut lines = self.suspension_differences(&wanted, &held)?.to_lines();
        for (name, least) in stricter_floors(&wanted, &held) {
            let line = format!("the floor of {name} is {} only there", floor::to_text(&least));
            // Whoever has set another floor here has decided about it.
            if held.floors.contains_key(&name) { note(format_args!("note: {line}")) } else { lines.push(line) }
        }
        match lines.first().filter(|_| self.args.skip_restrictions) {
            Some(first) => Err(Failure::new(format!("suspensions or floors differ, for example: {first}"))),
            None => Ok(lines),
        }
    }

    fn suspension_differences(
        &self,
        wanted: &Restrictions,
        held: &Restrictions,
    ) -> Result<SuspensionDifferences, Failure> {
        let suspended = listed(wanted, "source")?;
        // A key that cannot list suspensions has copied none.
        let copies =
            if suspended.is_empty() { listed(held, "target").unwrap_or_default() } else { listed(held, "target")? };
        let uncovered = self.is_move.then(|| suspensions::without_covered(suspended, copies));
        let zookie = self.marks_copies.then_some(wanted.zookie.as_str());
        Ok(SuspensionDifferences::find(uncovered.as_deref().unwrap_or(suspended), copies, zookie))
    }

    async fn add(&self, wanted: &Restrictions) -> Result<(), Failure> {
        let suspended = listed(wanted, "source")?;
        if suspended.is_empty() && wanted.floors.is_empty() {
            return Ok(());
        }
        let Some((target, held)) = self.target.as_ref().zip(self.read_target().await?) else {
            // Other products have their own rules of consistency.
            return if suspended.is_empty() { Ok(()) } else { Err(suspensions::cannot_hold(suspended)) };
        };
        let copied = match self.suspension_differences(wanted, &held) {
            Ok(SuspensionDifferences { missing, .. }) => self.suspend(target, &missing, KeyUse::Retries).await,
            Err(failure) => Err(failure),
        };
        let floors = self.add_floors(target, wanted, &held).await;
        copied.and(floors)
    }

    async fn add_floors(&self, target: &Connection, wanted: &Restrictions, held: &Restrictions) -> Result<(), Failure> {
        let stricter = stricter_floors(wanted, held);
        if stricter.is_empty() {
            return Ok(());
        }
        let names = stricter.keys().cloned().collect::<Vec<_>>().join(", ");
        let mut floors = held.floors.clone();
        floors.extend(stricter);
        let set = set_floors(target, held, floors).await;
        set.map_err(|error| Failure::from(error).at(format_args!("copying the floors of {names}")))?;
        note(format_args!("copied the floors of {names}"));
        Ok(())
    }

    async fn remove(&self, wanted: &Restrictions) -> Result<(), Failure> {
        let Some((target, held)) = self.target.as_ref().zip(self.read_target().await?) else { return Ok(()) };
        let SuspensionDifferences { shortened, ended, .. } = self.suspension_differences(wanted, &held)?;
        self.suspend(target, &shortened, KeyUse::RetriesThatMayShorten).await?;
        if self.is_move && held.floors != wanted.floors {
            set_floors(target, &held, wanted.floors.clone()).await?;
        }
        for request in suspensions::resume_requests(&ended) {
            let resumed = retry_with_key(target, self.retry_timeout, KeyUse::Retries, async |node| {
                node.suspensions().resume(request.clone()).await
            })
            .await;
            resumed.map_err(|error| Failure::from(error).at("ending suspensions that the source has ended"))?;
        }
        Ok(())
    }

    async fn suspend(&self, target: &Connection, copies: &[Suspension], key_use: KeyUse) -> Result<(), Failure> {
        for request in suspensions::suspend_requests(copies) {
            let sent = retry_with_key(target, self.retry_timeout, key_use, async |node| {
                node.suspensions().suspend(request.clone()).await
            })
            .await;
            let is_over = request.until.is_some_and(|until| until.seconds <= jiff::Timestamp::now().as_second());
            if let Err(error) = sent
                && !(is_over && error.code() == Code::InvalidArgument)
            {
                return Err(
                    Failure::from(error).at(format_args!("copying the suspensions of {}", suspensions::named(copies)))
                );
            }
        }
        Ok(())
    }

    async fn read_source(&self) -> Result<Option<Restrictions>, Failure> {
        let mut read = self.read(&self.source).await.map_err(|failure| failure.at("the restrictions of the source"))?;
        if Mutant::MoveWithoutSuspensions.is_on()
            && let Some(restrictions) = &mut read
        {
            restrictions.suspensions = Some(Vec::new());
        }
        Ok(read)
    }

    async fn read_target(&self) -> Result<Option<Restrictions>, Failure> {
        let Some(target) = &self.target else { return Ok(None) };
        self.read(target).await.map_err(|failure| failure.at("the restrictions of the target"))
    }

    /// `None` if the side is another product.
    async fn read(&self, side: &Connection) -> Result<Option<Restrictions>, Failure> {
        let mut answer = match self.floors(side).await {
            Err(error) if error.code() == Code::Unimplemented => return Ok(None),
            answer => answer?,
        };
        let read_after = answer.read_at.clone().unwrap_or_default().token;
        let mut suspensions = Some(Vec::new());
        if answer.has_suspensions != Some(false) {
            suspensions = self.suspensions(side).await?;
            answer = self.floors(side).await?;
        }
        Ok(Some(Restrictions { read_after, suspensions, ..Restrictions::of_floors(answer)? }))
    }

    async fn floors(&self, side: &Connection) -> Result<GetFloorsResponse, CallError> {
        retry(side, self.retry_timeout, async |node| node.consistency().get_floors(GetFloorsRequest {}).await).await
    }

    async fn suspensions(&self, side: &Connection) -> Result<Option<Vec<Suspension>>, CallError> {
        let mut request = ListSuspensionsRequest::default();
        let mut all = Vec::new();
        loop {
            let page = retry(side, self.retry_timeout, async |node| {
                node.suspensions().list_suspensions(request.clone()).await
            })
            .await;
            let page = match page {
                Err(error) if error.code() == Code::Unimplemented => return Ok(Some(all)),
                Err(error) if error.code() == Code::PermissionDenied => return Ok(None),
                page => page?,
            };
            all.extend(page.suspensions.into_iter().filter(|it| suspensions::can_match(it, self.language)));
            if page.next_page_token.is_empty() {
                return Ok(Some(all));
            }
            request.page_token = page.next_page_token;
        }
    }
}

/// Copies the restrictions that are newer than the last comparison, when a command that follows is asked to stop.
pub(super) async fn tighten_at_stop(copies: Vec<&mut RestrictionCopy>) -> Result<(), Failure> {
    let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
    for copy in copies {
        let Ok(tightened) = tokio::time::timeout_at(deadline, copy.tighten()).await else {
            note("warning: the last comparison did not finish, so the newest suspensions and floors may be missing");
            break;
        };
        tightened?;
    }
    Ok(())
}

/// Replaces the floors that were read as `held`.
async fn set_floors(target: &Connection, held: &Restrictions, floors: FloorsByType) -> Result<(), CallError> {
    let floors = floors.into_iter().map(|(object_type, least)| Floor { object_type, least: Some(least) }).collect();
    let request = SetFloorsRequest { expected_version: held.floors_version, floors };
    target.write(async |node| node.consistency().set_floors(request.clone()).await).await.map(drop)
}

fn listed<'r>(restrictions: &'r Restrictions, side: &str) -> Result<&'r [Suspension], Failure> {
    let hidden = || Failure::new(format!("the {side} may have suspensions, which its key cannot list"));
    restrictions.suspensions.as_deref().ok_or_else(hidden)
}

/// The floors of the source that the target lacks, or has in a weaker form.
fn stricter_floors(wanted: &Restrictions, held: &Restrictions) -> BTreeMap<String, Least> {
    let max_age = |least: &Least| match least {
        Least::FullyConsistent(_) => Duration::ZERO,
        Least::MaxStaleness(bound) => Duration::try_from(*bound).unwrap_or_default(),
    };
    let mut stricter = wanted.floors.clone();
    stricter.retain(|name, least| held.floors.get(name).is_none_or(|own| max_age(own) > max_age(least)));
    stricter
}

#[cfg(test)]
mod tests {
    use quorate::node::{TestServer, serve_tests};
    use quorate_cli_common::tls::TlsArgs;
    use quorate_wire::authzed::v1::ObjectReference;
    use quorate_wire::quorate::v1::{ResumeRequest, SuspendRequest};
    use tokio_util::sync::CancellationToken;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn set_suspended(side: &Connection, is_suspended: bool) {
        let subjects = vec![ObjectReference { object_type: "user".to_owned(), object_id: "ann".to_owned() }];
        if is_suspended {
            let request = SuspendRequest { subjects, reason: "stolen".to_owned(), ..SuspendRequest::default() };
            side.write(async |node| node.suspensions().suspend(request.clone()).await).await.expect("suspended");
        } else {
            let request = ResumeRequest { subjects, ..ResumeRequest::default() };
            side.write(async |node| node.suspensions().resume(request.clone()).await).await.expect("resumed");
        }
    }

    #[tokio::test]
    async fn a_resumption_that_arrives_late_does_not_end_the_next_suspension() {
        let client = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port");
        let server = TestServer {
            client,
            json_gateway: None,
            allowed_origins: Vec::new(),
            id_escaping: Default::default(),
            stores: 2,
            data: Vec::new(),
        };
        let serving = tokio::spawn(serve_tests(server, CancellationToken::new()));
        while tokio::net::TcpStream::connect(client).await.is_err() {
            assert!(!serving.is_finished(), "the server has not started");
            tokio::task::yield_now().await;
        }
        let endpoints = [format!("http://{client}")];
        let store = |key: &str| Connection::new(&endpoints, &TlsArgs::default(), Some(key), TIMEOUT).expect("valid");
        let source = store("source");
        let args = RestrictionArgs { skip_restrictions: false };
        let mut copy = RestrictionCopy::new(source.clone(), Some(store("target")), Language::Spicedb, TIMEOUT, args);
        set_suspended(&source, true).await;
        copy.tighten().await.expect("copied");
        for is_suspended_again in [true, false] {
            set_suspended(&source, false).await;
            let resumed = copy.tighten().await.expect("compared").expect("the source is a Quorate");
            if is_suspended_again {
                set_suspended(&source, true).await;
            }
            copy.tighten_before(None).await.expect("compared");
            copy.relax(&resumed).await.expect("compared");
            assert_eq!(copy.differences().await.expect("compared"), [""; 0], "{is_suspended_again}");
        }
    }
}
