//! The traits through which connectors and outputs call the cluster. A connector, which imports rows from an external
//! system, makes the calls of `ConnectorService`. An output, which exports changes to an external system, reads streams
//! of changes. The owner of the connection to the cluster implements both traits.

use std::future::Future;

use prost::Message as _;
use quorate_core::schema::Schema;
use quorate_wire::authzed::v1::{WatchRequest, WatchResponse};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{FollowScope, Source};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ClusterError {
    /// The message for people, with what to do.
    pub message: String,
    /// Whether the same call may succeed later. Every call can be repeated safely, whatever its outcome was.
    pub is_transient: bool,
    /// Whether the key lacks the permission for this call.
    pub is_denied: bool,
}

/// An `Ingest` above this size can outlast the usual time limit and the lease, on a slow link or a busy node.
const LARGE_INGEST_BYTES: usize = 256 << 10;

pub fn ingest_bytes_if_large(request: &wire::IngestRequest) -> Option<usize> {
    Some(request.encoded_len()).filter(|bytes| *bytes > LARGE_INGEST_BYTES)
}

pub type ClusterResult<T> = Result<T, ClusterError>;

/// Makes the calls. Each is sent to any node that answers.
pub trait ConnectorApi: Sync {
    /// The active schema of the store; an empty one if the store has none yet.
    fn schema(&self) -> impl Future<Output = ClusterResult<Schema>> + Send;
    /// `RegisterSource`.
    fn register(
        &self,
        request: wire::RegisterSourceRequest,
    ) -> impl Future<Output = ClusterResult<wire::RegisterSourceResponse>> + Send;
    /// `ListSources`.
    fn list(
        &self,
        request: wire::ListSourcesRequest,
    ) -> impl Future<Output = ClusterResult<wire::ListSourcesResponse>> + Send;
    /// `OpenSource`.
    fn open(
        &self,
        request: wire::OpenSourceRequest,
    ) -> impl Future<Output = ClusterResult<wire::OpenSourceResponse>> + Send;
    /// `ReleaseSource`.
    fn release(
        &self,
        request: wire::ReleaseSourceRequest,
    ) -> impl Future<Output = ClusterResult<wire::ReleaseSourceResponse>> + Send;
    /// `Ingest`.
    fn ingest(&self, request: wire::IngestRequest) -> impl Future<Output = ClusterResult<wire::IngestResponse>> + Send;
    /// `BeginReconcile`.
    fn begin_reconcile(
        &self,
        request: wire::BeginReconcileRequest,
    ) -> impl Future<Output = ClusterResult<wire::BeginReconcileResponse>> + Send;
    /// `Sweep`.
    fn sweep(&self, request: wire::SweepRequest) -> impl Future<Output = ClusterResult<wire::SweepResponse>> + Send;
    /// `ReadSourceRows`.
    fn rows(
        &self,
        request: wire::ReadSourceRowsRequest,
    ) -> impl Future<Output = ClusterResult<wire::ReadSourceRowsResponse>> + Send;
    /// `WaitForSource`.
    fn wait(
        &self,
        request: wire::WaitForSourceRequest,
    ) -> impl Future<Output = ClusterResult<wire::WaitForSourceResponse>> + Send;
}

/// Why a stream ended or could not be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeStreamError {
    /// The changes after the state are not available any more, so everything must be sent again. The text says why.
    #[error("{0}")]
    Lost(String),
    #[error(transparent)]
    Failed(#[from] ClusterError),
}

/// A stream of messages from any node that responds.
pub trait MessageStream<M>: Send {
    /// The next message. Nothing is lost if the caller drops the future.
    fn next(&mut self) -> impl Future<Output = Result<M, ChangeStreamError>> + Send;
}

pub trait StoreApi: Sync {
    type Changes: MessageStream<WatchResponse>;
    /// A stream of the relationships that some queries depend on.
    type Scope: MessageStream<Message>;

    /// The active schema of the store; an empty one if the store has none yet.
    fn schema(&self) -> impl Future<Output = ClusterResult<Schema>> + Send;
    /// A zookie of the newest state.
    fn newest(&self) -> impl Future<Output = ClusterResult<String>> + Send;
    /// The sources of `quorate connect run`.
    fn sources(&self) -> impl Future<Output = ClusterResult<Vec<Source>>> + Send;
    /// `Watch`, with the hash of the history in each message. Without a start, all relationships come first; with one,
    /// `history_hash` is the hash that came with it, or empty.
    fn watch(
        &self,
        request: WatchRequest,
        history_hash: &str,
    ) -> impl Future<Output = Result<Self::Changes, ChangeStreamError>> + Send;
    /// `Follow`, without registering as an enforcement point.
    fn follow(&self, scope: FollowScope) -> impl Future<Output = Result<Self::Scope, ChangeStreamError>> + Send;
}
