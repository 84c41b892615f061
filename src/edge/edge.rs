//! The public handle of an edge (a partial replica that answers checks next to an application): starts its tasks,
//! answers checks on the calling thread, and stops it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_convert::Zookie;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Error, ErrorCode};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::answer::{Answer, NoAnswer};
use crate::disk_copy::DiskCopy;
use crate::not_ready::{NotReady, NotReadyReason};
use crate::settings::{ConnectOptions, Settings};
use crate::shared::Shared;
use crate::state_builder::StateBuilder;
use crate::upstream::Upstream;
use crate::{disk_copy, divergence};

/// The most answers that wait for comparison. Others are not compared.
const MAX_QUEUED_SAMPLES: usize = 16;
/// The time limit for the last message and the last copy.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Decides beside an application. Clones are the same edge, which ends when the last of them is dropped.
#[derive(Clone)]
pub struct Edge {
    pub(crate) shared: Arc<Shared>,
    _ends: Arc<StopOnDrop>,
}

/// Ends the tasks when the last clone of the edge is dropped.
struct StopOnDrop(CancellationToken);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl Edge {
    /// Starts loading. The edge answers nothing before [`Edge::ready`]. Must be called within a Tokio runtime.
    pub fn connect(settings: Settings) -> Result<Self, Error> {
        Self::connect_with(settings, ConnectOptions::default())
    }

    /// Like [`Edge::connect`], for an edge whose gateways are in shadow mode for the types that other edges enforce: they
    /// let requests pass, and say what the edge would have decided. Other answers are those of any edge.
    pub fn connect_in_shadow(settings: Settings) -> Result<Self, Error> {
        Self::connect_with(settings, ConnectOptions { is_in_shadow_mode: true, ..ConnectOptions::default() })
    }

    /// Like [`Edge::connect`], with further settings.
    pub fn connect_with(settings: Settings, options: ConnectOptions) -> Result<Self, Error> {
        if settings.questions.is_empty() || settings.ways.nodes.is_empty() {
            const MESSAGE: &str = "an edge needs at least one permission to answer, and one node to load from";
            return Err(Error::new(ErrorCode::InvalidArgument, MESSAGE));
        }
        let instance = rand::random_range(1..=u64::MAX);
        let unusable = |error: std::io::Error, directory: &PathBuf| {
            Error::new(ErrorCode::WrongState, format!("the directory {} cannot be used: {error}", directory.display()))
        };
        let serves = settings.serves_edges;
        let lock = |path: &PathBuf| DiskCopy::lock(path, instance, serves).map_err(|error| unusable(error, path));
        let directory = settings.folder.as_ref().map(lock).transpose()?.map(Arc::new);
        let (samples, to_compare) = mpsc::channel(MAX_QUEUED_SAMPLES);
        let shared = Arc::new(Shared::new(settings, instance, options, samples));
        let predecessor = directory.as_ref().and_then(|directory| directory.predecessor);
        shared.tasks.spawn(disk_copy::write_periodically(Arc::clone(&shared), directory.clone()));
        shared.tasks.spawn(divergence::run(Arc::clone(&shared), to_compare));
        shared.tasks.spawn({
            let shared = Arc::clone(&shared);
            async move {
                let builder = match directory {
                    Some(directory) => disk_copy::read(&shared, directory).await,
                    None => StateBuilder::default(),
                };
                Upstream::new(shared, builder, predecessor).run().await;
            }
        });
        let ends = Arc::new(StopOnDrop(shared.stop.clone()));
        Ok(Self { shared, _ends: ends })
    }

    /// Waits until the edge can answer.
    pub async fn ready(&self) {
        let mut changed = self.shared.changed.subscribe();
        while !self.is_ready() {
            // The sender lives as long as this edge.
            let _ = changed.changed().await;
        }
    }

    /// Whether the edge can answer now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.is_ready()
    }

    /// Why the edge cannot answer now; `None` if it can.
    #[must_use]
    pub fn obstacle(&self) -> Option<NotReady> {
        self.shared.obstacle()
    }

    /// Waits until the cluster refuses the edge for a reason other than `known`, and returns it. The edge keeps trying,
    /// but only somebody else can correct the cause.
    pub async fn refused(&self, known: Option<&NotReady>) -> NotReady {
        let mut last_failure = self.shared.last_failure.subscribe();
        let is_new = |last_failure: &Option<NotReady>| {
            last_failure.as_ref().is_some_and(|it| it.kind == NotReadyReason::Refused && Some(it) != known)
        };
        let refused = last_failure.wait_for(is_new).await.map(|found| found.clone());
        // The sender lives as long as this edge.
        refused.ok().flatten().expect("it was found just now")
    }

    /// The zookie of the newest state; `None` while the edge loads. It says nothing about the lease.
    #[must_use]
    pub fn zookie(&self) -> Option<Zookie> {
        self.shared.state.load().as_ref().map(|state| state.zookie)
    }

    /// Answers from memory on the calling thread, and never waits. So a check of more than 256 steps, such as one through hundreds
    /// of groups, fails with [`NoAnswer::Large`]. After any error but [`NoAnswer::Wrong`], ask a node.
    pub fn check(&self, item: &CheckItem) -> Result<Answer, NoAnswer> {
        self.shared.check_inline(item)
    }

    /// Stops the edge: notifies the cluster, so that no write waits for it, and writes a last copy. With
    /// [`ConnectOptions::leaves_on_stop`], deletes the copy instead.
    pub async fn stop(self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.shared.tasks.wait()).await.is_err() {
            tracing::warn!("the edge stops before its last copy was written");
        }
    }
}

#[cfg(test)]
mod tests;
