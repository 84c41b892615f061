//! Forwards queries that this edge cannot answer to a node, if that is enabled.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_convert::{Consistency, RequiredFreshness, from_consistency, to_status};
use quorate_core::model::{Error, ErrorCode};
use quorate_core::mutant::Mutant;
use quorate_wire::authzed::v1 as wire;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::answer::NoAnswer;
use crate::call_record::note_forwarding;
use crate::cluster_client::Pace;
use crate::shared::Shared;

/// The time limit for the nodes. An awaited write may wait for an answer that is on its way, and must not wait longer
/// than for an edge that has died.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(3);

/// Why neither this edge nor a node has an answer.
#[derive(Debug)]
pub(crate) enum ForwardError {
    /// This edge refuses.
    Here(Error),
    /// A node refuses, or none could be reached.
    There(Status),
}

impl From<Error> for ForwardError {
    fn from(error: Error) -> Self {
        Self::Here(error)
    }
}

impl From<ForwardError> for Status {
    fn from(refused: ForwardError) -> Self {
        match refused {
            ForwardError::Here(error) => to_status(error),
            ForwardError::There(status) => status,
        }
    }
}

/// The consistency required of a node that answers in place of this edge. Writes do not wait for an edge if they change
/// only what it does not hold, so the node must use the latest state. Requests for one exact state keep that.
/// [`Shared::forward`] sends the zookies that this replaces as a header.
pub(crate) fn forwarded_consistency(asked: Consistency) -> Option<wire::Consistency> {
    if Mutant::PointAsksWhoIsBehind.is_on() {
        return Some(from_consistency(asked));
    }
    let is_raised = !matches!(asked, Consistency::AtExactSnapshot(_));
    Some(from_consistency(if is_raised { Consistency::FullyConsistent } else { asked }))
}

impl Shared {
    /// Sends a query to a node, if the reason `why` allows it, and returns the answer if the edge may still give one.
    ///
    /// While the node's answer is on its way, a write may take back what it allows. So the query has a ticket, like
    /// one that is answered from memory: a write that changes what this edge holds waits for the answer, unless the lease
    /// ends first, and then there is none. A write that changes only what the edge does not hold waits for no edge, and
    /// may overtake the answer, as if the client had asked the node itself. The ticket of a list lasts only until the
    /// list begins: a slow reader must not delay writes.
    pub(crate) async fn forward<T: Clone, A>(
        &self,
        why: NoAnswer,
        required: RequiredFreshness,
        pace: Pace,
        message: T,
        call: impl Fn(Channel, Request<T>) -> BoxFuture<'static, Result<Response<A>, Status>>,
    ) -> Result<A, ForwardError> {
        let refuse = |why| ForwardError::Here(self.refuse(why));
        match why {
            NoAnswer::NotHeld | NoAnswer::NotFresh | NoAnswer::BelowFloor(_) | NoAnswer::Large
                if self.settings.forwards => {}
            why => return Err(refuse(why)),
        }
        let point = self.point.load_full();
        // An edge without a lease must not give any answer.
        let ticket = self.begin(&point).map_err(refuse)?;
        self.metrics.forwarded.inc();
        let call = move |channel: Channel, mut request: Request<T>| {
            note_forwarding(&mut request);
            required.add_to(request.metadata_mut());
            call(channel, request)
        };
        let answer = self.cluster.read_at(pace, message, FORWARD_TIMEOUT, call).await.map_err(ForwardError::There)?;
        if self.may_answer(&point, ticket.as_ref()) { Ok(answer) } else { Err(refuse(NoAnswer::Unavailable)) }
    }

    /// The error for a query that is not forwarded.
    pub(crate) fn refuse(&self, why: NoAnswer) -> Error {
        match why {
            NoAnswer::Wrong(error) => return error,
            NoAnswer::Unavailable
            | NoAnswer::NotHeld
            | NoAnswer::NotFresh
            | NoAnswer::BelowFloor(_)
            | NoAnswer::Large => {}
        }
        self.metrics.unavailable.inc();
        Error::new(ErrorCode::Unavailable, why.to_string())
    }
}
