//! Deletes the relationships that match a filter: counts them and asks for confirmation, then deletes them at once or in
//! steps, until it is done or interrupted. If the matches may have bans, a job deletes them before the first step.

use std::io::{self, IsTerminal as _};
use std::pin::{Pin, pin};
use std::time::Duration;

use quorate_cli_common::await_enforced::keep_waiting;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs};
use quorate_cli_common::consistency::fully_consistent;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::{NOTHING_WRITTEN, WriteKey};
use quorate_cli_common::job::{Job, OrderedDeletion, delete_in_order};
use quorate_cli_common::output::{confirm, note, progress};
use quorate_validation::text_format::relationship_syntax::RelationshipText;
use quorate_wire::authzed::v1::delete_relationships_response::DeletionProgress;
use quorate_wire::authzed::v1::precondition::Operation;
use quorate_wire::authzed::v1::{
    DeleteRelationshipsRequest, Precondition, ReadRelationshipsRequest, RelationshipFilter,
};
use tokio::time::Instant;

use super::disambiguation::first;
use super::written_range::WrittenRange;

/// The time limit for one call, which counts the matches or deletes one step.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The time to wait for the current call after a request to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the calls of a job are retried: long enough for an election and a restart.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
/// The number of relationships that are shown before the confirmation.
pub(super) const SHOWN: usize = 5;
/// The maximum number of relationships that are counted before the confirmation.
const MAX_COUNTED: u64 = 1_000_000;
/// The server's reason if more relationships match than it deletes at once.
const TOO_MANY: &str = "TOO_MANY_RELATIONSHIPS_FOR_TRANSACTIONAL_DELETE";
/// The number of relationships in each step in that case: the maximum of a request.
const STEP: u32 = 1_000;

/// The failure of a command that is stopped while it waits for the enforcement points.
pub(super) fn interrupted_wait(exit: Exit, connection: &ConnectionArgs, zookie: &str) -> Failure {
    const MESSAGE: &str = "interrupted before every enforcement point decided by the change";
    Failure::with_exit(exit, MESSAGE).hint(keep_waiting(connection, zookie))
}

/// The result of the command after it `waited` for the enforcement points. Relationships that were left undeleted matter
/// more than a failed wait, which would only advise to wait on.
pub(super) fn conclude(waited: Result<Exit, Failure>, cut_short: Option<Exit>) -> Result<Exit, Failure> {
    match cut_short {
        None => waited,
        Some(by) => Err(Failure::with_exit(by, "interrupted before all matching relationships were deleted")
            .hint("repeat the command to delete the rest")),
    }
}

/// Sends a filter that matches nothing, so that no undo brings back what it would match, and returns the zookie. Nobody was
/// asked, so it fails if something matches by then.
pub(super) async fn delete_absent(cluster: &Connection, filter: &RelationshipFilter) -> Result<String, Failure> {
    let nothing = Precondition { operation: Operation::MustNotMatch.into(), filter: Some(filter.clone()) };
    let request = DeleteRelationshipsRequest { optional_preconditions: vec![nothing], ..at_once(filter.clone()) };
    let key = WriteKey::random();
    let sent =
        cluster.write_once(&key, async |node| node.permissions().delete_relationships(request.clone()).await).await;
    sent.map(|answer| answer.deleted_at.unwrap_or_default().token).map_err(|error| match error.reason().as_deref() {
        Some("WRITE_OR_DELETE_PRECONDITION_FAILURE") => {
            Failure::new("a matching relationship was written just now, and was not deleted").hint("repeat the command")
        }
        Some(_) | None => Failure::from(error),
    })
}

/// Shows the number of relationships to delete with some of them, and asks for confirmation.
pub(super) fn confirm_deletion(count: u64, examples: &[String]) -> Result<bool, Failure> {
    let number = if count > MAX_COUNTED { format!("more than {MAX_COUNTED}") } else { count.to_string() };
    note(format_args!("{number} {}", if count == 1 { "relationship matches:" } else { "relationships match:" }));
    for example in examples {
        note(format_args!("  {example}"));
    }
    if count > examples.len() as u64 {
        note("  …");
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::usage("nothing was deleted: confirmation needs a terminal")
            .hint("add --yes to delete them without confirmation"));
    }
    confirm("Delete?")
}

/// Counts the relationships that match now, and returns the first ones.
pub(super) async fn matching(cluster: &Connection, filter: &RelationshipFilter) -> Result<(u64, Vec<String>), Failure> {
    let request = ReadRelationshipsRequest {
        consistency: Some(fully_consistent()),
        relationship_filter: Some(filter.clone()),
        ..ReadRelationshipsRequest::default()
    };
    let mut stream = cluster.read(async |node| node.permissions().read_relationships(request.clone()).await).await?;
    let mut count = 0_u64;
    let mut examples = Vec::new();
    let bar = progress(None);
    while count <= MAX_COUNTED
        && let Some(item) = stream.message().await.map_err(CallError::in_stream)?
    {
        count += 1;
        if examples.len() < SHOWN {
            examples.push(RelationshipText::from_wire(item.relationship.unwrap_or_default()).to_string());
        }
        if count.is_multiple_of(1_000) {
            bar.set_message(format!("{count} relationships found"));
        }
    }
    bar.finish_and_clear();
    Ok((count, examples))
}

pub(super) struct DeleteResult {
    pub(super) count: u64,
    pub(super) zookie: String,
    /// The exit code of the request to stop that left some relationships undeleted.
    pub(super) cut_short: Option<Exit>,
}

/// The request that deletes all matches of `filter`, or none.
pub(super) fn at_once(filter: RelationshipFilter) -> DeleteRelationshipsRequest {
    DeleteRelationshipsRequest { relationship_filter: Some(filter), ..DeleteRelationshipsRequest::default() }
}

/// The first step of the same deletion.
pub(super) fn step_of(request: DeleteRelationshipsRequest) -> DeleteRelationshipsRequest {
    DeleteRelationshipsRequest { optional_limit: STEP, optional_allow_partial_deletions: true, ..request }
}

/// Fails if the key may not make a deletion, of whose matches a job could delete a part. The preconditions contradict each other.
async fn require_permission(cluster: &Connection, deletion: &DeleteRelationshipsRequest) -> Result<(), Failure> {
    let condition = |it: Operation| Precondition { operation: it.into(), filter: deletion.relationship_filter.clone() };
    let optional_preconditions = [Operation::MustMatch, Operation::MustNotMatch].map(condition).to_vec();
    let request = DeleteRelationshipsRequest { optional_preconditions, ..deletion.clone() };
    match cluster.read(async |node| node.permissions().delete_relationships(request.clone()).await).await {
        Err(error) if error.code() == tonic::Code::PermissionDenied => Err(error.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Deletes the matches of `filters` as a job, if several writes would otherwise lift a ban before its grant is gone. Returns their
/// number, or `None` if there was no job. The filters must be sent afterwards.
pub(super) async fn delete_as_job(
    cluster: &Connection,
    filters: &[RelationshipFilter],
    written: &WrittenRange,
    asked_to_stop: Pin<&mut impl Future<Output = Exit>>,
) -> Result<Option<u64>, Failure> {
    let (job, bar) = (Job::new(cluster, PATIENCE).revoking_early(), progress(None));
    let deleted = tokio::select! {
        biased;
        by = asked_to_stop => Err(Failure::with_exit(by, "interrupted before all matching relationships were deleted")
            .hint("repeat the command to delete the rest")),
        deleted = delete_in_order(cluster, &job, filters, PATIENCE, &bar) => deleted,
    };
    bar.finish_and_clear();
    if let Ok(Some(OrderedDeletion { count: 0, .. })) = deleted {
        return Ok(Some(0));
    }
    job.zookie_before().inspect(|before| written.add_after(before));
    match deleted {
        Ok(None) => Ok(None),
        Ok(Some(OrderedDeletion { count, zookie })) => {
            written.add(&zookie);
            Ok(Some(count))
        }
        Err(failure) if job.has_begun() => {
            job.abandon().await;
            Err(failure.without(NOTHING_WRITTEN).and("grants may be deleted, and no ban is deleted before them"))
        }
        Err(failure) => Err(failure),
    }
}

/// Deletes all matching relationships: with `request` on `cluster`, or, if they are too many, in steps on `steps`. Each step
/// begins where the previous one ended, and has its own key, so repeating it has no effect. After a request to stop,
/// which `asked_to_stop` returns, ends with the current call and begins no further step. It does not wait long for the
/// answer: the node may be silent.
pub(super) async fn delete(
    mut cluster: &Connection,
    steps: &Connection,
    mut request: DeleteRelationshipsRequest,
    key: &WriteKey,
    written: &WrittenRange,
    asked_to_stop: impl Future<Output = Exit>,
) -> Result<DeleteResult, Failure> {
    let mut asked_to_stop = pin!(asked_to_stop);
    let mut stopped = None;
    let mut count = 0;
    let mut number = 0;
    let filters: Vec<RelationshipFilter> = request.relationship_filter.iter().cloned().collect();
    if request.optional_allow_partial_deletions {
        require_permission(steps, &request).await?;
        count = delete_as_job(steps, &filters, written, asked_to_stop.as_mut()).await?.unwrap_or_default();
    }
    let mut bar = progress(None);
    loop {
        let step = key.part(number);
        let answer = {
            let mut call = pin!(
                cluster.write_once(&step, async |node| node.permissions().delete_relationships(request.clone()).await)
            );
            let mut stop_timeout = pin!(tokio::time::sleep(STOP_TIMEOUT));
            loop {
                tokio::select! {
                    // First, so that a request to stop that came before the answer is known when the answer is handled.
                    biased;
                    by = &mut asked_to_stop, if stopped.is_none() => {
                        stopped = Some(by);
                        stop_timeout.as_mut().reset(Instant::now() + STOP_TIMEOUT);
                    }
                    answer = &mut call => break answer,
                    () = &mut stop_timeout, if stopped.is_some() => {
                        const MESSAGE: &str = "interrupted before the node answered: some of the relationships may be \
                                               deleted, and others not";
                        bar.finish_and_clear();
                        let by = stopped.unwrap_or(Exit::Interrupted);
                        return Err(Failure::with_exit(by, MESSAGE).hint("repeat the command to delete the rest"));
                    }
                }
            }
        };
        if answer.as_ref().is_err_and(|error| error.reason().as_deref() == Some(TOO_MANY)) && number == 0 {
            if let Some(by) = stopped {
                bar.finish_and_clear();
                return Err(Failure::with_exit(by, "interrupted before any relationship was deleted")
                    .hint("repeat the command to delete them"));
            }
            bar.finish_and_clear();
            count += delete_as_job(steps, &filters, written, asked_to_stop.as_mut()).await?.unwrap_or_default();
            bar = progress(None);
            cluster = steps;
            number += 1;
            request = step_of(request);
            continue;
        }
        let answer = answer.map_err(|error| {
            let failure = key.explain(error);
            if count == 0 {
                return failure;
            }
            failure.not_at(NOTHING_WRITTEN).at(format_args!("after {count} relationships were deleted"))
        })?;
        count += answer.relationships_deleted_count;
        // Also a step that finds nothing after a job: outside the undo's range, its filter would count as a later revocation.
        if let Some(zookie) = answer.deleted_at.as_ref().filter(|_| count > 0) {
            written.add(&zookie.token);
        }
        let is_complete = answer.deletion_progress() != DeletionProgress::Partial;
        // A step with a cursor covers only what follows the cursor, and others may have written before it.
        let filter = request.relationship_filter.as_ref().filter(|_| is_complete && request.optional_cursor.is_some());
        let is_over = match filter {
            Some(filter) if stopped.is_none() => tokio::select! {
                biased;
                // Everything that matched at the beginning is deleted.
                _ = &mut asked_to_stop => true,
                left = first(cluster, filter.clone()) => left?.is_none(),
            },
            Some(_) | None => is_complete,
        };
        if is_over || stopped.is_some() {
            bar.finish_and_clear();
            let zookie = answer.deleted_at.unwrap_or_default().token;
            return Ok(DeleteResult { count, zookie, cut_short: stopped.filter(|_| !is_complete) });
        }
        request.optional_cursor = answer.after_result_cursor;
        bar.set_message(format!("{count} relationships deleted"));
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::convert::Infallible;
    use std::future::{Ready, pending, ready};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Poll};

    use quorate_cli_common::connection::DEFAULT_TIMEOUT;
    use quorate_cli_common::tls::TlsArgs;
    use tokio::sync::Notify;
    use tonic::body::Body;
    use tonic::codegen::Service;
    use tonic::server::NamedService;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;
    use tonic::{Code, Status};
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;

    /// A node for which every deletion is too large.
    #[derive(Clone, Default)]
    struct Refusing {
        calls: Arc<AtomicUsize>,
        /// Notified of each call before its answer.
        called: Arc<Notify>,
    }

    impl NamedService for Refusing {
        const NAME: &'static str = "authzed.api.v1.PermissionsService";
    }

    impl Service<http::Request<Body>> for Refusing {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = Ready<Result<Self::Response, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: http::Request<Body>) -> Self::Future {
            self.calls.fetch_add(1, Ordering::SeqCst);
            self.called.notify_one();
            let reason = format!("ERROR_REASON_{TOO_MANY}");
            let details = ErrorDetails::with_error_info(reason, "authzed.com", HashMap::new());
            ready(Ok(Status::with_error_details(Code::InvalidArgument, "too many", details).into_http()))
        }
    }

    /// The failure of a deletion, and the number of calls that it made.
    async fn refused(node: &Refusing, asked_to_stop: impl Future<Output = Exit>) -> (Failure, usize) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = listener.local_addr().expect("it has one").to_string();
        let server = Server::builder().add_service(node.clone()).serve_with_incoming(TcpIncoming::from(listener));
        let server = tokio::spawn(server);
        let cluster = Connection::new(&[endpoint], &TlsArgs::default(), None, DEFAULT_TIMEOUT).expect("valid");
        let key = WriteKey::random();
        let filter = RelationshipFilter::default();
        let deleted = delete(&cluster, &cluster, at_once(filter), &key, &WrittenRange::new(&key), asked_to_stop).await;
        server.abort();
        let Err(failure) = deleted else { panic!("every call is refused") };
        (failure, node.calls.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn a_request_to_stop_before_anything_was_deleted_deletes_nothing() {
        let node = Refusing::default();
        let called = Arc::clone(&node.called);
        let (failure, calls) = refused(&node, async move {
            called.notified().await;
            Exit::Interrupted
        })
        .await;
        assert_eq!((failure.exit(), calls), (Exit::Interrupted, 1), "{failure:?}");
        assert!(failure.message().contains("before any relationship was deleted"), "{failure:?}");

        let (failure, calls) = refused(&Refusing::default(), pending()).await;
        assert_eq!((failure.exit(), calls), (Exit::Failed, 2), "it goes on in steps: {failure:?}");
    }

    #[tokio::test]
    async fn a_request_to_stop_does_not_wait_for_a_silent_node() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = listener.local_addr().expect("it has one").to_string();
        let cluster = Connection::new(&[endpoint], &TlsArgs::default(), None, TIMEOUT).expect("valid");
        let called = Notify::new();
        let key = WriteKey::random();
        let written = WrittenRange::new(&key);
        let silent = async {
            let held = listener.accept().await;
            called.notify_one();
            pending::<()>().await;
            drop(held);
        };
        let asked_to_stop = async {
            called.notified().await;
            // From here on, time passes as soon as nothing else happens.
            tokio::time::pause();
            Exit::Terminated
        };
        let deleted = tokio::select! {
            () = silent => unreachable!("it waits for ever"),
            deleted = delete(&cluster, &cluster, at_once(RelationshipFilter::default()), &key, &written, asked_to_stop) => deleted,
        };
        let Err(failure) = deleted else { panic!("nobody answers") };
        assert_eq!(failure.exit(), Exit::Terminated, "{failure:?}");
        assert!(failure.message().starts_with("interrupted before the node answered"), "{failure:?}");
    }

    #[test]
    fn a_failed_wait_does_not_hide_an_interrupted_deletion() {
        let late = || Err(Failure::new("some points are late"));
        let failure = conclude(late(), Some(Exit::Interrupted)).expect_err("not all were deleted");
        assert_eq!(failure.exit(), Exit::Interrupted);
        assert!(failure.message().contains("before all matching relationships were deleted"), "{failure:?}");
        assert_eq!(conclude(late(), None).expect_err("the wait failed").message(), "some points are late");
        assert!(matches!(conclude(Ok(Exit::Done), None), Ok(Exit::Done)));
    }
}
