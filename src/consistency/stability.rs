//! Makes a linearizable read wait until its revision is stable. This is needed because nodes with a read lease answer
//! such reads from their own data, without asking the leader.
//!
//! An index is *stable* when every node that may hold a lease has applied it. A read that showed a change before that
//! could be followed by one, at such a node, that does not show it. While nobody holds a lease, all that is applied is
//! stable.

use std::time::Instant;

use quorate_core::model::{Error, ErrorCode, Revision};
use quorate_core::mutant::Mutant;

use crate::ViewSource;

/// The detail of an error that names the revision which did not become stable in time.
pub const UNSTABLE_REVISION: &str = "unstable_revision";

/// Waits until `revision` is stable.
pub async fn await_stable(views: &dyn ViewSource, revision: Revision, deadline: Instant) -> Result<(), Error> {
    if Mutant::ReadsDoNotWait.is_on() {
        return Ok(());
    }
    if views.is_stable(revision) || views.becomes_stable(revision, deadline).await {
        return Ok(());
    }
    let message = format!(
        "the nodes with local reads did not confirm revision {revision} before the deadline; try again, or see `quorate \
         cluster status`"
    );
    Err(Error::new(ErrorCode::Unavailable, message).with(UNSTABLE_REVISION, revision))
}
