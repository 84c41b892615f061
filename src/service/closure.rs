//! Refuses queries while the cluster is *closed*, and opens it. A restored or recovered cluster starts closed, since it may
//! lack revocations. The API decides which calls are queries.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Effect, Error, ErrorCode, StoreId};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::CommandBody;

use crate::{Call, Services};

/// How long a query waits to learn whether another node has opened the cluster.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);

impl Services {
    /// Whether this node knows that its cluster is open. If not, [`Self::require_open`] decides.
    pub fn is_open(&self) -> bool {
        self.backend.views().is_ok_and(|views| !views.is_closed())
    }

    /// Fails unless the cluster is open. A node that is no member fails too, since it may be joining a closed cluster.
    pub fn require_open(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        const MESSAGE: &str = "the cluster is closed after a restore or recovery, since it may lack revocations: repeat \
                               them, and then run `quorate cluster open`. Until then, only queries of the command `quorate` \
                               with a key of the scope admin are answered";
        Box::pin(async move {
            let views = self.backend.views()?;
            if views.is_closed() {
                // This node may only lack the entry that opened the cluster. If it cannot find out, the refusal stands.
                let limit = deadline.min(monotonic() + CATCH_UP_LIMIT);
                let _ = views.view(StoreId::DEFAULT, Requirement::FullyConsistent, limit).await;
            }
            if views.is_closed() {
                return Err(Error::new(ErrorCode::Unavailable, MESSAGE).with("cluster_state", "closed"));
            }
            Ok(())
        })
    }

    /// Opens the cluster, and returns whether it was closed.
    pub fn open_cluster(&self, call: Call) -> BoxFuture<'_, Result<bool, Error>> {
        let unchanged = |error: Error| {
            Error { message: format!("nothing was changed: {}", error.message), ..error }.with_effect(Effect::None)
        };
        Box::pin(async move {
            let views = self.backend.views().map_err(unchanged)?;
            views.view(StoreId::DEFAULT, Requirement::FullyConsistent, call.deadline).await.map_err(unchanged)?;
            if !views.is_closed() {
                return Ok(false);
            }
            match self.backend.propose(call, CommandBody::OpenCluster).await?.outcome.refusal() {
                None => Ok(true),
                Some(refusal) => {
                    Err(unchanged(Error::new(ErrorCode::WrongState, format!("the cluster refused it: {refusal:?}"))))
                }
            }
        })
    }
}
